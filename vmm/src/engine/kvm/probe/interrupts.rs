//! Probes of HLT exits, interrupt injection and interrupt-window exits.

use super::vm::{ProbeOutcome, ProbeVm, guest};
use super::{answer, good, limited};
use crate::engine::kvm::exit::KvmExit;
use crate::engine::kvm::host::KvmHostError;
use crate::engine::kvm::ioctl;
use crate::engine::probe::{BlockedFeature, ProbeGrade, ProbeResult};

guest!(halts, "sti", "hlt", "out 0x10, al");
guest!(
    opens_and_closes,
    "mov edx, 20",
    "2: sti",
    "nop",
    "nop",
    "nop",
    "cli",
    "dec edx",
    "jnz 2b",
    "out 0x10, al"
);
guest!(waits_for_nmi, "out 0x10, al", "nop", "nop", "out 0x10, al");

/// The code offset at which the window opens in [`opens_and_closes`]: after the NOP that follows
/// STI.
const OPEN_AT: u64 = 5 + 1 + 1;

/// The code offsets of up to ten interrupt-window exits.
fn windows() -> Result<Vec<u64>, KvmHostError> {
    let mut probe_vm = ProbeVm::new(opens_and_closes())?;
    probe_vm.fd.get_kvm_run().request_interrupt_window = 1;
    let mut offsets = Vec::new();
    while probe_vm.run() == ProbeOutcome::Left(KvmExit::Window) && offsets.len() < 10 {
        let offset = probe_vm.register(|regs| regs.rip) & 0xfff;
        offsets.push(offset);
        if offset != OPEN_AT {
            // Such an exit comes by chance. The guest finishes undisturbed, so that a KVM trace of this
            // process has no other sign of it.
            probe_vm.fd.get_kvm_run().request_interrupt_window = 0;
            continue;
        }
        // Skip the open window, so that the next exit comes from the next iteration.
        if let Ok(mut regs) = probe_vm.fd.get_regs() {
            regs.rip += 2;
            regs.rflags &= !(1 << 9);
            let _ = probe_vm.fd.set_regs(&regs);
        }
    }
    Ok(offsets)
}

/// Whether KVM exits at exactly the instruction at which interrupts become deliverable.
pub(super) fn windows_are_exact() -> bool {
    windows().is_ok_and(|offsets| offsets.len() == 10 && offsets.iter().all(|at| *at == OPEN_AT))
}

/// [`windows_are_exact`] as a probe result.
pub(super) fn window() -> ProbeResult {
    match windows() {
        Err(error) => error.into(),
        Ok(offsets) if offsets.len() == 10 && offsets.iter().all(|at| *at == OPEN_AT) => good(
            "an exit at the exact instruction",
            "interrupts are delivered as soon as the guest enables them",
        ),
        Ok(offsets) => limited(
            format!(
                "{} of 10 windows led to an exit, at offsets {offsets:x?}",
                offsets.len()
            ),
            "interrupts are delivered only when the guest exits with interrupts enabled: at \
             HLT and device accesses",
        ),
    }
}

/// Checks that HLT exits.
pub(super) fn halt() -> ProbeResult {
    let run = || Ok::<_, KvmHostError>(ProbeVm::new(halts())?.run());
    match run() {
        Err(error) => error.into(),
        Ok(ProbeOutcome::Left(KvmExit::Halt)) => good(
            "an exit",
            "virtual time jumps to the next event while guests sleep",
        ),
        Ok(outcome) => answer(
            ProbeGrade::Bad,
            outcome.to_string(),
            "idle guests would sleep in host time",
            &[BlockedFeature::Everything],
        ),
    }
}

/// Checks that injected interrupts and NMIs reach their handlers.
pub(super) fn delivery() -> ProbeResult {
    let interrupt = || {
        let mut probe_vm = ProbeVm::new(halts())?;
        probe_vm.run();
        if ioctl::interrupt(&probe_vm.fd, 0x30).is_err() {
            return Ok(ProbeOutcome::Stuck);
        }
        Ok::<_, KvmHostError>(probe_vm.run())
    };
    let nmi = || {
        let mut probe_vm = ProbeVm::new(waits_for_nmi())?;
        probe_vm.run();
        let _ = probe_vm.fd.nmi();
        Ok::<_, KvmHostError>(probe_vm.run())
    };
    match (interrupt(), nmi()) {
        (Err(error), _) | (_, Err(error)) => error.into(),
        (Ok(ProbeOutcome::Trapped(0x30)), Ok(ProbeOutcome::Trapped(2))) => good(
            "an interrupt and an NMI arrive at their handlers",
            "the emulated interrupt controllers work",
        ),
        (Ok(interrupt), Ok(nmi)) => answer(
            ProbeGrade::Bad,
            format!("interrupt: {interrupt}; NMI: {nmi}"),
            "interrupts do not arrive",
            &[BlockedFeature::Everything],
        ),
    }
}
