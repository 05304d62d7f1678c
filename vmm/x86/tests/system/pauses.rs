//! Tests of preemption points in user code: before atomic instructions, futex calls and accesses to
//! shared pages.

use chaosrun_x86::{CodeStore, CpuExit};
use iced_x86::code_asm::*;

use crate::harness::layout::USER_DATA;
use crate::harness::{TestMachine, reg};

/// A loop with two atomic instructions, the second and the fourth, and others that touch memory.
fn body(a: &mut CodeAssembler) -> Result<(), IcedError> {
    let mut again = a.create_label();
    a.set_label(&mut again)?;
    a.inc(rax)?;
    a.xchg(qword_ptr(rsp), rbx)?;
    a.add(qword_ptr(rsp + 8), rax)?;
    a.lock().inc(qword_ptr(rsp + 8))?;
    a.xchg(rcx, rbx)?;
    a.jmp(again)
}

/// The first few pauses of a program, as addresses and retired counts, when it runs in slices of
/// the given length.
fn pauses(piece: u64, compile_after: u8) -> Vec<(u64, u64)> {
    let (mut m, p) = TestMachine::user(body);
    m.change(|state| state.gpr[reg::RSP] -= 64);
    m.code.compile_after(compile_after);
    m.code
        .share(&CodeStore::new(chaosrun_x86::CoverageScope::Nothing, true));
    let mut found = Vec::new();
    while found.len() < 200 {
        m.cpu.pause_at_atomics(true);
        match m.run(piece) {
            CpuExit::Budget => continue,
            CpuExit::Paused => {}
            exit => panic!("unexpected exit {exit:?}"),
        }
        let rip = m.cpu.state().rip;
        assert!([p.at(1), p.at(3)].contains(&rip), "{rip:#x}");
        found.push((m.cpu.retired(), rip));
        assert_eq!(m.run(piece), CpuExit::Paused, "it has not got past it");
        m.cpu.pause_at_atomics(false);
        assert_eq!(m.run(1), CpuExit::Budget);
    }
    found
}

#[test]
fn programs_pause_before_each_atomic_instruction_however_they_are_run() {
    let expected = pauses(1000, 0);
    let between = |pair: &[(u64, u64)]| pair[1].0 - pair[0].0;
    let gaps: Vec<u64> = expected.windows(2).map(between).take(4).collect();
    assert_eq!(gaps, [2, 4, 2, 4]);
    for (piece, compile_after) in [(1, 0), (1, 1), (3, 1), (5, 2), (1000, 1)] {
        assert_eq!(
            pauses(piece, compile_after),
            expected,
            "{piece} {compile_after}"
        );
    }
}

#[test]
fn only_user_code_pauses_and_only_on_request() {
    let (mut m, _) = TestMachine::kernel(body);
    m.code
        .share(&CodeStore::new(chaosrun_x86::CoverageScope::Nothing, true));
    m.cpu.pause_at_atomics(true);
    assert_eq!(m.run(1000), CpuExit::Budget);
    let (mut m, _) = TestMachine::user(body);
    m.change(|state| state.gpr[reg::RSP] -= 64);
    m.code
        .share(&CodeStore::new(chaosrun_x86::CoverageScope::Nothing, true));
    assert_eq!(m.run(1000), CpuExit::Budget);
}

#[test]
fn programs_pause_before_futex_and_no_other_system_call() {
    for (number, pauses) in [(202, true), (449, true), (0, false)] {
        let (mut m, p) = TestMachine::user(|a| {
            a.mov(eax, number)?;
            a.syscall()
        });
        m.code
            .share(&CodeStore::new(chaosrun_x86::CoverageScope::Nothing, true));
        m.cpu.pause_at_atomics(true);
        assert_eq!(m.run(2) == CpuExit::Paused, pauses, "{number}");
        assert_eq!(m.cpu.state().rip == p.at(1), pauses, "{number}");
    }
}

#[test]
fn programs_pause_before_stores_to_pages_that_another_cpu_has_read() {
    let (mut other, _) = TestMachine::user(|a| a.mov(rax, qword_ptr(USER_DATA + 64)));
    assert_eq!(other.run(1), CpuExit::Budget);
    for (piece, compile_after) in [(1, 0), (1000, 0), (2, 1), (1000, 1)] {
        let (mut m, p) = TestMachine::user(|a| {
            let mut again = a.create_label();
            a.set_label(&mut again)?;
            a.mov(rax, qword_ptr(USER_DATA))?;
            a.inc(rax)?;
            a.mov(qword_ptr(rsp - 8), rax)?;
            a.mov(qword_ptr(USER_DATA), rax)?;
            a.jmp(again)
        });
        m.code.compile_after(compile_after);
        for round in 0..20 {
            let pauses = |_| {
                m.cpu.pause_at_stores([&other.cpu].into_iter());
                m.run(piece) == CpuExit::Paused
            };
            assert!((0..5).any(pauses));
            assert_eq!(
                (m.cpu.state().rip, m.peek64(USER_DATA)),
                (p.at(3), 3 * round)
            );
            assert_eq!(m.run(11), CpuExit::Budget, "it was asked for one run");
        }
    }
}

#[test]
fn programs_pause_before_loads_only_from_pages_that_another_cpu_has_written() {
    let (mut reader, _) = TestMachine::user(|a| a.mov(rax, qword_ptr(USER_DATA + 64)));
    let (mut writer, _) = TestMachine::user(|a| a.mov(qword_ptr(USER_DATA + 64), rax));
    assert_eq!(reader.run(1), CpuExit::Budget);
    assert_eq!(writer.run(1), CpuExit::Budget);
    for (piece, compile_after) in [(1, 0), (1000, 0), (2, 1), (1000, 1)] {
        let (mut m, p) = TestMachine::user(|a| {
            let mut again = a.create_label();
            a.set_label(&mut again)?;
            a.mov(rax, qword_ptr(rsp - 8))?;
            // Its result is never used, but it must pause all the same.
            a.mov(rax, qword_ptr(USER_DATA))?;
            a.xor(eax, eax)?;
            a.jmp(again)
        });
        m.code.compile_after(compile_after);
        for round in 0..20 {
            let pauses = |_| {
                m.cpu.pause_at_shared_accesses([&writer.cpu].into_iter());
                m.run(piece) == CpuExit::Paused
            };
            assert!((0..5).any(pauses), "{round}");
            assert_eq!(m.cpu.state().rip, p.at(1));
            let retired = m.cpu.retired();
            assert_eq!(m.run(40_000), CpuExit::Budget);
            m.cpu.pause_at_shared_accesses([&reader.cpu].into_iter());
            assert_eq!(m.run(9), CpuExit::Budget);
            m.cpu.pause_at_shared_accesses([&writer.cpu].into_iter());
            assert_eq!(m.run(40_000), CpuExit::Paused);
            assert_eq!(m.cpu.retired() - retired, 40_012);
            assert_eq!(m.run(1), CpuExit::Budget);
        }
    }
}
