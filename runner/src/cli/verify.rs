//! `chaosrun check-determinism`: checks determinism by running a scenario or a kernel several times.

use std::path::Path;

use chaosrun_language::plan::artifacts::KERNELS;
use chaosrun_language::scenario::source::is_loadable;
use chaosrun_language::scenario::vocab::NEWEST_MODEL;
use chaosrun_vmm::machine::MachineStop;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};

use super::boot::GuestEndError;
use super::common::SandboxArgs;
use super::files::BuildArgs;
use super::guest::MachineArgs;
use super::remote::RemoteArgs;
use super::{Exit, Failure, campaign, print, units};
use crate::boot::{self, KernelRun, MachineEnd, MachineLimits};
use crate::campaign::files::is_directory;
use crate::campaign::{BootMode, CampaignOptions, SeedChoice, Verification, VerifyOptions};
use crate::filter::SelectionArgs;

/// Check that a scenario or a kernel runs deterministically.
///
/// Runs it several times and compares the state hashes.
#[derive(Debug, clap::Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    guest: MachineArgs,
    /// Number of runs.
    #[arg(short = 'n', long = "runs", value_name = "N", default_value_t = 10,
          value_parser = clap::value_parser!(u32).range(2..=1_000_000))]
    runs: u32,
    /// End each run when the console prints this text.
    #[arg(long, value_name = "TEXT")]
    until: Option<String>,
    /// End each run after this much virtual time.
    #[arg(long = "for", value_name = "TIME", default_value = "60s", value_parser = units::duration)]
    limit: u64,
    /// Virtual time between state hashes.
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = units::duration)]
    hash_every: u64,
    /// Number of threads [default: one per CPU]. Does not affect results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<std::num::NonZeroUsize>,
    /// Whether to restore cached boots or boot from power-on.
    #[arg(long, value_enum, default_value_t = BootMode::Fresh, value_name = "HOW")]
    boot: BootMode,
    /// Save and restore snapshots at random times in every run but the first.
    #[arg(long)]
    restore: bool,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    build: BuildArgs,
    #[command(flatten)]
    sandbox: SandboxArgs,
}

/// The options that apply to a scenario. The scenario file sets everything else.
const SCENARIO_OPTIONS: [&str; 20] = [
    "no_sandbox",
    "no_build",
    "verbose",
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
    "on",
    "lease",
    "creds",
    "tls_ca",
    "tls_cert",
    "tls_key",
];
/// The options that do not apply to a kernel.
const SCENARIO_ONLY_OPTIONS: [&str; 6] =
    ["jobs", "boot", "restore", "filtersets", "partition", "on"];

/// Rejects options that would have no effect on the given scenario or kernel.
///
/// # Errors
/// Names the first such option.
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
        format!("`{option}` applies only to a kernel; set it in the scenario instead")
    } else {
        format!("`{option}` applies only to a scenario, but a kernel was given")
    };
    Err(command.error(ErrorKind::ArgumentConflict, message))
}

/// Whether a path names a scenario or a directory of scenarios rather than a kernel. A built-in
/// kernel name takes precedence over a directory with that name.
fn is_scenario(file: &Path) -> bool {
    let kernel = file.to_str().is_some_and(|name| KERNELS.contains(&name));
    is_loadable(file) || (!kernel && is_directory(file))
}

impl VerifyArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let options = CampaignOptions {
            jobs: self.jobs,
            boot: self.boot,
            engine: self.guest.engine_options(),
            selection: self.selection,
            remote: self.remote.options(),
            no_build: self.build.no_build,
            ..CampaignOptions::default()
        };
        let campaign = campaign::create(options, self.sandbox);
        let file = Path::new(&self.guest.kernel);
        if is_scenario(file) {
            let options = VerifyOptions {
                runs: self.runs,
                seed: self.guest.seed,
                restore: self.restore,
            };
            let seeds = options.seed.map_or(SeedChoice::Scenario, SeedChoice::One);
            let scenarios = campaign.load_with(&[file.to_owned()], NEWEST_MODEL, None, &seeds)?;
            return Ok(match campaign.verify(&scenarios, &options)? {
                Verification::Identical => Exit::Passed,
                Verification::Incomplete => Exit::Inconclusive,
            });
        }
        let limits = MachineLimits {
            until: self.until,
            end: Some(self.limit),
            hash_every: Some(self.hash_every),
        };
        let print_run = |number, run: &KernelRun| print(&summary_line(number, run));
        let options = self.guest.into_options();
        let Some(summary) = boot::verify(&campaign, options, &limits, self.runs, print_run)? else {
            return Ok(Exit::Inconclusive);
        };
        print(&format!(
            "{} runs are identical in every state hash\n",
            self.runs
        ));
        match summary.end {
            MachineEnd::Stopped(stop @ MachineStop::Unimplemented(_)) => Err(Failure::new(
                Exit::Internal,
                GuestEndError::Unimplemented { stop },
            )),
            _ => Ok(Exit::Passed),
        }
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
        end.end,
        hashes.len(),
    )
}
