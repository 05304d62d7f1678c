//! Leaving a trace in its middle.

use std::collections::BTreeMap;

use super::profile::GuardFailure;
use crate::cpu::Cpu;
use crate::jit::link::{self, Fallback};
use crate::jit::liveness::DeferredFlags;
use crate::op::{BlockFlow, OpFn};

/// How often a trace bails out at one place before it is made anew, which takes as long as that.
const RECOMPILE_THRESHOLD: u8 = 24;
/// After so many instructions a machine forgets how often it did, since all that is rare adds up.
const DECAY_INTERVAL: u64 = 1 << 27;

/// What has to be made up for at one place of a trace. Distances are from the start of its first page.
pub(in crate::jit) struct TraceBailout {
    /// The distance of the trace's start.
    pub(super) head: u16,
    /// The instructions of later blocks that were paid for.
    pub(super) precharged: u8,
    /// The distance of the page that is executed.
    pub(super) page: i64,
    pub(super) deferred_flags: Box<[DeferredFlags]>,
    pub(super) next: AfterBailout,
    /// What could be done better, and the number of the block that it is about.
    pub(super) failure: Option<(GuardFailure, u32)>,
}

/// What comes next.
#[derive(Clone, Copy)]
pub(super) enum AfterBailout {
    Handler(Fallback, OpFn),
    /// The block at this distance.
    Block(i64),
}

/// How often a machine has lately bailed out of traces.
#[derive(Default)]
pub(in crate::jit) struct BailoutCounts {
    /// By the addresses of the bails.
    counts: BTreeMap<usize, u8>,
    instructions: u64,
}

impl BailoutCounts {
    pub(super) fn age(&mut self, instructions: u64) {
        self.instructions += instructions;
        if self.instructions >= DECAY_INTERVAL {
            *self = Self::default();
        }
    }
}

/// Does what it says, and goes on.
pub(in crate::jit) extern "sysv64-unwind" fn bail_out(
    cpu: &mut Cpu,
    bailout: &TraceBailout,
) -> BlockFlow {
    let first = cpu.code_page;
    restore_block_state(cpu, bailout);
    match bailout.next {
        AfterBailout::Handler(fallback, handler) => link::run_fallback(cpu, fallback, handler),
        AfterBailout::Block(distance) => {
            link::continue_at(cpu, None, first.wrapping_add_signed(distance))
        }
    }
}

#[inline(never)]
fn restore_block_state(cpu: &mut Cpu, bailout: &TraceBailout) {
    cpu.budget += i64::from(bailout.precharged);
    bailout
        .deferred_flags
        .iter()
        .for_each(|deferred| deferred.materialize(cpu));
    if let Some((failure, number)) = bailout.failure {
        let jit = &mut cpu.code().jit;
        let threshold = RECOMPILE_THRESHOLD.min(jit.threshold().saturating_mul(4));
        let count = jit
            .bailouts
            .counts
            .entry(std::ptr::from_ref(bailout).addr())
            .or_default();
        *count = count.saturating_add(1);
        if *count == threshold {
            jit.counts.traces_mended += 1;
            let store = jit.store().clone();
            let mut inner = store.inner();
            inner
                .profile(number)
                .expect("it is in a trace")
                .record(failure);
            super::build_traces(cpu, &mut inner, cpu.code_page | u64::from(bailout.head));
        }
    }
    let known = cpu
        .block_key_at(cpu.code_page.wrapping_add_signed(bailout.page))
        .is_some();
    assert!(known, "a shortcut leads to a page that the TLB has");
}
