//! A page store with atomic transactions, a write-ahead log and checkpoints.
//!
//! The file has two header blocks, two table areas and the log. A commit appends its pages to the log. A
//! checkpoint copies them into the active table, and starts a new epoch, which empties the log. Compaction
//! instead writes the whole table to the other area.

use std::collections::BTreeSet;
use std::io;

use crate::block::{BlockFile, PageRecord};

/// The number of pages, each of which holds one number.
pub const PAGES: usize = 16;
const HEADERS: usize = 2;
const LOG_START: usize = HEADERS + 2 * PAGES;
const LOG_BLOCKS: usize = 96;
/// The size of the file in blocks.
pub const BLOCKS: usize = LOG_START + LOG_BLOCKS;
const EPOCHS_PER_COMPACTION: u64 = 8;

pub struct PageEngine<F> {
    file: F,
    pub pages: [u64; PAGES],
    /// The pages that are newer in the log than in the table.
    dirty: BTreeSet<usize>,
    epoch: u64,
    /// The active table area, 0 or 1.
    area: usize,
    log_length: usize,
}

impl<F: BlockFile> PageEngine<F> {
    /// Opens a store, and recovers the committed transactions.
    pub fn open(file: F) -> io::Result<Self> {
        let mut engine = Self {
            file,
            pages: [0; PAGES],
            dirty: BTreeSet::new(),
            epoch: 0,
            area: 0,
            log_length: 0,
        };
        for slot in 0..HEADERS {
            let (header, intact) = engine.file.read(slot)?;
            if intact && header.epoch > engine.epoch {
                engine.epoch = header.epoch;
                engine.area = header.page % 2;
            }
        }
        for page in 0..PAGES {
            engine.pages[page] = engine.file.read(engine.table_block(page))?.0.value;
        }
        engine.replay_log()?;
        // The new epoch invalidates the remains of an unfinished transaction.
        engine.checkpoint()?;
        Ok(engine)
    }

    fn replay_log(&mut self) -> io::Result<()> {
        let mut transaction = Vec::new();
        for position in 0..LOG_BLOCKS {
            let (record, intact) = self.file.read(LOG_START + position)?;
            if !intact || record.epoch != self.epoch {
                break;
            }
            transaction.push((record.page % PAGES, record.value));
            if record.commits {
                self.apply(&transaction);
                transaction.clear();
                self.log_length = position + 1;
            }
        }
        Ok(())
    }

    /// Writes pages atomically and durably.
    pub fn commit(&mut self, writes: &[(usize, u64)]) -> io::Result<()> {
        if self.log_length + writes.len() > LOG_BLOCKS {
            match self.epoch % EPOCHS_PER_COMPACTION {
                0 => self.compact()?,
                _ => self.checkpoint()?,
            }
        }
        self.append_to_log(writes)?;
        self.file.sync()?;
        self.apply(writes);
        Ok(())
    }

    fn append_to_log(&mut self, writes: &[(usize, u64)]) -> io::Result<()> {
        for (index, &(page, value)) in writes.iter().enumerate() {
            let record = PageRecord {
                epoch: self.epoch,
                page,
                value,
                commits: index + 1 >= writes.len(),
            };
            self.file.write(LOG_START + self.log_length, record)?;
            self.log_length += 1;
        }
        Ok(())
    }

    fn apply(&mut self, writes: &[(usize, u64)]) {
        for &(page, value) in writes {
            self.pages[page] = value;
            self.dirty.insert(page);
        }
    }

    fn checkpoint(&mut self) -> io::Result<()> {
        self.write_dirty_pages()?;
        self.file.sync()?;
        self.start_epoch()?;
        self.file.sync()?;
        Ok(())
    }

    fn compact(&mut self) -> io::Result<()> {
        let old_table = self.table_block(0);
        self.area = 1 - self.area;
        self.dirty.extend(0..PAGES);
        self.write_dirty_pages()?;
        self.file.sync()?;
        self.start_epoch()?;
        self.file.sync()?;
        self.erase_table(old_table)?;
        Ok(())
    }

    fn erase_table(&mut self, start: usize) -> io::Result<()> {
        (start..start + PAGES).try_for_each(|block| self.file.write(block, PageRecord::default()))
    }

    fn write_dirty_pages(&mut self) -> io::Result<()> {
        for page in std::mem::take(&mut self.dirty) {
            let record = PageRecord {
                value: self.pages[page],
                ..PageRecord::default()
            };
            self.file.write(self.table_block(page), record)?;
        }
        Ok(())
    }

    /// Headers alternate between two blocks, so that a torn one leaves its predecessor.
    fn start_epoch(&mut self) -> io::Result<()> {
        self.epoch += 1;
        self.log_length = 0;
        let header = PageRecord {
            epoch: self.epoch,
            page: self.area,
            ..PageRecord::default()
        };
        self.file.write(self.epoch as usize % HEADERS, header)
    }

    fn table_block(&self, page: usize) -> usize {
        HEADERS + self.area * PAGES + page
    }
}
