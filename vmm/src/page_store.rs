//! Pages on their way to a file and back. Each content is there once, whichever machines and disks have it,
//! and is called by its number.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use chaosrun_x86::{PAGE_SIZE, PageBytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use crate::SOURCES;

/// The longest head, in bytes. What machines gave out and nobody took is in it.
const HEADER_MAX: u64 = 1 << 30;

/// Why what was packed can't be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotReadError {
    /// Another version of the machines packed it, whose machines may do something else.
    #[error("it is of another build of chaosrun")]
    OtherBuild,
    /// It is not what its reader expects.
    #[error("it is of another cluster: {0}")]
    Other(&'static str),
    /// It ends too soon, or can't be decompressed.
    #[error("it ends too soon or can't be decompressed: {0}")]
    Read(#[from] io::Error),
    /// It says something impossible.
    #[error("it is not understood: {0}")]
    Head(#[from] postcard::Error),
    /// It has pages where there is no place, or refers to some that it does not have.
    #[error("it has pages that lead nowhere")]
    Pages,
}

/// Writes a head in postcard with its length in front, which calls pages by their numbers, and then those
/// pages. The head names this build of chaosrun.
///
/// # Errors
/// It can't be written.
pub fn write(
    out: &mut dyn Write,
    header: &impl Serialize,
    writer: &PageStoreWriter,
) -> io::Result<()> {
    let header = postcard::to_allocvec(&(SOURCES, header)).map_err(io::Error::other)?;
    out.write_all(&(header.len() as u64).to_le_bytes())?;
    out.write_all(&header)?;
    writer.write(out)
}

/// Reads the head of what [`write`] wrote. [`PageStore::read`] reads what follows. `any_build` is for layouts
/// that later builds promise to read.
///
/// # Errors
/// It is of another build, or says something impossible.
pub fn read_header<T: DeserializeOwned>(
    input: &mut dyn Read,
    any_build: bool,
) -> Result<T, SnapshotReadError> {
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length);
    let mut header = Vec::new();
    input
        .take(length.min(HEADER_MAX))
        .read_to_end(&mut header)?;
    // What follows the name of another build is not looked at.
    let (sources, header): (&str, &[u8]) = postcard::take_from_bytes(&header)?;
    if sources != SOURCES && !any_build {
        return Err(SnapshotReadError::OtherBuild);
    }
    Ok(postcard::from_bytes(header)?)
}

/// Pages that are to be written.
#[derive(Default)]
pub struct PageStoreWriter {
    pages: Vec<Arc<PageBytes>>,
    known: BTreeMap<u128, u32>,
}

impl PageStoreWriter {
    /// Takes a page, and returns its number.
    pub fn add(&mut self, page: Arc<PageBytes>) -> u32 {
        let next = self.pages.len() as u32;
        let number = *self
            .known
            .entry(XxHash3_128::oneshot(&*page))
            .or_insert(next);
        // Guests can make pages whose hashes are equal, and must not get another one's content for it.
        if number < next && self.pages[number as usize] == page {
            return number;
        }
        self.pages.push(page);
        next
    }

    /// Writes all pages, with their number in front.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&(self.pages.len() as u32).to_le_bytes())?;
        self.pages
            .iter()
            .try_for_each(|page| out.write_all(&**page))
    }
}

/// Pages that were read.
pub struct PageStore(Vec<Arc<PageBytes>>);

impl PageStore {
    /// Reads the pages that [`PageStoreWriter::write`] wrote, of which there are `most` at most.
    ///
    /// # Errors
    /// They are not there, or are too many.
    pub fn read(input: &mut dyn Read, most: u64) -> Result<Self, SnapshotReadError> {
        let mut count = [0; 4];
        input.read_exact(&mut count)?;
        let count = u32::from_le_bytes(count);
        if u64::from(count) > most {
            return Err(SnapshotReadError::Pages);
        }
        let mut pages = Vec::new();
        for _ in 0..count {
            let mut page: Arc<PageBytes> = Arc::new([0; PAGE_SIZE as usize]);
            if let Some(bytes) = Arc::get_mut(&mut page) {
                input.read_exact(bytes)?;
            }
            pages.push(page);
        }
        Ok(Self(pages))
    }

    /// The page with a number.
    ///
    /// # Errors
    /// There is none.
    pub fn get(&self, number: u32) -> Result<Arc<PageBytes>, SnapshotReadError> {
        let page = self.0.get(number as usize);
        page.cloned().ok_or(SnapshotReadError::Pages)
    }
}

/// What some memory holds: the indices of pages, ascending, and the number of what is there.
#[derive(Debug, Serialize, Deserialize)]
pub struct PageList(pub Vec<(u64, u32)>);

impl PageList {
    /// Calls `put` with each index and its page.
    ///
    /// # Errors
    /// An index is not below `count` or comes twice, or there is no such page.
    pub fn for_each(
        &self,
        count: u64,
        store: &PageStore,
        mut put: impl FnMut(u64, Arc<PageBytes>),
    ) -> Result<(), SnapshotReadError> {
        let mut next = 0;
        for &(index, number) in &self.0 {
            if !(next..count).contains(&index) {
                return Err(SnapshotReadError::Pages);
            }
            next = index + 1;
            put(index, store.get(number)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_deduplicated_and_round_trip() {
        let mut writer = PageStoreWriter::default();
        let numbers = [1, 2, 1].map(|byte| writer.add(Arc::new([byte; PAGE_SIZE as usize])));
        assert_eq!(numbers, [0, 1, 0]);
        let mut bytes = Vec::new();
        writer.write(&mut bytes).unwrap();
        assert_eq!(bytes.len(), 4 + 2 * PAGE_SIZE as usize);
        let store = PageStore::read(&mut &bytes[..], 2).unwrap();
        let mut seen = Vec::new();
        let places = PageList(vec![(3, 0), (7, 1), (8, 0)]);
        let put = |index, page: Arc<PageBytes>| seen.push((index, page[0]));
        places.for_each(9, &store, put).unwrap();
        assert_eq!(seen, [(3, 1), (7, 2), (8, 1)]);
    }

    #[test]
    fn invalid_page_references_are_rejected() {
        let mut writer = PageStoreWriter::default();
        writer.add(Arc::new([1; PAGE_SIZE as usize]));
        let mut bytes = Vec::new();
        writer.write(&mut bytes).unwrap();
        assert!(PageStore::read(&mut &bytes[..], 0).is_err());
        assert!(PageStore::read(&mut &bytes[..100], 1).is_err());
        let store = PageStore::read(&mut &bytes[..], 1).unwrap();
        for bad in [vec![(4, 0)], vec![(1, 0), (1, 0)], vec![(0, 1)]] {
            assert!(PageList(bad).for_each(4, &store, |_, _| {}).is_err());
        }
    }
}
