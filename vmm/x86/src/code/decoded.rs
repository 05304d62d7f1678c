//! The output of the block builder, before it is copied into the block cache.

use crate::exec::DecodedInsn;
use crate::op::Op;

/// The maximum number of instructions in a block.
pub(crate) const MAX_LEN: usize = 64;

/// A decoded block that is not in the cache yet.
pub(crate) struct DecodedBlock {
    /// The ops; the last one is a terminator.
    pub ops: Vec<Op>,
    /// The decoded instructions that ops point to.
    #[expect(
        clippy::vec_box,
        reason = "ops point to the elements, so they must not move"
    )]
    pub instructions: Vec<Box<DecodedInsn>>,
    /// The lookup key (RAM offset and CPU mode); see `BlockCache`.
    pub key: u64,
    /// Instructions that are retired when the block runs to its end.
    pub len: u8,
    /// Length of the code in bytes.
    pub bytes: u16,
    /// Bytes that the decoder examined. Exceeds `bytes` if the block ends before an instruction
    /// that is incomplete or needs a block of its own.
    pub examined: u16,
    /// The offset of the second page if the block's only instruction spans two.
    pub second_page: Option<u64>,
}
