//! Probes of the time stamp counter (TSC): whether the guest can be isolated from host time.

use kvm_bindings::{KVM_CAP_TSC_CONTROL, KVM_CAP_VCPU_ATTRIBUTES};

use super::vm::{ProbeOutcome, ProbeVm, USER_CODE, guest, to_user};
use super::{answer, good, limited};
use crate::engine::kvm::exit::KvmExit;
use crate::engine::kvm::host::KvmHostError;
use crate::engine::kvm::ioctl;
use crate::engine::probe::{BlockedFeature, ProbeGrade, ProbeResult};

guest!(
    kernel_clock,
    "rdtsc",
    "shl rdx, 32",
    "or rax, rdx",
    "mov [0xa000], rax",
    "out 0x10, al"
);
guest!(
    user_clock,
    "rdtsc",
    "shl rdx, 32",
    "or rax, rdx",
    "mov [0xa000], rax",
    "ud2"
);
guest!(
    to_user_without_clock,
    "mov rax, cr4",
    "or rax, 4",
    "mov cr4, rax",
    "push 0x1b",
    "push 0x9000",
    "push 2",
    "push 0x23",
    "push 0x20000",
    "iretq"
);
guest!(clock_register, "mov ecx, 0x10", "rdmsr", "out 0x10, al");

fn host_clock() -> u64 {
    // SAFETY: every x86-64 CPU has RDTSC.
    unsafe { core::arch::x86_64::_rdtsc() }
}

/// Reads the TSC in guest kernel or user mode, with the vCPU's offset set to minus the host's TSC.
/// Returns (host before, guest, host after).
fn read_with_offset(user: bool) -> Result<Option<(u64, u64, u64)>, KvmHostError> {
    let mut probe_vm = ProbeVm::new(if user { to_user() } else { kernel_clock() })?;
    probe_vm.ram.write(USER_CODE, user_clock());
    let before = host_clock();
    let offset = before.wrapping_neg();
    // Older kernels lack this attribute and apply no offset.
    let _ = ioctl::set_clock_offset(&probe_vm.fd, offset);
    let outcome = probe_vm.run();
    let after = host_clock();
    let came = outcome == ProbeOutcome::Done || user && outcome == ProbeOutcome::Trapped(6);
    Ok(came.then(|| (before, probe_vm.data(), after)))
}

/// Checks whether RDTSC exposes the host's TSC.
pub(super) fn rdtsc() -> ProbeResult {
    let in_mode = |user| {
        Ok::<_, KvmHostError>(match read_with_offset(user)? {
            None => "fails",
            Some((before, read, after)) if (before..=after).contains(&read) => {
                "reads the host's counter, offset ignored"
            }
            Some((before, read, after)) if read <= after - before => {
                "reads the host's counter, offset applied"
            }
            Some(_) => "reads something else",
        })
    };
    let (kernel, user) = match (in_mode(false), in_mode(true)) {
        (Ok(kernel), Ok(user)) => (kernel, user),
        (Err(error), _) | (_, Err(error)) => return error.into(),
    };
    answer(
        ProbeGrade::Bad,
        format!("kernel mode: {kernel}; user mode: {user}"),
        "stock KVM can't trap RDTSC, so a guest that executes it sees host time",
        &[BlockedFeature::Determinism],
    )
}

/// Checks whether CR4.TSD makes RDTSC fault in user mode.
pub(super) fn disabled() -> ProbeResult {
    let run = || {
        let mut probe_vm = ProbeVm::new(to_user_without_clock())?;
        probe_vm.ram.write(USER_CODE, user_clock());
        Ok::<_, KvmHostError>(probe_vm.run())
    };
    match run() {
        Err(error) => error.into(),
        Ok(ProbeOutcome::Trapped(13)) => good(
            "RDTSC faults in user mode when CR4.TSD is set",
            "a guest kernel can hide host time from its programs",
        ),
        Ok(outcome) => limited(
            format!("RDTSC in user mode with CR4.TSD set: {outcome}"),
            "a guest kernel can't hide host time from its programs",
        ),
    }
}

/// Checks whether RDMSR of the TSC exits to user space.
pub(super) fn registers() -> ProbeResult {
    let run = || Ok::<_, KvmHostError>(ProbeVm::new(clock_register())?.run());
    match run() {
        Err(error) => error.into(),
        Ok(ProbeOutcome::Left(KvmExit::MsrRead { index: 0x10 })) => good(
            "RDMSR of the time stamp counter exits to chaosrun",
            "chaosrun emulates MSRs; RDMSR of the time stamp counter returns virtual time",
        ),
        Ok(outcome) => answer(
            ProbeGrade::Bad,
            format!("RDMSR of the time stamp counter: {outcome}"),
            "chaosrun can't intercept MSR accesses",
            &[BlockedFeature::Everything],
        ),
    }
}

/// Checks for TSC scaling and offsetting.
pub(super) fn scaling() -> ProbeResult {
    let run = || {
        let probe_vm = ProbeVm::new(kernel_clock())?;
        let cap = |cap: u32| probe_vm.vm.check_extension_raw(cap.into()) > 0;
        let khz = probe_vm.fd.get_tsc_khz().unwrap_or(0);
        let (scales, offsets) = (cap(KVM_CAP_TSC_CONTROL), cap(KVM_CAP_VCPU_ATTRIBUTES));
        Ok::<_, KvmHostError>((khz, scales, offsets))
    };
    match run() {
        Err(error) => error.into(),
        Ok((khz, scales, offsets)) => {
            let can = |yes| if yes { "can" } else { "can't" };
            limited(
                format!(
                    "{khz} kHz; the rate {} be set, the offset {} be set",
                    can(scales),
                    can(offsets)
                ),
                "neither virtualizes RDTSC: between exits it follows host time",
            )
        }
    }
}
