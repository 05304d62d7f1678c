//! The common envelope of chaosrun's binary files: 8 bytes of magic, a `u32` version and the BLAKE3
//! hash of the payload. It is checked before the payload is parsed.

/// The magic and version of one file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EnvelopeFormat {
    /// The first bytes of the file.
    pub magic: [u8; 8],
    /// The version that is written, and the only one that is accepted.
    pub version: u32,
}

/// The size of the magic, the version and the hash.
const HEADER_SIZE: usize = 8 + 4 + 32;

/// An invalid file envelope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The magic bytes are wrong.
    #[error("the file has the wrong format (unexpected magic bytes)")]
    Magic,
    /// The format version is not supported.
    #[error("the file has format version {found}, but this chaosrun supports version {known}")]
    Version {
        /// The file's version.
        found: u32,
        /// The supported version.
        known: u32,
    },
    /// The file is truncated or its checksum does not match.
    #[error("the file is damaged or truncated (checksum mismatch)")]
    Damaged,
}

impl EnvelopeFormat {
    /// Wraps `content` in an envelope.
    pub fn encode(&self, content: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_SIZE + content.len());
        bytes.extend_from_slice(&self.magic);
        bytes.extend_from_slice(&self.version.to_le_bytes());
        bytes.extend_from_slice(blake3::hash(content).as_bytes());
        bytes.extend_from_slice(content);
        bytes
    }

    /// Verifies the envelope of `file` and returns its payload.
    ///
    /// # Errors
    /// If the magic, the version or the checksum is wrong.
    pub fn decode<'a>(&self, file: &'a [u8]) -> Result<&'a [u8], EnvelopeError> {
        let rest = file.strip_prefix(&self.magic).ok_or(EnvelopeError::Magic)?;
        let (version, rest) = rest.split_first_chunk().ok_or(EnvelopeError::Damaged)?;
        let found = u32::from_le_bytes(*version);
        if found != self.version {
            let known = self.version;
            return Err(EnvelopeError::Version { found, known });
        }
        let (hash, content) = rest
            .split_first_chunk::<32>()
            .ok_or(EnvelopeError::Damaged)?;
        match blake3::hash(content).as_bytes() == hash {
            true => Ok(content),
            false => Err(EnvelopeError::Damaged),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: EnvelopeFormat = EnvelopeFormat {
        magic: *b"CRTEST\r\n",
        version: 3,
    };

    #[test]
    fn only_what_was_written_is_read() {
        let good = KIND.encode(b"content");
        assert_eq!(KIND.decode(&good), Ok(&b"content"[..]));
        for at in 0..good.len() {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                let expected = match at {
                    0..8 => EnvelopeError::Magic,
                    8..12 => EnvelopeError::Version {
                        found: u32::from_le_bytes([bad[8], bad[9], bad[10], bad[11]]),
                        known: 3,
                    },
                    _ => EnvelopeError::Damaged,
                };
                assert_eq!(KIND.decode(&bad), Err(expected), "bit {bit} of byte {at}");
            }
        }
        for length in 0..good.len() {
            let expected = match length {
                0..8 => EnvelopeError::Magic,
                _ => EnvelopeError::Damaged,
            };
            assert_eq!(
                KIND.decode(&good[..length]),
                Err(expected),
                "{length} bytes"
            );
        }
    }
}
