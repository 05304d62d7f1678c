//! Room for code, piece by piece.

use super::memory::{self, PIECE, Piece};

/// No code of a block or a trace is longer than that.
pub(super) const LONGEST: usize = 16 << 10;

/// The most pieces of memory that a region of one machine takes.
const PIECES: usize = 24;

/// With so many bytes of code a piece is likely to be filled, and worth a huge page.
const MUCH: usize = 256 << 10;

/// Where code is put.
#[derive(Default)]
pub(super) struct Region {
    pieces: Vec<Piece>,
    /// Bytes of the last piece that are in use.
    used: usize,
}

impl Region {
    /// Whether there will be no more pieces.
    pub(super) fn full(&self) -> bool {
        self.pieces.len() >= PIECES
    }

    /// Room for the longest code of a block.
    pub(super) fn place(&mut self) -> Option<*mut u8> {
        if self.pieces.is_empty() || self.used + LONGEST > PIECE {
            if self.full() {
                return None;
            }
            self.pieces.push(Piece::take()?);
            self.used = 0;
        }
        // SAFETY: `used` is within the piece.
        Some(unsafe { self.pieces.last()?.start().add(self.used) })
    }

    /// Puts code where [`Self::place`] said.
    pub(super) fn fill(&mut self, code: &[u8]) {
        let piece = self.pieces.last().expect("`place` was called");
        assert!(code.len() <= LONGEST);
        // SAFETY: `place` left room for the longest code, which nobody executes yet.
        unsafe {
            memory::write(piece.start().add(self.used), code);
        }
        if self.used < MUCH && self.used + code.len() >= MUCH {
            piece.make_huge();
        }
        self.used += code.len();
    }
}
