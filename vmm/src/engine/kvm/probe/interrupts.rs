//! Halting, interrupts, and the moment at which they become acceptable.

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

/// Where the guest is when the window opens in [`opens_and_closes`]: behind the NOP behind STI.
const OPEN_AT: u64 = 5 + 1 + 1;

/// The offsets into the guest at which KVM says that interrupts are acceptable.
fn windows() -> Result<Vec<u64>, KvmHostError> {
    let mut probe_vm = ProbeVm::new(opens_and_closes())?;
    probe_vm.fd.get_kvm_run().request_interrupt_window = 1;
    let mut places = Vec::new();
    while probe_vm.run() == ProbeOutcome::Left(KvmExit::Window) && places.len() < 10 {
        places.push(probe_vm.register(|regs| regs.rip) & 0xfff);
        // On to the next round: behind the instruction at which the window is open.
        probe_vm.fd.get_kvm_run().request_interrupt_window = 0;
        if let Ok(mut regs) = probe_vm.fd.get_regs() {
            regs.rip += 2;
            regs.rflags &= !(1 << 9);
            let _ = probe_vm.fd.set_regs(&regs);
        }
        probe_vm.fd.get_kvm_run().request_interrupt_window = 1;
    }
    Ok(places)
}

/// Whether KVM leaves the guest at the very instruction at which interrupts become acceptable.
pub(super) fn windows_are_exact() -> bool {
    windows().is_ok_and(|places| places.len() == 10 && places.iter().all(|at| *at == OPEN_AT))
}

/// The same as a measurement.
pub(super) fn window() -> ProbeResult {
    match windows() {
        Err(error) => error.into(),
        Ok(places) if places.len() == 10 && places.iter().all(|at| *at == OPEN_AT) => good(
            "an exit at the very instruction",
            "interrupts are delivered as soon as the guest takes them",
        ),
        Ok(places) => limited(
            format!(
                "{} of 10 windows led to an exit, at offsets {places:x?}",
                places.len()
            ),
            "interrupts are delivered only where the guest leaves by itself with interrupts on: at \
             HLT and device accesses",
        ),
    }
}

/// HLT.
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
            "guests that sleep would sleep in the host's time",
            &[BlockedFeature::Everything],
        ),
    }
}

/// Interrupts and NMIs.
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
            "the machine's own interrupt controllers work",
        ),
        (Ok(interrupt), Ok(nmi)) => answer(
            ProbeGrade::Bad,
            format!("interrupt: {interrupt}; NMI: {nmi}"),
            "interrupts do not arrive",
            &[BlockedFeature::Everything],
        ),
    }
}
