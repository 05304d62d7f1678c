//! An interpreter for gdb's agent expressions, the stack bytecode in which gdb sends breakpoint
//! conditions ("GDB Agent Expressions", "Bytecode Descriptions" in gdb's manual).
//!
//! Conditions are evaluated in the VMM before the instruction executes, so a breakpoint whose
//! condition is false needs no round trip to gdb.

use chaosrun_vmm::CpuState;
use chaosrun_vmm::machine::Machine;

use super::registers::GDB_REGISTER_ORDER;

/// The maximum stack depth.
const STACK_MAX: usize = 256;
/// The maximum number of operations in one evaluation.
const STEPS_MAX: u32 = 10_000;

/// The bytecode of one breakpoint condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AgentExpression(Vec<u8>);

/// The registers and memory that an expression reads.
trait ExpressionContext {
    /// Reads a register by its gdb number.
    fn register(&self, number: u16) -> Option<u64>;
    /// Reads memory. Returns false unless every byte is mapped.
    fn read(&self, address: u64, into: &mut [u8]) -> bool;
}

impl ExpressionContext for (&Machine, &CpuState) {
    fn register(&self, number: u16) -> Option<u64> {
        let (_, cpu) = self;
        let [es, cs, ss, ds, fs, gs] = cpu.segments.map(|segment| u64::from(segment.selector));
        match number {
            0..16 => Some(cpu.gpr[GDB_REGISTER_ORDER[usize::from(number)]]),
            16 => Some(cpu.rip),
            17 => Some(cpu.rflags),
            18..24 => Some([cs, ss, ds, es, fs, gs][usize::from(number) - 18]),
            _ => None,
        }
    }

    fn read(&self, address: u64, into: &mut [u8]) -> bool {
        let (machine, cpu) = self;
        machine.read_linear(cpu, address, into) == into.len()
    }
}

impl AgentExpression {
    /// Parses the conditions of a `Z0` packet. After the breakpoint's location, each is `;X`, its
    /// length in bytes, a comma and its bytecode, both in hexadecimal.
    pub fn parse_all(packet: &[u8]) -> Vec<Self> {
        let packet = String::from_utf8_lossy(packet);
        let parts = packet.split(';').skip(1);
        let parts = parts.flat_map(|part| part.split('X').skip(1));
        let code = parts.filter_map(|part| decode_hex(part.split_once(',')?.1));
        code.map(Self).collect()
    }

    /// Whether the condition holds for this vCPU state. One that cannot be evaluated counts as
    /// true, because gdb evaluates it again.
    pub fn holds(&self, machine: &Machine, cpu: &CpuState) -> bool {
        self.value(&(machine, cpu)) != Some(0)
    }

    /// Evaluates the expression. Returns `None` if it is invalid, unsupported or reads something
    /// unavailable.
    fn value(&self, values: &impl ExpressionContext) -> Option<u64> {
        let mut run = Evaluator {
            code: &self.0,
            at: 0,
            stack: Vec::new(),
        };
        for _ in 0..STEPS_MAX {
            if run.step(values)? {
                return run.stack.pop();
            }
        }
        None
    }
}

fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    let pairs = digits.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    pairs.map(byte).collect()
}

struct Evaluator<'a> {
    code: &'a [u8],
    at: usize,
    stack: Vec<u64>,
}

impl Evaluator<'_> {
    /// Reads a big-endian operand of `bytes` bytes.
    fn operand(&mut self, bytes: usize) -> Option<u64> {
        let part = self.code.get(self.at..self.at.checked_add(bytes)?)?;
        self.at += bytes;
        Some(part.iter().fold(0, |all, byte| all << 8 | u64::from(*byte)))
    }

    fn push(&mut self, value: u64) -> Option<()> {
        (self.stack.len() < STACK_MAX).then(|| self.stack.push(value))
    }

    /// Executes one operation. Returns true at `end`, and `None` for an invalid or unsupported
    /// operation.
    fn step(&mut self, values: &impl ExpressionContext) -> Option<bool> {
        let operation = self.operand(1)?;
        match operation {
            0x02..=0x0b | 0x0f..=0x11 | 0x13..=0x15 => {
                let (b, a) = (self.stack.pop()?, self.stack.pop()?);
                self.push(binary_operation(operation, a, b)?)?;
            }
            0x0e => {
                let value = self.stack.pop()?;
                self.push(u64::from(value == 0))?;
            }
            0x12 => {
                let value = self.stack.pop()?;
                self.push(!value)?;
            }
            // `ext` and `zero_ext`: extend from the low bits.
            0x16 | 0x2a => {
                let bits = self.operand(1)?;
                let (value, unused) = (self.stack.pop()?, 64 - bits.clamp(1, 64) as u32);
                let moved = value << unused;
                self.push(match operation {
                    0x16 => (moved.cast_signed() >> unused).cast_unsigned(),
                    _ => moved >> unused,
                })?;
            }
            0x17..=0x1a => {
                let mut bytes = [0; 8];
                let address = self.stack.pop()?;
                let is_mapped = values.read(address, &mut bytes[..1 << (operation - 0x17)]);
                self.push(is_mapped.then_some(u64::from_le_bytes(bytes))?)?;
            }
            0x20 | 0x21 => {
                let to = self.operand(2)? as usize;
                if operation == 0x21 || self.stack.pop()? != 0 {
                    self.at = to;
                }
            }
            0x22..=0x25 => {
                let value = self.operand(1 << (operation - 0x22))?;
                self.push(value)?;
            }
            0x26 => {
                let number = self.operand(2)? as u16;
                self.push(values.register(number)?)?;
            }
            0x27 => return Some(true),
            0x28 => self.push(*self.stack.last()?)?,
            0x29 => self.stack.pop().map(drop)?,
            0x2b => {
                let last = self.stack.len().checked_sub(2)?;
                self.stack[last..].rotate_right(1);
            }
            0x32 => {
                let from_top = self.operand(1)? as usize;
                let index = self.stack.len().checked_sub(from_top + 1)?;
                self.push(self.stack[index])?;
            }
            0x33 => {
                let last = self.stack.len().checked_sub(3)?;
                self.stack[last..].rotate_right(1);
            }
            _ => return None,
        }
        Some(false)
    }
}

/// Applies an arithmetic, bitwise or comparison opcode. Returns `None` if a division fails.
fn binary_operation(opcode: u64, a: u64, b: u64) -> Option<u64> {
    let (signed_a, signed_b) = (a.cast_signed(), b.cast_signed());
    let shift = u32::try_from(b).unwrap_or(u32::MAX);
    Some(match opcode {
        0x02 => a.wrapping_add(b),
        0x03 => a.wrapping_sub(b),
        0x04 => a.wrapping_mul(b),
        0x05 => signed_a.checked_div(signed_b)?.cast_unsigned(),
        0x06 => a.checked_div(b)?,
        0x07 => signed_a.checked_rem(signed_b)?.cast_unsigned(),
        0x08 => a.checked_rem(b)?,
        0x09 => a.checked_shl(shift).unwrap_or(0),
        0x0a => (signed_a >> shift.min(63)).cast_unsigned(),
        0x0b => a.checked_shr(shift).unwrap_or(0),
        0x0f => a & b,
        0x10 => a | b,
        0x11 => a ^ b,
        0x13 => u64::from(a == b),
        0x14 => u64::from(signed_a < signed_b),
        0x15 => u64::from(a < b),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A context in which each register holds ten times its number, and each byte below 0x100 holds
    /// its address.
    struct FakeContext;

    impl ExpressionContext for FakeContext {
        fn register(&self, number: u16) -> Option<u64> {
            (number < 24).then_some(u64::from(number) * 10)
        }

        fn read(&self, address: u64, into: &mut [u8]) -> bool {
            let bytes = into.iter_mut().zip(address..);
            bytes.for_each(|(byte, at)| *byte = at as u8);
            address < 0x100
        }
    }

    fn value(code: &[u8]) -> Option<u64> {
        AgentExpression(code.to_vec()).value(&FakeContext)
    }

    #[test]
    fn conditions_are_found_in_a_packet() {
        let all = |packet: &str| -> Vec<Vec<u8>> {
            let all = AgentExpression::parse_all(packet.as_bytes());
            all.into_iter().map(|condition| condition.0).collect()
        };
        assert!(all("Z0,401000,1").is_empty());
        assert_eq!(all("Z0,401000,1;X3,220527"), [[0x22, 5, 0x27]]);
        let two = [[0x22, 5, 0x27], [0x22, 6, 0x27]];
        assert_eq!(all("Z0,401000,1;X3,220527X3,220627"), two);
        assert_eq!(all("Z0,401000,1;X3,220527;X3,220627"), two);
        assert!(all("Z0,401000,1;X3,zz;X;Xx,yy").is_empty());
    }

    #[test]
    fn operations_do_what_the_manual_says() {
        // The loop appends 0x27 (`end`) to each expression.
        for (code, expected) in [
            (&[0x22, 7, 0x22, 5, 0x03][..], 2),
            (&[0x22, 7, 0x16, 3, 0x22, 2, 0x05], 0),
            (
                &[0x22, 0xf8, 0x16, 8, 0x22, 2, 0x05],
                (-4_i64).cast_unsigned(),
            ),
            (
                &[0x22, 0xf8, 0x16, 8, 0x22, 1, 0x0a],
                (-4_i64).cast_unsigned(),
            ),
            (&[0x22, 0xf8, 0x16, 8, 0x22, 60, 0x0b], 15),
            (&[0x22, 0xf8, 0x16, 8, 0x22, 1, 0x14], 1),
            (&[0x22, 0xf8, 0x16, 8, 0x22, 1, 0x15], 0),
            (&[0x23, 1, 2, 0x2a, 8], 2),
            (&[0x24, 0, 0, 0, 9, 0x0e], 0),
            (&[0x26, 0, 6], 60),
            (&[0x22, 0x10, 0x19], 0x1312_1110),
            // Jumps over the constant 1 to the constant 2.
            (&[0x22, 3, 0x20, 0, 8, 0x22, 1, 0x27, 0x22, 2], 2),
            (&[0x22, 0, 0x20, 0, 8, 0x22, 1, 0x27, 0x22, 2], 1),
            (&[0x22, 1, 0x22, 2, 0x2b, 0x03], 1),
            // `rot` moves the top value below the other two.
            (
                &[0x22, 1, 0x22, 2, 0x22, 4, 0x33, 0x03],
                (-1_i64).cast_unsigned(),
            ),
            (&[0x22, 9, 0x22, 2, 0x32, 1], 9),
        ] {
            assert_eq!(
                value(&[code, &[0x27]].concat()),
                Some(expected),
                "{code:x?}"
            );
        }
    }

    #[test]
    fn invalid_expressions_terminate_without_a_value() {
        for code in [
            &[][..],
            &[0x27],
            &[0x22],
            &[0x02, 0x27],
            &[0x22, 1, 0x22, 0, 0x05, 0x27],
            &[0x23, 2, 0, 0x17, 0x27],
            &[0x26, 0, 99, 0x27],
            &[0x32, 0xff, 0x27],
            &[0x21, 0, 0],
            &[0x22, 1, 0x21, 0, 0],
            &[0x1e, 0x27],
        ] {
            assert_eq!(value(code), None, "{code:x?}");
        }
    }
}
