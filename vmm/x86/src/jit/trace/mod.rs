//! Traces: blocks that usually follow each other, compiled once more as one (Fisher, 1981; Bala, Duesterwald
//! and Banerjia, "Dynamo", 2000).
//!
//! A compiled block counts its executions and which way its branch goes. When it is hot, the [`path`] that
//! usually begins there becomes a trace, with the short functions that it calls. Between its blocks are
//! [`guards`]. A trace pays once, stores only the flags that somebody asks for, and has one lookup for
//! accesses that lie close together ([`lookups`]).
//!
//! It is entered at its start only. Where something else happens than it counts on, it [bails](mod@bail) out:
//! all is made as if its blocks had been executed one by one, and these go on. If that happens often, the
//! trace is made anew without counting on it. So traces change nothing but the time that things take.

mod bailout;
mod code;
mod guards;
mod lookups;
mod path;
mod profile;

pub(super) use bailout::{BailoutCounts, TraceBailout, bail_out};
pub(super) use guards::TraceGuard;
pub(super) use lookups::SharedLookup;
pub(super) use profile::BranchProfile;

use super::store::StoreInner;
use super::{JumpTarget, link};
use crate::cpu::Cpu;
use crate::op::BlockFlow;
use guards::Trace;
use path::TraceSelector;

/// After so many instructions a CPU looks for new traces of the blocks that it remembers.
const RETARGET_INTERVAL: u64 = 1 << 23;

/// What an execution adds to the heat of a block, which is hot at 256, if blocks are compiled `after` so
/// many: whoever wants them compiled at once gets traces soon, too.
pub(super) fn step(threshold: u8) -> i8 {
    (127 / u32::from(threshold.max(1)).pow(2)).max(1) as i8
}

/// A block is hot, which has taken its instructions from the budget.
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
    let number = inner.number(block.store_addr).expect("it is compiled");
    if inner
        .profile(number)
        .is_some_and(|profile| !profile.has_trace)
    {
        cpu.tlb.block_counters(cpu.cpl == 3, number).entered = u8::MAX;
        build_traces(cpu, &mut inner, cpu.rip);
    }
    flow
}

/// Makes a trace that begins at `linear` in the page that is executed, and behind it those that usually
/// follow.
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
    /// Notes that so many instructions were executed.
    pub(crate) fn age_traces(&mut self, instructions: u64) {
        self.code().jit.bailouts.age(instructions);
        if self.retired() % RETARGET_INTERVAL < instructions {
            // What is found in a store that has forgotten its code since is forgotten before it is used.
            let store = self.code().jit.store().clone();
            self.jump_cache.retarget_to_traces(&store.inner().trace_log);
        }
    }
}
