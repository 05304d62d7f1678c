//! Compilation of one basic block from ops to host code.

use dynasmrt::{DynasmApi, DynasmLabelApi};
use iced_x86::{Decoder, DecoderOptions};

use super::cold::AssembledCode;
use super::emit::{BlockExit, BlockOrigin, ColdPath, Emitter, JB, JNE, JS, aside, asm};
use super::link::Fallback;
use super::liveness::{self, FlagLiveness};
use super::select::{self, JitOp};
use super::stack_run::StackRun;
use super::state::JitFeature;
use super::store::{CompiledBlock, CompiledOp};
use super::trace::BranchProfile;
use super::{JumpTarget, field};
use crate::block::BasicBlock;
use crate::memory::PAGE_SIZE;
use crate::op::{Op, OpFn};
use crate::tlb::FastTlb;

/// A block to compile.
pub(super) struct CompileRequest<'a> {
    /// The block's number in the store.
    pub number: u32,
    pub origin: BlockOrigin,
    pub block: &'a BasicBlock,
    /// The block's ops.
    pub ops: &'a [Op],
    /// The guest machine code.
    pub code: &'a [u8],
    /// The store page in which the block's only instruction ends, if it spans two pages.
    pub second: Option<u32>,
    /// The amount that each execution adds to the block's [counters](crate::tlb::BlockCounters).
    pub step: i8,
}

/// Compiles a block for the given addresses of its hot and cold code. Returns `None` if the host
/// cannot run JIT code or the code is too long.
pub(super) fn compile(
    request: &CompileRequest,
    buffers: (*mut u8, *mut u8),
) -> Option<(AssembledCode, CompiledBlock)> {
    let CompileRequest {
        ops,
        origin,
        second,
        ..
    } = *request;
    let mut emitter = Emitter::new(ops, origin, buffers)?;
    let target = JumpTarget {
        store_addr: origin.store_addr,
        len: request.block.len.into(),
        entry: emitter.entry(),
    };
    let jit_ops = select_ops(ops, request.code);
    let liveness = liveness::analyze(&jit_ops, ops, &[]);
    emitter.begin(request);
    let compiled_ops = emitter.body(&jit_ops, &liveness, buffers.1);
    let fallback =
        (0..jit_ops.len()).filter(|index| jit_ops[*index].is_some_and(JitOp::may_fall_back));
    let deferred = fallback.flat_map(|index| {
        let deferred = liveness::deferred_before(index, &liveness, &jit_ops, ops);
        deferred.into_iter().map(move |deferred| (index, deferred))
    });
    let deferred: Box<[_]> = deferred.collect();
    let stubs = emitter.stubs;
    let assembled = emitter.assemble(&mut |this, exit| match exit {
        _ if second.is_some() => this.exit_with(
            stubs.out_of_budget,
            JumpTarget {
                entry: std::ptr::null(),
                ..target
            },
        ),
        BlockExit::Handler(index) => {
            let fallback = Fallback {
                number: request.number,
                position: origin.position(0) as u16,
                index: index as u8,
                has_deferred_flags: deferred.iter().any(|(at, _)| *at == index),
            };
            this.emit_fallback(fallback, ops[index].func);
        }
        BlockExit::OutOfBudget(_) => this.exit_with(stubs.out_of_budget, target),
        BlockExit::Hot => this.exit_with(stubs.hot, target),
        BlockExit::GuardFailed(_) | BlockExit::CrossesPage(_) => {
            unreachable!("only traces have this exit")
        }
    })?;
    let compiled = CompiledBlock {
        target,
        shape: request.block.shape(),
        ops: compiled_ops.into(),
        deferred_flags: deferred,
        profile: second
            .is_none()
            .then(|| BranchProfile::new(origin, &jit_ops, ops)),
        incoming: Vec::new(),
    };
    Some((assembled, compiled))
}

/// Selects the [`JitOp`] for each op, or `None` for an op that stays with the interpreter.
pub(super) fn select_ops(ops: &[Op], code: &[u8]) -> Vec<Option<JitOp>> {
    let mut decoder = Decoder::with_ip(64, code, 0, DecoderOptions::NONE);
    ops.iter()
        .map(|op| {
            if op.len == 0 {
                return (usize::from(op.at) == code.len()).then_some(JitOp::End);
            }
            decoder.set_position(op.at.into()).ok()?;
            decoder.set_ip(op.at.into());
            let first = decoder.decode();
            let second = (first.len() < op.len.into()).then(|| decoder.decode());
            select::select(&first, second.as_ref(), op)
        })
        .collect()
}

impl Emitter<'_> {
    /// Emits code that charges `len` instructions to the budget before op `index`, and exits if the
    /// budget does not cover them.
    pub(super) fn charge(&mut self, index: usize, len: u8) {
        let len = i8::try_from(len).expect("blocks and traces have at most 127 instructions");
        asm!(self, sub r9, BYTE len);
        self.jump(JS, ColdPath::Exit(BlockExit::OutOfBudget(index)));
    }

    /// Emits the cold code that falls back to an op's interpreter handler.
    pub(super) fn emit_fallback(&mut self, fallback: Fallback, handler: OpFn) {
        aside!(self, mov r11, QWORD fallback.bits(); mov rdx, QWORD handler as *const () as i64);
        aside!(self, jmp extern self.stubs.fallback);
    }

    /// Emits the entry point for chained jumps.
    fn begin(&mut self, request: &CompileRequest) {
        self.charge(0, request.block.len);
        if let Some(second) = request.second {
            asm!(self, mov eax, PAGE_SIZE as i32; add rax, QWORD [BYTE rdi + field::PAGE_END]);
            asm!(self, cmp rax, QWORD [r10 + FastTlb::CODE + 8 * second as i32]);
            self.jump(JNE, ColdPath::Exit(BlockExit::OutOfBudget(0)));
        } else {
            let counter = FastTlb::counters_offset(request.number);
            self.counter = Some((counter, request.step));
            asm!(self, add BYTE [r10 + counter], request.step);
            self.jump(JB, ColdPath::Exit(BlockExit::Hot));
        }
    }

    /// Emits the ops, and the interpreter's entry points into them. Those go into the cold code,
    /// whose address will be `cold`.
    fn body(
        &mut self,
        jit_ops: &[Option<JitOp>],
        liveness: &[FlagLiveness],
        cold: *mut u8,
    ) -> Vec<CompiledOp> {
        let interpreted = |op: &Op| CompiledOp {
            handler: op.func,
            entry: op.func,
            code: 0,
        };
        let mut compiled_ops: Vec<_> = self.ops.iter().map(interpreted).collect();
        // The interpreter can enter at the first op, and after any op that may fall back to it.
        let mut enterable = true;
        let mut index = 0;
        while let Some(jit_op) = jit_ops.get(index) {
            compiled_ops[index].code = self.base + self.here();
            // An op that relies on live host flags cannot be an entry point, so the interpreter
            // keeps its own handler for it.
            let depends = self.flags_in_host && jit_op.is_some_and(JitOp::uses_host_flags);
            if enterable && !depends {
                compiled_ops[index].entry = self.handler_entry(cold);
                self.flags_in_host = false;
            }
            enterable = jit_op.is_none_or(JitOp::may_fall_back);
            index += self.emit(index, jit_ops, liveness[index]);
        }
        compiled_ops
    }

    /// Emits op `index` and any ops merged with it. Returns the number of ops emitted.
    pub(super) fn emit(
        &mut self,
        index: usize,
        jit_ops: &[Option<JitOp>],
        flag_liveness: FlagLiveness,
    ) -> usize {
        self.flags_in_host &=
            self.host_flags.preserves || jit_ops[index].is_some_and(JitOp::preserves_host_flags);
        if let Some(run) = StackRun::at_start(&jit_ops[index..], &self.ops[index..]) {
            self.stack_run(index, run);
            return run.len();
        }
        match jit_ops[index] {
            None => self.fall_back(index),
            Some(jit_op) if index + 1 == jit_ops.len() => self.terminator(index, jit_op),
            Some(jit_op) => self.operation(index, jit_op, flag_liveness),
        }
        1
    }

    /// Emits a trampoline through which the interpreter enters the code at the current position.
    fn handler_entry(&mut self, cold: *mut u8) -> OpFn {
        let start = cold.wrapping_add(self.cold.offset().0);
        let has = |part: JitFeature| usize::from(self.usable & part as u8 != 0);
        let enter = self.stubs.enter[has(JitFeature::Xmm) | has(JitFeature::Ymm) << 1];
        let here = self.base + self.here();
        aside!(self, mov rax, QWORD here as i64; jmp extern enter);
        // SAFETY: the trampoline follows the handlers' calling convention, and is not called before
        // it has been installed.
        unsafe { std::mem::transmute::<*mut u8, OpFn>(start) }
    }
}
