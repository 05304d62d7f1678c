//! Probing what the host's KVM can run, to choose an engine or to refuse one early.
//!
//! A probe can hang or crash its process, so each runs as `chaosrun doctor --probe NAME` in a child
//! process with a timeout. The probes themselves are in [`chaosrun_vmm::engine::doctor`].

pub(crate) mod boots;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use chaosrun_vmm::engine::EngineKind;
use chaosrun_vmm::engine::doctor::{self, HostDiagnosis, ProbeGrade, ProbeMeasurement};
use miette::Diagnostic;
use thiserror::Error;

/// The time after which a probe's process is killed.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a probe's process is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The path of the running executable is unknown, so no probe can be started.
#[derive(Debug, Error, Diagnostic)]
#[error("cannot find chaosrun's own executable, which runs each probe")]
#[diagnostic(code(chaosrun::doctor::executable))]
pub(crate) struct DoctorError {
    source: std::io::Error,
}

/// Runs all probes. `program` is the path of a `chaosrun` executable.
#[must_use]
pub fn diagnose(program: &Path) -> HostDiagnosis {
    run_probes(program, doctor::names(), |_| false)
}

/// The running executable. It can run probes only if it is chaosrun itself.
pub(crate) fn current_exe() -> Result<PathBuf, DoctorError> {
    std::env::current_exe().map_err(|source| DoctorError { source })
}

/// The reason why this host's KVM cannot run even a bare-metal guest, or `None` if it can.
///
/// # Errors
/// The probes cannot be started.
pub(crate) fn kvm_bare_blocker() -> Result<Option<String>, DoctorError> {
    static FOUND: OnceLock<Option<String>> = OnceLock::new();
    memoize(&FOUND, || {
        Ok(run_probes(&current_exe()?, doctor::names_for_bare(), |_| false).bare_metal_blocker())
    })
}

/// The reason why this host's KVM cannot run Linux, or `None` if it can.
///
/// # Errors
/// The probes cannot be started.
pub(crate) fn kvm_linux_blocker() -> Result<Option<String>, DoctorError> {
    static FOUND: OnceLock<Option<String>> = OnceLock::new();
    memoize(&FOUND, || {
        Ok(run_probes(&current_exe()?, doctor::names_for_linux(), |_| false).linux_blocker())
    })
}

/// The engine that `auto` selects on this host. Probing stops at the first result that rules out
/// KVM.
///
/// # Errors
/// The probes cannot be started.
pub(crate) fn auto_engine() -> Result<EngineKind, DoctorError> {
    static FOUND: OnceLock<EngineKind> = OnceLock::new();
    memoize(&FOUND, || {
        let decides = |measurement: &ProbeMeasurement| !measurement.blocks.is_empty();
        Ok(run_probes(&current_exe()?, doctor::names(), decides).auto)
    })
}

/// Caches a successful result: the host's capabilities do not change while the process runs.
fn memoize<T: Clone>(
    cell: &OnceLock<T>,
    find: impl FnOnce() -> Result<T, DoctorError>,
) -> Result<T, DoctorError> {
    match cell.get() {
        Some(found) => Ok(found.clone()),
        None => {
            let found = find()?;
            Ok(cell.get_or_init(|| found).clone())
        }
    }
}

/// Runs each probe in a child process, until `enough` accepts a measurement. If the first probe
/// finds KVM unusable, the others are skipped.
fn run_probes(
    program: &Path,
    names: impl Iterator<Item = &'static str>,
    enough: impl Fn(&ProbeMeasurement) -> bool,
) -> HostDiagnosis {
    let mut measurements = Vec::new();
    for name in names {
        tracing::debug!(name, "probing KVM");
        measurements.extend(probe(program, name));
        let nothing_to_try = measurements.len() == 1 && measurements[0].grade == ProbeGrade::Bad;
        if nothing_to_try || measurements.last().is_some_and(&enough) {
            break;
        }
    }
    HostDiagnosis::new(measurements)
}

/// Runs one probe in a child process. A crash or a hang becomes a bad measurement; only an unknown
/// name gives `None`.
fn probe(program: &Path, name: &str) -> Option<ProbeMeasurement> {
    let spawned = Command::new(program)
        .args(["doctor", "--probe", name])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let mut child = match spawned {
        Ok(child) => child,
        Err(error) => {
            return doctor::failed_measurement(
                name,
                &format!("cannot start the KVM test process: {error}"),
            );
        }
    };
    // The output fits in a pipe buffer, so it can be read afterwards.
    match wait(&mut child, PROBE_TIMEOUT) {
        Ok(status) if status.success() => {}
        Ok(status) => {
            return doctor::failed_measurement(
                name,
                &format!("the KVM test process ended with {status}"),
            );
        }
        Err(why) => return doctor::failed_measurement(name, &why),
    }
    let mut output = String::new();
    let read = child
        .stdout
        .take()
        .map(|mut out| out.read_to_string(&mut output));
    match (read, serde_json::from_str(&output)) {
        (Some(Ok(_)), Ok(measurement)) => Some(measurement),
        _ => doctor::failed_measurement(name, "the KVM test process printed invalid output"),
    }
}

/// Waits for a process, and kills it after `timeout`. One that cannot be killed is abandoned.
fn wait(child: &mut Child, timeout: Duration) -> Result<ExitStatus, String> {
    let mut polls_left = timeout.as_millis() / POLL_INTERVAL.as_millis();
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Ok(status),
            Ok(None) if polls_left > 0 => polls_left -= 1,
            Ok(None) => {
                let killed = child.kill().is_ok();
                std::thread::sleep(POLL_INTERVAL * 50);
                let exited = killed && matches!(child.try_wait(), Ok(Some(_)));
                let end = if exited {
                    "the KVM test process was killed"
                } else {
                    "the KVM test process cannot be killed"
                };
                return Err(format!("no answer within {} s; {end}", timeout.as_secs()));
            }
            Err(error) => return Err(format!("cannot wait for the KVM test process: {error}")),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_or_unparsable_probe_is_a_bad_measurement() {
        let measurement = probe(Path::new("/bin/false"), "device").unwrap();
        assert_eq!(measurement.grade, ProbeGrade::Bad);
        let measurement = probe(Path::new("/bin/true"), "device").unwrap();
        assert_eq!(measurement.grade, ProbeGrade::Bad);
        let measurement = probe(Path::new("/nonexistent"), "device").unwrap();
        assert!(
            measurement.measured.contains("cannot start"),
            "{}",
            measurement.measured
        );
    }
}
