//! Generated stubs that execute one instruction natively on a [`NativeFrame`].
//!
//! A stub is generated once per instruction form and immediate, and lives as long as the process.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::mem::offset_of;
use std::sync::{Mutex, PoisonError};

use iced_x86::{Encoder, Instruction, Register};

use super::{NativeFrame, NativeOperand};
use crate::executable::ExecutableMemory;

/// A stub, using the System V calling convention: RDI holds the frame's address.
pub(super) type Stub = unsafe extern "sysv64" fn(*mut NativeFrame);

/// The size of the stub memory. Forms with an immediate need 256 stubs each, for a total of about 3
/// MB.
const CAPACITY: usize = 8 << 20;
const NAME: &CStr = c"chaosrun-stubs";

/// The position of the operand that stubs load into XMM0, the implicit third operand of
/// SHA256RNDS2.
pub(super) const IN_XMM0: usize = 2;

/// The number of the vector register that holds operand `n`.
fn vector_register(n: u8) -> u8 {
    n ^ IN_XMM0 as u8
}

/// The register that holds operand `n` in a stub: one of the first four vector registers, or R8 to
/// R11.
pub(super) fn register(register: Register, n: u32) -> Option<Register> {
    let vector = u32::from(vector_register(n as u8));
    let first = match register {
        _ if register.is_xmm() => return Some(Register::XMM0 + vector),
        _ if register.is_ymm() => return Some(Register::YMM0 + vector),
        _ if register.is_gpr64() => Register::R8,
        _ if register.is_gpr32() => Register::R8D,
        _ if register.is_gpr16() => Register::R8W,
        _ => return None,
    };
    Some(first + n)
}

/// Returns the stub for an instruction that already uses the stub registers, or `None` if it cannot
/// be encoded or the host provides no executable memory.
pub(super) fn stub(
    mut ins: Instruction,
    operands: &[NativeOperand; 4],
    is_vector: bool,
) -> Option<Stub> {
    super::set_memory_base(&mut ins, Register::RDI);
    let mut encoder = Encoder::new(64);
    encoder.encode(&ins, 0).ok()?;
    let code = wrap_instruction(&encoder.take_buffer(), operands, is_vector);
    let address = STORE
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .put(code)?;
    // SAFETY: a complete function has been written at this address and is never removed.
    Some(unsafe { std::mem::transmute::<*const u8, Stub>(address) })
}

/// Wraps an encoded instruction in code that loads its operands and stores its results.
fn wrap_instruction(instruction: &[u8], operands: &[NativeOperand; 4], is_vector: bool) -> Vec<u8> {
    let mut code = Vec::with_capacity(192);
    // Emits an instruction with the memory operand `[rdi + disp32]`.
    let mut at = |opcode: &[u8], register: u8, offset: usize| {
        code.extend(opcode);
        code.push(0x87 | register << 3);
        code.extend((offset as u32).to_le_bytes());
    };
    let vector = |n: u8| offset_of!(NativeFrame, vectors) + 32 * usize::from(n);
    let general = |n: u8| offset_of!(NativeFrame, general) + 8 * usize::from(n);
    let positions = |wanted: fn(&NativeOperand) -> bool| {
        let numbered = (0..).zip(operands);
        numbered
            .filter(move |(_, operand)| wanted(operand))
            .map(|(n, _)| n)
    };
    let vectors = || positions(|operand| matches!(operand, NativeOperand::Vector(_)));
    let generals = || positions(|operand| matches!(operand, NativeOperand::General(_)));
    if is_vector {
        // STMXCSR and LDMXCSR.
        at(&[0x0f, 0xae], 3, offset_of!(NativeFrame, host_mxcsr));
        at(&[0x0f, 0xae], 2, offset_of!(NativeFrame, mxcsr));
    }
    // VMOVDQA of a YMM register from memory, MOV of R8 to R11, and of RDX.
    vectors().for_each(|n| at(&[0xc5, 0xfd, 0x6f], vector_register(n), vector(n)));
    generals().for_each(|n| at(&[0x4c, 0x8b], n, general(n)));
    at(&[0x48, 0x8b], 2, offset_of!(NativeFrame, rdx));
    code.extend(instruction);
    // PUSHFQ.
    code.push(0x9c);
    let mut at = |opcode: &[u8], register: u8, offset: usize| {
        code.extend(opcode);
        code.push(0x87 | register << 3);
        code.extend((offset as u32).to_le_bytes());
    };
    // POP to memory.
    at(&[0x8f], 0, offset_of!(NativeFrame, flags));
    vectors().for_each(|n| at(&[0xc5, 0xfd, 0x7f], vector_register(n), vector(n)));
    generals().for_each(|n| at(&[0x4c, 0x89], n, general(n)));
    if is_vector {
        at(&[0x0f, 0xae], 3, offset_of!(NativeFrame, mxcsr));
        at(&[0x0f, 0xae], 2, offset_of!(NativeFrame, host_mxcsr));
        // VZEROUPPER, which avoids the AVX-SSE transition penalty in later code.
        code.extend([0xc5, 0xf8, 0x77]);
    }
    // RET.
    code.push(0xc3);
    code
}

static STORE: Mutex<StubCache> = Mutex::new(StubCache {
    mapping: None,
    used: 0,
    known: BTreeMap::new(),
});

/// All stubs of the process.
struct StubCache {
    mapping: Option<ExecutableMemory>,
    used: usize,
    known: BTreeMap<Vec<u8>, usize>,
}

impl StubCache {
    /// Returns the executable address of `code`, copying it in if it is new.
    fn put(&mut self, code: Vec<u8>) -> Option<*const u8> {
        if self.mapping.is_none() {
            self.mapping = ExecutableMemory::new(NAME, CAPACITY, None);
        }
        let mapping = self.mapping.as_ref()?;
        let at = match self.known.get(&code) {
            Some(at) => *at,
            None => {
                let at = self.used.next_multiple_of(16);
                if at + code.len() > CAPACITY {
                    return None;
                }
                // SAFETY: the range is mapped and unused.
                unsafe { mapping.write(mapping.start() + at, &code) };
                self.used = at + code.len();
                self.known.insert(code, at);
                at
            }
        };
        Some((mapping.start() + at) as *const u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::EXTENSIONS;
    use iced_x86::{Code, OpCodeOperandKind};

    /// The size of the longest stub, including alignment padding.
    const LONGEST: usize = 144;

    /// The stubs of all forms fit at once, so one guest cannot exhaust the memory that others need.
    #[test]
    fn all_stubs_fit() {
        let is_new = |code: &Code| {
            let features = code.cpuid_features();
            !features.is_empty() && features.iter().all(|one| EXTENSIONS.contains(one))
        };
        let of_form = |code: Code| {
            let has_immediate = code.op_code().op_kinds().contains(&OpCodeOperandKind::imm8);
            // With a register and with memory.
            2 * if has_immediate { 256 } else { 1 }
        };
        let stubs: usize = Code::values().filter(is_new).map(of_form).sum();
        assert!(stubs * LONGEST <= CAPACITY, "{stubs} stubs");
        let vector = [NativeOperand::Vector(0); 4];
        assert!(
            wrap_instruction(&[0; 15], &vector, true)
                .len()
                .next_multiple_of(16)
                <= LONGEST
        );
    }
}
