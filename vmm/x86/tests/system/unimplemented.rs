//! Tests that an unimplemented feature ends the run with an error that names the instruction and
//! its address, instead of being skipped.

use chaosrun_x86::{CpuExit, Unimplemented};
use iced_x86::code_asm::rax;

use crate::harness::TestMachine;
use crate::harness::layout::*;
use crate::harness::reg;

#[track_caller]
fn unimplemented(m: &mut TestMachine) -> Unimplemented {
    match m.run(100) {
        CpuExit::Unimplemented(what) => *what,
        other => panic!("expected an unimplemented exit, got {other:?}"),
    }
}

#[test]
fn call_gate_ends_the_run_and_names_instruction_bytes_and_place() {
    let (mut m, p) = TestMachine::kernel(|a| {
        a.nop()?;
        a.db(&[0xff, 0x18]) // CALL m16:32, RAX its address
    });
    m.set_descriptor(selector::SPARE, 0x0000_8c00_0008_0000);
    m.poke64(DATA, u64::from(selector::SPARE) << 32);
    m.change(|state| state.gpr[reg::RAX] = DATA);
    let before = m.cpu.retired();
    let what = unimplemented(&mut m);
    assert_eq!((what.vcpu, what.rip, what.bits), (0, p.at(1), 64));
    assert_eq!(what.bytes, [0xff, 0x18]);
    assert!(
        what.description.contains("call") && what.description.contains("gate"),
        "{}",
        what.description
    );
    let text = what.to_string();
    assert!(
        text.contains("0x20001") && text.contains("ff, 18") && text.contains("64-bit"),
        "{text}"
    );
    assert_eq!(m.cpu.retired() - before, 1);
    let state = m.cpu.state();
    assert_eq!((state.rip, state.gpr[reg::RSP]), (p.at(1), STACK));
}

#[test]
fn code_outside_ram_ends_the_run() {
    let (mut m, _) = TestMachine::kernel(|a| a.jmp(rax));
    m.map(0x6000_0000_0000, 0xfee0_0000 | page::P);
    m.change(|state| state.gpr[reg::RAX] = 0x6000_0000_0123);
    let what = unimplemented(&mut m);
    assert_eq!((what.rip, what.bytes.len()), (0x6000_0000_0123, 0));
    assert!(
        what.description.contains("0xfee00123"),
        "{}",
        what.description
    );
}

#[test]
fn bytes_of_an_instruction_across_pages_are_complete() {
    let at = FREE + 4095;
    let (mut m, _) = TestMachine::at(at, |a| a.db(&[0xff, 0x18]));
    m.set_descriptor(selector::SPARE, 0x0000_8c00_0008_0000);
    m.poke64(DATA, u64::from(selector::SPARE) << 32);
    m.change(|state| state.gpr[reg::RAX] = DATA);
    let what = unimplemented(&mut m);
    assert_eq!((what.rip, what.bytes), (at, vec![0xff, 0x18]));
}
