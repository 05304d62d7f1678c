//! Opening and replaying recordings, and comparing a replay with the recorded state hashes and verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use chaosrun_artifact::node_image::GuestSymbols;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::text::{path_argument, shell_line, short_line};
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_policies::RecordedFaults;
use chaosrun_simulator::executor::{ClusterSpec, RunRange, RunTask, TaskError, run_batch};
use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;
use miette::Diagnostic;
use tempfile::TempDir;
use thiserror::Error;

use super::context::Campaign;
use super::edited_scenario::EditedScenario;
use super::edits::describe_edits;
use super::error::{CampaignError, Classify, ErrorClass, ReportedError};
use super::files::is_scenario;
use super::host::{divergence_help, uses_kvm};
use super::inputs::RecordedInputs;
use super::monitor::{BatchMonitor, MonitorOptions};
use super::output::RECORDING_FILE;
use crate::debug::native::TrialTools;
use crate::recording;
use crate::recording::{Recording, RecordingFileError, ReproductionResult};

/// A recording cannot be replayed, or its replay diverges.
#[derive(Debug, Error, Diagnostic)]
enum ReproduceError {
    #[error("cannot read `{}` as a chaosrun recording", path.display())]
    #[diagnostic(
        code(chaosrun::recording::unusable),
        help(
            "a failed run writes `recording.crr` to its output directory; use `--record` to \
             record every run"
        )
    )]
    Unusable {
        path: PathBuf,
        source: RecordingFileError,
    },
    /// The path is the output directory of a search or of several runs.
    #[error("`{}` has no recording of its own", dir.display())]
    #[diagnostic(code(chaosrun::recording::elsewhere), help("try `{}`{others}", first.display()))]
    Elsewhere {
        dir: PathBuf,
        /// The first subdirectory that has a recording.
        first: PathBuf,
        /// The suffix of the help text that counts the other subdirectories.
        others: String,
    },
    #[error("failed to run `{scenario}`")]
    #[diagnostic(code(chaosrun::recording::failed))]
    Failed { scenario: String, source: TaskError },
    #[error("the replay diverges from the recording at {}", human_duration(*time_ns))]
    #[diagnostic(
        code(chaosrun::recording::diverged),
        help("the recording was made by chaosrun {version}; {}", divergence_help(*on_kvm))
    )]
    Diverged {
        time_ns: u64,
        version: String,
        on_kvm: bool,
    },
    /// The replay diverges under an unreleased machine model.
    #[error("machine model {model} has changed since chaosrun {version} recorded this run")]
    #[diagnostic(
        code(chaosrun::recording::other_build),
        help(
            "the model is unreleased, so only that build can replay the run; `chaosrun \
             check-fix` runs its faults with this build"
        )
    )]
    OtherBuild { model: u32, version: String },
}

#[derive(Debug, Error, Diagnostic)]
#[error("cannot write `{}`", path.display())]
#[diagnostic(code(chaosrun::recording::unwritable))]
struct RecordingWriteError {
    path: PathBuf,
    source: RecordingFileError,
}

/// A recording whose boot images have been restored, so that it can be replayed.
pub(crate) struct OpenRecording {
    /// The contents of the file.
    pub recording: Recording,
    pub(crate) campaign: Campaign,
    pub(crate) inputs: RecordedInputs,
    pub(crate) boots: BootCache,
    pub(super) busybox: Option<Vec<u8>>,
    pub(super) trial_tools: Option<TrialTools>,
    /// The scenario of `whatif --scenario`, if it was built before the sandbox was entered.
    pub(super) edited: Option<EditedScenario>,
    /// Warnings about scenario files that differ from the recorded ones.
    edits: Vec<String>,
    path: PathBuf,
    /// The recorded programs as temporary files, by guest name. They are written when a debugger needs one.
    programs: OnceLock<Option<(TempDir, BTreeMap<String, GuestSymbols>)>>,
}

/// The result of [`OpenRecording::reproduce`]. A replay whose state hashes differ is an error instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reproduction {
    /// All state hashes and verdicts equal the recorded ones.
    Identical,
    /// All state hashes are equal, but the named properties now have different verdicts.
    VerdictsChanged(Vec<String>),
    /// The replay was stopped early, for this reason.
    Stopped(String),
}

impl Campaign {
    /// Opens a recording, or the recording in a run's output directory, and restores its boot images.
    ///
    /// If `path` is a scenario file, its first seed is run and recorded first.
    ///
    /// # Errors
    /// Fails if the file is not a recording, its images are unavailable, or this host cannot run it.
    pub(crate) fn open_recording(
        &self,
        path: impl AsRef<Path>,
    ) -> Result<OpenRecording, CampaignError> {
        self.open_recording_with(path.as_ref(), None)
    }

    /// Like [`Self::open_recording`], and also builds an edited copy of the scenario for reruns.
    pub(crate) fn open_recording_with(
        &self,
        path: &Path,
        edited: Option<&Path>,
    ) -> Result<OpenRecording, CampaignError> {
        tracing::debug!(?path, "opening recording");
        let mut busybox = None;
        let mut trial_tools = None;
        let mut prepare = |plan: &Plan| -> Result<_, CampaignError> {
            busybox = self.busybox_for(plan);
            trial_tools = self.trial_tools_for(plan);
            let edited = edited
                .map(|file| EditedScenario::build(self, plan, file))
                .transpose()?;
            let policy = self.policy_for(edited.iter().map(EditedScenario::plan).chain([plan]));
            Ok((edited, policy))
        };
        let (path, recording, inputs, edited, edits) = if is_scenario(path, self.options().no_build)
        {
            let scenario = self.load_single(path)?;
            let (edited, policy) = prepare(scenario.plan())?;
            let (dir, images) = self.record_first_seed(&scenario, policy)?;
            let recording = read(&dir)?;
            let inputs = RecordedInputs {
                images: images.to_vec(),
                programs: images.debug_programs(scenario.plan()),
                bundle: recording.bundle(),
            };
            (dir, recording, inputs, edited, Vec::new())
        } else {
            let mut recording = read(path)?;
            self.select_engines(&mut recording.plan)?;
            let inputs = RecordedInputs::restore(self, path, &recording)?;
            let edits = describe_edits(&recording.working_dir, &recording.texts);
            let (edited, mut policy) = prepare(&recording.plan)?;
            if edited.is_none() {
                // A replay has all that it needs, and the cache has the programs of other projects.
                policy.readable.clear();
            }
            self.confine(policy)?;
            (path.to_owned(), recording, inputs, edited, edits)
        };
        Ok(OpenRecording {
            busybox,
            trial_tools,
            inputs,
            edited,
            edits,
            boots: self.boot_cache()?,
            campaign: self.clone(),
            programs: OnceLock::new(),
            path,
            recording,
        })
    }

    /// Executes one run on all threads, optionally only up to a virtual time in nanoseconds since power-on.
    pub(crate) fn run_task(
        &self,
        task: RunTask<'_>,
        until_ns: Option<u64>,
    ) -> Result<RunOutcome, CampaignError> {
        let options = MonitorOptions {
            until_ns,
            ..MonitorOptions::default()
        };
        let monitor = BatchMonitor::start(self, task.plan, &[task.tape.seed()], options);
        let mut outcomes = run_batch(&[task], self.jobs(), &monitor, &|_, outcome| outcome);
        monitor.finish();
        let outcome = outcomes
            .pop()
            .flatten()
            .expect("a batch always starts its first run");
        outcome.map_err(|source| {
            let class = ErrorClass::of_task(&source);
            let scenario = task.plan.name.clone();
            CampaignError::new(class, ReproduceError::Failed { scenario, source })
        })
    }

    /// Fails with a note if a run was stopped early, so that no conclusion can be drawn from it.
    pub(crate) fn require_finished(&self, outcome: &RunOutcome) -> Result<(), CampaignError> {
        let RunEndReason::Stopped(why) = &outcome.end else {
            return Ok(());
        };
        let error = ReportedError::Stopped(why.clone());
        self.note(&error.to_string());
        Err(error).classify(ErrorClass::Interrupted)
    }
}

impl OpenRecording {
    /// Replays the whole recording and compares its state hashes and verdicts.
    ///
    /// # Errors
    /// Fails if the run cannot execute or its state hashes differ.
    pub fn reproduce(&self) -> Result<Reproduction, CampaignError> {
        let recording = &self.recording;
        self.edits.iter().for_each(|edit| self.campaign.note(edit));
        let outcome = self.replay(None)?;
        if let RunEndReason::Stopped(why) = outcome.end {
            return Ok(Reproduction::Stopped(why));
        }
        if let ReproductionResult::Differs { time_ns } = recording.compare(&outcome.chain) {
            return Err(diverged(recording, time_ns));
        }
        let replayed = |name: &str| {
            let result = outcome.results.iter().find(|result| result.name == name);
            result.map(|result| result.verdict)
        };
        let verdicts = recording.verdicts.iter();
        let changed = verdicts.filter(|(name, verdict)| replayed(name) != Some(**verdict));
        let changed: Vec<String> = changed.map(|(name, _)| name.clone()).collect();
        Ok(match changed.is_empty() {
            true => Reproduction::Identical,
            false => Reproduction::VerdictsChanged(changed),
        })
    }

    /// Replays the recording, optionally only up to a virtual time in nanoseconds since power-on, and returns
    /// its events and verdicts. Pass the outcome to [`Self::check_replay`].
    ///
    /// # Errors
    /// Fails if the run cannot execute.
    pub fn replay(&self, until_ns: Option<u64>) -> Result<RunOutcome, CampaignError> {
        let task = RunTask {
            recorded: self.recording.faults(),
            ..self.task(&self.recording.plan, &self.recording.tape)
        };
        self.campaign.run_task(task, until_ns)
    }

    /// The faults that a changed run has to take from the recording up to its change. There are none if
    /// today's policies choose the same, because those can then keep the later faults too.
    pub(crate) fn outdated_faults(&self) -> Result<Option<RecordedFaults<'_>>, CampaignError> {
        let recording = &self.recording;
        if !recording.policies_may_differ() {
            return Ok(None);
        }
        let task = self.task(&recording.plan, &recording.tape);
        let outcome = self.campaign.run_task(task, Some(recording.end_ns))?;
        if recording.is_repeated_by(&outcome) {
            return Ok(None);
        }
        self.campaign.note(
            "this version chooses other faults than the recorded ones; a changed run has the recorded \
             faults up to its change, and this version's from there on",
        );
        Ok(recording.faults())
    }

    /// Checks that a replay, which may be partial, matches the recording. Returns the number of equal hashes.
    ///
    /// # Errors
    /// Fails if a state hash differs.
    pub fn check_replay(&self, outcome: &RunOutcome) -> Result<usize, CampaignError> {
        check_prefix(&self.recording, outcome)
    }

    /// Writes the recording to `path` with Debian's kernels and packages embedded, for replay without a
    /// network.
    ///
    /// # Errors
    /// Fails if the images are too large to embed or the file cannot be written.
    pub fn pack(&mut self, path: &Path) -> Result<(), CampaignError> {
        let bundle = self
            .inputs
            .pack(&self.recording)
            .map_err(RecordingFileError::from);
        let written = bundle.and_then(|bundle| {
            self.recording.embed(&bundle);
            recording::write(path, &self.recording)
        });
        let path = path.to_owned();
        written
            .map_err(|source| RecordingWriteError { path, source })
            .classify(ErrorClass::Host)
    }

    /// The number of threads to use.
    pub(crate) fn jobs(&self) -> usize {
        self.campaign.jobs()
    }

    /// A task that runs `plan` with `tape` on the recorded images.
    pub(crate) fn task<'a>(&'a self, plan: &'a Plan, tape: &'a Tape) -> RunTask<'a> {
        RunTask {
            plan,
            images: &self.inputs.images,
            tape,
            recorded: None,
            engine_options: self.campaign.options().engine,
            captures: None,
            boots: &self.boots,
            jumps: None,
            range: RunRange::Whole,
        }
    }

    /// The inputs for building more worlds of the recorded cluster.
    pub(crate) fn source(&self) -> ClusterSpec<'_> {
        ClusterSpec {
            plan: &self.recording.plan,
            images: &self.inputs.images,
            tape: &self.recording.tape,
            recorded: None,
            engine_options: self.campaign.options().engine,
            boots: &self.boots,
            ready: None,
        }
    }

    /// The debug symbols of the first guest on `node` that has a recorded program.
    pub(crate) fn symbols(&self, node: &str) -> Option<&GuestSymbols> {
        let mut nodes = self.recording.plan.nodes.iter();
        let mut workloads = nodes.find(|own| own.name == node)?.workloads.iter();
        workloads.find_map(|workload| self.symbols_of(&workload.guest))
    }

    /// The path of a file that holds a guest's program with its symbols. The file exists as long as
    /// `self`.
    pub(crate) fn program(&self, guest: &str) -> Option<PathBuf> {
        self.symbols_of(guest).map(|symbols| symbols.path.clone())
    }

    /// The recorded program of a guest that is a crate or a binary.
    pub(crate) fn symbols_of(&self, guest: &str) -> Option<&GuestSymbols> {
        let write = || {
            let warn = |error: &std::io::Error| {
                self.campaign.note(&format!(
                    "cannot write the programs for the debugger: {error}"
                ));
            };
            self.write_programs().inspect_err(warn).ok()
        };
        self.programs.get_or_init(write).as_ref()?.1.get(guest)
    }

    fn write_programs(&self) -> std::io::Result<(TempDir, BTreeMap<String, GuestSymbols>)> {
        let dir = tempfile::Builder::new()
            .prefix("chaosrun-programs-")
            .tempdir()?;
        let mut files = BTreeMap::new();
        for (guest, program) in self.inputs.programs(&self.recording) {
            // The name comes from an untrusted recording and must not escape the directory.
            let name = guest.replace(|c: char| !c.is_alphanumeric(), "_");
            let path = dir.path().join(format!("{}-{name}", files.len()));
            std::fs::write(&path, &program.symbols)?;
            let symbols = GuestSymbols {
                program: program.loaded,
                path,
                sources: program.sources.filter(|project| project.is_dir()),
            };
            files.insert(guest, symbols);
        }
        Ok((dir, files))
    }

    /// A `chaosrun` command line for this recording, quoted for a shell.
    pub(crate) fn command(&self, subcommand: &str, options: &[&str]) -> String {
        let path = path_argument(&self.path);
        shell_line(&[&["chaosrun", subcommand, &path], options].concat())
    }

    /// The failed property named `wanted`, or the first failed property if `wanted` is `None`.
    pub(crate) fn property(&self, wanted: Option<&str>) -> Option<String> {
        let mut failed = self.recording.failed();
        let found = failed.find(|name| wanted.is_none_or(|wanted| wanted == *name));
        found.map(str::to_owned)
    }
}

impl fmt::Debug for OpenRecording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenRecording")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// Reads a recording from a file or from a run's output directory.
pub(crate) fn read(path: &Path) -> Result<Recording, CampaignError> {
    let path = match path.is_dir() {
        true => recording_in(path).classify(ErrorClass::Usage)?,
        false => path.to_owned(),
    };
    recording::read(&path)
        .map_err(|source| ReproduceError::Unusable { path, source })
        .classify(ErrorClass::Usage)
}

/// The path of a directory's recording. Fails with a hint if only its findings or seeds have
/// recordings.
fn recording_in(dir: &Path) -> Result<PathBuf, ReproduceError> {
    let own = dir.join(RECORDING_FILE);
    if own.exists() {
        return Ok(own);
    }
    let parents = [dir.to_owned(), dir.join("findings")];
    let entries = parents.iter().flat_map(fs::read_dir).flatten().flatten();
    let inner = entries.map(|entry| entry.path());
    let mut found: BTreeSet<_> = inner
        .filter(|inner| inner.join(RECORDING_FILE).exists())
        .collect();
    let Some(first) = found.pop_first() else {
        return Ok(own);
    };
    Err(ReproduceError::Elsewhere {
        dir: dir.to_owned(),
        first,
        others: match found.len() {
            0 => String::new(),
            more => format!(", the first of {} recordings below it", more + 1),
        },
    })
}

/// The directory `name` next to a recording, for results derived from it. `recording` may be a file
/// or a directory.
pub(crate) fn beside(recording: &Path, name: &str) -> PathBuf {
    match recording.is_dir() {
        true => recording.join(name),
        false => recording.with_extension("").join(name),
    }
}

/// The scenario name and seed of a recording, for messages.
pub(crate) fn run_label(recording: &Recording) -> String {
    format!(
        "{} seed {}",
        short_line(&recording.plan.name),
        recording.tape.seed()
    )
}

/// Checks that a possibly partial replay matches its recording, and returns the number of equal hashes.
pub(super) fn check_prefix(
    recording: &Recording,
    outcome: &RunOutcome,
) -> Result<usize, CampaignError> {
    let equal = recording.matching_prefix(&outcome.chain);
    equal.map_err(|time_ns| diverged(recording, time_ns))
}

/// The error for a replay that diverges from its recording at `time_ns`.
fn diverged(recording: &Recording, time_ns: u64) -> CampaignError {
    let version = short_line(&recording.recorded_by());
    let model = recording.plan.model;
    match recording.model_may_differ() {
        true => CampaignError::new(
            ErrorClass::Host,
            ReproduceError::OtherBuild { model, version },
        ),
        false => CampaignError::new(
            ErrorClass::Nondeterminism,
            ReproduceError::Diverged {
                time_ns,
                version,
                on_kvm: uses_kvm(&recording.plan),
            },
        ),
    }
}
