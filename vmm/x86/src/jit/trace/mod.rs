//! Traces: hot paths through several blocks, recompiled as one unit (Fisher, 1981; Bala,
//! Duesterwald and Banerjia, "Dynamo", 2000).
//!
//! Each compiled block counts its executions and branch directions. When a block becomes hot, the
//! likely [`path`] from it, with short callees inlined, becomes a trace. [`guards`] between the
//! blocks check that execution follows the path. A trace charges the budget once, stores only live
//! flags, and shares TLB [`lookups`] between nearby accesses. It passes flags in the [`host_flags`], and
//! a loop chooses its own [`registers`].
//!
//! A trace is entered only at its start. When a guard fails, a [`bailout`] restores the state that
//! block-by-block execution would have had, and execution continues in the blocks. If that happens
//! often, the trace is rebuilt without the failed assumption. Traces therefore affect only speed.

mod bailout;
mod code;
mod guards;
mod host_flags;
mod lookups;
mod path;
mod profile;
mod registers;

pub(super) use bailout::{BailoutCounts, TraceBailout, bail_out};
pub(super) use guards::TraceGuard;
pub(super) use host_flags::HostFlagUse;
pub(super) use lookups::SharedLookup;
pub(super) use profile::BranchProfile;

use super::store::StoreInner;
use super::{JumpTarget, link};
use crate::cpu::Cpu;
use crate::op::BlockFlow;
use guards::Trace;
use path::TraceSelector;

/// The interval, in instructions, at which a CPU redirects its jump cache to new traces.
const RETARGET_INTERVAL: u64 = 1 << 24;

/// The amount that one execution adds to a block's counter, which makes the block hot at 256. A low
/// JIT `threshold` gives a large step, so that traces are built early too.
pub(super) fn step(threshold: u8) -> i8 {
    (127 / u32::from(threshold.max(1)).pow(2)).max(1) as i8
}

/// Called when a block becomes hot: refunds its budget charge and builds a trace that starts at it.
pub(super) extern "sysv64-unwind" fn hot(cpu: &mut Cpu, block: JumpTarget) -> BlockFlow {
    let flow = link::out_of_budget(
        cpu,
        JumpTarget {
            entry: std::ptr::null(),
            ..block
        },
    );
    let store = cpu.code().jit.store().clone();
    let mut inner = store.inner();
    let number = inner
        .number(block.store_addr)
        .expect("a hot block is compiled");
    if inner
        .profile(number)
        .is_some_and(|profile| !profile.has_trace)
    {
        cpu.tlb.block_counters(cpu.cpl == 3, number).entered = u8::MAX;
        build_traces(cpu, &mut inner, cpu.rip);
    }
    flow
}

/// Builds a trace that starts at `linear` in the current code page, and then the traces that
/// usually follow it.
#[cold]
fn build_traces(cpu: &mut Cpu, inner: &mut StoreInner, linear: u64) {
    let mut next = Some(linear);
    while let Some(path) = next.and_then(|linear| TraceSelector { cpu, inner }.path(linear)) {
        let Some(buffers) = inner.reserve_trace() else {
            return cpu.code().jit.store().request_flush(inner);
        };
        if let Some((assembled, target, bailouts)) =
            code::compile(&Trace::from_path(&path, cpu), inner, buffers)
        {
            inner.add_trace(assembled, buffers, target, bailouts);
            cpu.code().jit.store().mark_pending();
            cpu.code().jit.counts.traces += 1;
        }
        next = path.next_trace;
    }
}

impl Cpu {
    /// Does periodic trace maintenance after a run of `instructions` instructions.
    pub(crate) fn age_traces(&mut self, instructions: u64) {
        self.code().jit.bailouts.age(instructions);
        if self.retired() % RETARGET_INTERVAL < instructions {
            // If the store has been flushed meanwhile, the generation check clears these entries
            // before they are used.
            let store = self.code().jit.store().clone();
            self.jump_cache.retarget_to_traces(&store.inner());
        }
    }
}
