//! Speed probes: exit latency, and kernel- and user-mode execution rates. They read the host clock,
//! but no result reaches a guest.

use std::time::{Duration, Instant};

use super::vm::{ProbeOutcome, ProbeVm, USER_CODE, guest, to_user};
use super::{answer, good, limited};
use crate::engine::kvm::host::KvmHostError;
use crate::engine::probe::{BlockedFeature, ProbeGrade, ProbeResult};

guest!(ports, "2: out 0x80, al", "jmp 2b");
guest!(memory, "mov ebx, 0x3f000000", "2: mov [rbx], eax", "jmp 2b");
guest!(halt_loop, "2: hlt", "jmp 2b");
guest!(
    registers,
    "mov ecx, 0x10",
    "2: rdmsr",
    "mov ecx, 0x10",
    "jmp 2b"
);
guest!(
    kernel_loop,
    "mov ecx, 100000",
    "2: dec ecx",
    "jnz 2b",
    "out 0x10, al"
);
guest!(user_loop, "mov ecx, 2000000", "2: dec ecx", "jnz 2b", "ud2");

/// Loop iterations of the two guests.
const KERNEL_PASSES: u64 = 100_000;
const USER_PASSES: u64 = 2_000_000;
const EXITS: u32 = 2_000;
/// Loop iterations per second below which the host is assumed to emulate the code.
const EMULATED: u64 = 50_000_000;

#[allow(
    clippy::disallowed_methods,
    reason = "a probe measures the host and decides nothing"
)]
fn timed(run: impl FnOnce()) -> Duration {
    let start = Instant::now();
    run();
    start.elapsed()
}

fn latency(code: &[u8]) -> Result<Duration, KvmHostError> {
    let mut probe_vm = ProbeVm::new(code)?;
    probe_vm.run();
    let time = timed(|| {
        for _ in 0..EXITS {
            probe_vm.run_unwatched();
        }
    });
    Ok(time / EXITS)
}

/// Measures the latency of each class of exit.
pub(super) fn exits() -> ProbeResult {
    let kinds = [
        ("port", ports()),
        ("memory", memory()),
        ("register", registers()),
        ("HLT", halt_loop()),
    ];
    let mut slowest = Duration::ZERO;
    let mut parts = Vec::new();
    for (name, code) in kinds {
        match latency(code) {
            Ok(time) => {
                slowest = slowest.max(time);
                parts.push(format!("{name} {:.1} us", time.as_secs_f64() * 1e6));
            }
            Err(error) => return error.into(),
        }
    }
    let measured = parts.join(", ");
    if slowest < Duration::from_micros(5) {
        good(measured, "device accesses are as fast as expected")
    } else {
        limited(
            measured,
            "device accesses are slow: this is probably a nested host",
        )
    }
}

/// Loop iterations per second.
fn rate(passes: u64, time: Duration) -> u64 {
    (passes as f64 / time.as_secs_f64().max(1e-9)) as u64
}

fn kernel_rate() -> Result<Option<u64>, KvmHostError> {
    let mut probe_vm = ProbeVm::new(kernel_loop())?;
    let mut outcome = ProbeOutcome::Stuck;
    let time = timed(|| outcome = probe_vm.run());
    Ok((outcome == ProbeOutcome::Done).then(|| rate(KERNEL_PASSES, time)))
}

fn user_rate() -> Result<Option<u64>, KvmHostError> {
    let mut probe_vm = ProbeVm::new(to_user())?;
    probe_vm.ram.write(USER_CODE, user_loop());
    let mut outcome = ProbeOutcome::Stuck;
    let time = timed(|| outcome = probe_vm.run());
    Ok((outcome == ProbeOutcome::Trapped(6)).then(|| rate(USER_PASSES, time)))
}

fn pace(rate: u64) -> String {
    format!(
        "{:.1} million loop iterations per second",
        rate as f64 / 1e6
    )
}

/// Measures the execution rate in kernel mode.
pub(super) fn kernel() -> ProbeResult {
    match kernel_rate() {
        Err(error) => error.into(),
        Ok(Some(rate)) if rate >= EMULATED => good(pace(rate), "kernel code runs natively"),
        Ok(Some(rate)) => limited(
            pace(rate),
            "kernel code is emulated: a kernel takes minutes to boot",
        ),
        Ok(None) => answer(
            ProbeGrade::Bad,
            "a loop in kernel mode does not end".to_owned(),
            "kernel code does not run",
            &[BlockedFeature::Everything],
        ),
    }
}

/// Measures the execution rate in user mode.
pub(super) fn user() -> ProbeResult {
    match user_rate() {
        Err(error) => error.into(),
        Ok(Some(rate)) if rate >= EMULATED => good(pace(rate), "user code runs natively"),
        Ok(Some(rate)) => limited(pace(rate), "user code is emulated"),
        Ok(None) => answer(
            ProbeGrade::Bad,
            "a loop in user mode does not end".to_owned(),
            "programs do not run",
            &[BlockedFeature::Linux],
        ),
    }
}
