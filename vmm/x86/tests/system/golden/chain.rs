//! Computation of a guest's hash chain: a hash of its registers and RAM at fixed instruction
//! intervals.

use std::fmt;
use std::hash::Hasher;

use chaosrun_x86::CpuExit;
use iced_x86::{Decoder, DecoderOptions};
use twox_hash::XxHash3_64;

use crate::harness::TestMachine;
use crate::harness::compare::memory;
use crate::harness::layout::{PML4, TABLES, TABLES_END, page};

/// Instructions between two links.
pub const STEP: u64 = 400;

/// The number of programs per guest, and the maximum number of links per program.
const PROGRAMS: u64 = 6;
const LINKS: usize = 12;

/// Creates a machine with the program of this number.
pub type Guest = fn(u64) -> TestMachine;

/// One link of a chain: a hash of the guest's state at some point.
pub struct ChainLink {
    /// The number of the program.
    pub program: u64,
    /// The instructions retired so far.
    pub retired: u64,
    /// A hash of registers and RAM.
    pub hash: u64,
}

impl fmt::Display for ChainLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            program,
            retired,
            hash,
        } = self;
        write!(f, "{program} {retired} {hash:016x}")
    }
}

/// Computes a guest's chain with the given JIT threshold.
pub fn of(guest: Guest, compile_after: u8) -> Vec<ChainLink> {
    let mut links = Vec::new();
    for program in 0..PROGRAMS {
        let mut m = guest(program);
        m.code.compile_after(compile_after);
        note_accesses(&mut m);
        let end = links.len() + LINKS;
        links.push(link(&m, program));
        while links.len() < end {
            let halted = step(&mut m);
            links.push(link(&m, program));
            if halted {
                break;
            }
        }
    }
    links
}

/// Marks all pages as accessed and dirty, so that no walk of the page tables writes to memory, and no link
/// depends on what the TLB holds.
fn note_accesses(m: &mut TestMachine) {
    for table in [PML4, TABLES].into_iter().zip([TABLES, TABLES_END]) {
        for entry in (table.0..table.1).step_by(8) {
            let value = m.peek64(entry);
            if value & page::P != 0 {
                m.poke64(entry, value | page::A | page::D);
            }
        }
    }
}

/// Executes the instructions between two links. Returns whether the guest has halted.
fn step(m: &mut TestMachine) -> bool {
    let end = m.cpu.retired() + STEP;
    loop {
        match m.run(end - m.cpu.retired()) {
            CpuExit::Budget => return false,
            CpuExit::Halt => return true,
            CpuExit::Stop => skip_faulting(m),
            other => panic!("unexpected exit {other:?}"),
        }
    }
}

/// Makes the handler that just reported return past the faulting instruction.
fn skip_faulting(m: &mut TestMachine) {
    let event = m.reported();
    // Traps are reported after the instruction.
    if matches!(event.vector, 1 | 3 | 4 | 0x20..) {
        return;
    }
    let mut code = [0; 15];
    assert!(m.memory.read(event.rip, &mut code));
    let instruction = Decoder::new(64, &code, DecoderOptions::NONE).decode();
    m.poke64(event.frame, event.rip + instruction.len() as u64);
}

fn link(m: &TestMachine, program: u64) -> ChainLink {
    let mut hash = XxHash3_64::new();
    m.cpu.state().hash_into(&mut |part| hash.write(part));
    hash.write(&memory(m));
    ChainLink {
        program,
        retired: m.cpu.retired(),
        hash: hash.finish(),
    }
}

#[test]
fn a_link_sees_every_bit_of_registers_and_memory() {
    let same = |change: fn(&mut TestMachine)| {
        let (mut m, _) = TestMachine::kernel(|a| a.hlt());
        let before = link(&m, 0).hash;
        change(&mut m);
        before == link(&m, 0).hash
    };
    assert!(same(|_| {}));
    assert!(!same(|m| m.change(|state| state.gpr[9] ^= 1 << 63)));
    assert!(!same(|m| m.change(|state| state.xmm[15][1] ^= 1)));
    assert!(!same(|m| m.change(|state| state.x87.regs[7].mantissa ^= 1)));
    assert!(!same(|m| m.change(|state| state.rflags ^= 1)));
    assert!(!same(|m| m.poke(0x3f_ffff, &[1])));
}
