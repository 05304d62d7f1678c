//! Sparse disk content in memory. Only nonzero pages are stored, so even a large empty file system
//! is small.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use chaosrun_vmm::disk::DiskBacking;

use crate::disk_image::zeros_until;

const PAGE: usize = 4096;
/// The size of an entry: a page number and the page.
const ENTRY: usize = 8 + PAGE;

/// The nonzero pages of a disk in ascending order, each as an 8-byte little-endian page number
/// followed by its content. Clones share the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SparseContent(Arc<[u8]>);

impl SparseContent {
    /// Wraps the serialized form. Malformed input yields wrong pages, but never a panic.
    #[must_use]
    pub fn from_bytes(bytes: Arc<[u8]>) -> Self {
        Self(bytes)
    }

    /// The serialized form.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Copies the nonzero pages of `content`.
    pub fn of(content: &dyn DiskBacking) -> Self {
        let read = |page: &mut [u8], at| {
            content.read(at, page);
            Ok(())
        };
        let packed = pages(content.len(), |at| content.zeros_until(at), read);
        Self(packed.unwrap_or_default().into())
    }

    /// Whether a disk of this size consists of whole pages.
    pub const fn fits(size_bytes: u64) -> bool {
        size_bytes.is_multiple_of(PAGE as u64)
    }

    /// Serializes the first `size` bytes of a file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(super) fn pack(file: &File, size: u64) -> io::Result<Vec<u8>> {
        let read = |page: &mut [u8], at| file.read_exact_at(page, at);
        pages(size, |at| zeros_until(file, at, size), read)
    }

    fn entries(&self) -> &[[u8; ENTRY]] {
        self.0.as_chunks().0
    }

    /// The first entry whose page number is at least `page`.
    fn entry(&self, page: u64) -> Option<(u64, &[u8])> {
        let entries = self.entries();
        let behind = entries.partition_point(|entry| number(entry) < page);
        entries
            .get(behind)
            .map(|entry| (number(entry), &entry[8..]))
    }
}

/// Packs `size` bytes. `zeros_until` skips holes.
fn pages(
    size: u64,
    zeros_until: impl Fn(u64) -> u64,
    read: impl Fn(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let (mut packed, mut at) = (Vec::new(), 0);
    while at < size {
        at = zeros_until(at) / PAGE as u64 * PAGE as u64;
        let mut page = [0; PAGE];
        let there = (size.saturating_sub(at)).min(PAGE as u64) as usize;
        read(&mut page[..there], at)?;
        if page != [0; PAGE] {
            packed.extend((at / PAGE as u64).to_le_bytes());
            packed.extend(page);
        }
        at += PAGE as u64;
    }
    Ok(packed)
}

fn number(entry: &[u8; ENTRY]) -> u64 {
    entry
        .first_chunk()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

impl DiskBacking for SparseContent {
    fn len(&self) -> u64 {
        let last = self.entries().last();
        last.map_or(0, |entry| {
            number(entry).saturating_add(1).saturating_mul(PAGE as u64)
        })
    }

    fn read(&self, offset: u64, into: &mut [u8]) {
        let mut done = 0;
        while done < into.len() {
            let at = offset + done as u64;
            let (page, within) = (at / PAGE as u64, at as usize % PAGE);
            let part = (PAGE - within).min(into.len() - done);
            let part = &mut into[done..done + part];
            match self.entry(page) {
                Some((number, bytes)) if number == page => {
                    part.copy_from_slice(&bytes[within..within + part.len()]);
                }
                _ => part.fill(0),
            }
            done += part.len();
        }
    }

    fn zeros_until(&self, offset: u64) -> u64 {
        let next = self.entry(offset / PAGE as u64);
        next.map_or(u64::MAX, |(page, _)| {
            page.saturating_mul(PAGE as u64).max(offset)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_file_reads_as_it_was() {
        const SIZE: u64 = 3 << 40;
        let file = tempfile::tempfile().unwrap();
        file.set_len(SIZE).unwrap();
        for (at, text) in [(5, "begins"), (4094, "over an edge"), (SIZE - 3, "end")] {
            file.write_all_at(text.as_bytes(), at).unwrap();
        }
        let sparse = SparseContent::from_bytes(SparseContent::pack(&file, SIZE).unwrap().into());
        assert_eq!(sparse.bytes().len(), 3 * ENTRY);
        assert_eq!(sparse.len(), SIZE);
        let (mut expected, mut read) = ([0; 9000], [1; 9000]);
        for at in [0, 3, 4000, 1 << 30, SIZE - 9000] {
            file.read_exact_at(&mut expected, at).unwrap();
            sparse.read(at, &mut read);
            assert!(read == expected, "{at}");
        }
        assert_eq!(sparse.zeros_until(7), 7);
        assert_eq!(sparse.zeros_until(8192), SIZE - 4096);
        assert_eq!(sparse.zeros_until(SIZE), u64::MAX);
    }

    #[test]
    fn nothing_is_zeros_only() {
        let sparse = SparseContent::from_bytes(Arc::from([]));
        let mut read = [1; 10];
        sparse.read(7, &mut read);
        assert_eq!((read, sparse.len()), ([0; 10], 0));
    }
}
