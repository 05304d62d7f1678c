//! JIT tests of code at the end of a page, and of cached references to it after the page changes.

use iced_x86::code_asm::*;

use crate::harness::layout::*;
use crate::harness::{TestMachine, reg};
use crate::modes::{ALL_CUTS, check};

/// Enough calls to exceed the JIT threshold.
const OFTEN: u32 = 100;

/// Calls a function so often that it is compiled.
fn call_often(a: &mut CodeAssembler, function: u64) -> Result<(), iced_x86::IcedError> {
    let mut again = a.create_label();
    a.mov(ecx, OFTEN)?;
    a.set_label(&mut again)?;
    a.call(function)?;
    a.dec(ecx)?;
    a.jnz(again)
}

/// A call at the very end of a page cannot know the page that it returns to. Here another return
/// with the same hash reaches its landing pad after the page was unbound and its blocks were
/// dropped.
#[test]
fn a_stale_return_cache_entry_does_not_misdirect_a_return() {
    let (once, last, other, function) = (FREE + 0x1b, FREE + 0x3ff9, FREE + 0x2000, FREE + 0x1000);
    let build = || {
        let (mut m, _) = TestMachine::kernel(|a| {
            call_often(a, last)?;
            a.mov(byte_ptr(FREE + 0x3000), 1)?;
            // Binding another page makes the JIT drop the blocks of the changed page.
            call_often(a, other)?;
            a.jmp(once)
        });
        m.place(once, 64, |a| {
            a.call(function)?;
            a.mov(eax, 0x1234)?;
            a.hlt()
        });
        m.place(function, 64, |a| {
            a.inc(ebx)?;
            a.ret()
        });
        m.place(other, 64, |a| {
            a.inc(esi)?;
            a.ret()
        });
        let end = m.place(last, 64, |a| {
            a.inc(edi)?;
            a.call(function)?;
            a.ret()
        });
        assert_eq!(end.at(2), FREE + 0x4000);
        m
    };
    let m = check("a stale landing", build, |_| {}, &ALL_CUTS);
    let count = u64::from(OFTEN);
    assert_eq!(m.gpr(reg::RAX), 0x1234);
    assert_eq!(m.gpr(reg::RBX), count + 1);
    assert_eq!((m.gpr(reg::RSI), m.gpr(reg::RDI)), (count, count));
}

/// A block ends before a REP string instruction. If the block replaces that with another
/// instruction, the block at the same address becomes longer, even though the page later has the
/// same content.
#[test]
fn a_block_is_invalidated_when_the_next_instruction_changes() {
    let build = || {
        let (mut m, _) = TestMachine::kernel(|a| {
            a.mov(edi, (FREE + 0x40) as u32)?;
            a.mov(eax, 0x9090)?;
            a.call(FREE)?;
            a.mov(edi, DATA as u32)?;
            call_often(a, FREE)?;
            // The page is unbound, and then bound again with its earlier content.
            a.inc(byte_ptr(FREE + 0x800))?;
            a.dec(byte_ptr(FREE + 0x800))?;
            call_often(a, FREE)?;
            a.hlt()
        });
        let p = m.place(FREE, 64, |a| {
            a.mov(word_ptr(rdi), ax)?;
            a.inc(ebx)?;
            for _ in 0..59 {
                a.nop()?;
            }
            a.rep().stosb()?;
            a.inc(esi)?;
            a.ret()
        });
        assert_eq!(p.at(61), FREE + 0x40);
        m
    };
    let m = check("an end that changes", build, |_| {}, &ALL_CUTS);
    let count = 2 * u64::from(OFTEN) + 1;
    assert_eq!((m.gpr(reg::RBX), m.gpr(reg::RSI)), (count, count));
}
