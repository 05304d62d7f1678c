//! `chaosrun verify KERNEL [INITRD] -n N`: is a run a function of its inputs?

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use chaosrun_vmm::dlog::{self, DlogIgnore, DlogReader};
use chaosrun_vmm::machine::StateHash;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use miette::Diagnostic;
use thiserror::Error;

use super::boot::{BootError, describe_end, start_log};
use super::boots::BootMode;
use super::dlog_diff;
use super::files::is_directory;
use super::guest::{LoadedGuest, MachineArgs, exit_of_engine};
use super::session::{self, MachineEnd, MachineLimits, MachineListener, MachineSummary};
use super::{Exit, Failure, OrExit, interrupt, units, verify_scenario};
use crate::filter::SelectionArgs;
use crate::plan::artifacts::KERNELS;
use crate::run::compare::{MachineRun, MachineRunDifference};
use crate::run::compare::{push_link, same_link};
use crate::scenario::source::ScenarioSyntax;

/// Run a scenario, or boot one machine, several times and compare the chains of state hashes.
#[derive(Debug, clap::Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    guest: MachineArgs,
    /// How often the machine is booted.
    #[arg(short = 'n', long = "runs", value_name = "N", default_value_t = 10,
          value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    runs: u32,
    /// End each run when the console shows this text.
    #[arg(long, value_name = "TEXT")]
    until: Option<String>,
    /// End each run after this much virtual time.
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = units::duration)]
    limit: u64,
    /// How often the machine's state is hashed, in virtual time.
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = units::duration)]
    hash_every: u64,
    /// How many threads to use for a scenario; by default one per core. It has no effect on results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<std::num::NonZeroUsize>,
    /// Whether a boot that was executed before is executed again in each run of a scenario.
    #[arg(long, value_enum, default_value_t = BootMode::Fresh, value_name = "HOW")]
    boot: BootMode,
    /// Save all runs of a scenario but the first at random moments, drop them, and put them back.
    #[arg(long)]
    restore: bool,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// What can be said of a scenario; all else it says itself.
const SCENARIO_OPTIONS: [&str; 12] = [
    "no_build",
    "kernel",
    "seed",
    "runs",
    "jobs",
    "allow_nondeterminism",
    "patience",
    "interpret",
    "boot",
    "restore",
    "filtersets",
    "partition",
];
/// What a single machine has no use for.
const SCENARIO_ONLY_OPTIONS: [&str; 5] = ["jobs", "boot", "restore", "filtersets", "partition"];

/// Makes sure that no option was given that would have no effect on what is verified.
///
/// # Errors
/// One was.
pub(super) fn check_options(command: &mut Command, given: &ArgMatches) -> Result<(), clap::Error> {
    let scenario = given
        .get_one::<String>("kernel")
        .is_some_and(|file| is_scenario(Path::new(file)));
    let is_unused = |option: &&Arg| {
        let name = option.get_id().as_str();
        let unused = if scenario {
            !SCENARIO_OPTIONS.contains(&name)
        } else {
            SCENARIO_ONLY_OPTIONS.contains(&name)
        };
        unused && given.value_source(name) == Some(ValueSource::CommandLine)
    };
    let Some(option) = command.get_arguments().find(is_unused) else {
        return Ok(());
    };
    let message = if scenario {
        format!("`{option}` is for a single machine; the scenario says it")
    } else {
        format!("`{option}` is for a scenario; this is a kernel")
    };
    Err(command.error(ErrorKind::ArgumentConflict, message))
}

/// Whether a path is that of a scenario or of a folder of them, and not of a kernel. The name of a kernel
/// wins over a folder of the same name.
fn is_scenario(file: &Path) -> bool {
    let kernel = file.to_str().is_some_and(|name| KERNELS.contains(&name));
    ScenarioSyntax::of_path(file).is_some() || (!kernel && is_directory(file))
}

/// The runs cannot be compared, or differ.
#[derive(Debug, Error, Diagnostic)]
enum VerifyKernelError {
    /// Two runs differ.
    #[error("run {run} is not the same as run 1: {difference}")]
    #[diagnostic(
        code(chaosrun::verify::nondeterminism),
        help("this is a defect of chaosrun; please report it with the kernel and the options")
    )]
    Differs {
        /// The number of the run that differs.
        run: u32,
        /// The first difference.
        difference: String,
    },
    /// There is no place for the logs.
    #[error("cannot make a temporary directory")]
    #[diagnostic(
        code(chaosrun::verify::temporary),
        help("TMPDIR names the directory for it")
    )]
    Temporary {
        /// What the operating system says.
        source: std::io::Error,
    },
}

/// The run of a machine.
type KernelRun = MachineRun<MachineSummary>;

/// Collects the hashes of a run, and ends it at the first one that differs from the reference.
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

impl VerifyArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let file = Path::new(&self.guest.kernel);
        if is_scenario(file) {
            let how = verify_scenario::How {
                runs: self.runs,
                seed: self.guest.seed,
                jobs: self.jobs,
                engine_options: self.guest.engine_options(),
                boot: self.boot,
                restore: self.restore,
            };
            return verify_scenario::verify(file, self.selection, &how);
        }
        let guest = LoadedGuest::load(self.guest)?;
        let limits = MachineLimits {
            until: self.until,
            end: Some(self.limit),
            hash_every: Some(self.hash_every),
        };
        let logs = tempfile::tempdir()
            .map_err(|source| VerifyKernelError::Temporary { source })
            .or_exit(Exit::HostCannot)?;
        let (first_log, log) = (logs.path().join("first"), logs.path().join("other"));
        let first = boot_once(&guest, &limits, None, &first_log)?;
        super::print(&summary_line(1, &first));
        if first.interrupted {
            return Ok(Exit::Inconclusive);
        }
        for number in 2..=self.runs {
            let run = boot_once(&guest, &limits, Some(&first), &log)?;
            if let Some(difference) = first.difference(&run) {
                // A run that was interrupted is shorter, but so far it was the same.
                if difference == MachineRunDifference::Interrupted {
                    return Ok(Exit::Inconclusive);
                }
                let clause = difference.describe(|summary| describe_end(&summary.end));
                let difference = format!("{clause}{}", log_difference(&first_log, &log));
                let error = VerifyKernelError::Differs {
                    run: number,
                    difference,
                };
                return Err(Failure::new(Exit::Nondeterminism, error));
            }
            super::print(&summary_line(number, &run));
        }
        super::print(&format!(
            "{} runs are identical in every state hash\n",
            self.runs
        ));
        match first.end.end {
            MachineEnd::Stopped(stop @ chaosrun_vmm::machine::MachineStop::Unimplemented(_)) => {
                Err(Failure::new(
                    Exit::Internal,
                    BootError::Unimplemented { stop },
                ))
            }
            _ => Ok(Exit::Passed),
        }
    }
}

/// Boots the guest once, with a determinism log.
fn boot_once(
    guest: &LoadedGuest,
    limits: &MachineLimits,
    reference: Option<&KernelRun>,
    log: &Path,
) -> Result<KernelRun, Failure> {
    let hardware = guest.hardware();
    let mut machine = guest.machine(&hardware)?;
    start_log(&mut machine, log, &hardware.title()).or_exit(Exit::HostCannot)?;
    let mut collector = HashCollector {
        reference,
        hashes: Vec::new(),
        console: blake3::Hasher::new(),
    };
    let summary = session::run(&mut machine, limits, interrupt::watch(), &mut collector)
        .map_err(|source| Failure::new(exit_of_engine(&source), BootError::Engine { source }))?;
    // The log only gives detail about a divergence; if it is incomplete, that detail is missing.
    let _ = machine.finish_log();
    Ok(KernelRun {
        hashes: collector.hashes,
        console: collector.console.finalize(),
        retired: machine.retired(),
        interrupted: summary.end == MachineEnd::Interrupted,
        end: summary,
    })
}

/// The first record in which the logs of two runs differ, if they can be read.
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

fn summary_line(number: u32, run: &KernelRun) -> String {
    let KernelRun {
        hashes,
        end,
        retired,
        ..
    } = run;
    let (time, chain) = hashes
        .last()
        .map_or((0, 0), |hash| (hash.time.as_nanos(), hash.chain));
    format!(
        "run {number}: {} at {time} ns, {retired} instructions, {} state hashes, chain {chain:032x}\n",
        describe_end(&end.end),
        hashes.len(),
    )
}
