//! The block builder: decodes guest machine code into a basic block of ops.

use iced_x86::{
    Code, Decoder, DecoderError, DecoderOptions, Formatter, Instruction, IntelFormatter,
};

use super::decoded::{DecodedBlock, MAX_LEN};
use crate::block::BasicBlock;
use crate::exec::{DecodedInsn, pause, segment_check};
use crate::lower::{self, BlockEnd, LoweredInsn};
use crate::memory::PAGE_SIZE;
use crate::mode::CpuMode;
use crate::op::{DECODED, Op, OpFn, OpPtr, plain};

/// Decodes a block of at most `max_len` instructions. `code` starts at the block's first byte and
/// ends at the end of its page (or holds one instruction that spans two pages). `fuse` allows a
/// comparison and a branch to become one op. Returns `None` if the first instruction is incomplete.
pub(crate) fn build(
    code: &[u8],
    key: u64,
    mode: CpuMode,
    max_len: usize,
    fuse: bool,
) -> Option<DecodedBlock> {
    let mut builder = BlockBuilder {
        page_position: key >> 4 & (PAGE_SIZE - 1),
        ops: Vec::with_capacity(16),
        instructions: Vec::new(),
        last: Instruction::default(),
    };
    let mut decoder = Decoder::with_ip(u32::from(mode.bits), code, 0, DecoderOptions::NONE);
    let mut instruction = Instruction::default();
    let mut count = 0;
    let mut end = None;
    // The number of bytes that the decoder examined. The block depends on all of them, so a write
    // to any of them must invalidate it.
    let mut examined = 0;
    let max_len = max_len.min(MAX_LEN);
    while count < max_len && decoder.can_decode() {
        decoder.decode_out(&mut instruction);
        if instruction.code() == Code::INVALID && decoder.last_error() == DecoderError::NoMoreBytes
        {
            if count == 0 {
                return None;
            }
            end = Some(instruction.ip());
            examined = code.len() as u64;
            break;
        }
        let at = instruction.ip() as usize;
        let next = instruction.next_ip() as usize;
        examined = next as u64;
        let lowered = lower::lower(&instruction, &code[at..next], mode);
        if lowered.end == BlockEnd::Alone && count > 0 {
            end = Some(at as u64);
            break;
        }
        count += 1;
        let fused = fuse && builder.fuse(&lowered, &instruction, next);
        if !fused {
            builder.push_checks(&instruction, mode);
            builder.push(lowered, &instruction, next);
        }
        match lowered.end {
            BlockEnd::No => {}
            BlockEnd::Branch => {
                return Some(builder.finish(key, count, next as u64, examined));
            }
            BlockEnd::Block | BlockEnd::Alone => {
                end = Some(next as u64);
                break;
            }
        }
    }
    let end = end.unwrap_or(decoder.ip());
    builder.push_end(end);
    Some(builder.finish(key, count, end, examined))
}

struct BlockBuilder {
    page_position: u64,
    ops: Vec<Op>,
    #[expect(
        clippy::vec_box,
        reason = "ops point to the elements, so they must not move"
    )]
    instructions: Vec<Box<DecodedInsn>>,
    /// The instruction of the most recent op.
    last: Instruction,
}

impl BlockBuilder {
    fn push(&mut self, lowered: LoweredInsn, instruction: &Instruction, next: usize) {
        let mut op = lowered.op;
        op.at = instruction.ip() as u16;
        op.len = instruction.len() as u8;
        // Holds the op's own instruction count until `finish` turns it into a suffix sum.
        op.rest = 1;
        if let Some((func, extra)) = lowered.decoded {
            let decoded = Box::new(DecodedInsn::new(func, extra, *instruction));
            op.imm = &raw const *decoded as u64;
            op.aux = DECODED;
            self.instructions.push(decoded);
        }
        if lowered.end == BlockEnd::Branch {
            self.set_branch_handler(&mut op, lowered.near, next);
        }
        self.ops.push(op);
        self.last = *instruction;
    }

    /// Pushes the check ops that must precede an instruction, if any: the preemption point and the
    /// segment check.
    fn push_checks(&mut self, instruction: &Instruction, mode: CpuMode) {
        self.ops.extend(pause::pause_op(instruction, mode));
        if let Some((mut op, guarded)) = segment_check::check_op(instruction, mode) {
            let guarded = Box::new(guarded);
            op.at = instruction.ip() as u16;
            op.imm = &raw const *guarded as u64;
            self.instructions.push(guarded);
            self.ops.push(op);
        }
    }

    /// Selects the handler of a direct branch, depending on whether the target is in the same page.
    fn set_branch_handler(&self, op: &mut Op, near: Option<(OpFn, OpFn)>, next: usize) {
        let Some((inside, outside)) = near else {
            return;
        };
        op.disp = next as i32;
        op.func = if self.in_page(op.imm) {
            inside
        } else {
            outside
        };
    }

    /// Whether an offset from the block's start is in the block's page.
    fn in_page(&self, target: u64) -> bool {
        self.page_position.wrapping_add(target) < PAGE_SIZE
    }

    /// Fuses a conditional branch with the preceding comparison, if possible.
    fn fuse(&mut self, lowered: &LoweredInsn, instruction: &Instruction, next: usize) -> bool {
        let Some(last) = self.ops.last_mut() else {
            return false;
        };
        let Some(pair) = lower::fused(&self.last, instruction) else {
            return false;
        };
        let mut op = *last;
        op.imm = lowered.op.imm;
        op.len += instruction.len() as u8;
        op.rest = 2;
        if let Some(imm) = pair.imm {
            op.set_fused_imm(imm);
        }
        self.ops.pop();
        self.set_branch_handler(&mut op, Some(pair.near), next);
        self.ops.push(op);
        true
    }

    fn push_end(&mut self, end: u64) {
        let func: OpFn = if self.in_page(end) {
            crate::exec::end
        } else {
            crate::exec::control::end_of_page
        };
        self.ops.push(Op {
            imm: end,
            at: end as u16,
            rest: 0,
            len: 0,
            ..plain(func)
        });
    }

    fn finish(mut self, key: u64, count: usize, bytes: u64, examined: u64) -> DecodedBlock {
        let mut rest = 0;
        for op in self.ops.iter_mut().rev() {
            rest += op.rest;
            op.rest = rest;
        }
        debug_assert_eq!(usize::from(rest), count);
        DecodedBlock {
            ops: self.ops,
            instructions: self.instructions,
            key,
            len: count as u8,
            bytes: bytes as u16,
            examined: examined as u16,
            second_page: None,
        }
    }
}

/// A prefix of a block, used when the instruction budget ends inside the block.
pub(crate) struct TruncatedBlock {
    ops: Vec<Op>,
    /// Owns the decoded instructions that `ops` point to if the prefix had to be decoded again.
    _decoded: Option<DecodedBlock>,
}

impl TruncatedBlock {
    /// Returns a pointer to the first op.
    pub(crate) fn start(&self) -> OpPtr {
        // SAFETY: `truncate` ends the ops with a terminator.
        unsafe { OpPtr::new(self.ops.as_ptr()) }
    }
}

/// Returns ops that execute the first `count` instructions of `block` and then return to the run
/// loop. `count` must be less than the block's length. `ops` holds the block's ops with their
/// interpreter handlers.
///
/// # Safety
/// `block` must point to a block in the cache.
pub(crate) unsafe fn truncate(
    block: *const BasicBlock,
    mut ops: Vec<Op>,
    count: u8,
    ram: *const u8,
    mode: CpuMode,
) -> TruncatedBlock {
    // SAFETY: guaranteed by the caller; this function does not clear the cache.
    let block = unsafe { &*block };
    let skipped = block.len - count;
    // `rest` counts down from the block's length to zero; a fused pair skips one value.
    if let Some(position) = ops.iter().position(|op| op.rest == skipped) {
        let at = ops[position].at;
        ops.truncate(position);
        ops.push(Op {
            at,
            rest: skipped,
            ..plain(crate::exec::end_truncated)
        });
        return TruncatedBlock {
            ops,
            _decoded: None,
        };
    }
    // SAFETY: a block of more than one instruction lies within a page of the mapping.
    let code = unsafe {
        std::slice::from_raw_parts(ram.add((block.key >> 4) as usize), block.bytes.into())
    };
    let decoded = build(code, block.key, mode, count.into(), false)
        .expect("the block decoded successfully before");
    let mut ops = decoded.ops.clone();
    for op in &mut ops {
        op.rest += skipped;
    }
    let last = ops.last_mut().expect("every block has a terminator");
    last.func = crate::exec::end_truncated;
    TruncatedBlock {
        ops,
        _decoded: Some(decoded),
    }
}

/// Formats an instruction in Intel syntax.
pub(crate) fn disassemble(instruction: &Instruction) -> String {
    let mut text = String::new();
    IntelFormatter::new().format(instruction, &mut text);
    text
}
