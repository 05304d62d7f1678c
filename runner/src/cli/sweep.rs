//! One scenario with all of its seeds: runs them, writes what each of them did as soon as it is over, and
//! reports when what has to happen in one of all runs is settled.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::Boots;

use super::inputs::{Bundler, Inputs};
use super::out::{Places, Unwritable, Written, capture_names};
use super::progress::Bars;
use super::{Exit, Failure, OrExit, interrupt, recompile, seeds};
use crate::artifact::node_image::NodeImage;
use crate::dashboard::runs::{self, About, Ended, Runs};
use crate::outcome::Verdict;
use crate::outcome::model::{ErrorCause, Report, ToolError, WallClock};
use crate::outcome::text::shell_line;
use crate::outcome::time::{counted, human_duration};
use crate::plan::{Compiled, Origins};
use crate::property::{Judgement, Tally};
use crate::recording::{Origin, Recording, Snapshot};
use crate::run::campaign::{Board, Leg, Task, TaskError, campaign};
use crate::run::compare::{Replay, ReplayPairs, keep_reported_links};
use crate::run::report::{Context, failed_to_run, report, trim};
use crate::run::{End, Outcome, Progress, ReadyRuns};

/// A plan that was selected.
pub(super) struct Selected {
    /// The scenario's file, as it was given.
    pub file: PathBuf,
    /// BLAKE3 of its text.
    pub hash: String,
    /// The plan, with where things were written.
    pub compiled: Compiled,
    /// What its nodes boot, if it comes from a recording instead of the project.
    pub recorded: Option<Arc<Inputs>>,
}

impl Selected {
    /// The scenario of the recording at `path`, with what its nodes booted.
    pub fn of_recording(
        path: &Path,
        recording: &Recording,
        origins: Origins,
        hash: String,
    ) -> Result<Self, Failure> {
        Ok(Self {
            file: PathBuf::from(&recording.file),
            hash,
            compiled: Compiled {
                plan: recording.plan.clone(),
                origins,
            },
            recorded: Some(Arc::new(Inputs::restore(path, recording)?)),
        })
    }

    /// The scenario of the snapshot at `path`.
    pub fn of_snapshot(path: &Path, snapshot: &Snapshot) -> Result<Self, Failure> {
        let (origins, hash) = (snapshot.origins.clone(), snapshot.scenario_hash.clone());
        Self::of_recording(path, &snapshot.recording, origins, hash)
    }
}

/// Which runs are run a second time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Replays {
    /// None.
    None,
    /// The first seed of each scenario.
    First,
    /// All.
    All,
}

impl Replays {
    /// Whether the run of the seed with this number is one of them.
    fn has(self, index: usize) -> bool {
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
    pub selected: &'a Selected,
    pub images: &'a [NodeImage],
    pub bundler: &'a Bundler<'a>,
    pub places: &'a Places,
    pub seeds: Vec<u64>,
    /// What other timelines showed, which are not reported.
    pub elsewhere: Tally,
    /// The snapshot from which its only run goes on, if it does not begin at power-on.
    pub from: Option<&'a Snapshot>,
    /// The clusters that need not get ready again.
    pub ready: Option<&'a dyn ReadyRuns>,
    /// How many threads to use.
    pub jobs: usize,
    /// How the nodes of the host's KVM are stopped.
    pub engine_options: EngineOptions,
    /// The boots that need not be executed again.
    pub boots: &'a Boots,
    /// Whether no run begins after one that failed.
    pub fail_fast: bool,
    /// Whether runs that pass leave a recording, too.
    pub record: bool,
    pub replays: Replays,
    /// Whether nothing is shown of its runs while they are under way.
    pub quiet: bool,
    /// Whether the first Ctrl-C ends its runs. The second one always ends the process.
    pub interruptible: bool,
}

/// What came of a scenario.
pub(super) struct Swept {
    /// A report for each seed that was run.
    pub reports: Vec<Report>,
    /// The report about all of them that could not be written, if one could not.
    pub unwritten: Option<Unwritable>,
}

/// A seed's run.
struct Run {
    tape: Tape,
    folder: PathBuf,
    /// Its number among the tasks.
    first: usize,
    /// The number of the task that runs it again.
    again: Option<usize>,
}

/// What is kept of a run.
struct Kept {
    outcome: Result<Outcome, TaskError>,
    written: Written,
    /// What tells it from the runs of other seeds, if there are any.
    behaviour: Option<blake3::Hash>,
}

/// Prepares the folder of each run when the run begins, so that seeds that never run leave none.
struct Preparing<'a> {
    bars: &'a Bars,
    prepare: &'a (dyn Fn(usize) + Sync),
}

impl Board for Preparing<'_> {
    fn begin(&self, task: usize) {
        (self.prepare)(task);
        self.bars.begin(task);
    }

    fn progress(&self, task: usize, progress: Progress) -> Option<String> {
        self.bars.progress(task, progress)
    }

    fn end(&self, task: usize, outcome: &Result<Outcome, TaskError>) -> bool {
        self.bars.end(task, outcome)
    }
}

impl Sweep<'_> {
    /// Runs everything and writes the reports.
    ///
    /// # Errors
    /// A folder cannot be made.
    pub fn run(&self) -> Result<Swept, Failure> {
        let reports = self.reports()?;
        let unwritten = self.places.write_documents(&reports).err();
        Ok(Swept { reports, unwritten })
    }

    /// Runs everything and writes what each run did, but no reports about all of them.
    ///
    /// # Errors
    /// A folder cannot be made.
    pub fn reports(&self) -> Result<Vec<Report>, Failure> {
        let plan = &self.selected.compiled.plan;
        let (runs, plain) = self.runs()?;
        let mut tasks = Vec::new();
        for run in &runs {
            let task = Task {
                plan,
                images: self.images,
                tape: &run.tape,
                engine_options: self.engine_options,
                captures: Some(&run.folder),
                boots: self.boots,
                jumps: None,
                leg: match (self.from, self.ready) {
                    (Some(from), _) => Leg::From(&from.kept),
                    (None, Some(ready)) => Leg::Ready(ready),
                    (None, None) => Leg::Whole,
                },
            };
            tasks.push(task);
            tasks.extend(run.again.map(|_| Task {
                captures: None,
                ..task
            }));
        }
        let told = match self.quiet || runs.len() == 1 {
            true => None,
            // Nobody may be looking.
            false => self.tell(runs.len()).ok(),
        };
        let pressed = interrupt::watch();
        let interrupted = if self.interruptible { pressed } else { &NEVER };
        let bars = Bars::shown(plan, &tasks, self.fail_fast, interrupted, self.quiet);
        let run_of = |task: usize| plain.get(task).and_then(|run| runs.get((*run)?));
        // A failure shows again, and is reported, when the run's files are written.
        let prepare = |task| drop(run_of(task).map(|run| self.claim_captures(run)));
        let pairs = ReplayPairs::default();
        let keep = |task: usize, outcome: Result<Outcome, TaskError>| {
            let run = run_of(task);
            if let Ok(outcome) = &outcome
                && run.is_none_or(|run| run.again.is_some())
            {
                // A replay is the task after its run.
                pairs.add(task - usize::from(run.is_none()), &outcome.chain);
            }
            let kept = self.keep(run, outcome);
            if let (Some(told), Some(run)) = (&told, run) {
                let _ = told.add(&self.ended(run, &kept.outcome));
            }
            kept
        };
        let board = Preparing {
            bars: &bars,
            prepare: &prepare,
        };
        let mut kept = campaign(&tasks, self.jobs, &board, &keep);
        let walls = bars.finish();
        settle(&runs, &mut kept, self.elsewhere.clone());
        let (mut reports, mut behaviours) = (Vec::new(), Vec::new());
        for run in &runs {
            if let Some(first) = kept[run.first].take() {
                behaviours.push(first.behaviour);
                let second = run.again.map(|again| kept[again].take());
                let wall = walls.get(run.first).copied().unwrap_or_default();
                let replay = replayed(&first.outcome, second, pairs.take(run.first));
                reports.push(self.report(run, first, replay, wall));
            }
        }
        seeds::note_repeats(&mut reports, &behaviours);
        not_run(&mut reports, runs.len());
        Ok(reports)
    }

    /// Begins to tell of the runs while they go on.
    fn tell(&self, runs: usize) -> std::io::Result<Runs> {
        let plan = &self.selected.compiled.plan;
        let name = match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}[{variant}]", plan.name),
        };
        let about = About {
            name,
            file: self.selected.file.display().to_string(),
            runs: runs as u64,
        };
        self.places
            .claim(runs::NAME)
            .map_err(std::io::Error::other)?;
        Runs::begin(self.places.path(), &about)
    }

    /// The subfolder of a seed's files, if there are several seeds.
    fn subfolder(&self, seed: u64) -> Option<String> {
        (self.seeds.len() > 1).then(|| format!("seed-{seed}"))
    }

    /// Calls `write` with the folder of a run, which is created if necessary.
    fn in_folder<T>(&self, run: &Run, write: impl FnOnce(&Places) -> T) -> Result<T, Unwritable> {
        Ok(match self.subfolder(run.tape.seed()) {
            Some(name) => write(&self.places.subfolder(&name)?),
            None => write(self.places),
        })
    }

    /// Records the files to which a run writes its networks' traffic.
    fn claim_captures(&self, run: &Run) -> Result<(), Unwritable> {
        let mut names = capture_names(&self.selected.compiled.plan);
        self.in_folder(run, |places| {
            names.try_for_each(|name| places.claim(&name).map(drop))
        })?
    }

    /// The runs of all seeds, and for each task the run that it is, unless it runs one again.
    fn runs(&self) -> Result<(Vec<Run>, Vec<Option<usize>>), Failure> {
        let (mut runs, mut tasks) = (Vec::new(), Vec::new());
        for (index, &seed) in self.seeds.iter().enumerate() {
            let mut folder = self.places.path().to_owned();
            folder.extend(self.subfolder(seed));
            let first = tasks.len();
            tasks.push(Some(index));
            let again = self.replays.has(index).then(|| {
                tasks.push(None);
                first + 1
            });
            let run = Run {
                tape: crate::run::tape(&self.selected.compiled.plan, seed),
                folder,
                first,
                again,
            };
            // Once the run has begun, it is too late to protect a file of the user's.
            if run.folder.symlink_metadata().is_ok() {
                self.claim_captures(&run).or_exit(Exit::HostCannot)?;
            }
            runs.push(run);
        }
        Ok((runs, tasks))
    }

    /// Writes what a run did, unless it only runs another one again, and keeps what reports need.
    fn keep(&self, run: Option<&Run>, mut outcome: Result<Outcome, TaskError>) -> Kept {
        let (mut written, mut behaviour) = (Written::default(), None);
        if let Ok(outcome) = &mut outcome {
            if let Some(run) = run {
                let done = self.in_folder(run, |places| {
                    written = places.write_run(&self.selected.compiled.plan, outcome);
                    places.write_recording(self.recording(run, outcome).as_ref(), &mut written);
                });
                written.failures.extend(done.err());
                if self.seeds.len() > 1 {
                    behaviour = seeds::behaviour(&self.selected.compiled.plan, outcome);
                }
            }
            trim(outcome);
            keep_reported_links(outcome);
        }
        Kept {
            outcome,
            written,
            behaviour,
        }
    }

    /// The recording of a run that did not pass, or of any if that is asked for.
    fn recording(&self, run: &Run, outcome: &Outcome) -> Option<Recording> {
        // Another run may settle what was not reached in this one.
        let fine = |one: &Judgement| one.verdict == Verdict::Pass || one.unreached;
        let failed = outcome.end != End::Complete || !outcome.judgements.iter().all(fine);
        let whole = !matches!(outcome.end, End::Stopped(_));
        (whole && (failed || self.record)).then(|| {
            let compiled = &self.selected.compiled;
            let origin = Origin {
                file: &self.selected.file.display().to_string(),
                plan: &compiled.plan,
                origins: &compiled.origins,
                images: self.images,
                tape: &run.tape,
            };
            let mut recording = Recording::new(origin, outcome);
            (self.bundler).attach(&mut recording, self.seeds.len(), self.places.top());
            recording
        })
    }

    /// What runs the same again, and nothing else of the file.
    fn command(&self, run: &Run) -> String {
        if recompile::is_copy(self.bundler.selected) {
            return shell_line(&["chaosrun", "reproduce", &run.folder.to_string_lossy()]);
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
    fn judged(
        &self,
        run: &Run,
        outcome: &Result<Outcome, TaskError>,
        wall: WallClock,
        replay: Result<Replay, String>,
    ) -> Report {
        let compiled = &self.selected.compiled;
        let context = Context {
            scenario_file: self.selected.file.display().to_string(),
            scenario_hash: self.selected.hash.clone(),
            seed: run.tape.seed(),
            command: self.command(run),
            wall,
            replay,
        };
        match outcome {
            Ok(outcome) => report(&compiled.plan, &compiled.origins, outcome, &context),
            Err(error) => failed_to_run(&compiled.plan, &context, error),
        }
    }

    /// What is told of a run before all are over.
    fn ended(&self, run: &Run, outcome: &Result<Outcome, TaskError>) -> Ended {
        let replay = Err("other runs go on".to_owned());
        let mut report = self.judged(run, outcome, WallClock::default(), replay);
        let judgements = outcome.iter().flat_map(|outcome| &outcome.judgements);
        // Another run may yet reach it.
        for open in judgements.filter(|judgement| judgement.unreached) {
            report.properties.retain(|one| one.name != open.name);
        }
        let report = report.finish();
        let decisive = report.properties.iter();
        let mut decisive = decisive.filter(|one| one.verdict == report.verdict);
        let trouble = match report.verdict {
            Verdict::Pass => None,
            _ => decisive
                .next()
                .map(|property| (property.name.clone(), property.reason.clone()))
                .or_else(|| {
                    let error = report.errors.first()?;
                    Some(("error".to_owned(), error.message.clone()))
                }),
        };
        let folder = run
            .folder
            .file_name()
            .filter(|name| name.to_string_lossy().starts_with("seed-"));
        Ended {
            seed: run.tape.seed().to_string(),
            folder: folder.map_or(String::new(), |name| name.to_string_lossy().into_owned()),
            verdict: report.verdict,
            trouble,
        }
    }

    /// The report of a run, with its findings written.
    fn report(
        &self,
        run: &Run,
        first: Kept,
        replay: Result<Replay, String>,
        wall: WallClock,
    ) -> Report {
        let Kept {
            outcome,
            mut written,
            ..
        } = first;
        let mut own = self.judged(run, &outcome, wall, replay);
        if let Some(from) = self.from {
            let at = human_duration(from.recording.end_ns);
            let note =
                format!("the run went on from a snapshot at {at}, and was judged as a whole");
            own.notes.push(note);
        }
        let done = self.in_folder(run, |places| {
            places.write_verdicts(&own, &mut written.failures)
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
fn not_run(reports: &mut [Report], wanted: usize) {
    let missing = wanted - reports.len();
    let Some(last) = reports.last_mut().filter(|_| missing > 0) else {
        return;
    };
    let what = format!("{} of {}", missing, counted(wanted as u64, "seed", "seeds"));
    if interrupt::is_set() {
        interrupted(last, &what);
    } else {
        let note = format!("{what} were not run, because of --fail-fast");
        last.notes.push(note);
    }
}

/// Says in a report that something was not run, and that therefore nothing is passed.
pub(super) fn interrupted(report: &mut Report, what: &str) {
    report.errors.push(ToolError {
        cause: ErrorCause::Interrupted,
        code: "chaosrun::run::interrupted".to_owned(),
        message: format!("chaosrun was interrupted: {what} were not run"),
        help: None,
    });
    *report = report.clone().finish();
}

/// What running again showed. The second run is missing if none was wanted, or if it did not begin.
fn replayed(
    first: &Result<Outcome, TaskError>,
    second: Option<Option<Kept>>,
    compared: Option<Replay>,
) -> Result<Replay, String> {
    let stopped = |outcome: &Outcome| matches!(outcome.end, End::Stopped(_));
    let Some(second) = second else {
        return Err("`--replay` did not ask for this run".to_owned());
    };
    match (first, second.map(|kept| kept.outcome)) {
        (Ok(first), Some(Ok(second))) if stopped(first) || stopped(&second) => {
            Err("a run was ended before its time".to_owned())
        }
        (_, Some(Err(error))) => Err(format!("the second run failed: {error}")),
        _ => compared.ok_or_else(|| "there was no second run".to_owned()),
    }
}

/// Gives what has to happen in one of all runs the verdict that holds over all of them.
fn settle(runs: &[Run], kept: &mut [Option<Kept>], mut tally: Tally) {
    for run in runs {
        if let Some(Ok(outcome)) = kept[run.first].as_ref().map(|kept| &kept.outcome) {
            tally.add(&outcome.judgements);
        }
    }
    for run in runs {
        if let Some(Ok(outcome)) = kept[run.first].as_mut().map(|kept| &mut kept.outcome) {
            tally.settle(&mut outcome.judgements);
        }
    }
}
