//! One scenario with all of its seeds: runs them, writes what each of them did as soon as it is over, and
//! reports when what has to happen in one of all runs is settled.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;

use super::inputs::{ImageBundler, RecordedInputs};
use super::out::{OutputDir, OutputError, WrittenFiles, capture_names};
use super::progress::Bars;
use super::{Exit, Failure, OrExit, interrupt, recompile, seeds};
use crate::artifact::node_image::NodeImage;
use crate::dashboard::runs::{self, SweepEntry, SweepHeader, SweepProgressWriter};
use crate::outcome::Verdict;
use crate::outcome::model::{ErrorCause, HostTiming, RunReport, ToolError};
use crate::outcome::text::shell_line;
use crate::outcome::time::{counted, human_duration};
use crate::plan::{CompiledPlan, PlanOrigins};
use crate::property::{CheckResult, ReachabilityTally};
use crate::recording::{Recording, RunInputs, SnapshotFile};
use crate::run::batch::{BatchObserver, RunRange, RunTask, TaskError, run_batch};
use crate::run::compare::{ReplayPairs, ReplayResult, keep_reported_links};
use crate::run::report::{ReportContext, build_report, error_report, trim_outcome};
use crate::run::{ReadyCache, RunEndReason, RunOutcome, RunProgress};

/// A plan that was selected.
pub(super) struct SelectedScenario {
    /// The scenario's file, as it was given.
    pub file: PathBuf,
    /// BLAKE3 of its text.
    pub hash: String,
    /// The plan, with where things were written.
    pub compiled: CompiledPlan,
    /// What its nodes boot, if it comes from a recording instead of the project.
    pub recorded: Option<Arc<RecordedInputs>>,
}

impl SelectedScenario {
    /// The scenario of the recording at `path`, with what its nodes booted.
    pub fn from_recording(
        path: &Path,
        recording: &Recording,
        origins: PlanOrigins,
        hash: String,
    ) -> Result<Self, Failure> {
        Ok(Self {
            file: PathBuf::from(&recording.file),
            hash,
            compiled: CompiledPlan {
                plan: recording.plan.clone(),
                origins,
            },
            recorded: Some(Arc::new(RecordedInputs::restore(path, recording)?)),
        })
    }

    /// The scenario of the snapshot at `path`.
    pub fn from_snapshot(path: &Path, snapshot: &SnapshotFile) -> Result<Self, Failure> {
        let (origins, hash) = (snapshot.origins.clone(), snapshot.scenario_hash.clone());
        Self::from_recording(path, &snapshot.recording, origins, hash)
    }
}

/// Which runs are run a second time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ReplayMode {
    /// None.
    None,
    /// The first seed of each scenario.
    First,
    /// All.
    All,
}

impl ReplayMode {
    /// Whether the run of the seed with this number is one of them.
    fn includes(self, index: usize) -> bool {
        match self {
            Self::None => false,
            Self::First => index == 0,
            Self::All => true,
        }
    }
}

/// What runs heed that are not [interruptible](Sweep::interruptible).
static NEVER: AtomicBool = AtomicBool::new(false);

/// A scenario with what its nodes boot, where its reports go, and how it is run.
pub(super) struct Sweep<'a> {
    pub selected: &'a SelectedScenario,
    pub images: &'a [NodeImage],
    pub bundler: &'a ImageBundler<'a>,
    pub out_dir: &'a OutputDir,
    pub seeds: Vec<u64>,
    /// What other timelines showed, which are not reported.
    pub other_runs: ReachabilityTally,
    /// The snapshot from which its only run goes on, if it does not begin at power-on.
    pub from: Option<&'a SnapshotFile>,
    /// The clusters that need not get ready again.
    pub ready: Option<&'a dyn ReadyCache>,
    /// How many threads to use.
    pub jobs: usize,
    /// How the nodes of the host's KVM are stopped.
    pub engine_options: EngineOptions,
    /// The boots that need not be executed again.
    pub boots: &'a BootCache,
    /// Whether no run begins after one that failed.
    pub fail_fast: bool,
    /// Whether runs that pass leave a recording, too.
    pub record: bool,
    pub replays: ReplayMode,
    /// Whether nothing is shown of its runs while they are under way.
    pub quiet: bool,
    /// Whether the first Ctrl-C ends its runs. The second one always ends the process.
    pub interruptible: bool,
}

/// What came of a scenario.
pub(super) struct SweepResult {
    /// A report for each seed that was run.
    pub reports: Vec<RunReport>,
    /// The report about all of them that could not be written, if one could not.
    pub unwritten: Option<OutputError>,
}

/// A seed's run.
struct SeedRun {
    tape: Tape,
    dir: PathBuf,
    /// Its number among the tasks.
    task: usize,
    /// The number of the task that runs it again.
    replay_task: Option<usize>,
}

/// What is kept of a run.
struct FinishedRun {
    outcome: Result<RunOutcome, TaskError>,
    written: WrittenFiles,
    /// What tells it from the runs of other seeds, if there are any.
    digest: Option<blake3::Hash>,
}

/// Prepares the folder of each run when the run begins, so that seeds that never run leave none.
struct Preparing<'a> {
    bars: &'a Bars,
    prepare: &'a (dyn Fn(usize) + Sync),
}

impl BatchObserver for Preparing<'_> {
    fn begin(&self, task: usize) {
        (self.prepare)(task);
        self.bars.begin(task);
    }

    fn progress(&self, task: usize, progress: RunProgress) -> Option<String> {
        self.bars.progress(task, progress)
    }

    fn end(&self, task: usize, outcome: &Result<RunOutcome, TaskError>) -> bool {
        self.bars.end(task, outcome)
    }
}

impl Sweep<'_> {
    /// Runs everything and writes the reports.
    ///
    /// # Errors
    /// A folder cannot be made.
    pub fn run(&self) -> Result<SweepResult, Failure> {
        let reports = self.reports()?;
        let unwritten = self.out_dir.write_documents(&reports).err();
        Ok(SweepResult { reports, unwritten })
    }

    /// Runs everything and writes what each run did, but no reports about all of them.
    ///
    /// # Errors
    /// A folder cannot be made.
    pub fn reports(&self) -> Result<Vec<RunReport>, Failure> {
        let plan = &self.selected.compiled.plan;
        let (runs, task_runs) = self.runs()?;
        let mut tasks = Vec::new();
        for run in &runs {
            let task = RunTask {
                plan,
                images: self.images,
                tape: &run.tape,
                engine_options: self.engine_options,
                captures: Some(&run.dir),
                boots: self.boots,
                jumps: None,
                leg: match (self.from, self.ready) {
                    (Some(from), _) => RunRange::From(&from.kept),
                    (None, Some(ready)) => RunRange::Ready(ready),
                    (None, None) => RunRange::Whole,
                },
            };
            tasks.push(task);
            tasks.extend(run.replay_task.map(|_| RunTask {
                captures: None,
                ..task
            }));
        }
        let live_log = match self.quiet || runs.len() == 1 {
            true => None,
            // Nobody may be looking.
            false => self.start_live_log(runs.len()).ok(),
        };
        let pressed = interrupt::watch();
        let interrupted = if self.interruptible { pressed } else { &NEVER };
        let bars = Bars::shown(plan, &tasks, self.fail_fast, interrupted, self.quiet);
        let run_of = |task: usize| task_runs.get(task).and_then(|run| runs.get((*run)?));
        // A failure shows again, and is reported, when the run's files are written.
        let prepare = |task| drop(run_of(task).map(|run| self.claim_captures(run)));
        let pairs = ReplayPairs::default();
        let keep = |task: usize, outcome: Result<RunOutcome, TaskError>| {
            let run = run_of(task);
            if let Ok(outcome) = &outcome
                && run.is_none_or(|run| run.replay_task.is_some())
            {
                // A replay is the task after its run.
                pairs.add(task - usize::from(run.is_none()), &outcome.chain);
            }
            let finished = self.finish_run(run, outcome);
            if let (Some(live_log), Some(run)) = (&live_log, run) {
                let _ = live_log.add(&self.live_entry(run, &finished.outcome));
            }
            finished
        };
        let board = Preparing {
            bars: &bars,
            prepare: &prepare,
        };
        let mut finished = run_batch(&tasks, self.jobs, &board, &keep);
        let wall_times = bars.finish();
        merge_verdicts(&runs, &mut finished, self.other_runs.clone());
        let (mut reports, mut digests) = (Vec::new(), Vec::new());
        for run in &runs {
            if let Some(first) = finished[run.task].take() {
                digests.push(first.digest);
                let second = run
                    .replay_task
                    .map(|replay_task| finished[replay_task].take());
                let wall = wall_times.get(run.task).copied().unwrap_or_default();
                let replay = replay_result(&first.outcome, second, pairs.take(run.task));
                reports.push(self.report(run, first, replay, wall));
            }
        }
        seeds::note_repeats(&mut reports, &digests);
        note_skipped_seeds(&mut reports, runs.len());
        Ok(reports)
    }

    /// Begins to tell of the runs while they go on.
    fn start_live_log(&self, runs: usize) -> std::io::Result<SweepProgressWriter> {
        let plan = &self.selected.compiled.plan;
        let name = match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}[{variant}]", plan.name),
        };
        let about = SweepHeader {
            name,
            file: self.selected.file.display().to_string(),
            runs: runs as u64,
        };
        self.out_dir
            .claim(runs::PROGRESS_FILE)
            .map_err(std::io::Error::other)?;
        SweepProgressWriter::create(self.out_dir.path(), &about)
    }

    /// The subfolder of a seed's files, if there are several seeds.
    fn subdirectory(&self, seed: u64) -> Option<String> {
        (self.seeds.len() > 1).then(|| format!("seed-{seed}"))
    }

    /// Calls `write` with the folder of a run, which is created if necessary.
    fn in_run_dir<T>(
        &self,
        run: &SeedRun,
        write: impl FnOnce(&OutputDir) -> T,
    ) -> Result<T, OutputError> {
        Ok(match self.subdirectory(run.tape.seed()) {
            Some(name) => write(&self.out_dir.subdirectory(&name)?),
            None => write(self.out_dir),
        })
    }

    /// Records the files to which a run writes its networks' traffic.
    fn claim_captures(&self, run: &SeedRun) -> Result<(), OutputError> {
        let mut names = capture_names(&self.selected.compiled.plan);
        self.in_run_dir(run, |out_dir| {
            names.try_for_each(|name| out_dir.claim(&name).map(drop))
        })?
    }

    /// The runs of all seeds, and for each task the run that it is, unless it runs one again.
    fn runs(&self) -> Result<(Vec<SeedRun>, Vec<Option<usize>>), Failure> {
        let (mut runs, mut tasks) = (Vec::new(), Vec::new());
        for (index, &seed) in self.seeds.iter().enumerate() {
            let mut dir = self.out_dir.path().to_owned();
            dir.extend(self.subdirectory(seed));
            let first = tasks.len();
            tasks.push(Some(index));
            let replay_task = self.replays.includes(index).then(|| {
                tasks.push(None);
                first + 1
            });
            let run = SeedRun {
                tape: crate::run::tape(&self.selected.compiled.plan, seed),
                dir,
                task: first,
                replay_task,
            };
            // Once the run has begun, it is too late to protect a file of the user's.
            if run.dir.symlink_metadata().is_ok() {
                self.claim_captures(&run).or_exit(Exit::HostCannot)?;
            }
            runs.push(run);
        }
        Ok((runs, tasks))
    }

    /// Writes what a run did, unless it only runs another one again, and keeps what reports need.
    fn finish_run(
        &self,
        run: Option<&SeedRun>,
        mut outcome: Result<RunOutcome, TaskError>,
    ) -> FinishedRun {
        let (mut written, mut digest) = (WrittenFiles::default(), None);
        if let Ok(outcome) = &mut outcome {
            if let Some(run) = run {
                let done = self.in_run_dir(run, |out_dir| {
                    written = out_dir.write_run(&self.selected.compiled.plan, outcome);
                    out_dir.write_recording(self.recording(run, outcome).as_ref(), &mut written);
                });
                written.failures.extend(done.err());
                if self.seeds.len() > 1 {
                    digest = seeds::behavior_digest(&self.selected.compiled.plan, outcome);
                }
            }
            trim_outcome(outcome);
            keep_reported_links(outcome);
        }
        FinishedRun {
            outcome,
            written,
            digest,
        }
    }

    /// The recording of a run that did not pass, or of any if that is asked for.
    fn recording(&self, run: &SeedRun, outcome: &RunOutcome) -> Option<Recording> {
        // Another run may settle what was not reached in this one.
        let fine = |one: &CheckResult| one.verdict == Verdict::Pass || one.unreached;
        let failed = outcome.end != RunEndReason::Complete || !outcome.judgements.iter().all(fine);
        let whole = !matches!(outcome.end, RunEndReason::Stopped(_));
        (whole && (failed || self.record)).then(|| {
            let compiled = &self.selected.compiled;
            let origin = RunInputs {
                file: &self.selected.file.display().to_string(),
                plan: &compiled.plan,
                origins: &compiled.origins,
                images: self.images,
                tape: &run.tape,
            };
            let mut recording = Recording::new(origin, outcome);
            (self.bundler).attach(&mut recording, self.seeds.len(), self.out_dir.top());
            recording
        })
    }

    /// What runs the same again, and nothing else of the file.
    fn command(&self, run: &SeedRun) -> String {
        if recompile::is_copy(self.bundler.selected) {
            return shell_line(&["chaosrun", "reproduce", &run.dir.to_string_lossy()]);
        }
        let (file, seed) = (
            self.selected.file.display().to_string(),
            run.tape.seed().to_string(),
        );
        let plan = &self.selected.compiled.plan;
        let only = format!("scenario(={}[{}])", plan.name, plan.variant);
        let only: &[&str] = match plan.variant.is_empty() {
            true => &[],
            false => &["-E", &only],
        };
        shell_line(&[&["chaosrun", &file, "--seed", &seed], only].concat())
    }

    /// The report of a run, of which nothing is written.
    fn build_report(
        &self,
        run: &SeedRun,
        outcome: &Result<RunOutcome, TaskError>,
        wall: HostTiming,
        replay: Result<ReplayResult, String>,
    ) -> RunReport {
        let compiled = &self.selected.compiled;
        let context = ReportContext {
            scenario_file: self.selected.file.display().to_string(),
            scenario_hash: self.selected.hash.clone(),
            seed: run.tape.seed(),
            command: self.command(run),
            wall,
            replay,
        };
        match outcome {
            Ok(outcome) => build_report(&compiled.plan, &compiled.origins, outcome, &context),
            Err(error) => error_report(&compiled.plan, &context, error),
        }
    }

    /// What is told of a run before all are over.
    fn live_entry(&self, run: &SeedRun, outcome: &Result<RunOutcome, TaskError>) -> SweepEntry {
        let replay = Err("other runs go on".to_owned());
        let mut report = self.build_report(run, outcome, HostTiming::default(), replay);
        let judgements = outcome.iter().flat_map(|outcome| &outcome.judgements);
        // Another run may yet reach it.
        for open in judgements.filter(|judgement| judgement.unreached) {
            report.properties.retain(|one| one.name != open.name);
        }
        let report = report.finish();
        let decisive = report.properties.iter();
        let mut decisive = decisive.filter(|one| one.verdict == report.verdict);
        let failure = match report.verdict {
            Verdict::Pass => None,
            _ => decisive
                .next()
                .map(|property| (property.name.clone(), property.reason.clone()))
                .or_else(|| {
                    let error = report.errors.first()?;
                    Some(("error".to_owned(), error.message.clone()))
                }),
        };
        let dir = run
            .dir
            .file_name()
            .filter(|name| name.to_string_lossy().starts_with("seed-"));
        SweepEntry {
            seed: run.tape.seed().to_string(),
            folder: dir.map_or(String::new(), |name| name.to_string_lossy().into_owned()),
            verdict: report.verdict,
            trouble: failure,
        }
    }

    /// The report of a run, with its findings written.
    fn report(
        &self,
        run: &SeedRun,
        first: FinishedRun,
        replay: Result<ReplayResult, String>,
        wall: HostTiming,
    ) -> RunReport {
        let FinishedRun {
            outcome,
            mut written,
            ..
        } = first;
        let mut own = self.build_report(run, &outcome, wall, replay);
        if let Some(from) = self.from {
            let at = human_duration(from.recording.end_ns);
            let note =
                format!("the run went on from a snapshot at {at}, and was judged as a whole");
            own.notes.push(note);
        }
        let done = self.in_run_dir(run, |out_dir| {
            out_dir.write_verdicts(&own, &mut written.failures)
        });
        written.failures.extend(done.err());
        own.attachments.append(&mut written.attachments);
        own.errors
            .extend(written.failures.iter().map(|failure| ToolError {
                cause: ErrorCause::Host,
                code: "chaosrun::run::unwritable".to_owned(),
                message: failure.to_string(),
                help: Some("what is missing is missing in this folder only".to_owned()),
            }));
        own.finish()
    }
}

/// Says in the last report how many runs there should have been, but were not.
fn note_skipped_seeds(reports: &mut [RunReport], wanted: usize) {
    let missing = wanted - reports.len();
    let Some(last) = reports.last_mut().filter(|_| missing > 0) else {
        return;
    };
    let what = format!("{} of {}", missing, counted(wanted as u64, "seed", "seeds"));
    if interrupt::is_set() {
        mark_interrupted(last, &what);
    } else {
        let note = format!("{what} were not run, because of --fail-fast");
        last.notes.push(note);
    }
}

/// Says in a report that something was not run, and that therefore nothing is passed.
pub(super) fn mark_interrupted(report: &mut RunReport, what: &str) {
    report.errors.push(ToolError {
        cause: ErrorCause::Interrupted,
        code: "chaosrun::run::interrupted".to_owned(),
        message: format!("chaosrun was interrupted: {what} were not run"),
        help: None,
    });
    *report = report.clone().finish();
}

/// What running again showed. The second run is missing if none was wanted, or if it did not begin.
fn replay_result(
    first: &Result<RunOutcome, TaskError>,
    second: Option<Option<FinishedRun>>,
    compared: Option<ReplayResult>,
) -> Result<ReplayResult, String> {
    let stopped = |outcome: &RunOutcome| matches!(outcome.end, RunEndReason::Stopped(_));
    let Some(second) = second else {
        return Err("`--replay` did not ask for this run".to_owned());
    };
    match (first, second.map(|finished| finished.outcome)) {
        (Ok(first), Some(Ok(second))) if stopped(first) || stopped(&second) => {
            Err("a run was ended before its time".to_owned())
        }
        (_, Some(Err(error))) => Err(format!("the second run failed: {error}")),
        _ => compared.ok_or_else(|| "there was no second run".to_owned()),
    }
}

/// Gives what has to happen in one of all runs the verdict that holds over all of them.
fn merge_verdicts(
    runs: &[SeedRun],
    finished: &mut [Option<FinishedRun>],
    mut tally: ReachabilityTally,
) {
    for run in runs {
        if let Some(Ok(outcome)) = finished[run.task]
            .as_ref()
            .map(|finished| &finished.outcome)
        {
            tally.add(&outcome.judgements);
        }
    }
    for run in runs {
        if let Some(Ok(outcome)) = finished[run.task]
            .as_mut()
            .map(|finished| &mut finished.outcome)
        {
            tally.resolve(&mut outcome.judgements);
        }
    }
}
