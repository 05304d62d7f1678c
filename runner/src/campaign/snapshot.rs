//! Snapshot files: saving a scenario's run at a virtual time, and resuming it later or on another host.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::text::{path_argument, shell_line};
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_policies::RecordedFaults;
use chaosrun_simulator::executor::{RunRange, RunTask};
use chaosrun_simulator::run::{RunEndReason, RunOutcome, SnapshotRequest, StoredRun};
use chaosrun_vmm::tape::Tape;
use miette::Diagnostic;
use thiserror::Error;

use super::bundler::ImageBundler;
use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass};
use super::load::SeedChoice;
use super::recording::check_prefix;
use super::run_options::{RunOptions, RunResults};
use super::scenario::SelectedScenario;
use super::start_point::StartPoint;
use crate::recording::{MachineSnapshot, Recording, RecordingFileError, RunInputs, SnapshotFile};

/// A snapshot cannot be taken or used.
#[derive(Debug, Error, Diagnostic)]
pub(crate) enum SnapshotUseError {
    #[error("`{}` is a snapshot of a single machine, saved by `chaosrun boot`", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::machine),
        help("`{}` resumes it", shell_line(&["chaosrun", "boot", &path_argument(path)]))
    )]
    Machine { path: PathBuf },
    #[error("the run ended at {}, before the snapshot time", human_duration(*end_ns))]
    #[diagnostic(
        code(chaosrun::snapshot::over),
        help("`--at` counts from power-on, so it includes the time until the nodes are ready")
    )]
    Over { end_ns: u64 },
    #[error("cannot write `{}`", path.display())]
    #[diagnostic(code(chaosrun::snapshot::unwritable))]
    Unwritable {
        path: PathBuf,
        source: RecordingFileError,
    },
    #[error("cannot create a temporary directory for packet captures: {0}")]
    #[diagnostic(code(chaosrun::snapshot::traffic))]
    Traffic(std::io::Error),
    #[error("cannot read `{}` as a chaosrun snapshot", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::unusable),
        help("create one with `chaosrun snapshot take SCENARIO --at 5s -o FILE`")
    )]
    Unusable {
        path: PathBuf,
        source: RecordingFileError,
    },
    #[error("`{}` was taken by another build of chaosrun, and its replay ends too early", path.display())]
    #[diagnostic(
        code(chaosrun::snapshot::other_build),
        help("take the snapshot again, or resume it with the build that took it")
    )]
    OtherBuild { path: PathBuf },
}

/// The result of [`Campaign::take_snapshot`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SnapshotOutcome {
    /// The file was written.
    Saved {
        /// The run's seed.
        seed: u64,
        /// The snapshot's virtual time, in nanoseconds since power-on.
        at_ns: u64,
    },
    /// The run was stopped early, for this reason. No file was written.
    Stopped(String),
}

impl Campaign {
    /// Runs a scenario to the first step boundary at or after `at_ns` (virtual nanoseconds since
    /// power-on), and writes a snapshot to `path`. The default seed is the scenario's first.
    ///
    /// # Errors
    /// Fails if the run cannot execute or ends before that time, or if the file cannot be written.
    pub(crate) fn take_snapshot(
        &self,
        scenario: &SelectedScenario,
        seed: Option<u64>,
        at_ns: u64,
        path: &Path,
    ) -> Result<SnapshotOutcome, CampaignError> {
        let plan = scenario.plan();
        let images = self.images(scenario)?;
        self.confine(self.policy_for([plan]))?;
        let seed = seed.unwrap_or(plan.run.seed_first);
        let tape = chaosrun_simulator::run::tape(plan, seed);
        let (outcome, stored) = self.run_to(at_ns, plan, &images, &tape, None)?;
        let Some(stored) = stored else {
            if let RunEndReason::Stopped(why) = outcome.end {
                return Ok(SnapshotOutcome::Stopped(why));
            }
            let end_ns = outcome.end_ns;
            return Err(SnapshotUseError::Over { end_ns }).classify(ErrorClass::Usage);
        };
        let inputs = RunInputs {
            file: &scenario.file.display().to_string(),
            plan,
            origins: &scenario.compiled.origins,
            images: &images,
            tape: &tape,
        };
        let written = SnapshotFile::new(inputs, &scenario.hash, &outcome, &stored).and_then(
            |mut snapshot| {
                ImageBundler::new(self, scenario, &images).embed(&mut snapshot.recording);
                snapshot.write(path)
            },
        );
        let path = path.to_owned();
        written
            .map_err(|source| SnapshotUseError::Unwritable { path, source })
            .classify(ErrorClass::Host)?;
        let at_ns = stored.at_ns();
        Ok(SnapshotOutcome::Saved { seed, at_ns })
    }

    /// Resumes a snapshot and runs it to the end. The reports cover the whole run from power-on.
    ///
    /// The snapshot's seed replaces `options.seeds`. A snapshot from another build is restored by replay.
    ///
    /// # Errors
    /// Fails as [`Self::run`] does, or if the snapshot is unusable or its replay diverges or is stopped.
    pub(crate) fn run_snapshot(
        &self,
        path: &Path,
        options: &RunOptions,
    ) -> Result<RunResults, CampaignError> {
        reject_machine_snapshot(path)?;
        let mut snapshot = read(path)?;
        let scenario = SelectedScenario::from_snapshot(self, path, &snapshot)?;
        let seeds = SeedChoice::One(snapshot.recording.tape.seed());
        let options = RunOptions {
            seeds,
            ..options.clone()
        };
        let scenarios = [scenario];
        let prepared = self.prepare(&scenarios, &options, StartPoint::Snapshot(&snapshot))?;
        if !snapshot.is_of_this_build() || snapshot.kept.is_empty() {
            (snapshot.kept, snapshot.needs_recorded_faults) =
                self.restore_by_replay(path, &snapshot.recording, &scenarios[0])?;
        }
        self.run_prepared(prepared, &options, StartPoint::Snapshot(&snapshot))
    }

    /// Recomputes a snapshot's serialized state by replaying from power-on. Also returns whether that
    /// has needed the recorded faults. The policies get the first try, because only then do they go on as in
    /// the original run.
    fn restore_by_replay(
        &self,
        path: &Path,
        recording: &Recording,
        scenario: &SelectedScenario,
    ) -> Result<(Vec<u8>, bool), CampaignError> {
        let at_ns = recording.end_ns;
        let path = path.to_owned();
        self.note(&format!(
            "restoring the snapshot by replaying its first {}",
            human_duration(at_ns)
        ));
        let images = self.images(scenario)?;
        let run =
            |recorded| self.run_to(at_ns, &recording.plan, &images, &recording.tape, recorded);
        let (mut outcome, mut stored) = run(None)?;
        let needs_faults = recording.policies_may_differ() && !recording.is_repeated_by(&outcome);
        if needs_faults {
            self.note(
                "this version chooses other faults; replaying the recorded ones up to the snapshot",
            );
            (outcome, stored) = run(recording.faults())?;
        }
        check_prefix(recording, &outcome)?;
        let Some(stored) = stored else {
            self.require_finished(&outcome)?;
            return Err(SnapshotUseError::OtherBuild { path }).classify(ErrorClass::Host);
        };
        let unusable = |error: std::io::Error| SnapshotUseError::Unusable {
            path,
            source: error.into(),
        };
        stored
            .to_bytes()
            .map(|bytes| (bytes, needs_faults))
            .map_err(unusable)
            .classify(ErrorClass::Host)
    }

    /// Runs from power-on and saves the state at `at_ns`, unless the run ends earlier.
    fn run_to(
        &self,
        at_ns: u64,
        plan: &Plan,
        images: &[NodeImage],
        tape: &Tape,
        recorded: Option<RecordedFaults<'_>>,
    ) -> Result<(RunOutcome, Option<StoredRun>), CampaignError> {
        let boots = self.boot_cache()?;
        let captures = tempfile::tempdir()
            .map_err(SnapshotUseError::Traffic)
            .classify(ErrorClass::Host)?;
        let request = SnapshotRequest {
            at_ns,
            kept: Mutex::new(None),
        };
        let task = RunTask {
            plan,
            images,
            tape,
            recorded,
            engine_options: self.options().engine,
            captures: Some(captures.path()),
            boots: &boots,
            jumps: None,
            range: RunRange::To(&request),
        };
        let outcome = self.run_task(task, None)?;
        Ok((outcome, request.kept.into_inner().unwrap_or_default()))
    }
}

/// Reads the snapshot of a scenario's run.
pub(crate) fn read(path: &Path) -> Result<SnapshotFile, CampaignError> {
    SnapshotFile::read(path).map_err(|source| unusable(path, source))
}

/// Reads the snapshot of a single machine. `None` if the file is of another kind.
pub(crate) fn read_machine(path: &Path) -> Result<Option<MachineSnapshot>, CampaignError> {
    MachineSnapshot::read(path).map_err(|source| unusable(path, source))
}

/// Fails if `path` is the snapshot of a single machine, which only `chaosrun boot` resumes.
pub(crate) fn reject_machine_snapshot(path: &Path) -> Result<(), CampaignError> {
    match MachineSnapshot::has_magic(path) {
        Ok(true) => Err(SnapshotUseError::Machine {
            path: path.to_owned(),
        })
        .classify(ErrorClass::Usage),
        _ => Ok(()),
    }
}

fn unusable(path: &Path, source: RecordingFileError) -> CampaignError {
    let path = path.to_owned();
    CampaignError::new(
        ErrorClass::Usage,
        SnapshotUseError::Unusable { path, source },
    )
}
