//! Bailouts: exits from the middle of a trace, which restore the state that block-by-block
//! execution would have had.

use std::collections::BTreeMap;

use super::profile::GuardFailure;
use crate::cpu::Cpu;
use crate::jit::link::{self, Fallback};
use crate::jit::liveness::DeferredFlags;
use crate::op::{BlockFlow, OpFn};

/// The number of bailouts at one point after which the trace is rebuilt. Rebuilding takes about as
/// long as that many bailouts.
const RECOMPILE_THRESHOLD: u8 = 24;
/// Bailout counts are reset after this many instructions, so that rare bailouts do not accumulate.
const DECAY_INTERVAL: u64 = 1 << 27;

/// The state fix-ups for one exit point of a trace. Distances are in bytes from the start of the
/// trace's first page.
pub(in crate::jit) struct TraceBailout {
    /// The distance of the trace's first instruction.
    pub(super) head: u16,
    /// Instructions of later blocks that were already charged and must be refunded.
    pub(super) precharged: u8,
    /// The distance of the page that is executing at this point.
    pub(super) page: i64,
    pub(super) deferred_flags: Box<[DeferredFlags]>,
    pub(super) next: AfterBailout,
    /// The assumption that failed, and the number of the block whose profile records it.
    pub(super) failure: Option<(GuardFailure, u32)>,
}

/// Where execution continues after a bailout.
#[derive(Clone, Copy)]
pub(super) enum AfterBailout {
    Handler(Fallback, OpFn),
    /// The block at this distance.
    Block(i64),
}

/// A machine's recent bailout counts.
#[derive(Default)]
pub(in crate::jit) struct BailoutCounts {
    /// Keyed by the address of the [`TraceBailout`].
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

/// Performs a bailout and continues execution outside the trace.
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
            jit.counts.traces_rebuilt += 1;
            let store = jit.store().clone();
            let mut inner = store.inner();
            inner
                .profile(number)
                .expect("a block in a trace has a profile")
                .record(failure);
            super::build_traces(cpu, &mut inner, cpu.code_page | u64::from(bailout.head));
        }
    }
    let known = cpu
        .block_key_at(cpu.code_page.wrapping_add_signed(bailout.page))
        .is_some();
    assert!(known, "a fast TLB entry has no matching TLB entry");
}
