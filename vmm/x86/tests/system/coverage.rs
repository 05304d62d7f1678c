//! Tests of edge coverage counting.

use chaosrun_x86::{CodeStore, CoverageScope};
use iced_x86::code_asm::*;

use crate::harness::TestMachine;
use crate::harness::layout::{CODE, flag};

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
