//! `chaosrun snapshot take|info`: a run that is kept at a moment. `chaosrun run --from` goes on from there.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use chaosrun_vmm::tape::Tape;
use miette::Diagnostic;
use thiserror::Error;

use super::boots::BootMode;
use super::guest::MachineArgs;
use super::inputs::ImageBundler;
use super::progress::say;
use super::recorded::was_stopped;
use super::reproduce::{check_prefix, print_facts, run_one};
use super::run::{CommonRunArgs, images};
use super::sweep::SelectedScenario;
use super::{Exit, Failure, OrExit, boot, engines, files, print, units};
use crate::artifact::node_image::NodeImage;
use crate::filter::SelectionArgs;
use crate::outcome::text::shell_line;
use crate::outcome::time::human_duration;
use crate::plan::Plan;
use crate::recording::{MachineSnapshot, RecordingFileError, RunInputs, SnapshotFile};
use crate::run::batch::{RunRange, RunTask};
use crate::run::{RunEndReason, RunOutcome, SnapshotRequest, StoredRun};
use crate::scenario::source::ScenarioSyntax;

/// Keep a run at a moment in a file, from which `chaosrun run --from` goes on.
#[derive(Debug, clap::Args)]
pub(super) struct SnapshotArgs {
    #[command(subcommand)]
    action: SnapshotAction,
}

#[derive(Debug, clap::Subcommand)]
enum SnapshotAction {
    Take(TakeArgs),
    /// Show what is in a snapshot.
    Info {
        /// The snapshot.
        file: PathBuf,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Run a scenario or a kernel up to a moment, and keep the run there.
#[derive(Debug, clap::Args)]
struct TakeArgs {
    /// The scenario's file, in KDL or TOML; or a kernel for a single machine, as with `chaosrun boot`, whose
    /// `--keep` does the same for machines of other sizes.
    #[arg(value_name = "SCENARIO|KERNEL")]
    scenario: PathBuf,
    /// The kernel's initial RAM disk: a file, or a directory to make one of.
    initrd: Option<PathBuf>,
    /// The moment, as in `5s`: virtual time since power-on, as reports have it. The run is kept where it
    /// looks around next, a few milliseconds later at most as long as a node has something to do.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    at: u64,
    /// The file for the snapshot.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// The seed, instead of the scenario's first.
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    /// How many threads to use; by default one per core. It has no effect on results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// Whether a boot that was executed before is executed again. It has no effect on results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    boot: BootMode,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// There is no snapshot, or it can't be used.
#[derive(Debug, Error, Diagnostic)]
enum SnapshotUseError {
    #[error("`{}` is a scenario, which says itself what its nodes boot", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::initrd),
        help("an initial RAM disk is for a kernel")
    )]
    Initrd { path: PathBuf },
    #[error("`{}` is no scenario, so that there is nothing to select", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::no_scenario),
        help("scenarios end in `.kdl` or `.toml`")
    )]
    NoScenario { path: PathBuf },
    #[error("`{}` has a single machine, which was kept by `chaosrun boot`", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::machine),
        help("`{}` resumes it", shell_line(&["chaosrun", "boot", &path.to_string_lossy()]))
    )]
    Machine { path: PathBuf },
    #[error("there are {count} scenarios in `{}`, and a snapshot is of one", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::several),
        help("choose one with -E; `chaosrun list FILE` shows them")
    )]
    Several { path: PathBuf, count: usize },
    #[error("the run was over at {}, before it could be kept", human_duration(*end_ns))]
    #[diagnostic(
        code(chaosrun::snapshot::over),
        help("`--at` counts from power-on, so that getting ready belongs to it")
    )]
    Over { end_ns: u64 },
    #[error("can't write `{}`", path.display())]
    #[diagnostic(code(chaosrun::snapshot::unwritable))]
    Unwritable {
        path: PathBuf,
        source: RecordingFileError,
    },
    #[error("there is no room for the traffic of networks: {0}")]
    #[diagnostic(code(chaosrun::snapshot::traffic))]
    Traffic(std::io::Error),
    #[error("`{}` is no snapshot that can be used", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::unusable),
        help("`chaosrun snapshot take SCENARIO --at 5s -o FILE` makes one")
    )]
    Unusable {
        path: PathBuf,
        source: RecordingFileError,
    },
    #[error("`{}` was taken by another build of chaosrun, and its replay ends too early", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::other_build),
        help("take the snapshot again, or continue it with the chaosrun that took it")
    )]
    OtherBuild { path: PathBuf },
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
        let is_scenario = ScenarioSyntax::of_path(&path).is_some();
        if !is_scenario && !files::is_directory(&path) {
            return self.take_machine();
        }
        files::check_exist(std::slice::from_ref(&path))?;
        if self.initrd.is_some() {
            return Err(SnapshotUseError::Initrd { path }).or_exit(Exit::Usage);
        }
        let options = CommonRunArgs::of_one(self.jobs, self.selection.clone());
        let Some(selected) = options.select(std::slice::from_ref(&path))? else {
            return Ok(Exit::InvalidScenario);
        };
        let [one] = &selected[..] else {
            let count = selected.len();
            return Err(SnapshotUseError::Several { path, count }).or_exit(Exit::Usage);
        };
        let images = images(&selected)?;
        self.take(one, &images[0])
    }

    fn take_machine(self) -> Result<Exit, Failure> {
        let path = self.scenario;
        if self.selection.narrows() {
            return Err(SnapshotUseError::NoScenario { path }).or_exit(Exit::Usage);
        }
        if matches!(MachineSnapshot::has_magic(&path), Ok(true)) {
            return Err(SnapshotUseError::Machine { path }).or_exit(Exit::Usage);
        }
        let guest = MachineArgs::of(path.display().to_string(), self.initrd, self.seed);
        boot::BootArgs::for_snapshot(guest, self.at, self.output, self.boot).run()
    }

    fn take(&self, one: &SelectedScenario, images: &[NodeImage]) -> Result<Exit, Failure> {
        let plan = &one.compiled.plan;
        let tape = crate::run::tape(plan, self.seed.unwrap_or(plan.run.seed_first));
        let (outcome, kept) = run_to(self.at, plan, images, &tape, self.jobs, self.boot)?;
        let Some(kept) = kept else {
            if let RunEndReason::Stopped(why) = outcome.end {
                print(&format!("{}: ended before its time: {why}\n", plan.name));
                return Ok(Exit::Inconclusive);
            }
            let end_ns = outcome.end_ns;
            return Err(SnapshotUseError::Over { end_ns }).or_exit(Exit::Usage);
        };
        let origin = RunInputs {
            file: &one.file.display().to_string(),
            plan,
            origins: &one.compiled.origins,
            images,
            tape: &tape,
        };
        let path = &self.output;
        let written =
            SnapshotFile::new(origin, &one.hash, &outcome, &kept).and_then(|mut snapshot| {
                ImageBundler::new(one, images).embed(&mut snapshot.recording);
                snapshot.write(path)
            });
        let failed = |source| SnapshotUseError::Unwritable {
            path: path.clone(),
            source,
        };
        written.map_err(failed).or_exit(Exit::HostCannot)?;
        let (name, seed) = (&plan.name, tape.seed());
        let (at, path) = (human_duration(kept.at_ns()), path.display());
        print(&format!("{path}: {name} seed {seed} at {at}\n"));
        Ok(Exit::Passed)
    }
}

/// Runs from power-on, and saves the state at `at_ns` unless the run ends before.
fn run_to(
    at_ns: u64,
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    jobs: Option<NonZeroUsize>,
    boot: BootMode,
) -> Result<(RunOutcome, Option<StoredRun>), Failure> {
    let boots = boot.boot_cache()?;
    let traffic = tempfile::tempdir().map_err(SnapshotUseError::Traffic);
    let traffic = traffic.or_exit(Exit::HostCannot)?;
    let halt = SnapshotRequest {
        at_ns,
        kept: Mutex::new(None),
    };
    let task = RunTask {
        plan,
        images,
        tape,
        engine_options: engines::EngineArgs::default().options(),
        captures: Some(traffic.path()),
        boots: &boots,
        jumps: None,
        leg: RunRange::To(&halt),
    };
    let outcome = run_one(task, jobs)?;
    Ok((outcome, halt.kept.into_inner().unwrap_or_default()))
}

pub(super) fn read(path: &Path) -> Result<SnapshotFile, Failure> {
    let unusable = |source| SnapshotUseError::Unusable {
        path: path.to_owned(),
        source,
    };
    SnapshotFile::read(path)
        .map_err(unusable)
        .or_exit(Exit::Usage)
}

fn info(file: &Path, json: bool) -> Result<Exit, Failure> {
    let unusable = |source| SnapshotUseError::Unusable {
        path: file.to_owned(),
        source,
    };
    let machine = MachineSnapshot::read(file).map_err(unusable);
    if let Some(kept) = machine.or_exit(Exit::Usage)? {
        return Ok(print_machine_info(&kept, json));
    }
    let snapshot = read(file)?;
    if json {
        let json = serde_json::to_string_pretty(&snapshot).unwrap_or_default();
        print(&(json + "\n"));
        return Ok(Exit::Passed);
    }
    print_facts(&snapshot.recording, "at");
    let usable = match snapshot.is_of_this_build() {
        true => "this one",
        false => "another one; the state is restored by replay",
    };
    print(&format!("{:<13} {usable}\n", "build"));
    print(&format!(
        "{:<13} {} KiB\n",
        "state",
        snapshot.kept.len().div_ceil(1024)
    ));
    Ok(Exit::Passed)
}

/// Shows a single machine that `chaosrun boot` kept.
fn print_machine_info(kept: &MachineSnapshot, json: bool) -> Exit {
    if json {
        let json = serde_json::to_string_pretty(kept).unwrap_or_default();
        print(&(json + "\n"));
        return Exit::Passed;
    }
    let lines = [
        ("machine", kept.hardware.title()),
        ("at", human_duration(kept.at_ns)),
        ("model", kept.model.to_string()),
        ("build", describe_build(kept).to_owned()),
        ("state", format!("{} KiB", kept.size().div_ceil(1024))),
    ];
    for (what, value) in lines {
        print(&format!("{what:<13} {value}\n"));
    }
    Exit::Passed
}

/// Which build saved a machine.
fn describe_build(kept: &MachineSnapshot) -> &'static str {
    match (kept.is_of_this_build(), kept.can_resume()) {
        (true, _) => "this one",
        (false, true) => "another one",
        (false, false) => "another one, and only that can resume it",
    }
}

/// A snapshot whose state this build can load, with its plan as if it had been selected. `None` if the
/// user interrupted the replay that restores the state of another build's snapshot.
///
/// # Errors
/// It is no snapshot, what its nodes booted is not available, or the replay differs.
pub(super) fn open(
    path: &Path,
    options: &CommonRunArgs,
) -> Result<Option<(SnapshotFile, SelectedScenario)>, Failure> {
    let owned = || path.to_owned();
    if let Ok(true) = MachineSnapshot::has_magic(path) {
        return Err(SnapshotUseError::Machine { path: owned() }).or_exit(Exit::Usage);
    }
    let mut snapshot = read(path)?;
    let selected = SelectedScenario::from_snapshot(path, &snapshot)?;
    if snapshot.is_of_this_build() && !snapshot.kept.is_empty() {
        return Ok(Some((snapshot, selected)));
    }
    let recording = &snapshot.recording;
    let (at_ns, jobs) = (recording.end_ns, NonZeroUsize::new(options.jobs()));
    say(&format!(
        "chaosrun: restoring the snapshot by replaying its first {}",
        human_duration(at_ns)
    ));
    let images = images(std::slice::from_ref(&selected))?.concat();
    let (outcome, kept) = run_to(
        at_ns,
        &recording.plan,
        &images,
        &recording.tape,
        jobs,
        options.boot,
    )?;
    check_prefix(recording, &outcome)?;
    let Some(kept) = kept else {
        return match was_stopped(&outcome) {
            true => Ok(None),
            false => Err(SnapshotUseError::OtherBuild { path: owned() }).or_exit(Exit::HostCannot),
        };
    };
    let unusable = |error: std::io::Error| SnapshotUseError::Unusable {
        path: owned(),
        source: error.into(),
    };
    snapshot.kept = kept
        .to_bytes()
        .map_err(unusable)
        .or_exit(Exit::HostCannot)?;
    Ok(Some((snapshot, selected)))
}
