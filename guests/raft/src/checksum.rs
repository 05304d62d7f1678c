//! A 64-bit digest, derived from FNV-1a, for comparing logs and states. Data on disk and on the
//! wire is protected by CRC-32C (RFC 3720) from the `crc32c` crate instead.

/// An incremental, non-cryptographic hash.
#[derive(Clone, Copy, Debug)]
pub struct Digest(u64);

impl Digest {
    /// Starts a digest from the seed `from`, such as the digest of the preceding data.
    pub fn from(from: u64) -> Digest {
        Digest(0xcbf2_9ce4_8422_2325 ^ from)
    }

    /// Adds a number.
    #[must_use]
    pub fn number(self, number: u64) -> Digest {
        Digest(mix(self.0, number))
    }

    /// Adds a length-prefixed byte string, so that moving bytes between adjacent fields changes the
    /// digest.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Digest {
        self.number(bytes.len() as u64).raw(bytes)
    }

    /// Adds bytes eight at a time. Zero padding of the last word is unambiguous because the length
    /// was added too.
    fn raw(self, bytes: &[u8]) -> Digest {
        let (groups, rest) = bytes.as_chunks::<8>();
        let hash = groups
            .iter()
            .fold(self.0, |hash, group| mix(hash, u64::from_le_bytes(*group)));
        if rest.is_empty() {
            return Digest(hash);
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        Digest(mix(hash, u64::from_le_bytes(last)))
    }

    /// Returns the digest, mixed once more so that several digests can be combined with XOR.
    pub fn finish(self) -> u64 {
        let mut z = self.0;
        z = (z ^ (z >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        z ^ (z >> 32)
    }
}

/// One FNV-1a step on eight bytes instead of one. Multiplication propagates differences only to
/// higher bits, so the upper half is folded into the lower half.
fn mix(hash: u64, word: u64) -> u64 {
    let product = (hash ^ word).wrapping_mul(0x0000_0100_0000_01b3);
    product ^ (product >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_notice_every_flipped_bit_and_how_long_the_bytes_are() {
        let bytes: Vec<u8> = (0..29).collect();
        let digest = |bytes: &[u8]| Digest::from(5).bytes(bytes).finish();
        let mut seen = std::collections::BTreeSet::from([digest(&bytes)]);
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(seen.insert(digest(&changed)), "bit {bit}");
        }
        for zeros in 1..20 {
            let longer = [&bytes[..], &vec![0; zeros]].concat();
            assert!(seen.insert(digest(&longer)), "{zeros} zeros");
        }
    }

    #[test]
    fn digests_depend_on_field_boundaries() {
        let a = Digest::from(0).bytes(b"ab").bytes(b"c").finish();
        let b = Digest::from(0).bytes(b"a").bytes(b"bc").finish();
        assert_ne!(a, b);
    }
}
