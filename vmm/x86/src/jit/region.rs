//! A growable region of executable memory, allocated in chunks.

use super::memory::{self, CHUNK_SIZE, CodeChunk};

/// The maximum size in bytes of the hot or cold code of one block or trace.
pub(super) const MAX_CODE_SIZE: usize = 16 << 10;

/// The maximum number of chunks in one region.
const MAX_CHUNKS: usize = 24;

/// Once a chunk holds this many bytes, it is likely to fill up and is worth a huge page.
const HUGE_PAGE_THRESHOLD: usize = 256 << 10;

/// A bump allocator for JIT code.
#[derive(Default)]
pub(super) struct CodeRegion {
    chunks: Vec<CodeChunk>,
    /// Bytes in use in the last chunk.
    used: usize,
}

impl CodeRegion {
    /// Whether the region has reached [`MAX_CHUNKS`].
    pub(super) fn is_full(&self) -> bool {
        self.chunks.len() >= MAX_CHUNKS
    }

    /// Ensures room for [`MAX_CODE_SIZE`] bytes and returns their address.
    pub(super) fn reserve(&mut self) -> Option<*mut u8> {
        if self.chunks.is_empty() || self.used + MAX_CODE_SIZE > CHUNK_SIZE {
            if self.is_full() {
                return None;
            }
            self.chunks.push(CodeChunk::take()?);
            self.used = 0;
        }
        // SAFETY: `used` is within the chunk.
        Some(unsafe { self.chunks.last()?.start().add(self.used) })
    }

    /// Writes code at the address that [`Self::reserve`] returned.
    pub(super) fn fill(&mut self, code: &[u8]) {
        let chunk = self.chunks.last().expect("`reserve` must be called first");
        assert!(code.len() <= MAX_CODE_SIZE);
        // SAFETY: `reserve` left room for the code, and no thread executes it yet.
        unsafe {
            memory::write(chunk.start().add(self.used), code);
        }
        if self.used < HUGE_PAGE_THRESHOLD && self.used + code.len() >= HUGE_PAGE_THRESHOLD {
            chunk.make_huge();
        }
        self.used += code.len();
    }
}
