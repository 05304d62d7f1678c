//! The OpenPGP keys that may sign an archive's `InRelease`.

use pgp::composed::{CleartextSignedMessage, Deserializable, SignedPublicKey};
use pgp::crypto::hash::HashAlgorithm;
use pgp::types::KeyDetails;

/// The fingerprints of Debian's archive, security and release keys for Debian 11, 12 and 13. A suite is
/// signed with the keys of two releases, so these also cover the next one.
const DEBIAN: &[&str] = &[
    "1F89983E0081FDE018F3CC9673A4F27B8DD47936",
    "AC530D520F2F3269F5E98313A48449044AAD5C5D",
    "A4285295FC7B1A81600062A9605C66F00D6C9793",
    "B8B80B5B623EAB6AD8775C45B7C5D7D6350947F8",
    "05AB90340C0C5E797F44A8C8254CF3B5AEC0A8F0",
    "4D64FEC119C2029067D6E791F8D2585B8783D481",
    "04B54C3CDCA79751B16BC6B5225629DF75B188BD",
    "5E04A1E3223A19A20706E20F9904613D4CCE68C6",
    "41587F7DB8C774BCCF131416762F67A0B2C39DE4",
];

/// Trusted keys.
#[derive(Default)]
pub(super) struct Keyring(Vec<SignedPublicKey>);

impl Keyring {
    /// Adds the keys in a binary or armored keyring. Anything else in it is skipped.
    pub fn read(&mut self, bytes: &[u8]) {
        if let Ok((keys, _)) = SignedPublicKey::from_reader_many(bytes) {
            self.0.extend(keys.flatten());
        }
    }

    /// Keeps only Debian's own keys, so that the source of the keyring need not be trusted.
    pub fn retain_debian(&mut self) {
        let is_debian = |key: &SignedPublicKey| {
            let fingerprint = key.fingerprint().to_string().to_uppercase();
            DEBIAN.contains(&fingerprint.as_str())
        };
        self.0.retain(is_debian);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the keys, or a subkey that it has certified, signed the message with a strong hash.
    pub fn has_signed(&self, message: &CleartextSignedMessage) -> bool {
        use HashAlgorithm::{Sha256, Sha384, Sha512};
        self.0.iter().any(|key| {
            let subkeys = key.public_subkeys.iter();
            let by_subkeys = subkeys.filter_map(|subkey| {
                let signature = message.verify(subkey).ok()?;
                subkey.verify_bindings(&key.primary_key).ok()?;
                Some(signature)
            });
            let mut valid = message.verify(key).into_iter().chain(by_subkeys);
            valid.any(|signature| matches!(signature.hash_alg(), Some(Sha256 | Sha384 | Sha512)))
        })
    }
}
