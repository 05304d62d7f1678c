//! Tests of the JIT's fast TLB: pages that are remapped or changed, and guest addresses that
//! collide with the encoding of empty entries.

use iced_x86::IcedError;
use iced_x86::code_asm::*;

use crate::harness::layout::*;
use crate::harness::{TestMachine, reg};
use crate::modes::{check, repeat, skip_faulting};

/// Half of these rounds are enough to compile the code and chain its jumps.
const ROUNDS: u32 = 600;
const HALF: u64 = ROUNDS as u64 / 2;
/// Where the second page of an instruction begins.
const EDGE: u64 = FREE + 0x1000;

/// Calls `function` in each round, and does something `once` in the middle.
fn rounds(
    m: &mut TestMachine,
    function: u64,
    once: impl FnOnce(&mut CodeAssembler) -> Result<(), IcedError>,
) {
    m.load(CODE, 64, |a| {
        repeat(a, ROUNDS, |a| {
            let mut other = a.create_label();
            a.cmp(r15d, HALF as i32)?;
            a.jne(other)?;
            once(a)?;
            a.set_label(&mut other)?;
            a.call(function)
        })
    });
}

/// A function at `EDGE - 6` that adds a constant to RBX, whose last two bytes are in the second page.
fn adding() -> TestMachine {
    let mut m = TestMachine::new();
    let placed = m.place(EDGE - 6, 64, |a| {
        a.nop()?;
        a.add(rbx, 0x1_0000)?;
        a.ret()
    });
    assert_eq!(placed.at(2), EDGE + 2);
    m
}

#[test]
fn an_instruction_in_two_pages_changes_with_the_second() {
    let build = || {
        let mut m = adding();
        rounds(&mut m, EDGE - 6, |a| a.mov(byte_ptr(EDGE), 2));
        m
    };
    let m = check("an end that is overwritten", build, |_| {}, &[97]);
    assert_eq!(m.gpr(reg::RBX), 0x3_0000 * HALF);
}

#[test]
fn an_instruction_in_two_pages_changes_when_another_one_is_the_second() {
    let build = || {
        let mut m = adding();
        m.poke(EDGE + 0x1000, &[4, 0, 0xc3]);
        let slot = m.slot(EDGE, 1);
        rounds(&mut m, EDGE - 6, |a| {
            a.add(qword_ptr(slot), 0x1000)?;
            a.invlpg(byte_ptr(EDGE))
        });
        m
    };
    let m = check("an end that is mapped elsewhere", build, |_| {}, &[97]);
    assert_eq!(m.gpr(reg::RBX), 0x5_0000 * HALF);
}

#[test]
fn an_instruction_in_two_pages_faults_once_its_operand_is_gone() {
    let build = || {
        let mut m = TestMachine::new();
        m.poke64(DATA, 1);
        m.place(EDGE - 3, 64, |a| {
            a.nop()?;
            a.add(rbx, qword_ptr(DATA))?;
            a.ret()
        });
        let slot = m.slot(DATA, 1);
        rounds(&mut m, EDGE - 3, |a| {
            a.mov(qword_ptr(slot), 0)?;
            a.invlpg(byte_ptr(DATA))
        });
        m
    };
    let m = check("an operand that goes", build, skip_faulting, &[97]);
    assert_eq!(m.gpr(reg::RBX), HALF);
}

/// A jump chained to offset 1 of a page adds 4,094 to its target, and an empty code entry is 0.
#[test]
fn no_jump_target_matches_an_empty_code_entry() {
    const LAST_PAGE: u64 = 0x1000_u64.wrapping_neg();
    let build = || {
        let mut m = TestMachine::new();
        for (at, add) in [(FREE + 1, 1), (EDGE + 2, 0x1_0000)] {
            m.place(at, 64, |a| {
                a.add(rbx, add)?;
                a.ret()
            });
        }
        m.map(LAST_PAGE, EDGE | page::P);
        m.place(CODE + 0x800, 64, |a| a.jmp(rdi));
        rounds(&mut m, CODE + 0x800, |a| {
            a.mov(rdi, LAST_PAGE + 2)?;
            a.invlpg(byte_ptr(FREE))
        });
        m.change(|state| state.gpr[reg::RDI] = FREE + 1);
        m
    };
    let m = check("a target that comes to zero", build, |_| {}, &[97]);
    assert_eq!(m.gpr(reg::RBX), 0x1_0001 * HALF);
}

/// Its store address is 0, like that of an empty jump cache entry.
#[test]
fn the_start_of_a_page_that_is_not_bound_is_no_compiled_block() {
    let build = || {
        let mut m = TestMachine::new();
        m.place(FREE, 64, |a| {
            a.inc(rbx)?;
            a.ret()
        });
        m.place(CODE + 0x800, 64, |a| a.jmp(rdi));
        m.place(CODE + 0x810, 64, |a| a.ret());
        rounds(&mut m, CODE + 0x800, |a| a.mov(rdi, FREE));
        m.change(|state| state.gpr[reg::RDI] = CODE + 0x810);
        m
    };
    let m = check("a page that is new", build, |_| {}, &[97]);
    assert_eq!(m.gpr(reg::RBX), HALF);
}

#[test]
fn only_a_crowded_tlb_is_flushed_at_hlt() {
    const MANY: u64 = 1 << 30;
    for (pages, expected) in [(100, 1), (2100, 2)] {
        let (mut m, _) = TestMachine::kernel(|a| {
            a.sti()?;
            a.mov(rsi, MANY)?;
            repeat(a, pages, |a| {
                a.mov(rbx, qword_ptr(rsi))?;
                a.add(rsi, 0x1000)
            })?;
            a.mov(rbx, qword_ptr(MANY))?;
            a.hlt()
        });
        (0..pages).for_each(|page| m.map(MANY + 0x1000 * u64::from(page), FREE | page::P));
        m.poke64(FREE, 1);
        m.poke64(FREE + 0x1000, 2);
        m.halt();
        // Without INVLPG, the change is visible only if the TLB was flushed.
        m.map(MANY, (FREE + 0x1000) | page::P);
        m.interrupt(0x40);
        m.event();
        m.halt();
        assert_eq!(m.gpr(reg::RBX), expected, "{pages} pages");
    }
}
