//! Room for code, piece by piece.

use super::memory::{self, CHUNK_SIZE, CodeChunk};

/// No code of a block or a trace is longer than that.
pub(super) const MAX_CODE_SIZE: usize = 16 << 10;

/// The most pieces of memory that a region of one machine takes.
const MAX_CHUNKS: usize = 24;

/// With so many bytes of code a piece is likely to be filled, and worth a huge page.
const HUGE_PAGE_THRESHOLD: usize = 256 << 10;

/// Where code is put.
#[derive(Default)]
pub(super) struct CodeRegion {
    chunks: Vec<CodeChunk>,
    /// Bytes of the last piece that are in use.
    used: usize,
}

impl CodeRegion {
    /// Whether there will be no more pieces.
    pub(super) fn is_full(&self) -> bool {
        self.chunks.len() >= MAX_CHUNKS
    }

    /// Room for the longest code of a block.
    pub(super) fn reserve(&mut self) -> Option<*mut u8> {
        if self.chunks.is_empty() || self.used + MAX_CODE_SIZE > CHUNK_SIZE {
            if self.is_full() {
                return None;
            }
            self.chunks.push(CodeChunk::take()?);
            self.used = 0;
        }
        // SAFETY: `used` is within the piece.
        Some(unsafe { self.chunks.last()?.start().add(self.used) })
    }

    /// Puts code where [`Self::reserve`] said.
    pub(super) fn fill(&mut self, code: &[u8]) {
        let chunk = self.chunks.last().expect("`place` was called");
        assert!(code.len() <= MAX_CODE_SIZE);
        // SAFETY: `place` left room for the longest code, which nobody executes yet.
        unsafe {
            memory::write(chunk.start().add(self.used), code);
        }
        if self.used < HUGE_PAGE_THRESHOLD && self.used + code.len() >= HUGE_PAGE_THRESHOLD {
            chunk.make_huge();
        }
        self.used += code.len();
    }
}
