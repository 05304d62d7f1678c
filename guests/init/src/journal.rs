//! Repair of an ext4 journal whose last commit block a power loss has torn.
//!
//! A commit block is a header followed by zeros, and its checksum covers both. If only the first sector was
//! written, older kernels refuse to mount the file system. Writing the zeros completes the commit, which is
//! safe because the transaction's other blocks were flushed before it.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;

use crate::superblock;

/// The offsets of `s_log_block_size` and of `s_jnl_blocks`, a copy of the journal's extent tree.
const BLOCK_SIZE_AT: usize = 0x18;
const EXTENTS_AT: usize = 0x10c;
const EXTENT_MAGIC: u64 = 0xf30a;
/// The journal's magic number and the block type, both big-endian.
const COMMIT_HEADER: [u8; 8] = [0xc0, 0x3b, 0x39, 0x98, 0, 0, 0, 2];
const SECTOR: usize = 512;

/// Completes torn commit blocks on a device. Returns whether there were any.
pub fn repair(device: &str) -> io::Result<bool> {
    let superblock = superblock::read(device)?;
    let number = |at: usize, length: usize| {
        let bytes = superblock[at..at + length].iter().rev();
        bytes.fold(0, |all, byte| all << 8 | u64::from(*byte))
    };
    let [magic, extents, depth] = [0, 2, 6].map(|at| number(EXTENTS_AT + at, 2));
    let shift = number(BLOCK_SIZE_AT, 4);
    if magic != EXTENT_MAGIC || extents > 4 || depth != 0 || shift > 2 {
        return Ok(false);
    }
    let file = OpenOptions::new().read(true).write(true).open(device)?;
    let (mut block, mut repaired) = (vec![0; 1024 << shift], false);
    for extent in (1..=extents as usize).map(|index| EXTENTS_AT + 12 * index) {
        let first = number(extent + 6, 2) << 32 | number(extent + 8, 4);
        for offset in (first..first + number(extent + 4, 2)).map(|at| at << (10 + shift)) {
            file.read_exact_at(&mut block, offset)?;
            let (header, rest) = block.split_at_mut(SECTOR);
            if header.starts_with(&COMMIT_HEADER) && rest.iter().any(|byte| *byte != 0) {
                rest.fill(0);
                file.write_all_at(rest, offset + SECTOR as u64)?;
                repaired = true;
            }
        }
    }
    file.sync_all()?;
    Ok(repaired)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_torn_commit_block_in_the_journal_changes() {
        const BLOCK: usize = 4096;
        let mut image = vec![7; 5 * BLOCK];
        image[..BLOCK].fill(0);
        image[1024 + BLOCK_SIZE_AT] = 2;
        // One extent, of the blocks 2 and 3.
        image[1024 + EXTENTS_AT..][..3].copy_from_slice(&[0x0a, 0xf3, 1]);
        image[1024 + EXTENTS_AT + 16..][..5].copy_from_slice(&[2, 0, 0, 0, 2]);
        for block in [1, 3, 4] {
            image[block * BLOCK..][..8].copy_from_slice(&COMMIT_HEADER);
        }
        let path = std::env::temp_dir().join(format!("journal-{}", std::process::id()));
        std::fs::write(&path, &image).unwrap();
        assert!(repair(path.to_str().unwrap()).unwrap());
        assert!(!repair(path.to_str().unwrap()).unwrap());
        image[3 * BLOCK + SECTOR..4 * BLOCK].fill(0);
        assert!(std::fs::read(&path).unwrap() == image);
        std::fs::remove_file(path).unwrap();
    }
}
