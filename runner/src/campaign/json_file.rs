//! Reading the small, versioned JSON files that describe shards and stored findings.

use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::recording::read_bounded;

const MAX_BYTES: u64 = 256 << 20;

/// Reads an object whose `format` must be `format`. An editor may have added a byte order mark.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path, format: u32) -> io::Result<T> {
    let bytes = read_bounded(path, MAX_BYTES).map_err(io::Error::other)?;
    let json = &*chaosrun_files::decode(&bytes)?;
    match serde_json::from_str::<Value>(json)?["format"].as_u64() {
        Some(found) if found != u64::from(format) => Err(io::Error::other(format!(
            "it has format version {found}, but this chaosrun reads version {format}"
        ))),
        _ => Ok(serde_json::from_str(json)?),
    }
}
