//! Register allocation for loops. The guest registers that a loop uses most take the host registers of
//! [pinned](crate::jit::pinned) ones that it uses less. They are exchanged once before the loop, and
//! again at each exit.

use iced_x86::{Decoder, DecoderOptions};

use crate::cpu::gpr;
use crate::jit::liveness;
use crate::jit::pinned::RegisterMap;
use crate::jit::select::JitOp;
use crate::op::Op;

/// The additional cost of changing a register in memory, in loads. The next use must wait for the store.
const WRITE_COST: u64 = 2;
/// The cost of exchanging two registers and changing them back, in loads.
const EXCHANGE_COST: u64 = 12;

/// What it would cost to keep each guest register in memory during one pass through a loop.
#[derive(Default)]
pub(super) struct RegisterCosts {
    costs: [u64; 16],
    /// Helpers expect the default map.
    has_helper: bool,
}

impl RegisterCosts {
    pub(super) fn add_block(&mut self, code: &[u8], ops: &[Op], jit_ops: &[Option<JitOp>]) {
        for ins in Decoder::new(64, code, DecoderOptions::NONE) {
            let operands = (0..ins.op_count()).map(|n| ins.op_register(n));
            for register in operands.chain([ins.memory_base(), ins.memory_index()]) {
                if register.is_gpr() {
                    self.costs[register.full_register().number()] += 1;
                }
            }
        }
        for (jit_op, op) in jit_ops.iter().flatten().zip(ops) {
            self.has_helper |= matches!(jit_op, JitOp::Helper(_));
            let changed = liveness::clobbers(*jit_op, op);
            for (register, cost) in self.costs.iter_mut().enumerate() {
                *cost += WRITE_COST * u64::from(changed >> register & 1);
            }
        }
    }

    /// The best map for a loop that is left in `exit_percent` of its passes.
    pub(super) fn choose(&self, exit_percent: u64) -> RegisterMap {
        let mut map = RegisterMap::DEFAULT;
        let mut registers = Vec::from_iter((0..16).filter(|register| *register != gpr::RSP));
        registers.sort_by_key(|register| self.costs[*register]);
        let (pinned, in_memory): (Vec<_>, Vec<_>) = registers
            .into_iter()
            .partition(|register| map.host(*register).is_some());
        for (rare, frequent) in pinned.into_iter().zip(in_memory.into_iter().rev()) {
            let gain = self.costs[frequent].saturating_sub(self.costs[rare]);
            if !self.has_helper && 100 * gain > EXCHANGE_COST * exit_percent {
                map.exchange(rare, frequent);
            }
        }
        map
    }
}
