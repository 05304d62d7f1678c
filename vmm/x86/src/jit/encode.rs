//! A small x86-64 encoder for host instructions whose registers are chosen at JIT time. It produces
//! the short encodings that dynasm cannot use with dynamic registers (Intel SDM vol. 2, 2.1 and
//! 2.2).

use dynasmrt::DynasmApi;

use super::emit::Asm;

/// The r/m operand of a host instruction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostOperand {
    /// A host register.
    Host(u8),
    /// Memory at a host register plus a displacement.
    At(u8, i32),
}

impl HostOperand {
    /// The memory operand `bytes` bytes after this one.
    pub(super) fn plus(self, bytes: usize) -> Self {
        match self {
            Self::At(base, displacement) => Self::At(base, displacement + bytes as i32),
            Self::Host(_) => unreachable!("the operand must be in memory"),
        }
    }
}

/// The low three bits of RSP/R12 and of RBP/R13, which have special meanings as a base in ModRM.
const STACK: u8 = 4;
const FRAME: u8 = 5;

/// MOVZX and MOVSX from a byte: their r/m operand is a byte even though the operand size is larger.
const FROM_BYTE: [&[u8]; 2] = [&[0x0f, 0xb6], &[0x0f, 0xbe]];

/// Encodes an instruction with operand size `size`. `register` is a register or an opcode
/// extension.
pub(super) fn instruction(
    asm: &mut Asm,
    size: u64,
    opcode: &[u8],
    register: u8,
    operand: HostOperand,
) {
    if size == 2 {
        asm.push(0x66);
    }
    let base = match operand {
        HostOperand::Host(host) | HostOperand::At(host, _) => host,
    };
    let mut prefix = u8::from(size == 8) << 3 | (register >> 3) << 2 | base >> 3;
    // SPL, BPL, SIL and DIL need a REX prefix; without one, their encodings mean AH, CH, DH and BH.
    let is_low = |host: u8| (4..8).contains(&host);
    let bytes = size == 1 || FROM_BYTE.contains(&opcode);
    let of_operand = matches!(operand, HostOperand::Host(host) if is_low(host));
    if bytes && of_operand || size == 1 && is_low(register) {
        prefix |= 0x40;
    }
    if prefix != 0 {
        asm.push(0x40 | prefix);
    }
    asm.extend(opcode);
    address(asm, register, operand);
}

/// Encodes the ModRM byte, the SIB byte and the displacement.
pub(super) fn address(asm: &mut Asm, register: u8, operand: HostOperand) {
    let register = (register & 7) << 3;
    match operand {
        HostOperand::Host(host) => asm.push(0xc0 | register | host & 7),
        HostOperand::At(base, displacement) => {
            asm.push(mode(base, displacement) | register | base & 7);
            if base & 7 == STACK {
                asm.push(0x24);
            }
            displace(asm, base, displacement);
        }
    }
}

/// Encodes LEA with an optional base and a scaled index.
pub(super) fn lea(
    asm: &mut Asm,
    size: u64,
    to: u8,
    base: Option<u8>,
    (index, scale): (u8, u8),
    displacement: i32,
) {
    // In a SIB byte with mod 0, the encoding of RBP means no base and a 32-bit displacement.
    let own = base.unwrap_or(FRAME);
    let prefix = u8::from(size == 8) << 3 | (to >> 3) << 2 | (index >> 3) << 1 | own >> 3;
    if prefix != 0 {
        asm.push(0x40 | prefix);
    }
    let mode = base.map_or(0, |base| mode(base, displacement));
    asm.extend(&[0x8d, mode | (to & 7) << 3 | STACK]);
    asm.push(scale << 6 | (index & 7) << 3 | own & 7);
    match base {
        Some(base) => displace(asm, base, displacement),
        None => asm.push_i32(displacement),
    }
}

/// The mod field of ModRM, which selects the displacement size.
fn mode(base: u8, displacement: i32) -> u8 {
    match (displacement, i8::try_from(displacement)) {
        (0, _) if base & 7 != FRAME => 0,
        (_, Ok(_)) => 0x40,
        _ => 0x80,
    }
}

fn displace(asm: &mut Asm, base: u8, displacement: i32) {
    match mode(base, displacement) {
        0 => {}
        0x40 => asm.push(displacement as u8),
        _ => asm.push_i32(displacement),
    }
}

#[cfg(test)]
mod tests {
    use dynasmrt::VecAssembler;
    use iced_x86::{Decoder, DecoderOptions, Formatter, IntelFormatter};

    use super::*;

    const NAMES: [&str; 16] = [
        "rax", "rcx", "rdx", "rbx", "rsp", "rbp", "rsi", "rdi", "r8", "r9", "r10", "r11", "r12",
        "r13", "r14", "r15",
    ];

    fn disassemble(make: impl Fn(&mut Asm)) -> String {
        let mut asm: Asm = VecAssembler::new(0);
        make(&mut asm);
        let code = asm.finalize().unwrap();
        let mut decoder = Decoder::new(64, &code, DecoderOptions::NONE);
        let (decoded, mut text) = (decoder.decode(), String::new());
        assert_eq!(decoded.len(), code.len(), "{code:x?}");
        IntelFormatter::new().format(&decoded, &mut text);
        text
    }

    #[test]
    fn every_register_encodes_correctly() {
        let all = 0..16_u8;
        for (one, other) in all
            .clone()
            .flat_map(|one| all.clone().map(move |other| (one, other)))
        {
            let [a, b] = [one, other].map(|host| NAMES[usize::from(host)]);
            let text =
                disassemble(|asm| instruction(asm, 8, &[0x8b], one, HostOperand::Host(other)));
            assert_eq!(text, format!("mov {a},{b}"));
            for (displacement, written) in [(0, ""), (8, "+8"), (-4096, "-1000h")] {
                let at = HostOperand::At(other, displacement);
                let text = disassemble(|asm| instruction(asm, 8, &[0x8b], one, at));
                assert_eq!(text, format!("mov {a},[{b}{written}]"));
                if other != STACK {
                    let text =
                        disassemble(|asm| lea(asm, 8, 0, Some(one), (other, 2), displacement));
                    assert_eq!(text, format!("lea rax,[{a}+{b}*4{written}]"));
                }
            }
        }
        assert_eq!(
            disassemble(|asm| lea(asm, 4, 9, None, (13, 3), 5)),
            "lea r9d,[r13*8+5]"
        );
    }

    #[test]
    fn byte_operands_use_low_byte_registers() {
        let byte = |host, other| {
            disassemble(|asm| instruction(asm, 1, &[0x8a], host, HostOperand::Host(other)))
        };
        assert_eq!(
            [byte(0, 3), byte(6, 0), byte(0, 5), byte(14, 1)],
            ["mov al,bl", "mov sil,al", "mov al,bpl", "mov r14b,cl"]
        );
        let extended = |host| {
            disassemble(|asm| instruction(asm, 4, &[0x0f, 0xb6], 6, HostOperand::Host(host)))
        };
        assert_eq!(
            [extended(3), extended(5)],
            ["movzx esi,bl", "movzx esi,bpl"]
        );
    }
}
