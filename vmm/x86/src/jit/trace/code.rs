//! Compilation of a trace from ops to host code.

use std::sync::Arc;

use dynasmrt::{DynasmApi, DynasmLabelApi};

use super::bailout::{AfterBailout, TraceBailout};
use super::guards::{GuardExit, OpSource, Trace, TraceGuard};
use super::host_flags::{HostFlagUse, plan_host_flags};
use super::lookups::plan_lookups;
use super::profile::GuardFailure;
use crate::jit::JumpTarget;
use crate::jit::access::{MemAccess, MemOperand};
use crate::jit::branch::jump_if;
use crate::jit::cold::AssembledCode;
use crate::jit::eflags::store_flags;
use crate::jit::emit::{BlockExit, ColdPath, Emitter, JMP, JNE, RCX, aside, asm};
use crate::jit::link::Fallback;
use crate::jit::liveness::{self, FlagLiveness};
use crate::jit::patch::to_page_end;
use crate::jit::pinned::{RegisterMap, STACK};
use crate::jit::select::JitOp;
use crate::jit::store::StoreInner;
use crate::memory::PAGE_SIZE;
use crate::op::Op;
use crate::tlb::FastTlb;

/// Compiles a trace for the given addresses of its hot and cold code. Returns `None` if the code is
/// too long.
pub(super) fn compile(
    trace: &Trace,
    store: &StoreInner,
    buffers: (*mut u8, *mut u8),
) -> Option<(AssembledCode, JumpTarget, Vec<Arc<TraceBailout>>)> {
    let lookups = plan_lookups(trace);
    let uses = plan_host_flags(trace, &lookups);
    let liveness = liveness::analyze(&trace.jit_ops, &trace.ops, &uses);
    let mut emitter = Emitter::new(&trace.ops, trace.sources[0].block.origin, buffers)?;
    emitter.lookups = &lookups;
    emitter.trace(trace, &liveness, &uses);
    let mut exits = TraceExits {
        trace,
        liveness: &liveness,
        uses: &uses,
        store,
        bailouts: Vec::new(),
    };
    let target = exits.charge_target(0, &emitter);
    let assembled = emitter.assemble(&mut |emitter, out| exits.emit(emitter, out))?;
    Some((assembled, target, exits.bailouts))
}

/// The target of the edge that leaves the trace, relative to the block's start. `taken` is the
/// direction that stays on the trace.
fn off_trace_target(branch: &Op, taken: bool) -> i64 {
    if taken {
        branch.end_offset()
    } else {
        branch.imm as i64
    }
}

/// A side exit of a loop: the end of the jump to it, the index of its branch guard, and the
/// distance of its target.
type SideExit = (usize, usize, i64);

impl Emitter<'_> {
    fn trace(&mut self, trace: &Trace, liveness: &[FlagLiveness], uses: &[HostFlagUse]) {
        self.registers.switch_to(trace.registers, &mut self.asm);
        self.registers = trace.registers;
        let head = self.base + self.here();
        let (mut index, mut side_exits) = (0, Vec::new());
        while let Some(&jit_op) = trace.jit_ops.get(index) {
            let source = trace.sources[index];
            self.origin = source.block.origin;
            self.host_flags = uses[index];
            assert!(
                self.flags_in_host || !uses[index].consumes,
                "the op needs host flags that were clobbered"
            );
            self.skip_flag_store = uses[index].produces && liveness[index] != FlagLiveness::Live;
            index += match jit_op {
                Some(JitOp::Guard(guard)) => {
                    self.trace_guard(index, guard, head, &mut side_exits);
                    1
                }
                _ if uses[index].produces => self.emit(index, &trace.jit_ops, FlagLiveness::Live),
                _ => self.emit(index, &trace.jit_ops, liveness[index]),
            };
            if !jit_op.is_some_and(tracks_rax) {
                self.in_rax = None;
            }
        }
        for (jump_end, index, distance) in side_exits {
            let source = trace.sources[index];
            self.patches.push((jump_end, self.here()));
            if uses[index].consumes {
                store_flags(&mut self.asm);
            }
            trace
                .registers
                .switch_to(RegisterMap::DEFAULT, &mut self.asm);
            asm!(self, add r9, BYTE source.precharged as i8);
            self.origin = source.block.origin;
            self.chain(JMP, distance);
        }
    }

    fn trace_guard(
        &mut self,
        index: usize,
        guard: TraceGuard,
        head: usize,
        side_exits: &mut Vec<SideExit>,
    ) {
        let op = self.ops[index];
        self.flags_in_host &= JitOp::Guard(guard).preserves_host_flags();
        match guard {
            TraceGuard::Charge(len) => self.charge(index, len),
            TraceGuard::Branch { code, taken, exit } => {
                let code = self.condition(code);
                self.count_edge(index, code);
                let (leaves, distance) = (code ^ u8::from(taken), off_trace_target(&op, taken));
                match exit {
                    GuardExit::Bail => self.jump(
                        &jump_if(leaves),
                        ColdPath::Exit(BlockExit::GuardFailed(index)),
                    ),
                    GuardExit::Jump => self.chain_if(leaves, distance),
                    GuardExit::SideExit => {
                        side_exits.push((self.jump_unresolved(&jump_if(leaves)), index, distance))
                    }
                }
            }
            TraceGuard::Repeat => asm!(self, jmp extern head),
            TraceGuard::Call => self.push_return(index),
            TraceGuard::Return { to } => {
                let top = self.operand(index, MemOperand::stack(&op, MemAccess::Read, 1));
                self.rip(RCX, to);
                // CMP.
                self.instruction(8, &[0x3b], RCX, top);
                self.jump(JNE, ColdPath::Exit(BlockExit::Handler(index)));
                asm!(self, add Rq(STACK), BYTE 8);
            }
            TraceGuard::Page { to, store_addr } => {
                self.rip(RCX, to + i64::from(to_page_end(store_addr)));
                let back = self.here();
                asm!(self, cmp rcx, QWORD [r10 + FastTlb::CODE + 8 * (store_addr / PAGE_SIZE as u32) as i32]);
                self.jump(JNE, ColdPath::PageGuardMiss { index, back });
            }
        }
    }
}

/// Whether the op's code keeps `Emitter::in_rax` up to date.
fn tracks_rax(jit_op: JitOp) -> bool {
    matches!(
        jit_op,
        JitOp::Nop
            | JitOp::Move(..)
            | JitOp::Extend { .. }
            | JitOp::Binary(..)
            | JitOp::Zero
            | JitOp::Sse(_)
            | JitOp::PushRegister
            | JitOp::Pop
            | JitOp::Guard(_)
    )
}

/// Emits the cold code for the exits of a trace.
struct TraceExits<'a> {
    trace: &'a Trace<'a>,
    liveness: &'a [FlagLiveness],
    uses: &'a [HostFlagUse],
    store: &'a StoreInner,
    bailouts: Vec<Arc<TraceBailout>>,
}

impl TraceExits<'_> {
    /// The jump target that describes the budget charge at op `index`.
    fn charge_target(&self, index: usize, emitter: &Emitter<'_>) -> JumpTarget {
        let Some(JitOp::Guard(TraceGuard::Charge(len))) = self.trace.jit_ops[index] else {
            unreachable!("the op must be a budget charge");
        };
        JumpTarget {
            store_addr: self.trace.sources[index].block.origin.store_addr,
            len: len.into(),
            entry: if index == 0 {
                emitter.entry()
            } else {
                std::ptr::null()
            },
        }
    }

    fn emit(&mut self, emitter: &mut Emitter<'_>, out: BlockExit) {
        emitter
            .registers
            .switch_to(RegisterMap::DEFAULT, &mut emitter.cold);
        let bailout = match out {
            BlockExit::Hot => unreachable!("traces have no execution counter"),
            BlockExit::OutOfBudget(index) => {
                return emitter.exit_with(
                    emitter.stubs.out_of_budget,
                    self.charge_target(index, emitter),
                );
            }
            BlockExit::Handler(index) => self.to_handler(index),
            BlockExit::GuardFailed(index) => self.guard_failure(emitter, index),
            BlockExit::CrossesPage(index) => {
                let (bailout, source) = (self.to_handler(index), self.trace.sources[index]);
                // A moving access crosses the page boundary only briefly, so continue in the
                // block's own code and keep the trace.
                if needs_only_refund(&bailout)
                    && emitter.lookups[index].is_some_and(|lookup| lookup.moves)
                {
                    let code = self.store.block(source.block.number).ops[source.index].code;
                    assert_ne!(
                        code, 0,
                        "blocks and traces must group pushes and pops alike"
                    );
                    return aside!(emitter, add r9, BYTE bailout.precharged as i8; jmp extern code);
                }
                TraceBailout {
                    failure: Some((GuardFailure::CrossesPage, source.block.number)),
                    ..bailout
                }
            }
        };
        if let (AfterBailout::Handler(fallback, handler), true) =
            (bailout.next, needs_only_refund(&bailout))
        {
            aside!(emitter, add r9, BYTE bailout.precharged as i8);
            return emitter.emit_fallback(fallback, handler);
        }
        let bailout = Arc::as_ptr(self.bailouts.push_mut(Arc::new(bailout)));
        aside!(emitter, mov r11, QWORD bailout as i64; jmp extern emitter.stubs.bail);
    }

    fn to_handler(&self, at: usize) -> TraceBailout {
        let trace = self.trace;
        let OpSource {
            block,
            index,
            precharged,
            ..
        } = trace.sources[at];
        let fallback = Fallback {
            number: block.number,
            position: block.origin.position(0) as u16,
            index: index as u8,
            has_deferred_flags: false,
        };
        TraceBailout {
            head: trace.sources[0].block.start() as u16,
            precharged,
            page: block.origin.page,
            deferred_flags: liveness::deferred_before(
                at,
                self.liveness,
                &trace.jit_ops,
                &trace.ops,
            )
            .into(),
            next: AfterBailout::Handler(fallback, trace.ops[at].func),
            failure: block.caller.map(|caller| (GuardFailure::Call, caller)),
        }
    }

    fn guard_failure(&self, emitter: &mut Emitter<'_>, index: usize) -> TraceBailout {
        let (bailout, block) = (self.to_handler(index), self.trace.sources[index].block);
        match self.trace.jit_ops[index] {
            Some(JitOp::Guard(TraceGuard::Branch { taken, .. })) => {
                if self.uses[index].consumes {
                    store_flags(&mut emitter.cold);
                }
                let then = AfterBailout::Block(
                    block.start() + off_trace_target(&self.trace.ops[index], taken),
                );
                TraceBailout {
                    deferred_flags: Box::default(),
                    next: then,
                    failure: Some((GuardFailure::Branch, block.number)),
                    ..bailout
                }
            }
            Some(JitOp::Guard(TraceGuard::Page { to, .. })) => {
                let failure = Some((GuardFailure::Call, block.caller.unwrap_or(block.number)));
                TraceBailout {
                    next: AfterBailout::Block(block.start() + to),
                    failure,
                    ..bailout
                }
            }
            _ => unreachable!("only branch and page guards can fail"),
        }
    }
}

/// Whether a bailout only has to refund the budget.
fn needs_only_refund(bailout: &TraceBailout) -> bool {
    bailout.page == 0 && bailout.deferred_flags.is_empty() && bailout.failure.is_none()
}
