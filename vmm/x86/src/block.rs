//! Basic blocks: straight-line sequences of ops (pre-decoded instructions) that end at the first
//! control transfer.

use std::cell::Cell;

use crate::op::{Op, OpPtr};

/// The header of a decoded basic block in the block cache. Its ops follow it directly in memory. A
/// block is independent of the linear address at which it executes.
///
/// Rarely executed blocks are seldom in the host's caches, so their cost is dominated by cache
/// misses. The header therefore takes half a cache line and shares that line with the first op.
#[repr(C, align(32))]
pub(crate) struct BasicBlock {
    /// The lookup key (RAM offset and CPU mode); see `BlockCache`.
    pub key: u64,
    /// Successor blocks: index 0 for the fall-through, index 1 for the taken branch. A link within
    /// the page is permanent; a link to another page is a prediction that must be checked.
    pub links: [Cell<*const BasicBlock>; 2],
    /// Length of the code in bytes.
    pub bytes: u16,
    /// Instructions that are retired when the block runs to its end.
    pub len: u8,
    /// The number of ops.
    pub count: u8,
    /// Whether the block's only instruction spans two pages.
    pub spans: bool,
    /// Cleared when the guest code is overwritten.
    pub valid: Cell<bool>,
    /// Executions left until the JIT compiles the block; 0 if it is already compiled or never will
    /// be.
    pub jit_countdown: Cell<u8>,
}

const _: () = assert!(size_of::<BasicBlock>() == 32 && size_of::<Op>() == 32);

/// A summary that is equal for blocks decoded from the same bytes in the same mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockShape {
    bytes: u16,
    len: u8,
    count: u8,
    spans: bool,
}

impl BasicBlock {
    pub(crate) fn shape(&self) -> BlockShape {
        BlockShape {
            bytes: self.bytes,
            len: self.len,
            count: self.count,
            spans: self.spans,
        }
    }

    /// Prefetches the block's second cache line and its two successors.
    #[inline(always)]
    pub(crate) fn prefetch(&self) {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let header: *const i8 = (&raw const *self).cast();
        // SAFETY: a prefetch never faults, whatever the address.
        unsafe {
            _mm_prefetch(header.wrapping_add(64), _MM_HINT_T0);
            _mm_prefetch(self.links[0].get().cast(), _MM_HINT_T0);
            _mm_prefetch(self.links[1].get().cast(), _MM_HINT_T0);
        }
    }

    /// Returns a pointer to the first op.
    ///
    /// # Safety
    /// `block` must point to a block in the cache.
    #[inline(always)]
    pub(crate) unsafe fn start(block: *const Self) -> OpPtr {
        // SAFETY: the operations follow the header and end with a terminator.
        unsafe { OpPtr::new(block.add(1).cast::<Op>()) }
    }

    /// Returns the block's ops.
    ///
    /// # Safety
    /// `block` must point to a block in the cache, and the result must not be used after the cache
    /// is cleared.
    pub(crate) unsafe fn ops<'a>(block: *const Self) -> &'a [Op] {
        // SAFETY: `count` operations follow the header.
        unsafe { std::slice::from_raw_parts(block.add(1).cast(), usize::from((*block).count)) }
    }
}
