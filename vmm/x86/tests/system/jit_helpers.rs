//! JIT tests of the helper calls for REP string instructions and RDTSC.

use iced_x86::code_asm::*;

use crate::harness::TestMachine;
use crate::harness::layout::*;
use crate::modes::{ALL_CUTS, check, repeat, skip_faulting};

/// The source, destination and element count of each case.
const CASES: [[u64; 3]; 12] = [
    [FREE + 0x200, FREE + 0x1200, 5],
    [FREE + 0x200, FREE + 0x1200, 60],
    [1 << 47, 1 << 47, 0],
    [FREE + 0x200, 1 << 47, 1],
    // They overlap.
    [FREE + 0x200, FREE + 0x203, 9],
    [FREE + 0x403, FREE + 0x400, 9],
    // Up to the end of a page, and beyond.
    [FREE + 0x200, FREE + 0x1ff0, 2],
    [FREE + 0xffc, FREE + 0x1200, 7],
    [FREE + 0x200, FREE + 0x1ffc, 7],
    // A read-only destination, a byte count that overflows, and a destination next to code.
    [FREE + 0x200, FREE + 0x3100, 3],
    [FREE + 0x2000, FREE + 0x3008, (1 << 61) + 1],
    [FREE + 0x200, CODE + 0x800, 3],
];

#[test]
fn strings_are_moved_and_charged_as_by_their_handlers() {
    // MOVSB, MOVSQ, STOSW, STOSQ, MOVSB with addresses of 32 bits, and MOVSD backwards.
    let forms: [&[u8]; 6] = [
        &[0xf3, 0xa4],
        &[0xf3, 0x48, 0xa5],
        &[0xf3, 0x66, 0xab],
        &[0xf3, 0x48, 0xab],
        &[0xf3, 0x67, 0xa4],
        &[0xfd, 0xf3, 0xa5],
    ];
    for form in forms {
        let m = check(
            &format!("{form:x?}"),
            || machine(form),
            skip_faulting,
            &ALL_CUTS,
        );
        assert_ne!(m.peek64(FREE + 0x1200), 0);
    }
}

/// A machine that runs all cases several times and sums up their results and timestamps.
fn machine(form: &[u8]) -> TestMachine {
    let rounds = 4 * CASES.len();
    let (mut m, _) = TestMachine::kernel(|a| {
        repeat(a, rounds as u32, |a| {
            a.imul_3(rbx, r15, 24)?;
            for (at, register) in [(0, rsi), (8, rdi), (16, rcx)] {
                a.mov(register, qword_ptr(rbx + (DATA + at)))?;
            }
            a.cmp(r15, 20)?;
            a.db(form)?;
            for register in [rsi, rdi, rcx] {
                a.adc(r8, register)?;
            }
            a.rdtscp()?;
            a.adc(r9, rax)
        })
    });
    m.remap(FREE + 0x3000, |entry| entry & !page::W);
    m.poke(FREE, &Vec::from_iter((0..4096).map(|at| (at % 251) as u8)));
    for (at, value) in CASES
        .as_flattened()
        .iter()
        .cycle()
        .take(3 * rounds + 3)
        .enumerate()
    {
        m.poke64(DATA + 8 * at as u64, *value);
    }
    m
}
