//! The arithmetic flags of compiled code.
//!
//! They are taken from the host behind an instruction that did what the guest's does, and kept as SETO and
//! LAHF leave them in AX. Flags that the instruction leaves undefined differ between hosts, and are
//! computed as the interpreter has them. All that sets flags changes RAX and RCX.

use dynasmrt::{DynasmApi, dynasm};

use super::arith::ShiftKind;
use super::emit::{Asm, Emitter, RAX, asm};
use super::encode::HostOperand;
use super::field::{self, FLAGS};
use crate::flags::{self, AF, CF, OF, PF, SF, ZF};

/// Whether the host clears AF in logical instructions, as the guest's processor does. It is undefined
/// there, but no make is known that does otherwise, and they are too frequent to correct it.
pub(super) fn host_clears_af() -> bool {
    macro_rules! clears {
        ($instruction:literal, $a:expr, $b:expr) => {{
            let mut ax = u32::MAX;
            // SAFETY: it changes nothing but flags and the registers that are named.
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

/// Where flags of the lowest byte of RFLAGS are kept.
const fn stored_position(flags: u64) -> i32 {
    (flags << 8) as i32
}

/// The guest's flags become the host's. Changes RAX.
pub(super) fn store_flags(asm: &mut Asm) {
    dynasm!(asm ; .arch x64 ; lahf ; seto al ; mov DWORD [BYTE rdi + FLAGS], eax);
}

impl Emitter<'_> {
    /// All flags are the host's, and stay so. Changes RAX only.
    pub(super) fn capture_flags(&mut self) {
        if !self.skip_flag_store {
            store_flags(&mut self.asm);
            self.in_rax = None;
        }
        self.flags_in_host = true;
    }

    /// These flags are the host's, and the others clear.
    pub(super) fn capture_only(&mut self, flags: u64) {
        asm!(self, lahf; and eax, stored_position(flags));
        self.store_eax_flags();
    }

    fn store_eax_flags(&mut self) {
        asm!(self, mov DWORD [BYTE rdi + FLAGS], eax);
    }

    /// The host's flags become the guest's. Changes RAX.
    pub(super) fn restore_flags(&mut self) {
        asm!(self, mov eax, DWORD [BYTE rdi + FLAGS]; add al, 0x7f; sahf);
    }

    /// The host's CF becomes the guest's. Changes RDX.
    pub(super) fn restore_carry(&mut self) {
        if !self.flags_in_host {
            asm!(self, mov edx, DWORD [BYTE rdi + FLAGS]; shr edx, 9);
        }
    }

    /// The flags of a shift from RAX to RDX, or with none of one that shifts bits in. AF is clear.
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

    /// The flags of a product whose lower half is RAX: the host's CF is CF and OF.
    pub(super) fn product_flags(&mut self, size: u64) {
        asm!(self, setc cl);
        self.instruction(size, &[0x85], RAX, HostOperand::Host(RAX));
        asm!(self, lahf; or ah, cl; mov al, cl);
        self.store_eax_flags();
    }

    /// A flag of the lowest byte becomes whether the host's condition `code` holds; the others stay.
    pub(super) fn replace_flag(&mut self, flag: u64, code: u8) {
        self.set(code);
        asm!(self, movzx ecx, al; shl ecx, stored_position(flag).trailing_zeros() as i8);
        asm!(self, mov eax, DWORD [BYTE rdi + FLAGS]; and eax, !stored_position(flag); or eax, ecx);
        self.store_eax_flags();
    }

    /// RCX becomes RFLAGS as PUSHF pushes it. Changes RDX.
    pub(super) fn pushed_flags(&mut self) {
        asm!(self, mov edx, DWORD [BYTE rdi + FLAGS]; movzx ecx, dh; movzx edx, dl);
        asm!(self, shl edx, OF.trailing_zeros() as i8; or ecx, edx);
        asm!(self, or ecx, DWORD [rdi + field::RFLAGS]; and ecx, !(flags::RF | flags::VM) as i32);
    }

    /// Evaluates condition `code`, as in the opcodes of Jcc; the condition of the host to go by. Changes RCX.
    pub(super) fn condition(&mut self, code: u8) -> u8 {
        if self.flags_in_host {
            return code;
        }
        let any_of = [OF, CF, ZF, CF | ZF, SF, PF, SF, SF | ZF][usize::from(code >> 1)];
        match code >> 1 {
            0 => asm!(self, test BYTE [BYTE rdi + FLAGS], 1),
            1..=5 => asm!(self, test BYTE [BYTE rdi + FLAGS + 1], any_of as i8),
            // In the place of SF is whether it differs from OF.
            _ => {
                asm!(self, mov ecx, DWORD [BYTE rdi + FLAGS]; shl cl, 7; xor cl, ch; test cl, any_of as i8)
            }
        }
        NOT_ZERO ^ code & 1
    }
}

/// Conditions, as in the opcodes of Jcc.
pub(super) const CARRY: u8 = 2;
pub(super) const ZERO: u8 = 4;
const NOT_ZERO: u8 = 5;
