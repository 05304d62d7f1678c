//! The guest's arithmetic flags in JIT code.
//!
//! Flags are captured from the host after the equivalent host instruction, and stored in the format
//! that SETO and LAHF produce in AX. Flags that an instruction leaves undefined differ between
//! hosts, so they are recomputed to match the interpreter. Code that stores flags clobbers RAX and
//! RCX.

use dynasmrt::{DynasmApi, dynasm};

use super::arith::ShiftKind;
use super::emit::{Asm, Emitter, RAX, asm};
use super::encode::HostOperand;
use super::field::{self, FLAGS};
use crate::flags::{self, AF, CF, OF, PF, SF, ZF};

/// Whether the host clears AF in logical instructions, as the emulated CPU does. AF is undefined
/// there, but no known vendor behaves differently, and these instructions are too frequent for a
/// fix-up. The JIT is disabled if this check fails.
pub(super) fn host_clears_af() -> bool {
    macro_rules! clears {
        ($instruction:literal, $a:expr, $b:expr) => {{
            let mut ax = u32::MAX;
            // SAFETY: the code changes only the flags and the named registers.
            unsafe {
                std::arch::asm!(
                    "sahf", concat!($instruction, " {0:e}, {1:e}"), "lahf",
                    inout(reg) $a => _, in(reg) $b, inout("eax") ax, options(nomem, nostack),
                );
            }
            u64::from(ax >> 8) & AF == 0
        }};
    }
    let mut pairs = (0..32_u32).flat_map(|a| (0..32_u32).map(move |b| (a, b)));
    pairs.all(|(a, b)| {
        clears!("and", a, b) && clears!("or", a, b) && clears!("xor", a, b) && clears!("test", a, b)
    })
}

/// Maps flags in the low byte of RFLAGS to their positions in the stored format.
const fn stored_position(flags: u64) -> i32 {
    (flags << 8) as i32
}

/// Stores the host flags as the guest flags. Clobbers RAX.
pub(super) fn store_flags(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; lahf ; seto al ; mov DWORD [BYTE rdi + FLAGS], eax);
}

impl Emitter<'_> {
    /// Takes all guest flags from the host flags, which stay live. Clobbers only RAX.
    pub(super) fn capture_flags(&mut self) {
        if !self.skip_flag_store {
            store_flags(&mut self.asm);
            self.in_rax = None;
        }
        self.flags_in_host = true;
    }

    /// Takes `flags` from the host and clears the other guest flags.
    pub(super) fn capture_only(&mut self, flags: u64) {
        asm!(self, lahf; and eax, stored_position(flags));
        self.store_eax_flags();
    }

    fn store_eax_flags(&mut self) {
        asm!(self, mov DWORD [BYTE rdi + FLAGS], eax);
    }

    /// Loads the guest flags into the host flags. Clobbers RAX.
    pub(super) fn restore_flags(&mut self) {
        asm!(self, mov eax, DWORD [BYTE rdi + FLAGS]; add al, 0x7f; sahf);
    }

    /// Loads the guest's CF into the host's CF. Clobbers RDX.
    pub(super) fn restore_carry(&mut self) {
        if !self.flags_in_host {
            asm!(self, mov edx, DWORD [BYTE rdi + FLAGS]; shr edx, 9);
        }
    }

    /// Stores the flags of a shift with input RAX and result RDX. `None` means a double shift (SHLD
    /// or SHRD). AF is cleared.
    pub(super) fn shift_flags(&mut self, shift: Option<ShiftKind>, size: u64) {
        let top = size as i8 * 8 - 1;
        asm!(self, mov rcx, rax; lahf);
        match shift {
            // OF is CF xor the result's sign.
            Some(ShiftKind::Left) => asm!(self, sets al; setc cl; xor al, cl),
            // OF is the operand's sign.
            Some(ShiftKind::Right) => asm!(self, shr rcx, BYTE top; mov al, cl),
            Some(ShiftKind::Arithmetic) => asm!(self, mov al, 0),
            // OF is whether the sign changed.
            None => asm!(self, xor rcx, rdx; shr rcx, BYTE top; mov al, cl),
        }
        asm!(self, and eax, !stored_position(AF));
        self.store_eax_flags();
    }

    /// Stores the flags of a multiplication whose low half is in RAX. The host's CF gives both CF
    /// and OF.
    pub(super) fn product_flags(&mut self, size: u64) {
        asm!(self, setc cl);
        self.instruction(size, &[0x85], RAX, HostOperand::Host(RAX));
        asm!(self, lahf; or ah, cl; mov al, cl);
        self.store_eax_flags();
    }

    /// Sets one guest flag of the low byte to host condition `code`, and preserves the others.
    pub(super) fn replace_flag(&mut self, flag: u64, code: u8) {
        self.set(code);
        asm!(self, movzx ecx, al; shl ecx, stored_position(flag).trailing_zeros() as i8);
        asm!(self, mov eax, DWORD [BYTE rdi + FLAGS]; and eax, !stored_position(flag); or eax, ecx);
        self.store_eax_flags();
    }

    /// Loads RCX with the value that PUSHF pushes. Clobbers RDX.
    pub(super) fn pushed_flags(&mut self) {
        asm!(self, mov edx, DWORD [BYTE rdi + FLAGS]; movzx ecx, dh; movzx edx, dl);
        asm!(self, shl edx, OF.trailing_zeros() as i8; or ecx, edx);
        asm!(self, or ecx, DWORD [rdi + field::RFLAGS]; and ecx, !(flags::RF | flags::VM) as i32);
    }

    /// Evaluates guest condition `code` (as encoded in Jcc) and returns the host condition to test.
    /// Clobbers RCX.
    pub(super) fn condition(&mut self, code: u8) -> u8 {
        if self.flags_in_host {
            return code;
        }
        let any_of = [OF, CF, ZF, CF | ZF, SF, PF, SF, SF | ZF][usize::from(code >> 1)];
        match code >> 1 {
            0 => asm!(self, test BYTE [BYTE rdi + FLAGS], 1),
            1..=5 => asm!(self, test BYTE [BYTE rdi + FLAGS + 1], any_of as i8),
            // Replace SF with SF xor OF before testing.
            _ => {
                asm!(self, mov ecx, DWORD [BYTE rdi + FLAGS]; shl cl, 7; xor cl, ch; test cl, any_of as i8)
            }
        }
        NOT_ZERO ^ code & 1
    }
}

/// Condition codes, as encoded in Jcc.
pub(super) const CARRY: u8 = 2;
pub(super) const ZERO: u8 = 4;
const NOT_ZERO: u8 = 5;
