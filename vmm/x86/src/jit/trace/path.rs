//! Trace selection: follows branch profiles to choose the blocks of a trace.

use super::profile::{BlockEnding, BranchProfile, GuardFailure};
use crate::cpu::Cpu;
use crate::jit::emit::BlockOrigin;
use crate::jit::store::StoreInner;
use crate::memory::PAGE_SIZE;
use crate::tlb::AccessKind;

/// The maximum number of instructions in a trace. The budget charge is an 8-bit immediate.
const MAX_TRACE_LEN: usize = 127;
/// The maximum number of instructions in an inlined call. Each caller gets a copy.
const MAX_INLINE_LEN: usize = 32;
/// The maximum number of instructions to which a loop is unrolled.
const MAX_UNROLLED_LEN: usize = 64;
/// A trace ends at a branch whose less frequent edge exceeds this percentage.
const MAX_MISS_PERCENT: u64 = 10;

/// A block of a path.
#[derive(Clone, Copy)]
pub(super) struct PathBlock {
    /// The block's number in the store.
    pub number: u32,
    pub origin: BlockOrigin,
    /// The block's linear address on the CPU that selects the path.
    pub linear: u64,
    /// The block's RAM offset.
    pub offset: u64,
    pub profile: BranchProfile,
    /// For a block of an inlined function, the number of the calling block.
    pub caller: Option<u32>,
}

impl PathBlock {
    /// The distance in bytes from the start of the path's first page to this block.
    pub(super) fn start(&self) -> i64 {
        self.origin.page + i64::from(self.origin.position(0))
    }

    /// The linear address of the block's usual successor within the same function.
    fn likely_successor(&self) -> Option<u64> {
        let distance = match self.profile.ending {
            BlockEnding::Jump(distance)
            | BlockEnding::Call {
                return_to: distance,
                ..
            } => distance,
            BlockEnding::Branch(targets) => targets[usize::from(self.profile.is_taken())],
            BlockEnding::Open | BlockEnding::Return => return None,
        };
        Some(self.linear.wrapping_add_signed(distance))
    }
}

/// The blocks of a trace in execution order. Only inlined blocks can be outside the first page, and
/// the last block is never inlined.
pub(super) struct TracePath {
    pub blocks: Vec<PathBlock>,
    /// Whether the last block usually jumps back to the first.
    pub is_loop: bool,
    /// The linear address at which the following trace should start.
    pub next_trace: Option<u64>,
}

/// Selects paths that start in a CPU's current code page.
pub(super) struct TraceSelector<'a> {
    pub cpu: &'a mut Cpu,
    pub inner: &'a mut StoreInner,
}

impl TraceSelector<'_> {
    /// Selects the path from `linear`, and marks its first block as having a trace.
    pub(super) fn path(&mut self, linear: u64) -> Option<TracePath> {
        let mut last = self.block_at(linear, None)?;
        self.inner.profile(last.number)?.has_trace = true;
        let mut path = TracePath {
            blocks: vec![last],
            is_loop: false,
            next_trace: None,
        };
        let is_near = |block: &PathBlock| block.origin.page == 0;
        while let Some(next) = last
            .likely_successor()
            .and_then(|next| self.block_at(next, None))
            .filter(is_near)
        {
            let is_call = matches!(last.profile.ending, BlockEnding::Call { .. });
            if next.linear == linear && !is_call {
                path.close();
                break;
            }
            let mut more = Vec::new();
            let is_own = |block: &PathBlock| block.linear == next.linear && block.caller.is_none();
            let is_new = !path.blocks.iter().any(is_own);
            let extends = match is_call {
                true => self.inline_call(&last, &mut more).is_some(),
                false => last.profile.miss_percent() <= MAX_MISS_PERCENT && !next.profile.has_trace,
            };
            more.push(next);
            if !is_new
                || !extends
                || instructions(&path.blocks) + instructions(&more) > MAX_TRACE_LEN
            {
                path.next_trace = (!next.profile.has_trace && next.profile.has_enough_samples())
                    .then_some(next.linear);
                break;
            }
            path.blocks.append(&mut more);
            last = next;
        }
        Some(path)
    }

    /// Appends the blocks from a call to its return, if they are few and always the same.
    fn inline_call(&mut self, call: &PathBlock, blocks: &mut Vec<PathBlock>) -> Option<()> {
        let BlockEnding::Call { target, .. } = call.profile.ending else {
            return Some(());
        };
        let mut linear = call
            .linear
            .wrapping_add_signed(target.filter(|_| !call.profile.has(GuardFailure::Call))?);
        loop {
            let block = self.block_at(linear, Some(call.number))?;
            blocks.push(block);
            if instructions(blocks) > MAX_INLINE_LEN || block.profile.miss_percent() != 0 {
                return None;
            }
            if block.profile.ending == BlockEnding::Return {
                return Some(());
            }
            self.inline_call(&block, blocks)?;
            linear = block.likely_successor()?;
        }
    }

    /// Returns the block at `linear`, if its page is in the TLB and it is compiled.
    fn block_at(&mut self, linear: u64, caller: Option<u32>) -> Option<PathBlock> {
        let (user, cpu) = (self.cpu.cpl == 3, &mut *self.cpu);
        let page = (linear & !(PAGE_SIZE - 1)).wrapping_sub(cpu.code_page) as i64;
        let offset = linear.wrapping_add(match page {
            0 => cpu.code_add,
            _ => cpu.tlb.find(AccessKind::Execute, user, linear)?,
        });
        let store_addr = cpu.code().jit.bound(offset / PAGE_SIZE) * PAGE_SIZE as u32
            + (offset % PAGE_SIZE) as u32;
        let number = self.inner.number(store_addr)?;
        let profile = self.inner.profile(number)?;
        profile.add_samples(std::mem::take(cpu.tlb.block_counters(user, number)));
        let origin = BlockOrigin {
            store_addr,
            page,
            edge_counters: profile.edge_counters,
            taken_follows: profile.is_taken(),
        };
        Some(PathBlock {
            number,
            origin,
            linear,
            offset,
            profile: *profile,
            caller,
        })
    }
}

impl TracePath {
    /// The percentage of passes through the blocks that leave the path.
    pub(super) fn exit_percent(&self) -> u64 {
        self.blocks
            .iter()
            .map(|block| block.profile.miss_percent())
            .sum()
    }

    /// Marks the path as a loop, and unrolls it unless it is often left.
    fn close(&mut self) {
        self.is_loop = true;
        let most = match self.exit_percent() {
            0..=3 => 8,
            4..=10 => 4,
            _ => 1,
        };
        self.blocks = self
            .blocks
            .repeat((MAX_UNROLLED_LEN / instructions(&self.blocks)).clamp(1, most));
        // Make the conditional branch itself the back edge, rather than a jump after it.
        if let Some(last) = self.blocks.last_mut() {
            last.origin.taken_follows ^= true;
        }
    }
}

fn instructions(blocks: &[PathBlock]) -> usize {
    blocks
        .iter()
        .map(|block| usize::from(block.profile.len))
        .sum()
}
