//! Helper calls: frequent instructions that JIT code executes by calling a Rust function. Falling
//! back to the interpreter and re-entering JIT code would take several times as long.

use dynasmrt::{DynasmApi, DynasmLabelApi, dynasm};
use iced_x86::{Instruction, Mnemonic, OpKind, Register};

use super::emit::{Asm, BlockExit, ColdPath, Emitter, JE, asm};
use super::state::JitFeature;
use super::vectors::VectorStubs;
use super::{field, pinned};
use crate::cpu::Cpu;
use crate::native::sha;

/// An instruction implemented by a helper. No helper uses the arithmetic flags or the instruction
/// pointer.
#[derive(Clone, Copy)]
pub(super) enum HelperCall {
    /// RDTSC, or RDTSCP.
    ReadTime { with_aux: bool },
    /// REP STOS with this element size in bytes.
    Fill(u8),
    /// REP MOVS with this element size in bytes.
    Copy(u8),
    /// A SHA instruction on a host that lacks SHA: its [number](sha::number), its two registers and
    /// its immediate.
    Digest([u8; 4]),
}

/// A helper function. Returns `false` to fall back to the interpreter.
type HelperFn = extern "sysv64" fn(&mut Cpu, u32) -> bool;

/// The helper functions, indexed like their stubs.
pub(super) const HELPERS: [HelperFn; 5] = [
    read_time::<false>,
    read_time::<true>,
    repeat::<false>,
    repeat::<true>,
    digest,
];

impl HelperCall {
    pub(super) fn of(ins: &Instruction) -> Option<Self> {
        use Mnemonic::*;
        let is_plain = ins.has_rep_prefix()
            && ins.op0_kind() == OpKind::MemoryESRDI
            && ins.segment_prefix() == Register::None;
        let size = ins.memory_size().size() as u8;
        match ins.mnemonic() {
            Rdtsc => Some(Self::ReadTime { with_aux: false }),
            Rdtscp => Some(Self::ReadTime { with_aux: true }),
            Stosb | Stosw | Stosd | Stosq if is_plain => Some(Self::Fill(size)),
            Movsb | Movsw | Movsd | Movsq if is_plain => Some(Self::Copy(size)),
            _ if ins.op1_register().is_xmm() => {
                let [dst, src] = [0, 1].map(|n| ins.op_register(n).number() as u8);
                Some(Self::Digest([
                    sha::number(ins)?,
                    dst,
                    src,
                    ins.immediate8(),
                ]))
            }
            _ => None,
        }
    }
}

extern "sysv64" fn read_time<const WITH_AUX: bool>(cpu: &mut Cpu, rest: u32) -> bool {
    cpu.rest = rest as u8;
    cpu.try_rdtsc(WITH_AUX)
}

extern "sysv64" fn repeat<const COPIES: bool>(cpu: &mut Cpu, size: u32) -> bool {
    cpu.try_fast_rep(size.into(), COPIES).is_some()
}

extern "sysv64" fn digest(cpu: &mut Cpu, instruction: u32) -> bool {
    let [number, dst, src, immediate] = instruction.to_le_bytes();
    let operands = [dst, src, 0].map(|register| cpu.xmm[usize::from(register)]);
    cpu.xmm[usize::from(dst)] = sha::compute(number, operands, immediate);
    true
}

/// Emits one of the stubs [`SharedStubs::helpers`](super::stubs::SharedStubs::helpers).
pub(super) fn stub(asm: &mut Asm, function: HelperFn, vectors: VectorStubs) {
    vectors.before_call(asm);
    pinned::store(asm);
    dynasm!(asm
        ; .arch x64
        ; mov rbx, rdi
        ; mov rbp, r10
        ; add rdi, DWORD -field::BIAS
        ; mov esi, ecx
        ; call extern function as usize
        ; mov rdi, rbx
        ; mov r10, rbp
    );
    pinned::load(asm);
    vectors.after_call(asm);
    dynasm!(asm ; .arch x64 ; test al, al ; ret);
}

impl Emitter<'_> {
    pub(super) fn call_helper(&mut self, index: usize, helper: HelperCall) {
        let (number, argument) = match helper {
            HelperCall::ReadTime { with_aux } => {
                (usize::from(with_aux), self.ops[index].rest.into())
            }
            HelperCall::Fill(size) => (2, size.into()),
            HelperCall::Copy(size) => (3, size.into()),
            HelperCall::Digest(instruction) => {
                self.require(index, JitFeature::V3);
                self.require(index, JitFeature::Sse);
                (4, i32::from_le_bytes(instruction))
            }
        };
        let stub = self.stubs.helpers[number];
        asm!(self, mov ecx, argument; call extern stub);
        self.jump(JE, ColdPath::Exit(BlockExit::Handler(index)));
    }
}
