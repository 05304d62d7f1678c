//! The encoding of requests and results that leave the process: JSON, compressed with Zstandard. Equal
//! values give equal bytes, so results can be compared without decoding them.

use std::io::{self, Read};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The limit on a decompressed value.
const MAX_JSON_BYTES: u64 = 4 << 30;
const ZSTD_LEVEL: i32 = 1;

/// Encodes a value as compressed JSON.
pub fn pack(value: &impl Serialize) -> Vec<u8> {
    let json = serde_json::to_vec(value).expect("requests and results are serializable");
    zstd::bulk::compress(&json, ZSTD_LEVEL).expect("compression in memory succeeds")
}

/// Decodes the result of [`pack`], up to a size limit.
pub fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let mut json = Vec::new();
    zstd::Decoder::new(bytes)?
        .take(MAX_JSON_BYTES)
        .read_to_end(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}
