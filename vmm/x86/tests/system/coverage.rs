//! Tests of edge coverage counting.

use std::sync::Arc;

use chaosrun_x86::{CodeStore, CoverageScope, CpuExit, ProgramPages};
use iced_x86::code_asm::*;

use crate::harness::TestMachine;
use crate::harness::layout::{CODE, USER_CODE, flag};

/// A loop whose branch is taken the given number of times and then falls through.
fn rounds(a: &mut CodeAssembler, taken: u32) -> Result<(), IcedError> {
    let mut again = a.create_label();
    a.mov(ecx, taken + 1)?;
    a.set_label(&mut again)?;
    a.dec(ecx)?;
    a.jnz(again)
}

#[test]
fn the_kernels_branches_count_on_request_but_not_in_handlers_of_interrupts() {
    for compile_after in [0, 1] {
        for (covered, expected) in [
            (CoverageScope::Kernel, &[1, 300][..]),
            (CoverageScope::Programs, &[]),
        ] {
            let (mut m, _) = TestMachine::kernel(|a| rounds(a, 300).and_then(|()| a.hlt()));
            m.place(CODE + 0x200, 64, |a| rounds(a, 70).and_then(|()| a.iretq()));
            m.gate(0x20, CODE + 0x200, 0, 0);
            m.change(|state| state.rflags |= flag::IF);
            let store = CodeStore::new(covered, false);
            m.code.compile_after(compile_after);
            m.code.share(&store);
            m.interrupt(0x20);
            m.halt();
            let counts: Vec<u32> = store
                .take_coverage()
                .iter()
                .map(|gone| gone.times)
                .collect();
            assert_eq!(
                counts, expected,
                "{covered:?}, compiled after {compile_after}"
            );
            assert_eq!(store.take_coverage(), []);
        }
    }
}

/// A user program with two nested loops. Its page is under test if `is_known`.
fn nested_loops(
    covered: CoverageScope,
    compile_after: u8,
    is_known: bool,
) -> (TestMachine, CodeStore) {
    let (mut m, _) = TestMachine::user(|a| {
        let mut outer = a.create_label();
        a.set_label(&mut outer)?;
        rounds(a, 99)?;
        a.test(ecx, ecx)?;
        a.jz(outer)
    });
    let page =
        Vec::from_iter((0..512).flat_map(|word| m.peek64(USER_CODE + 8 * word).to_le_bytes()));
    let hashes = is_known.then(|| ProgramPages::hash(&page));
    let pages = ProgramPages::new(String::new(), move || hashes.into_iter().collect());
    let store = CodeStore::for_programs(covered, false, Some(Arc::new(pages)));
    m.code.compile_after(compile_after);
    m.code.share(&store);
    (m, store)
}

#[test]
fn exact_edges_are_counted_and_watched_alike_by_the_interpreter_and_the_jit() {
    const ROUND: u64 = 203;
    let coverage = |compile_after, is_known| {
        let (mut m, store) = nested_loops(CoverageScope::Programs, compile_after, is_known);
        assert_eq!(m.run(1_000 * ROUND), CpuExit::Budget);
        store.take_coverage()
    };
    let edges = coverage(0, true);
    assert_eq!(
        Vec::from_iter(edges.iter().map(|hit| hit.times)),
        [1_000, 99_000, 1_000]
    );
    assert!(
        edges
            .iter()
            .all(|hit| hit.edge >= 1 << 18 && hit.guest_id().is_none())
    );
    assert_eq!(
        (coverage(1, true), coverage(1, false)),
        (edges.clone(), Vec::new())
    );
    for covered in [CoverageScope::Nothing, CoverageScope::Programs] {
        for compile_after in [0, 1] {
            let (mut m, _) = nested_loops(covered, compile_after, true);
            for _ in 0..8 {
                m.code.watch_edges(&[]);
                assert_eq!(m.run(1_000 * ROUND), CpuExit::Budget);
                m.code.watch_edges(&[edges[0].edge]);
                assert_eq!(m.run(1_000 * ROUND), CpuExit::Stop);
                assert_eq!(m.cpu.retired() % ROUND, ROUND - 2);
                assert_eq!(m.run(2), CpuExit::Budget);
            }
        }
    }
}
