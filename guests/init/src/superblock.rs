//! Repair of an ext4 superblock that a power loss has torn.
//!
//! The superblock spans two sectors, with the fields that change in the first and the checksum in
//! the second, and mounting writes it without the journal. Linux refuses it if only one sector was
//! written. A real system runs `e2fsck` at boot, which guests do not have.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;

const OFFSET: u64 = 1024;
const LENGTH: usize = 1024;
/// The offsets of `s_magic`, `s_feature_ro_compat` and `s_checksum`.
const MAGIC_AT: usize = 0x38;
const FEATURES_AT: usize = 0x64;
const CHECKSUM_AT: usize = 0x3fc;
const MAGIC: [u8; 2] = [0x53, 0xef];
const METADATA_CSUM: u16 = 0x400;

/// Corrects the checksum of an ext4 superblock on a device. Returns whether it was wrong.
pub fn repair(device: &str) -> io::Result<bool> {
    let block = read(device)?;
    let features = u16::from_le_bytes([block[FEATURES_AT], block[FEATURES_AT + 1]]);
    let has_checksum = block[MAGIC_AT..].starts_with(&MAGIC) && features & METADATA_CSUM != 0;
    let checksum = crc32c(&block[..CHECKSUM_AT]).to_le_bytes();
    // A fault that corrupts reads must not become permanent. Closing the device drops its page cache.
    if !has_checksum || block.ends_with(&checksum) || read(device)? != block {
        return Ok(false);
    }
    let file = OpenOptions::new().write(true).open(device)?;
    file.write_all_at(&checksum, OFFSET + CHECKSUM_AT as u64)?;
    file.sync_all()?;
    Ok(true)
}

/// Reads the superblock.
pub fn read(device: &str) -> io::Result<[u8; LENGTH]> {
    let mut block = [0; LENGTH];
    File::open(device)?.read_exact_at(&mut block, OFFSET)?;
    Ok(block)
}

/// CRC-32C without the final inversion, as ext4 stores it.
fn crc32c(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let add = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), shift);
    bytes.iter().fold(u32::MAX, add)
}
