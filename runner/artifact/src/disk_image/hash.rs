//! The content hash of disk images.
//!
//! It is BLAKE3 over a domain separator, the length, and the index and BLAKE3 of each 64 KiB block
//! that is not all zeros. Integers are 8 bytes, little-endian. A sparse file and a dense copy
//! therefore have the same hash, and holes are never read, even in a file of a terabyte.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use blake3::{Hash, Hasher};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The size of a separately hashed block.
const BLOCK: u64 = 64 << 10;

/// The size of one read, a multiple of [`BLOCK`].
const READ: u64 = 1 << 20;

/// The domain separator, which keeps disk hashes distinct from other hashes.
const DOMAIN: &[u8] = b"chaosrun disk 1";

/// Hashes the first `size` bytes of a file.
///
/// # Errors
/// The file cannot be read, or is shorter than `size`.
pub(super) fn hash_content(file: &File, size: u64) -> io::Result<Hash> {
    let mut hasher = start(size);
    let mut buffer = vec![0; READ as usize];
    let mut at = 0;
    while at < size {
        let data = zeros_until(file, at, size);
        if data >= size {
            break;
        }
        // A block that is only partly a hole is read in full.
        at = data / BLOCK * BLOCK;
        let part = &mut buffer[..READ.min(size - at) as usize];
        file.read_exact_at(part, at)?;
        add_blocks(&mut hasher, at / BLOCK, part);
        at += READ;
    }
    Ok(hasher.finalize())
}

/// The hash that a file with these bytes would have.
#[must_use]
pub fn hash_bytes(bytes: &[u8]) -> Hash {
    let mut hasher = start(bytes.len() as u64);
    add_blocks(&mut hasher, 0, bytes);
    hasher.finalize()
}

fn start(size: u64) -> Hasher {
    let mut hasher = Hasher::new();
    hasher.update(DOMAIN);
    hasher.update(&size.to_le_bytes());
    hasher
}

fn add_blocks(hasher: &mut Hasher, first: u64, bytes: &[u8]) {
    for (number, block) in (first..).zip(bytes.chunks(BLOCK as usize)) {
        if !is_zeros(block) {
            hasher.update(&number.to_le_bytes());
            hasher.update(blake3::hash(block).as_bytes());
        }
    }
}

/// The offset of the first data at or after `offset` (`SEEK_DATA`), or `size` if only a hole
/// remains. If the file system cannot report holes, everything counts as data.
pub(crate) fn zeros_until(file: &File, offset: u64, size: u64) -> u64 {
    match seek(file, SeekFrom::Data(offset)) {
        Ok(data) => data.clamp(offset, size.max(offset)),
        // There is no data after the offset, or the offset is past the end.
        Err(Errno::NXIO) => size.max(offset),
        Err(_) => offset,
    }
}

fn is_zeros(bytes: &[u8]) -> bool {
    // Comparing slices calls `memcmp`, which is fast although this crate is not optimized.
    static ZEROS: [u8; 4096] = [0; 4096];
    let mut chunks = bytes.chunks(ZEROS.len());
    chunks.all(|chunk| *chunk == ZEROS[..chunk.len()])
}
