//! Probes of CPUID: whether the guest sees the configured leaves or the host's.

use std::path::Path;

use super::vm::{ProbeOutcome, ProbeVm, USER_CODE, guest, to_user};
use super::{answer, good, limited};
use crate::engine::kvm::cpuid;
use crate::engine::kvm::host::{self, KvmHostError};
use crate::engine::probe::{BlockedFeature, ProbeGrade, ProbeResult};

/// The marker value for leaf 0, EBX.
const MARK: u32 = 0x6f61_6863;

guest!(
    ask,
    "xor eax, eax",
    "cpuid",
    "mov r8d, ebx",
    "mov eax, 1",
    "xor ecx, ecx",
    "cpuid",
    "mov r9d, ecx",
    "mov eax, 7",
    "xor ecx, ecx",
    "cpuid",
    "mov r10d, ebx",
    "ud2",
);

/// The leaves that the guest reads differently from how they were configured; `None` if the guest
/// fails.
fn unmasked_leaves(user: bool) -> Result<Option<Vec<&'static str>>, KvmHostError> {
    let mut probe_vm = ProbeVm::with_cpuid(if user { to_user() } else { ask() }, |entry| {
        match entry.function {
            0 => entry.ebx = MARK,
            // RDRAND, AVX; RDSEED, AVX2.
            1 => entry.ecx &= !(1 << 30 | 1 << 28),
            7 => entry.ebx &= !(1 << 18 | 1 << 5),
            _ => {}
        }
    })?;
    probe_vm.ram.write(USER_CODE, ask());
    if probe_vm.run() != ProbeOutcome::Trapped(6) {
        return Ok(None);
    }
    let mut strange = Vec::new();
    if probe_vm.register(|regs| regs.r8) != u64::from(MARK) {
        strange.push("0");
    }
    if probe_vm.register(|regs| regs.r9) & (1 << 30 | 1 << 28) != 0 {
        strange.push("1");
    }
    if probe_vm.register(|regs| regs.r10) & (1 << 18 | 1 << 5) != 0 {
        strange.push("7");
    }
    Ok(Some(strange))
}

fn describe_leaves(mode: &str, leaves: Option<&[&str]>) -> String {
    match leaves {
        None => format!("{mode}: CPUID fails"),
        Some([]) => format!("{mode}: as configured"),
        Some(leaves) => format!("{mode}: leaves {} come from the host", leaves.join(", ")),
    }
}

/// Checks whether the guest sees the configured CPUID in both modes.
pub(super) fn identity() -> ProbeResult {
    let (kernel, user) = match (unmasked_leaves(false), unmasked_leaves(true)) {
        (Ok(kernel), Ok(user)) => (kernel, user),
        (Err(error), _) | (_, Err(error)) => return error.into(),
    };
    let measured = format!(
        "{}; {}",
        describe_leaves("kernel mode", kernel.as_deref()),
        describe_leaves("user mode", user.as_deref())
    );
    let none = Some(Vec::new());
    if kernel == none && user == none {
        return good(measured, "guests see the same CPU on every host");
    }
    answer(
        ProbeGrade::Bad,
        measured,
        "a guest can see the host's CPU and use its RDRAND, so runs differ between hosts",
        &[BlockedFeature::Determinism],
    )
}

/// Checks whether KVM supports all features of the guest's CPU model.
pub(super) fn features() -> ProbeResult {
    let missing =
        host::open(Path::new(host::DEVICE)).and_then(|kvm| cpuid::unadvertised_features(&kvm));
    match missing {
        Err(error) => error.into(),
        Ok(missing) if missing.is_empty() => good(
            "KVM supports all of them",
            "guests may use what CPUID reports",
        ),
        Ok(missing) => limited(
            format!("KVM does not report support for {}", missing.join(", ")),
            "they may only work in user mode",
        ),
    }
}
