//! The lock file, which pins tags to digests.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use chaosrun_files::FileAccess;
use serde::Deserialize;

use crate::error::{RegistryError, one_line};
use crate::host::read_settings;
use crate::name::{ContentDigest, parse_reference};

const VERSION: i64 = 1;
const HEADER: &str = "# Written by chaosrun. Commit this file. Delete a line to update its image.";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ImageLockFile {
    #[serde(rename = "version")]
    _version: i64,
    #[serde(default)]
    images: BTreeMap<String, ContentDigest>,
}

/// The pins by fully qualified tag. A missing file has none.
pub(crate) fn read_pins(path: &Path) -> Result<BTreeMap<String, ContentDigest>, RegistryError> {
    let invalid = |why: String| RegistryError::Lock {
        path: path.to_owned(),
        why: one_line(&why),
    };
    let mut pins = BTreeMap::new();
    let Some(text) = read_settings(path).map_err(|error| invalid(error.to_string()))? else {
        return Ok(pins);
    };
    let located = |error: toml::de::Error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|&byte| byte == b'\n').count() + 1;
        invalid(format!("line {line}: {}", error.message()))
    };
    // The version comes first, because another version may have other fields.
    let table: toml::Table = toml::from_str(&text).map_err(located)?;
    let version = table.get("version").and_then(toml::Value::as_integer);
    if let Some(other) = version.filter(|&version| version != VERSION) {
        return Err(invalid(format!(
            "it has version {other}, and this chaosrun reads version {VERSION}"
        )));
    }
    for (tag, digest) in toml::from_str::<ImageLockFile>(&text)
        .map_err(located)?
        .images
    {
        let (image, _) = parse_reference(&tag).map_err(|error| invalid(error.to_string()))?;
        if pins.insert(image.whole(), digest).is_some() {
            return Err(invalid(format!("it pins {image} twice")));
        }
    }
    Ok(pins)
}

/// Pins `tag`, unless another process has just done so. Returns the pin that is in the file.
pub(crate) fn add_pin(path: &Path, tag: &str, digest: &ContentDigest) -> io::Result<ContentDigest> {
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let directory = path.parent().unwrap_or(&path);
    // The file is replaced, so its directory is locked. NFS cannot do that; a lost pin is then added again
    // by the next run.
    let guard = File::open(directory)?;
    let _ = guard.lock();
    let mut pins = read_pins(&path).map_err(io::Error::other)?;
    let pinned = pins.entry(tag.to_owned()).or_insert(digest.clone()).clone();
    chaosrun_files::replace(&path, FileAccess::Shared, |out| {
        writeln!(out, "{HEADER}\nversion = {VERSION}\n\n[images]")?;
        for (tag, digest) in pins {
            // A valid reference needs no escapes.
            writeln!(out, "\"{tag}\" = \"{digest}\"")?;
        }
        chaosrun_files::sync(out)
    })?;
    Ok(pinned)
}
