//! The determinism check for a single machine: boots a kernel several times and compares state hashes,
//! console output and instruction counts.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use chaosrun_simulator::replay::compare::{MachineRun, MachineRunDifference};
use chaosrun_simulator::run::hash_chain::{push_link, same_link};
use chaosrun_vmm::dlog::{self, DlogIgnore, DlogReader};
use chaosrun_vmm::engine::EngineKind;
use chaosrun_vmm::machine::StateHash;
use miette::Diagnostic;
use thiserror::Error;

use super::guest::{LoadedGuest, MachineOptions, engine_failed, start_log};
use super::run_loop::{self, MachineEnd, MachineLimits, MachineListener, MachineSummary};
use crate::campaign::error::Classify;
use crate::campaign::host::divergence_help;
use crate::campaign::{Campaign, CampaignError, ErrorClass};
use crate::debug::dlog_diff;

/// The runs differ or cannot be compared.
#[derive(Debug, Error, Diagnostic)]
enum VerifyKernelError {
    #[error("run {run} differs from run 1: {difference}")]
    #[diagnostic(
        code(chaosrun::verify::nondeterminism),
        help("{}", divergence_help(*on_kvm))
    )]
    Differs {
        run: u32,
        difference: String,
        on_kvm: bool,
    },
    #[error("cannot create a temporary directory")]
    #[diagnostic(
        code(chaosrun::verify::temporary),
        help("set TMPDIR to a writable directory")
    )]
    Temporary { source: std::io::Error },
}

/// The state hashes and the end of one boot.
pub type KernelRun = MachineRun<MachineSummary>;

/// Collects a run's state hashes, and stops the run at the first one that differs from the
/// reference run.
struct HashCollector<'a> {
    reference: Option<&'a KernelRun>,
    hashes: Vec<StateHash>,
    console: blake3::Hasher,
}

impl MachineListener for HashCollector<'_> {
    fn console(&mut self, bytes: &[u8]) {
        self.console.update(bytes);
    }

    fn hash(&mut self, hash: StateHash) -> bool {
        let expected = self.reference.map(|run| run.hashes.get(self.hashes.len()));
        let equal =
            expected.is_none_or(|expected| expected.is_some_and(|link| same_link(link, &hash)));
        push_link(&mut self.hashes, hash);
        equal
    }
}

/// Boots a kernel `runs` times from power-on. `on_run` receives the first run and each one that equals
/// it, numbered from 1.
///
/// Returns how the identical runs ended, or `None` if the check was interrupted.
///
/// # Errors
/// Fails with [`ErrorClass::Nondeterminism`] if two runs differ, or if the machine cannot run.
pub fn verify(
    campaign: &Campaign,
    options: MachineOptions,
    limits: &MachineLimits,
    runs: u32,
    mut on_run: impl FnMut(u32, &KernelRun),
) -> Result<Option<MachineSummary>, CampaignError> {
    let guest = LoadedGuest::load(campaign, options)?;
    super::confine(campaign, &guest.spec())?;
    let logs = tempfile::tempdir()
        .map_err(|source| VerifyKernelError::Temporary { source })
        .classify(ErrorClass::Host)?;
    let (first_log, log) = (logs.path().join("first"), logs.path().join("other"));
    let first = boot_once(campaign, &guest, limits, None, &first_log)?;
    on_run(1, &first);
    if first.interrupted {
        return Ok(None);
    }
    for number in 2..=runs {
        let run = boot_once(campaign, &guest, limits, Some(&first), &log)?;
        match first.difference(&run) {
            None => on_run(number, &run),
            // An interrupted run is shorter, but was identical up to that point.
            Some(MachineRunDifference::Interrupted) => return Ok(None),
            Some(difference) => {
                let clause = difference.describe(|summary| summary.end.to_string());
                let error = VerifyKernelError::Differs {
                    run: number,
                    on_kvm: guest.engine == EngineKind::Kvm,
                    difference: clause + &log_difference(&first_log, &log),
                };
                return Err(error).classify(ErrorClass::Nondeterminism);
            }
        }
    }
    Ok(Some(first.end))
}

/// Boots the guest once, with a determinism log.
fn boot_once(
    campaign: &Campaign,
    guest: &LoadedGuest,
    limits: &MachineLimits,
    reference: Option<&KernelRun>,
    log: &Path,
) -> Result<KernelRun, CampaignError> {
    let spec = guest.spec();
    let mut machine = guest.machine(&spec)?;
    start_log(&mut machine, log, &spec.title()).classify(ErrorClass::Host)?;
    let mut collector = HashCollector {
        reference,
        hashes: Vec::new(),
        console: blake3::Hasher::new(),
    };
    let summary =
        run_loop::run(campaign, &mut machine, limits, &mut collector).map_err(engine_failed)?;
    // The log only adds detail to a divergence, so an incomplete log is not an error.
    let _ = machine.finish_log();
    Ok(KernelRun {
        hashes: collector.hashes,
        console: collector.console.finalize(),
        retired: machine.retired(),
        interrupted: summary.end == MachineEnd::Interrupted,
        end: summary,
    })
}

/// Describes the first record in which two determinism logs differ. Empty if they cannot be read.
fn log_difference(first: &Path, other: &Path) -> String {
    let open = |path| DlogReader::new(BufReader::new(File::open(path).ok()?)).ok();
    let (Some(first), Some(other)) = (open(first), open(other)) else {
        return String::new();
    };
    match dlog::diff(first, other, DlogIgnore::default()) {
        Ok(Some(found)) => format!("\n{}", dlog_diff::describe(&found)),
        Ok(None) | Err(_) => String::new(),
    }
}
