//! A short test of whether this host computes what other hosts do.
//!
//! The interpreter and the JIT run most arithmetic as the host's own instructions. Real processors agree on
//! their results, but an emulator may not. A guest runs each register form on pairs of edge values, and
//! hashes the results and flags.

use dynasmrt::x64::X64Relocation;
use dynasmrt::{DynasmApi, DynasmLabelApi, VecAssembler, dynasm};
use iced_x86::{
    Code, CpuidFeature, Encoder, EncodingKind, Instruction, Mnemonic, OpCodeOperandKind, OpKind,
    Register,
};

use crate::bus::{Bus, BusAccess};
use crate::cpu::Cpu;
use crate::exit::CpuExit;
use crate::jit::CodeCache;
use crate::lower::is_implemented;
use crate::memory::{CpuMemory, PAGE_SIZE};
use crate::model::CpuModel;
use crate::native::EXTENSIONS;
use crate::state::SegmentRegister;

const PAGE_TABLES: u64 = 0x1000;
const VALUES_ADDRESS: u64 = 0x4000;
const STACK_TOP: u64 = 0x6000;
const PROGRAM: u64 = 0x6000;
const RAM_PAGES: usize = 128;

/// Integers at their limits, and ordinary numbers, NaNs, infinities and denormals in both precisions. A
/// vector is four neighbours, so the last three are never first.
const VALUES: [u64; 19] = [
    0,
    1,
    u64::MAX,
    1 << 63,
    0x7fff_ffff_8000_0000,
    0x3ff8_0000_3fc0_0000,
    0xc009_21fb_c049_0fdb,
    0x7ff0_0000_0000_0000,
    0x7ff8_0001_7fc0_0002,
    0xfff4_0003_ffa0_0004,
    0x7fef_ffff_7f7f_ffff,
    0x0010_0000_0080_0000,
    0x0000_0003_0000_0021,
    0x43e0_0000_4f00_0000,
    0x0123_4567_89ab_cdef,
    0x7f80_0000_ff80_0000,
    0x8080_7f7f_00ff_0140,
    0x3fd5_5555_3eaa_aaab,
    0x6c6c_6568_006f_6c6c,
];

/// The general instructions that cannot fault.
const INTEGER_MNEMONICS: [Mnemonic; 27] = {
    use Mnemonic::*;
    [
        Adc, Add, And, Bsf, Bsr, Bswap, Bt, Btc, Cmovl, Cmp, Crc32, Dec, Imul, Lzcnt, Mul, Neg,
        Popcnt, Rcl, Rol, Ror, Sar, Sbb, Shl, Shld, Shr, Shrd, Xadd,
    ]
};
const SSE_FEATURES: [CpuidFeature; 6] = {
    use CpuidFeature::*;
    [SSE, SSE2, SSE3, SSSE3, SSE4_1, SSE4_2]
};

/// Instructions whose results are compared together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstructionGroup {
    /// Arithmetic on general registers.
    Integer,
    /// Integer arithmetic, shuffles and ciphers in SSE and AVX.
    IntegerVector,
    /// Floating point in SSE, AVX and FMA. x87 is always emulated.
    FloatingPoint,
}

/// Whether the results of a group are those of other hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostAgreement {
    /// They are.
    Same,
    /// They are when interpreted, but not in JIT code.
    OnlyInterpreted,
    /// They are not.
    Different,
}

impl InstructionGroup {
    /// All groups.
    pub const ALL: [Self; 3] = [Self::Integer, Self::IntegerVector, Self::FloatingPoint];

    /// Runs the group in the interpreter and in the JIT.
    #[must_use]
    pub fn check(self) -> HostAgreement {
        let program = program(self.forms());
        let mut interpreter = CodeCache::new();
        interpreter.compile_after(0);
        match [interpreter, CodeCache::new()]
            .map(|code| digest(&program, code) == Some(self.golden()))
        {
            [true, true] => HostAgreement::Same,
            [true, false] => HostAgreement::OnlyInterpreted,
            [false, _] => HostAgreement::Different,
        }
    }

    const fn golden(self) -> u64 {
        match self {
            Self::Integer => 0x33e5_246a_7d01_33b5,
            Self::IntegerVector => 0xa50a_aa41_8b8d_924e,
            Self::FloatingPoint => 0x682d_78b8_af47_d8b1,
        }
    }

    fn of(instruction: &Instruction) -> Option<Self> {
        let is_checked = |feature| SSE_FEATURES.contains(feature) || EXTENSIONS.contains(feature);
        let is_general = INTEGER_MNEMONICS.contains(&instruction.mnemonic())
            && instruction.encoding() == EncodingKind::Legacy;
        if !is_general && !instruction.cpuid_features().iter().all(is_checked) {
            return None;
        }
        let name = format!("{:?}", instruction.mnemonic()).to_lowercase();
        let name = name.trim_start_matches('v');
        let has_floats = !name.starts_with('p')
            && ["ps", "pd", "ss", "sd"]
                .iter()
                .any(|type_| name.contains(type_));
        let has_vectors =
            (0..instruction.op_count()).any(|n| instruction.op_register(n).is_vector_register());
        Some(match (has_vectors, has_floats) {
            (false, _) => Self::Integer,
            (true, false) => Self::IntegerVector,
            (true, true) => Self::FloatingPoint,
        })
    }

    fn forms(self) -> impl Iterator<Item = Vec<u8>> {
        let instructions = Code::values().filter_map(register_form);
        instructions
            .filter(move |instruction| Self::of(instruction) == Some(self))
            .filter_map(|instruction| {
                let mut encoder = Encoder::new(64);
                encoder.encode(&instruction, 0).ok()?;
                let bytes = encoder.take_buffer();
                is_implemented(&instruction, &bytes, 64).then_some(bytes)
            })
    }
}

/// An instruction whose operands are the first registers, or `None` if `code` needs other operands.
fn register_form(code: Code) -> Option<Instruction> {
    use OpCodeOperandKind::*;
    let mut instruction = Instruction::default();
    instruction.set_code(code);
    let kinds = code.op_code().op_kinds();
    for (n, kind) in (0..).zip(kinds) {
        let first = match kind {
            xmm_reg | xmm_rm | xmm_or_mem | xmm_vvvv | xmm_is4 => Register::XMM0,
            ymm_reg | ymm_rm | ymm_or_mem | ymm_vvvv | ymm_is4 => Register::YMM0,
            r8_reg | r8_or_mem => Register::AL,
            r16_reg | r16_or_mem => Register::AX,
            r32_reg | r32_rm | r32_or_mem | r32_vvvv | r32_opcode => Register::EAX,
            r64_reg | r64_rm | r64_or_mem | r64_vvvv | r64_opcode => Register::RAX,
            cl => {
                instruction.set_op_register(n, Register::CL);
                continue;
            }
            imm8 => {
                instruction.set_op_kind(n, OpKind::Immediate8);
                instruction.set_immediate8(0x19);
                continue;
            }
            _ => return Option::None,
        };
        instruction.set_op_register(n, first + n);
    }
    (!kinds.is_empty()).then_some(instruction)
}

/// A program that runs each form on 256 pairs of values, and leaves a hash of the results in R15.
fn program(forms: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut asm = VecAssembler::<X64Relocation>::new(0);
    dynasm!(asm ; .arch x64 ; mov esi, VALUES_ADDRESS as i32 ; push DWORD 0x1f80);
    for form in forms {
        dynasm!(asm ; .arch x64
            ; mov r8d, 255
            ; pair:
            ; mov eax, r8d ; and eax, 15 ; mov ecx, r8d ; shr ecx, 4
            ; vmovdqu ymm0, [rsi + rax * 8] ; vmovdqu ymm1, [rsi + rcx * 8]
            ; vmovdqu ymm2, [rsi + rax * 8] ; vmovdqu ymm3, [rsi + rcx * 8]
            ; mov rax, [rsi + rax * 8] ; mov rcx, [rsi + rcx * 8] ; mov rdx, rax
            ; ldmxcsr [rsp]
            ; cmp rax, rcx
            ;; asm.extend(form)
            ; pushfq ; push rax ; push rcx ; push rdx ; push BYTE 0 ; stmxcsr [rsp]
            ; sub rsp, 32 ; vmovdqu [rsp], ymm0
            ; mov r9d, 9
            ; fold:
            ; pop rax ; add r15, rax ; imul r15, r15, 0x2545_f491 ; rol r15, 29
            ; dec r9d ; jnz <fold
            ; dec r8d ; jns <pair
        );
    }
    dynasm!(asm ; .arch x64 ; hlt);
    asm.finalize().expect("every label is defined")
}

#[derive(Clone, Copy)]
#[repr(align(4096))]
struct AlignedPage {
    _bytes: [u8; PAGE_SIZE as usize],
}

/// Runs `program` in 64-bit mode. Returns `None` if it does not reach its end.
fn digest(program: &[u8], mut code: CodeCache) -> Option<u64> {
    let mut ram = vec![AlignedPage { _bytes: [0; _] }; RAM_PAGES];
    // SAFETY: `ram` outlives `memory` and is accessed only through it.
    let mut memory =
        unsafe { CpuMemory::new(ram.as_mut_ptr().cast(), RAM_PAGES as u64 * PAGE_SIZE, 0) };
    // Two tables that lead to one writable page of 2 MiB.
    for (table, entry) in (0..).zip([PAGE_TABLES + 0x1003, PAGE_TABLES + 0x2003, 0x83]) {
        memory.write(PAGE_TABLES + table * PAGE_SIZE, &entry.to_le_bytes());
    }
    memory.write(VALUES_ADDRESS, VALUES.map(u64::to_le_bytes).as_flattened());
    memory.write(PROGRAM, program).then_some(())?;

    let mut cpu = Cpu::new(0, CpuModel::v3());
    let mut state = cpu.state();
    // PG, ET and PE; OSXSAVE, OSXMMEXCPT, OSFXSR and PAE; LMA and LME; AVX, SSE and x87.
    (state.cr0, state.cr4, state.msrs.efer, state.xcr0) = (0x8000_0011, 0x4_0620, 0x500, 7);
    state.segments = [SegmentRegister::from_descriptor(16, 0x00cf_9300_0000_ffff); 6];
    state.segments[1] = SegmentRegister::from_descriptor(8, 0x00af_9b00_0000_ffff);
    (state.cr3, state.rip, state.gpr[4]) = (PAGE_TABLES, PROGRAM, STACK_TOP);
    cpu.set_state(&state);
    let exit = cpu.run(&mut memory, &mut code, &mut EmptyBus, 1 << 26);
    (exit == CpuExit::Halt).then(|| cpu.state().gpr[15])
}

struct EmptyBus;

impl Bus for EmptyBus {
    fn read_mmio(&mut self, _: &mut BusAccess, _: u64, _: u8) -> u64 {
        0
    }
    fn write_mmio(&mut self, _: &mut BusAccess, _: u64, _: u8, _: u64) {}
    fn read_port(&mut self, _: &mut BusAccess, _: u16, _: u8) -> u32 {
        0
    }
    fn write_port(&mut self, _: &mut BusAccess, _: u16, _: u8, _: u32) {}
    fn read_msr(&mut self, _: &mut BusAccess, _: u32) -> Option<u64> {
        None
    }
    fn write_msr(&mut self, _: &mut BusAccess, _: u32, _: u64) -> bool {
        false
    }
    fn read_tsc(&mut self, _: &mut BusAccess) -> u64 {
        0
    }
    fn tsc_adjusted(&mut self, _: &mut BusAccess, _: u64) {}
    fn read_cr8(&mut self, _: &mut BusAccess) -> u64 {
        0
    }
    fn write_cr8(&mut self, _: &mut BusAccess, _: u64) {}
    fn random(&mut self, _: &mut BusAccess) -> u64 {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_host_has_the_golden_results() {
        let found =
            InstructionGroup::ALL.map(|group| digest(&program(group.forms()), CodeCache::new()));
        assert_eq!(
            found,
            InstructionGroup::ALL.map(|group| Some(group.golden())),
            "{found:#x?}"
        );
        for group in InstructionGroup::ALL {
            assert!(group.forms().count() > 100, "{group:?}");
            assert_eq!(group.check(), HostAgreement::Same, "{group:?}");
        }
    }

    #[test]
    fn a_flag_changes_the_digest() {
        // NOP; CMC; and ADDSS XMM4, XMM0, which changes only MXCSR among the hashed registers.
        let digests = [&[0x90][..], &[0xf5], &[0xf3, 0x0f, 0x58, 0xe0]]
            .map(|form| digest(&program([form.to_vec()].into_iter()), CodeCache::new()).unwrap());
        assert!(digests[0] != digests[1] && digests[0] != digests[2]);
    }
}
