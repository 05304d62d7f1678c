//! Keeps processes alive in the copy of a node in which init lists them. The interesting process is often
//! about to exit or crash.

use std::collections::BTreeMap;

use chaosrun_simulator::replay::timeline::transitions::in_user_mode;
use chaosrun_vmm::machine::{Machine, MachineProbe, ProbedThread};
use syscalls::Sysno;

use super::guest_calls::{RAX, SYSCALL_BYTES, call_number};

/// Makes threads retry forever the calls that would end them.
#[derive(Default)]
pub(super) struct ExitGuard {
    /// The original call of each thread that is held.
    held: BTreeMap<u64, u64>,
}

impl MachineProbe for ExitGuard {
    fn on_transition(&mut self, thread: &mut ProbedThread<'_>) {
        use Sysno::{exit, exit_group, tgkill, tkill};
        // `exe` is init's helper.
        let is_program = !["", "exe"].contains(&&*thread.identity.program);
        if is_program
            && matches!(
                call_number(thread),
                Some(exit | exit_group | tgkill | tkill)
            )
        {
            let number = std::mem::replace(&mut thread.regs[RAX], Sysno::sched_yield as u64);
            self.held.insert(thread.identity.thread, number);
        } else if let Some(number) = self.held.remove(&thread.identity.thread) {
            (thread.regs[RAX], thread.rip) = (number, thread.rip.wrapping_sub(SYSCALL_BYTES));
        }
    }
}

/// Makes the user thread on a vCPU call `pause`, by doing what SYSCALL does (Intel SDM vol. 2).
pub(super) fn pause_thread(machine: &mut Machine, vcpu: usize) -> Option<()> {
    const PRIVILEGE_BITS: u16 = 0x60;
    let mut cpu = machine
        .cpu_states()
        .ok()?
        .into_iter()
        .nth(vcpu)
        .filter(in_user_mode)?;
    (cpu.gpr[RAX], cpu.gpr[1], cpu.gpr[11]) = (Sysno::pause as u64, cpu.rip, cpu.rflags);
    (cpu.rip, cpu.rflags) = (cpu.msrs.lstar, cpu.rflags & !cpu.msrs.sfmask);
    for (segment, offset) in cpu.segments[1..3].iter_mut().zip([0, 8]) {
        segment.selector = ((cpu.msrs.star >> 32) as u16).wrapping_add(offset);
        segment.access &= !PRIVILEGE_BITS;
    }
    machine.set_cpu_state(vcpu as u32, &cpu).ok()
}
