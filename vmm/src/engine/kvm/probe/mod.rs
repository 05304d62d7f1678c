//! What this host's KVM really does: tiny guests that try it.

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

/// What a guest on this engine gets from the host's processor without anybody in between, on every host.
pub(super) const NATIVE: [&str; 1] =
    ["RDTSC reads the host's time stamp counter: no stock KVM lets a program trap it"];

fn answer(
    grade: ProbeGrade,
    measured: String,
    means: &str,
    blocks: &[BlockedFeature],
) -> ProbeResult {
    ProbeResult {
        grade,
        measured,
        means: means.to_owned(),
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
    "no guest can be stopped exactly",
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
        "time stamp counter's rate",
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
        "registers that hold addresses",
        NOT_BLOCKING,
        addresses::canonical,
    ),
    probe("cpuid", "CPUID", UNDETERMINED, identity::identity),
    probe(
        "features",
        "features of the processor",
        NOT_BLOCKING,
        identity::features,
    ),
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
    probe("dirty-log", "log of written pages", UNUSABLE, memory::dirty),
    probe("exits", "time of an exit", NOT_BLOCKING, speed::exits),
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

/// Whether KVM leaves the guest at the very instruction at which interrupts become acceptable. It is
/// tried once in a process and takes less than a millisecond; where it is not so, interrupts wait for
/// the guest's own exits.
pub(super) fn windows_are_exact() -> bool {
    static EXACT: OnceLock<bool> = OnceLock::new();
    *EXACT.get_or_init(interrupts::windows_are_exact)
}
