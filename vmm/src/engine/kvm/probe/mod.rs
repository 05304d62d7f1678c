//! Probes of the host's KVM: tiny guests that measure its actual behavior.

mod addresses;
mod clock;
mod host;
mod identity;
mod instructions;
mod interrupts;
mod memory;
mod speed;
mod vectors;
mod vm;

use std::sync::OnceLock;

use crate::engine::probe::{BlockedFeature, HostProbe, ProbeGrade, ProbeResult};

fn answer(
    grade: ProbeGrade,
    measured: String,
    means: &str,
    blocks: &[BlockedFeature],
) -> ProbeResult {
    ProbeResult {
        grade,
        measured,
        consequence: means.to_owned(),
        blocks: blocks.to_vec(),
    }
}

fn good(measured: impl Into<String>, means: &str) -> ProbeResult {
    answer(ProbeGrade::Good, measured.into(), means, &[])
}

fn limited(measured: impl Into<String>, means: &str) -> ProbeResult {
    answer(ProbeGrade::Limited, measured.into(), means, &[])
}

const fn probe(
    name: &'static str,
    subject: &'static str,
    if_lost: (&'static str, &'static [BlockedFeature]),
    run: fn() -> ProbeResult,
) -> HostProbe {
    HostProbe {
        name,
        subject,
        on_hang: if_lost,
        run,
    }
}

const UNUSABLE: (&str, &[BlockedFeature]) = (
    "the kvm engine can't be used",
    &[BlockedFeature::Everything],
);
const NO_LINUX: (&str, &[BlockedFeature]) = ("kernels hang", &[BlockedFeature::Linux]);
const UNDETERMINED: (&str, &[BlockedFeature]) = (
    "this could not be determined",
    &[BlockedFeature::Determinism],
);
const NOT_BLOCKING: (&str, &[BlockedFeature]) = ("guests that do this hang", &[]);
const NO_PREEMPTION: (&str, &[BlockedFeature]) = (
    "guests can't be preempted exactly",
    &[BlockedFeature::Preemption],
);

/// All probes, the most basic one first.
pub(in crate::engine) const ALL: &[HostProbe] = &[
    probe("device", "KVM", UNUSABLE, host::device),
    probe("rdtsc", "RDTSC", UNDETERMINED, clock::rdtsc),
    probe(
        "tsc-disable",
        "RDTSC in user mode with CR4.TSD",
        NOT_BLOCKING,
        clock::disabled,
    ),
    probe(
        "tsc-scaling",
        "time stamp counter rate",
        NOT_BLOCKING,
        clock::scaling,
    ),
    probe(
        "msr-exits",
        "model-specific registers",
        UNUSABLE,
        clock::registers,
    ),
    probe(
        "addresses",
        "address MSRs",
        NOT_BLOCKING,
        addresses::canonical,
    ),
    probe("cpuid", "CPUID", UNDETERMINED, identity::identity),
    probe("features", "CPU features", NOT_BLOCKING, identity::features),
    probe("avx2", "AVX2 on request", NOT_BLOCKING, vectors::avx2),
    probe("halt", "HLT", UNUSABLE, interrupts::halt),
    probe(
        "interrupts",
        "interrupts and NMIs",
        UNUSABLE,
        interrupts::delivery,
    ),
    probe(
        "window",
        "interrupt window",
        NOT_BLOCKING,
        interrupts::window,
    ),
    probe(
        "instructions",
        "instructions in kernel mode",
        NO_LINUX,
        instructions::kernel,
    ),
    probe(
        "syscall",
        "SYSCALL from user mode",
        NO_LINUX,
        instructions::system_call,
    ),
    probe(
        "vmcall",
        "VMCALL",
        NOT_BLOCKING,
        instructions::intel_hypercall,
    ),
    probe(
        "vmmcall",
        "VMMCALL",
        NOT_BLOCKING,
        instructions::amd_hypercall,
    ),
    probe(
        "single-step",
        "single steps",
        NOT_BLOCKING,
        instructions::single_step,
    ),
    probe("dirty-log", "dirty page log", UNUSABLE, memory::dirty),
    probe("exits", "exit latency", NOT_BLOCKING, speed::exits),
    probe(
        "kernel-speed",
        "speed of kernel mode",
        NO_LINUX,
        speed::kernel,
    ),
    probe("user-speed", "speed of user mode", NO_LINUX, speed::user),
    probe("pmu", "performance counters", NO_PREEMPTION, host::counters),
];

pub(super) use vectors::check as check_avx2;

/// Whether KVM exits at exactly the instruction at which interrupts become deliverable. Probed once
/// per process, in under a millisecond. If not, interrupts wait for the guest's next exit.
pub(super) fn windows_are_exact() -> bool {
    static EXACT: OnceLock<bool> = OnceLock::new();
    *EXACT.get_or_init(interrupts::windows_are_exact)
}
