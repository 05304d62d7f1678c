//! Probe of AVX2, which guests can opt in to.

use std::sync::OnceLock;

use super::vm::{ProbeOutcome, ProbeVm, USER_CODE, guest};
use super::{good, limited};
use crate::engine::kvm::host::KvmHostError;
use crate::engine::probe::ProbeResult;

guest!(
    enable_ymm,
    "mov rax, cr4",
    "bts rax, 18",
    "mov cr4, rax",
    "xor ecx, ecx",
    "xor edx, edx",
    "mov eax, 7",
    "xsetbv",
    "push 0x1b",
    "push 0x9000",
    "push 2",
    "push 0x23",
    "push 0x20000",
    "iretq",
);
// Leaves 16 in each lane of YMM0 and copies an upper lane to R8D.
guest!(
    add_ymm,
    "mov eax, 8",
    "vmovd xmm1, eax",
    "vpbroadcastd ymm1, xmm1",
    "vpaddd ymm0, ymm1, ymm1",
    "vextracti128 xmm2, ymm0, 1",
    "vmovd r8d, xmm2",
    "ud2",
);

/// The cached result; the probe runs once per process.
static TRIED: OnceLock<Result<(), KvmHostError>> = OnceLock::new();

/// Checks that a guest kernel can enable AVX, that user mode can execute AVX2, and that KVM saves
/// the upper register halves. KVM's reported CPUID is unreliable here: some hosts execute features
/// that they do not report.
pub(in crate::engine::kvm) fn check() -> Result<(), KvmHostError> {
    TRIED.get_or_init(attempt).clone()
}

fn attempt() -> Result<(), KvmHostError> {
    let mut probe_vm = ProbeVm::with_cpuid(enable_ymm(), |entry| match entry.function {
        // XSAVE, AVX; AVX2.
        1 => entry.ecx |= 1 << 26 | 1 << 28,
        7 if entry.index == 0 => entry.ebx |= 1 << 5,
        _ => {}
    })?;
    probe_vm.ram.write(USER_CODE, add_ymm());
    let outcome = probe_vm.run();
    let sum = probe_vm.register(|regs| regs.r8);
    let kept = probe_vm.upper_half(0);
    let expected = [16 | 16 << 32; 2];
    if outcome == ProbeOutcome::Trapped(6) && sum == 16 && kept == Some(expected) {
        return Ok(());
    }
    Err(KvmHostError::Processor {
        missing: format!("AVX2 (probe result: {outcome}, sum {sum}, register {kept:x?})"),
    })
}

/// Reports whether guests can use AVX2.
pub(super) fn avx2() -> ProbeResult {
    match check() {
        Ok(()) => good(
            "a kernel enables it, user mode uses it, and its registers can be saved",
            "`boot --avx2` enables it for guests",
        ),
        Err(KvmHostError::Processor { missing }) => limited(
            format!("lacks {missing}"),
            "`boot --avx2` is refused; guests get SSE4.2",
        ),
        Err(error) => error.into(),
    }
}
