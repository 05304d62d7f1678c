//! The compressed payload of a bundle, which holds the boot images that a recording needs.
//!
//! It consists of a little-endian `u64` length and two Zstandard frames. The first frame, of that
//! length, is JSON: for each package tree, the files that make up the dictionary. The second holds
//! the concatenated blobs. Its window spans the dictionary and all blobs, so a file is stored once
//! however many images contain it, and not at all if it comes from a Debian package.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// The limit on the total size of all blobs.
pub(super) const MAX_BLOB_BYTES: u64 = 4 << 30;
/// Half of Zstandard's largest window. Package files that do not fit into the dictionary are
/// embedded.
const MAX_DICTIONARY_BYTES: u64 = 1 << 30;
const MAX_WINDOW_LOG: u32 = 31;
const MAX_FILE_LIST_BYTES: u64 = 64 << 20;
const ZSTD_LEVEL: i32 = 3;

/// The compression dictionary: the concatenated files of the referenced package trees.
#[derive(Default)]
pub(super) struct PackageDictionary {
    bytes: Vec<u8>,
    /// The files that were taken from each tree.
    lists: Vec<Vec<String>>,
}

impl PackageDictionary {
    /// Appends the files of a tree that fit, and returns their hash.
    pub fn add_all(&mut self, files: &BTreeMap<String, PathBuf>) -> io::Result<String> {
        let (start, mut list) = (self.bytes.len(), Vec::new());
        for (name, path) in files {
            if self.append(path)? {
                list.push(name.clone());
            }
        }
        self.lists.push(list);
        Ok(self.hash_from(start))
    }

    /// Appends the listed files of a tree, if it has them all and their hash is `blake3`.
    pub fn add_listed(
        &mut self,
        list: &[String],
        files: &BTreeMap<String, PathBuf>,
        blake3: &str,
    ) -> bool {
        let start = self.bytes.len();
        let mut append = |path| self.append(path).unwrap_or(false);
        let whole = (list.iter()).all(|name| files.get(name).is_some_and(&mut append));
        let intact = whole && self.hash_from(start) == blake3;
        if !intact {
            self.bytes.truncate(start);
        }
        intact
    }

    /// Appends a file if it fits.
    fn append(&mut self, path: &PathBuf) -> io::Result<bool> {
        let fits = self.bytes.len() as u64 + fs::metadata(path)?.len() <= MAX_DICTIONARY_BYTES;
        if fits {
            File::open(path)?.read_to_end(&mut self.bytes)?;
        }
        Ok(fits)
    }

    fn hash_from(&self, start: usize) -> String {
        blake3::hash(&self.bytes[start..]).to_hex().to_string()
    }
}

pub(super) fn compress(blobs: &[Arc<[u8]>], dictionary: &PackageDictionary) -> io::Result<Vec<u8>> {
    let lists = zstd::encode_all(&serde_json::to_vec(&dictionary.lists)?[..], ZSTD_LEVEL)?;
    let mut out = (lists.len() as u64).to_le_bytes().to_vec();
    out.extend(lists);
    let size: u64 = blobs.iter().map(|blob| blob.len() as u64).sum();
    let span = (size + dictionary.bytes.len() as u64).next_power_of_two();
    let mut encoder = zstd::Encoder::with_ref_prefix(out, ZSTD_LEVEL, &dictionary.bytes)?;
    encoder.window_log(span.ilog2().clamp(20, MAX_WINDOW_LOG))?;
    encoder.long_distance_matching(true)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(size))?;
    blobs.iter().try_for_each(|blob| encoder.write_all(blob))?;
    encoder.finish()
}

/// Splits a payload into its two Zstandard frames.
fn split(payload: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let frames = payload.split_first_chunk().and_then(|(length, rest)| {
        rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)
    });
    frames.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// The files that the dictionary takes from each tree.
pub(super) fn file_lists(payload: &[u8]) -> io::Result<Vec<Vec<String>>> {
    let mut text = Vec::new();
    let decoder = zstd::Decoder::new(split(payload)?.0)?;
    decoder.take(MAX_FILE_LIST_BYTES).read_to_end(&mut text)?;
    Ok(serde_json::from_slice(&text)?)
}

/// Decompresses the blobs, given their sizes.
pub(super) fn decompress(
    payload: &[u8],
    sizes: &[u64],
    dictionary: &PackageDictionary,
) -> io::Result<Vec<Arc<[u8]>>> {
    let total = sizes.iter().fold(0, |sum, size| size.saturating_add(sum));
    if total > MAX_BLOB_BYTES + MAX_BLOB_BYTES / 16 {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut decoder = zstd::Decoder::with_ref_prefix(split(payload)?.1, &dictionary.bytes)?;
    decoder.window_log_max(MAX_WINDOW_LOG)?;
    let read = |size: &u64| {
        let mut blob = Vec::new();
        match (&mut decoder).take(*size).read_to_end(&mut blob)? as u64 == *size {
            true => Ok(blob.into()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    };
    sizes.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Incompressible bytes.
    fn noise(seed: &str, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        let mut hasher = blake3::Hasher::new();
        hasher
            .update(seed.as_bytes())
            .finalize_xof()
            .fill(&mut bytes);
        bytes
    }

    #[test]
    fn shared_and_debian_contents_take_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let (debian, program) = (noise("debian", 9 << 20), noise("program", 1 << 20));
        let files = BTreeMap::from([("usr/a".to_owned(), dir.path().join("a"))]);
        fs::write(&files["usr/a"], &debian).unwrap();
        let mut dictionary = PackageDictionary::default();
        let hash = dictionary.add_all(&files).unwrap();
        let blobs: [Arc<[u8]>; 3] = [
            [&program[..], b"odd", &debian].concat().into(),
            [].into(),
            [&debian[..], &program].concat().into(),
        ];
        let payload = compress(&blobs, &dictionary).unwrap();
        assert!(payload.len() < program.len() * 11 / 10, "{}", payload.len());

        let list = &file_lists(&payload).unwrap()[0];
        let mut again = PackageDictionary::default();
        assert!(!again.add_listed(list, &BTreeMap::new(), &hash));
        assert!(!again.add_listed(list, &files, "another hash"));
        assert!(again.add_listed(list, &files, &hash));
        let sizes = blobs.each_ref().map(|blob| blob.len() as u64);
        assert!(decompress(&payload, &sizes, &again).unwrap() == blobs);
    }

    #[test]
    fn sizes_that_the_payload_does_not_have_are_refused() {
        let dictionary = PackageDictionary::default();
        let payload = compress(&[noise("a", 100).into()], &dictionary).unwrap();
        for sizes in [&[101][..], &[u64::MAX, 2], &[1 << 30]] {
            assert!(
                decompress(&payload, sizes, &dictionary).is_err(),
                "{sizes:?}"
            );
        }
        for length in 0..payload.len() - 4 {
            assert!(decompress(&payload[..length], &[100], &dictionary).is_err());
        }
    }
}
