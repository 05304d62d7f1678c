//! `chaosrun snapshot take|info`: saves a run at a virtual time to a file, and describes such
//! files.

use std::path::{Path, PathBuf};

use chaosrun_language::scenario::source::is_loadable;
use chaosrun_outcome::outcome::time::human_duration;
use miette::Diagnostic;
use thiserror::Error;

use super::common::ExecutionArgs;
use super::guest::MachineArgs;
use super::reproduce::print_facts;
use super::{Exit, Failure, OrExit, boot, print, units};
use crate::campaign::files::{check_exist, is_directory};
use crate::campaign::snapshot::{read, read_machine, reject_machine_snapshot};
use crate::campaign::{CampaignOptions, SnapshotOutcome};
use crate::export::ExportKind;
use crate::filter::SelectionArgs;
use crate::recording::MachineSnapshot;

/// Save a run to a snapshot file, which `chaosrun run --snapshot` resumes.
#[derive(Debug, clap::Args)]
pub(super) struct SnapshotArgs {
    #[command(subcommand)]
    action: SnapshotAction,
}

#[derive(Debug, clap::Subcommand)]
enum SnapshotAction {
    Take(TakeArgs),
    /// Describe a snapshot.
    Info {
        /// The snapshot file.
        file: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Run a scenario or a kernel up to a virtual time and save a snapshot.
#[derive(Debug, clap::Args)]
struct TakeArgs {
    /// A scenario file (KDL or TOML), or a kernel to boot on a single machine.
    ///
    /// For a machine with non-default hardware, use `chaosrun boot --save`.
    #[arg(value_name = "SCENARIO|KERNEL")]
    scenario: PathBuf,
    /// The kernel's initrd: a file, or a directory to pack into one.
    initrd: Option<PathBuf>,
    /// Virtual time since power-on, e.g. `5s`.
    ///
    /// The snapshot is taken at the end of the current simulation step, at most a few milliseconds
    /// later unless all nodes are idle.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    at: u64,
    /// The snapshot file to write.
    #[arg(short, long = "out", value_name = "FILE")]
    output: PathBuf,
    /// The seed [default: the scenario's first].
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    #[command(flatten)]
    execution: ExecutionArgs,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// The arguments of `snapshot take` do not fit its input file.
#[derive(Debug, Error, Diagnostic)]
enum TakeUsageError {
    #[error("`{}` is a scenario, so it does not take an initrd", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::initrd),
        help("give an initrd only with a kernel")
    )]
    Initrd { path: PathBuf },
    #[error("`{}` is not a scenario, so filters do not apply", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::no_scenario),
        help("scenario files end in `.kdl` or `.toml`")
    )]
    NoScenario { path: PathBuf },
    #[error("`{}` has {count} scenarios, but a snapshot needs exactly one", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::several),
        help("choose one with -E; `chaosrun list FILE` shows them")
    )]
    Several { path: PathBuf, count: usize },
}

impl SnapshotArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        match self.action {
            SnapshotAction::Take(args) => args.run(),
            SnapshotAction::Info { file, json } => info(&file, json),
        }
    }
}

impl TakeArgs {
    fn run(self) -> Result<Exit, Failure> {
        let path = self.scenario.clone();
        let is_scenario = is_loadable(&path);
        if !is_scenario && !is_directory(&path) {
            return self.take_machine();
        }
        check_exist(std::slice::from_ref(&path))?;
        if self.initrd.is_some() {
            return Err(TakeUsageError::Initrd { path }).or_exit(Exit::Usage);
        }
        let campaign = self.execution.campaign(CampaignOptions {
            selection: self.selection,
            exports: ExportKind::Recording.file(Some(&self.output)),
            ..CampaignOptions::default()
        });
        let scenarios = campaign.load(&[&path])?;
        let [scenario] = &scenarios[..] else {
            let count = scenarios.len();
            return Err(TakeUsageError::Several { path, count }).or_exit(Exit::Usage);
        };
        let name = &scenario.plan().name;
        match campaign.take_snapshot(scenario, self.seed, self.at, &self.output)? {
            SnapshotOutcome::Saved { seed, at_ns } => {
                let (path, at) = (self.output.display(), human_duration(at_ns));
                print(&format!("{path}: {name} seed {seed} at {at}\n"));
                Ok(Exit::Passed)
            }
            SnapshotOutcome::Stopped(why) => {
                print(&format!("{name}: stopped early: {why}\n"));
                Ok(Exit::Inconclusive)
            }
        }
    }

    fn take_machine(self) -> Result<Exit, Failure> {
        let path = self.scenario;
        if self.selection.narrows() {
            return Err(TakeUsageError::NoScenario { path }).or_exit(Exit::Usage);
        }
        reject_machine_snapshot(&path)?;
        let guest = MachineArgs::of(path.display().to_string(), self.initrd, self.seed);
        boot::BootArgs::for_snapshot(guest, self.at, self.output, &self.execution).run()
    }
}

fn info(file: &Path, json: bool) -> Result<Exit, Failure> {
    if let Some(machine) = read_machine(file)? {
        return Ok(print_machine_info(&machine, json));
    }
    let snapshot = read(file)?;
    if json {
        let json = serde_json::to_string_pretty(&snapshot).unwrap_or_default();
        print(&(json + "\n"));
        return Ok(Exit::Passed);
    }
    print_facts(&snapshot.recording, "at");
    let build = match snapshot.is_of_this_build() {
        true => "this build",
        false => "another build; the state is restored by replay",
    };
    print(&format!("{:<13} {build}\n", "build"));
    print(&format!(
        "{:<13} {} KiB\n",
        "state",
        snapshot.kept.len().div_ceil(1024)
    ));
    Ok(Exit::Passed)
}

/// Describes the snapshot of a single machine, as saved by `chaosrun boot --save`.
fn print_machine_info(machine: &MachineSnapshot, json: bool) -> Exit {
    if json {
        let json = serde_json::to_string_pretty(machine).unwrap_or_default();
        print(&(json + "\n"));
        return Exit::Passed;
    }
    let lines = [
        ("machine", machine.hardware.title()),
        ("at", human_duration(machine.at_ns)),
        ("model", machine.model.to_string()),
        ("build", describe_build(machine).to_owned()),
        ("state", format!("{} KiB", machine.size().div_ceil(1024))),
    ];
    for (what, value) in lines {
        print(&format!("{what:<13} {value}\n"));
    }
    Exit::Passed
}

/// Describes which build of chaosrun saved a machine.
fn describe_build(machine: &MachineSnapshot) -> &'static str {
    match (machine.is_of_this_build(), machine.can_resume()) {
        (true, _) => "this build",
        (false, true) => "another build",
        (false, false) => "another build, which is required to resume it",
    }
}
