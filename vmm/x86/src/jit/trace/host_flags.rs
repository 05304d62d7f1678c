//! Guest flags that a trace passes from one op to another in the host's flags, as from a comparison to
//! its branch or CMOV, or along a carry chain. They are stored only if something else needs them.

use super::guards::{GuardExit, Trace, TraceGuard};
use super::lookups::SharedLookup;
use crate::cpu::slot;
use crate::jit::select::JitOp;
use crate::native::host_has_adx;

/// One op's part in passing flags.
#[derive(Clone, Copy, Default)]
pub(in crate::jit) struct HostFlagUse {
    /// Whether the op never falls back to the interpreter, even if its kind can.
    pub is_safe: bool,
    /// Whether the op's code changes the host flags only as the guest's instruction does.
    pub preserves: bool,
    /// Whether the op reads the host flags, and does not need the stored ones.
    pub consumes: bool,
    /// Whether a later op consumes this op's flags.
    pub produces: bool,
}

/// Returns one entry per op.
pub(super) fn plan_host_flags(trace: &Trace, lookups: &[Option<SharedLookup>]) -> Vec<HostFlagUse> {
    let mut uses = vec![HostFlagUse::default(); trace.ops.len()];
    let (mut producer, mut has_v3) = (None::<usize>, false);
    for (index, &jit_op) in trace.jit_ops.iter().flatten().enumerate() {
        let has_pointer = lookups[index].is_some_and(|lookup| !lookup.is_first);
        let mut v3_op =
            |in_memory: bool| std::mem::replace(&mut has_v3, true) && (has_pointer || !in_memory);
        let is_safe = match jit_op {
            JitOp::AddByFlag { from, .. } => v3_op(from.in_memory()),
            JitOp::Native(op) if op.is_general() => v3_op(op.mem.is_some()),
            JitOp::Sse(_) | JitOp::Native(_) | JitOp::Guard(TraceGuard::Return { .. }) => false,
            _ => has_pointer,
        };
        let preserves = match jit_op {
            _ if jit_op.preserves_host_flags() => true,
            JitOp::Not(_) | JitOp::Swap(_) => true,
            JitOp::Lea(_) => usize::from(trace.ops[index].base / 8) != slot::RIP,
            JitOp::Move(..)
            | JitOp::Extend { .. }
            | JitOp::Cmov { .. }
            | JitOp::WithCarry { .. } => is_safe,
            JitOp::AddByFlag { .. } => is_safe && host_has_adx(),
            JitOp::Native(op) => is_safe && !op.sets_flags(),
            _ => false,
        };
        producer = producer.filter(|_| preserves);
        let source = producer.filter(|_| can_consume(jit_op));
        if let Some(source) = source {
            uses[source].produces = true;
        }
        uses[index] = HostFlagUse {
            is_safe,
            preserves,
            consumes: source.is_some(),
            produces: false,
        };
        match jit_op {
            JitOp::Binary(..) | JitOp::Zero | JitOp::Negate(_) | JitOp::WithCarry { .. } => {
                producer = Some(index)
            }
            JitOp::AddByFlag { .. } if host_has_adx() => producer = Some(index),
            // INC and DEC keep CF, so they have all flags only if they received them.
            JitOp::IncDec { .. } => producer = source.and(Some(index)),
            _ => {}
        }
    }
    uses
}

fn can_consume(jit_op: JitOp) -> bool {
    match jit_op {
        // The target of a chained jump expects stored flags.
        JitOp::Guard(TraceGuard::Branch { exit, .. }) => exit != GuardExit::Jump,
        JitOp::Set
        | JitOp::Cmov { .. }
        | JitOp::IncDec { .. }
        | JitOp::WithCarry { .. }
        | JitOp::AddByFlag { .. } => true,
        _ => false,
    }
}
