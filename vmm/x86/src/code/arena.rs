//! Arena allocator for decoded blocks.

use std::cell::Cell;

use super::decoded::DecodedBlock;
use crate::block::BasicBlock;
use crate::op::Op;

/// One host cache line.
#[repr(C, align(64))]
#[derive(Clone, Copy)]
struct CacheLine([u8; LINE]);

const LINE: usize = 64;

/// Cache lines per chunk. The largest block needs fewer.
const CHUNK: usize = 4096;

/// Bump allocator that stores blocks in decode order, which approximates execution order. Blocks
/// never move, and are all freed at once.
pub(super) struct BlockArena {
    chunks: Vec<Box<[CacheLine]>>,
    /// Lines of the last chunk that are in use.
    used: usize,
}

impl BlockArena {
    pub(super) fn new() -> Self {
        Self {
            chunks: Vec::new(),
            used: CHUNK,
        }
    }

    /// Bytes allocated from the host.
    pub(super) fn bytes(&self) -> usize {
        self.chunks.len() * CHUNK * LINE
    }

    /// Frees all blocks.
    pub(super) fn clear(&mut self) {
        *self = Self::new();
    }

    /// Copies a block into the arena.
    pub(super) fn add(&mut self, block: &DecodedBlock, jit_countdown: u8) -> *const BasicBlock {
        assert!(
            !block.ops.is_empty() && block.ops.len() <= u8::MAX.into(),
            "a block must have between 1 and 255 ops"
        );
        let size = size_of::<BasicBlock>() + size_of_val(block.ops.as_slice());
        let slot = self.alloc_lines(size.div_ceil(LINE)).cast::<BasicBlock>();
        let header = BasicBlock {
            key: block.key,
            links: [Cell::new(std::ptr::null()), Cell::new(std::ptr::null())],
            bytes: block.bytes,
            len: block.len,
            count: block.ops.len() as u8,
            spans: block.second_page.is_some(),
            valid: Cell::new(true),
            jit_countdown: Cell::new(jit_countdown),
        };
        // SAFETY: the allocation is unused, suitably aligned, and large enough for the header and
        // the ops.
        unsafe {
            slot.write(header);
            let ops = slot.add(1).cast::<Op>();
            std::ptr::copy_nonoverlapping(block.ops.as_ptr(), ops, block.ops.len());
        }
        slot
    }

    /// Allocates `lines` consecutive cache lines.
    fn alloc_lines(&mut self, lines: usize) -> *mut CacheLine {
        assert!(lines <= CHUNK, "a block must fit into one chunk");
        if self.used + lines > CHUNK {
            let chunk = vec![CacheLine([0; LINE]); CHUNK].into_boxed_slice();
            self.chunks.push(chunk);
            self.used = 0;
        }
        let first = self.used;
        self.used += lines;
        let chunk = self.chunks.last_mut().expect("a chunk was just added");
        // SAFETY: `used` is at most the length of the chunk.
        unsafe { chunk.as_mut_ptr().add(first) }
    }
}
