//! Image references and digests.

use std::fmt;

use oci_spec::distribution::Reference;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::error::{RegistryError, one_line};

/// A well-formed SHA-256 digest, which is therefore safe in paths and URLs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct ContentDigest(String);

impl ContentDigest {
    pub fn of(bytes: &[u8]) -> Self {
        Self::finish(Sha256::new_with_prefix(bytes))
    }

    pub fn finish(hasher: Sha256) -> Self {
        Self(
            hasher
                .finalize()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
        )
    }

    pub fn hex(&self) -> &str {
        &self.0
    }

    /// The place of this content in an OCI image layout.
    pub fn layout_path(&self) -> String {
        format!("blobs/sha256/{}", self.0)
    }
}

impl TryFrom<String> for ContentDigest {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.strip_prefix("sha256:")
            .filter(|hex| {
                hex.len() == 64 && hex.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'))
            })
            .map(|hex| Self(hex.to_owned()))
            .ok_or_else(|| {
                format!(
                    "`{}` is not `sha256:` and 64 lowercase hex digits",
                    one_line(&text)
                )
            })
    }
}

impl fmt::Display for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}

/// Parses a reference and its digest, with Docker's defaults for the registry and the tag.
pub(crate) fn parse_reference(
    text: &str,
) -> Result<(Reference, Option<ContentDigest>), RegistryError> {
    let invalid = |why: String| {
        // An `@` that does not start a digest may follow a password.
        let name = text.rsplit_once("@sha256:").map_or(text, |(name, _)| name);
        let shown = name
            .rfind('@')
            .map_or(text.to_owned(), |at| format!("...{}", &text[at..]));
        RegistryError::Reference {
            reference: one_line(&shown),
            why,
        }
    };
    if text.len() > 1024 {
        return Err(invalid("it is longer than 1024 bytes".into()));
    }
    if let Some(c) = text.chars().find(|c| !c.is_ascii_graphic()) {
        return Err(invalid(format!("it contains {c:?}")));
    }
    let image = Reference::try_from(text).map_err(|error| invalid(error.to_string()))?;
    if image
        .repository()
        .contains(|c: char| c.is_ascii_uppercase())
    {
        return Err(invalid("the name must be lowercase".into()));
    }
    if url::Url::parse(&format!("https://{}", image.registry())).is_err() {
        return Err(invalid("the registry's address or port is invalid".into()));
    }
    let digest = image.digest().map(|digest| digest.to_owned().try_into());
    Ok((image, digest.transpose().map_err(invalid)?))
}
