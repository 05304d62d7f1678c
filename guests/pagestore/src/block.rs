//! The format of a block, and the file of blocks that the engine uses.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

pub const BLOCK_BYTES: usize = 4096;
/// Each field has a sector of its own, so that a torn write can mix two records.
pub const SECTOR_BYTES: usize = 512;

/// The contents of a block: a header, a page of the table or an entry of the log.
#[derive(Clone, Copy, Default)]
pub struct PageRecord {
    pub epoch: u64,
    pub page: usize,
    pub value: u64,
    /// Whether this is the last entry of a transaction.
    pub commits: bool,
}

impl PageRecord {
    fn fields(self) -> [u64; 5] {
        let mut fields = [
            self.epoch,
            self.page as u64,
            self.value,
            self.commits.into(),
            0,
        ];
        fields[4] = crc32c::crc32c(fields.map(u64::to_le_bytes).as_flattened()).into();
        fields
    }
}

pub trait BlockFile {
    fn read_bytes(&mut self, block: usize) -> io::Result<[u8; BLOCK_BYTES]>;
    fn write_bytes(&mut self, block: usize, bytes: &[u8; BLOCK_BYTES]) -> io::Result<()>;
    fn sync(&mut self) -> io::Result<()>;

    /// Returns a record, and whether its checksum matches.
    fn read(&mut self, block: usize) -> io::Result<(PageRecord, bool)> {
        let bytes = self.read_bytes(block)?;
        let (words, _) = bytes.as_chunks();
        let fields: [u64; 5] =
            std::array::from_fn(|field| u64::from_le_bytes(words[field * SECTOR_BYTES / 8]));
        let record = PageRecord {
            epoch: fields[0],
            page: fields[1] as usize,
            value: fields[2],
            commits: fields[3] != 0,
        };
        Ok((record, record.fields() == fields))
    }

    fn write(&mut self, block: usize, record: PageRecord) -> io::Result<()> {
        let mut bytes = [0; BLOCK_BYTES];
        for (sector, field) in bytes.chunks_mut(SECTOR_BYTES).zip(record.fields()) {
            sector[..8].copy_from_slice(&field.to_le_bytes());
        }
        self.write_bytes(block, &bytes)
    }
}

impl BlockFile for File {
    fn read_bytes(&mut self, block: usize) -> io::Result<[u8; BLOCK_BYTES]> {
        let mut bytes = [0; BLOCK_BYTES];
        self.read_exact_at(&mut bytes, (block * BLOCK_BYTES) as u64)?;
        Ok(bytes)
    }

    fn write_bytes(&mut self, block: usize, bytes: &[u8; BLOCK_BYTES]) -> io::Result<()> {
        self.write_all_at(bytes, (block * BLOCK_BYTES) as u64)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}
