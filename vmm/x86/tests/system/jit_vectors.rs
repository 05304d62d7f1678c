//! JIT tests of SSE: non-default MXCSR modes and string comparisons.

use std::collections::BTreeSet;

use iced_x86::code_asm::*;

use crate::harness::bus::assert_usual_modes;
use crate::harness::layout::*;
use crate::harness::{TestMachine, reg};
use crate::modes::{ALL_CUTS, check, repeat, skip_faulting};

/// Enough iterations to build a trace.
const ROUNDS: u32 = 400;

/// Sums thirds, denormals and underflowing values. In between, JIT code calls helpers for RDTSC and
/// a TLB miss.
fn summing(mxcsr: u64) -> TestMachine {
    let (mut m, _) = TestMachine::kernel(|a| {
        a.ldmxcsr(dword_ptr(DATA))?;
        repeat(a, ROUNDS, |a| {
            a.movaps(xmm0, xmmword_ptr(DATA + 0x10))?;
            a.divps(xmm0, xmmword_ptr(DATA + 0x20))?;
            a.paddd(xmm2, xmm0)?;
            a.rdtsc()?;
            a.movaps(xmm1, xmmword_ptr(DATA + 0x10))?;
            a.divps(xmm1, xmmword_ptr(DATA + 0x20))?;
            a.paddd(xmm2, xmm1)?;
            a.invlpg(byte_ptr(FREE))?;
            a.haddps(xmm0, xmm1)?;
            a.movntps(xmmword_ptr(FREE), xmm2)?;
            a.divps(xmm0, xmmword_ptr(DATA + 0x20))?;
            a.movaps(xmmword_ptr(FREE + 0x10), xmm0)
        })
    });
    m.poke64(DATA, mxcsr);
    let dividends = [1.0, -1.0, f32::MIN_POSITIVE, f32::MIN_POSITIVE / 4.0];
    let operands = [dividends, [3.0, 3.0, 3.0, 0.125]].concat();
    for (at, value) in (DATA + 0x10..).step_by(4).zip(operands) {
        m.poke(at, &value.to_le_bytes());
    }
    m
}

#[test]
fn each_mode_of_mxcsr_is_in_force_for_the_guest_alone() {
    // The default modes, DAZ, FTZ, and the three other rounding modes.
    let all = [0x1f80, 0x1fc0, 0x9f80, 0x3f80, 0x5f80, 0x7f80];
    let sums = all.map(|mxcsr| {
        let m = check("modes", || summing(mxcsr), |_| assert_usual_modes(), &[7]);
        [m.peek64(FREE), m.peek64(FREE + 8)]
    });
    assert_eq!(BTreeSet::from(sums).len(), all.len(), "{sums:x?}");
}

#[test]
fn strings_are_compared_with_lengths_that_registers_have() {
    let build = || {
        let (mut m, _) = TestMachine::kernel(|a| {
            repeat(a, ROUNDS, |a| {
                // Some reach into a page that is not there.
                a.mov(esi, r15d)?;
                a.and(esi, 31)?;
                a.add(esi, (FREE + 0xfd4) as i32)?;
                a.movdqu(xmm1, xmmword_ptr(DATA))?;
                a.lea(eax, r15 - 200)?;
                a.mov(edx, 9)?;
                a.mov(r9, qword_ptr(rsi - 8))?;
                a.pcmpestri(xmm1, xmmword_ptr(rsi), 0)?;
                a.adc(r8, rcx)?;
                a.mov(r10, qword_ptr(rsi - 16))?;
                a.pcmpestri64(xmm1, xmmword_ptr(rsi), 0x4c)?;
                a.adc(r8, rcx)?;
                a.pcmpestrm(xmm1, xmm1, 0x48)?;
                a.paddq(xmm2, xmm0)?;
                a.pcmpistri(xmm1, xmmword_ptr(rsi), 0x18)?;
                a.seta(bl)?;
                a.add(rdi, rcx)?;
                a.add(rbp, rbx)
            })
        });
        m.poke(DATA, b"ab\0cdefghijklmno");
        m.poke(FREE + 0xfd0, &b"xxabcx\0o".repeat(6));
        m.remap(FREE + 0x1000, |_| 0);
        m
    };
    let m = check("strings", build, skip_faulting, &ALL_CUTS);
    assert_ne!(m.gpr(reg::RDI), 0);
}
