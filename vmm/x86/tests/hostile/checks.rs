//! The two ways to execute a case. The `cpu` target of `runner/fuzz` includes this module and those
//! that it uses.

use chaosrun_x86::ActivityState;

use super::machine::HostileMachine;
use super::values::CaseRng;

/// How many instructions a case that is executed twice may take.
const COMPARED: u64 = 300;

/// Executes one case: the first byte chooses the mode, the next eight everything else about the
/// machine, and the rest is code.
pub fn fuzz_one(data: &[u8]) {
    let mut values = CaseRng::of(data);
    let mut machine = HostileMachine::new(&mut values, data);
    // Compile everything, nothing, or only code that executes more than once.
    machine.compile_after(data.len() as u8 % 3);
    for _ in 0..1 + values.below(8) {
        let budget = values.pick(&[0, 1, 2, 3, 17, 64, 300, 2000]);
        if !machine.run_checked(budget) || !disturb(&mut machine, &mut values) {
            return;
        }
    }
}

/// Applies the events that a VMM causes between two runs. Returns whether the CPU can run again.
fn disturb(machine: &mut HostileMachine, values: &mut CaseRng) -> bool {
    machine.reload();
    let cpu = &mut machine.cpu;
    if cpu.activity() == ActivityState::Shutdown || values.below(30) == 0 {
        cpu.init();
        cpu.sipi(values.bits() as u8 & 0x3f);
    }
    if values.below(4) == 0 {
        cpu.request_interrupt_window(values.below(2) == 0);
    }
    let vector = values.bits() as u8;
    if cpu.interruptible() && values.below(3) == 0 {
        return machine.inject(Some(vector));
    }
    if cpu.nmi_acceptable() && values.below(8) == 0 {
        return machine.inject(None);
    }
    true
}

/// Executes one case in a single run, interpreted and compiled, and then in slices. All must reach
/// the same state.
pub fn compare_one(data: &[u8]) {
    let mut whole = HostileMachine::new(&mut CaseRng::of(data), data);
    whole.compile_after(0);
    let whole_exit = whole.run_for(COMPARED, |left| left);
    let mut compiled = HostileMachine::new(&mut CaseRng::of(data), data);
    compiled.compile_after(1);
    let compiled_exit = compiled.run_for(COMPARED, |left| left);
    assert_eq!(whole_exit, compiled_exit, "compiled, the end differs");
    whole.assert_same(&compiled);
    let mut values = CaseRng::of(data);
    let mut pieces = HostileMachine::new(&mut values, data);
    pieces.compile_after(1 + data.len() as u8 % 2);
    let pieces_exit = pieces.run_for(COMPARED, |left| left.min(1 + values.below(5)));
    assert_eq!(whole_exit, pieces_exit, "the end differs");
    whole.assert_same(&pieces);
}
