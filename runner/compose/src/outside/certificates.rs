//! The test CA of outside hosts. Its keys are no secret: only guests trust it, and a plan must be the same
//! everywhere.

use p256::SecretKey;
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use p256::pkcs8::{EncodePrivateKey, LineEnding};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyIdMethod, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm,
};

/// A key whose signatures follow from the message alone (RFC 6979), unlike those of rcgen's own keys.
struct TestKey {
    key: SigningKey,
    public: Box<[u8]>,
}

impl TestKey {
    fn new(seed: u8) -> Self {
        let key = SigningKey::from_slice(&[seed; 32]).expect("the seed gives a valid scalar");
        let public = key.verifying_key().to_sec1_point(false).to_bytes();
        Self { key, public }
    }

    /// The settings that all of its certificates have. They are valid from 1975 to 4096.
    fn params(&self, name: &str, hosts: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_identifier_method = KeyIdMethod::PreSpecified(self.public[1..21].to_vec());
        Ok(params)
    }
}

impl PublicKeyData for TestKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for TestKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: Signature = self.key.sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }
}

pub(super) struct TestAuthority(CertifiedIssuer<'static, TestKey>);

impl TestAuthority {
    pub fn new() -> Self {
        let key = TestKey::new(1);
        let issuer = key
            .params("chaosrun test CA", Vec::new())
            .and_then(|mut params| {
                params.serial_number = Some(1.into());
                params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
                params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
                CertifiedIssuer::self_signed(params, key)
            });
        Self(issuer.expect("the settings are constant"))
    }

    /// Its certificate, in PEM.
    pub fn certificate(&self) -> String {
        self.0.pem()
    }

    /// The certificate and key of the `number`th host, in PEM, unless no certificate can have that name.
    pub fn identity(&self, host: &str, number: u64) -> Option<String> {
        let key = TestKey::new(2);
        let mut params = key.params("outside host", vec![host.to_owned()]).ok()?;
        params.serial_number = Some((2 + number).into());
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Python's strict mode, its default since 3.13, requires this.
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.0).ok()?;
        let secret = SecretKey::from(&key.key)
            .to_pkcs8_pem(LineEnding::LF)
            .ok()?;
        Some(certificate.pem() + &secret)
    }
}
