//! `chaosrun reproduce FILE` and `chaosrun info FILE`: what is done with recordings.

use std::collections::BTreeSet;
use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::edits::warn_about_edits;
use super::progress::Bars;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, OrExit, cores, current, interrupt, print};
use crate::outcome::model::Verdict;
use crate::outcome::text::{self, short_line};
use crate::outcome::time::{counted, human_duration};
use crate::recording::{self, Recording, RecordingFileError, ReproductionResult};
use crate::run::batch::{BatchObserver, RunTask, TaskError, run_batch};
use crate::run::{RunEndReason, RunOutcome, RunProgress};

/// The name of a recording in the folder of a run's reports.
pub(super) const RECORDING_FILE: &str = "recording.crr";

/// Run a recording again, and compare what comes of it.
#[derive(Debug, clap::Args)]
pub(super) struct ReproduceArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Run the recorded faults against today's programs and scenario instead, to check a fix. FILE is the
    /// scenario, if it is no longer where it was. The exit code is that of a run.
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    current: Option<Option<PathBuf>>,
}

/// Show what is in a recording.
#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// A recording, or the folder of a run that has one.
    recording: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// Print the scenario as it was written, with the files that it includes.
    #[arg(long, conflicts_with = "json")]
    scenario: bool,
    /// Print its last events, as in `events.jsonl`, without running anything; `chaosrun replay` shows all.
    #[arg(long, conflicts_with_all = ["json", "scenario"])]
    events: bool,
}

/// A recording can't be run again, or gives something else.
#[derive(Debug, Error, Diagnostic)]
enum ReproduceError {
    /// It is not one.
    #[error("`{}` is no recording that can be run again", path.display())]
    #[diagnostic(
        code(chaosrun::recording::unusable),
        help(
            "a run that fails leaves `recording.crr` in its folder, and `--record` makes every run do so"
        )
    )]
    Unusable {
        /// The file.
        path: PathBuf,
        /// Why.
        source: RecordingFileError,
    },
    /// It is the folder of a search, or of several runs.
    #[error("`{}` has no recording of its own", folder.display())]
    #[diagnostic(code(chaosrun::recording::elsewhere), help("`{}` has one{others}", first.display()))]
    Elsewhere {
        /// The folder.
        folder: PathBuf,
        /// The first one in it that has a recording.
        first: PathBuf,
        /// The end of the sentence, if there are more.
        others: String,
    },
    /// The run failed.
    #[error("`{scenario}` could not be run")]
    #[diagnostic(code(chaosrun::recording::failed))]
    Failed {
        /// The scenario.
        scenario: String,
        /// Why.
        source: TaskError,
    },
    /// The run is another one.
    #[error("the run is not the recorded one from {} on", human_duration(*time_ns))]
    #[diagnostic(
        code(chaosrun::recording::diverged),
        help("it was recorded by chaosrun {version}; this is a bug in chaosrun, please report it")
    )]
    Diverged {
        /// When that was seen.
        time_ns: u64,
        /// Who recorded it.
        version: String,
    },
    /// The run is another one, under a machine model that is still changing.
    #[error("machine model {model} has changed since chaosrun {version} recorded this run")]
    #[diagnostic(
        code(chaosrun::recording::other_build),
        help(
            "the model is unreleased, so only that build replays the run; `chaosrun reproduce --current` \
             runs its faults with this one"
        )
    )]
    OtherBuild {
        /// The model.
        model: u32,
        /// Who recorded it.
        version: String,
    },
}

/// The error for a run that differs from its recording from `time_ns` on.
fn diverged(recording: &Recording, time_ns: u64) -> Failure {
    let (version, model) = (short_line(&recording.recorded_by()), recording.plan.model);
    match recording.model_may_differ() {
        true => Failure::new(
            Exit::HostCannot,
            ReproduceError::OtherBuild { model, version },
        ),
        false => Failure::new(
            Exit::Nondeterminism,
            ReproduceError::Diverged { time_ns, version },
        ),
    }
}

/// The folder `name` for results about a recording, or about the folder that has one.
pub(super) fn beside(recording: &Path, name: &str) -> PathBuf {
    match recording.is_dir() {
        true => recording.join(name),
        false => recording.with_extension("").join(name),
    }
}

/// Reads a recording, or the one in a folder.
pub(super) fn read(path: &Path) -> Result<Recording, Failure> {
    let path = match path.is_dir() {
        true => recording_in(path).or_exit(Exit::Usage)?,
        false => path.to_owned(),
    };
    recording::read(&path)
        .map_err(|source| ReproduceError::Unusable { path, source })
        .or_exit(Exit::Usage)
}

/// Where a folder has its recording, unless only its findings or its seeds have any.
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
        folder: dir.to_owned(),
        first,
        others: match found.len() {
            0 => String::new(),
            more => format!(", and {more} more"),
        },
    })
}

impl ReproduceArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        if let Some(file) = self.current {
            return current::run(&self.recorded, file);
        }
        let opened = self.recorded.open()?;
        warn_about_edits(&opened.recording.folder, &opened.recording.texts);
        let (recording, outcome) = (&opened.recording, opened.replay(None)?);
        if let RunEndReason::Stopped(why) = &outcome.end {
            print(&format!(
                "{}: ended before its time: {why}\n",
                run_label(recording)
            ));
            return Ok(Exit::Inconclusive);
        }
        compared(recording, &outcome)
    }
}

/// Runs one run, with as many threads as there are cores or as are given.
///
/// # Errors
/// It failed.
pub(super) fn run_one(
    task: RunTask<'_>,
    jobs: Option<NonZeroUsize>,
) -> Result<RunOutcome, Failure> {
    run_until(task, jobs, None)
}

/// Shows how far a run has come, and ends it at a moment.
struct Until {
    bars: Bars,
    until_ns: u64,
}

impl BatchObserver for Until {
    fn begin(&self, task: usize) {
        self.bars.begin(task);
    }

    fn progress(&self, task: usize, progress: RunProgress) -> Option<String> {
        let over = progress.now_ns >= self.until_ns;
        let over = over.then(|| "it has come as far as was asked for".to_owned());
        over.or_else(|| self.bars.progress(task, progress))
    }

    fn end(&self, task: usize, outcome: &Result<RunOutcome, TaskError>) -> bool {
        self.bars.end(task, outcome)
    }
}

/// As [`run_one`], and ends it at a moment if there is one, in nanoseconds of virtual time since power-on.
///
/// # Errors
/// It failed.
pub(super) fn run_until(
    task: RunTask<'_>,
    jobs: Option<NonZeroUsize>,
    until_ns: Option<u64>,
) -> Result<RunOutcome, Failure> {
    let tasks = [task];
    let board = Until {
        bars: Bars::new(task.plan, &tasks, true, interrupt::watch()),
        until_ns: until_ns.unwrap_or(u64::MAX),
    };
    let mut outcomes = run_batch(&tasks, cores(jobs), &board, &|_, outcome| outcome);
    drop(board.bars.finish());
    let outcome = outcomes.pop().flatten();
    let outcome = outcome.expect("a campaign of one run begins it");
    outcome.map_err(|source| {
        let exit = Exit::of(&source);
        let scenario = task.plan.name.clone();
        Failure::new(exit, ReproduceError::Failed { scenario, source })
    })
}

/// How far a run of a recording is the recorded one, in words, if it is as far as it goes.
///
/// # Errors
/// It is another run.
pub(super) fn check_prefix(recording: &Recording, outcome: &RunOutcome) -> Result<String, Failure> {
    match recording.matching_prefix(&outcome.chain) {
        Ok(equal) => {
            let hashes = counted(equal as u64, "state hash", "state hashes");
            let until = human_duration(outcome.end_ns);
            Ok(format!("the recorded run up to {until}, {hashes} equal"))
        }
        Err(time_ns) => Err(diverged(recording, time_ns)),
    }
}

/// What a run of a recording came to, compared with what was recorded.
fn compared(recording: &Recording, outcome: &RunOutcome) -> Result<Exit, Failure> {
    if let ReproductionResult::Differs { time_ns } = recording.compare(&outcome.chain) {
        return Err(diverged(recording, time_ns));
    }
    let hashes = counted(recording.chain.len() as u64, "state hash", "state hashes");
    let same = format!("{}: the recorded run, {hashes} equal", run_label(recording));
    let now = |name: &str| {
        let judged = outcome.judgements.iter().find(|j| j.name == name);
        judged.map(|j| j.verdict)
    };
    let changed: Vec<&str> = recording
        .verdicts
        .iter()
        .filter(|(name, verdict)| now(name) != Some(**verdict))
        .map(|(name, _)| name.as_str())
        .collect();
    if !changed.is_empty() {
        print(&format!(
            "{same}, and judged differently: {}\n",
            short_line(&changed.join(", "))
        ));
        return Ok(Exit::Inconclusive);
    }
    let failed: Vec<&str> = recording.failed().collect();
    let verdict = match failed.is_empty() {
        true => "nothing fails, as recorded".to_owned(),
        false => format!(
            "fails as recorded: {}",
            text::line(&failed.join(", "), usize::MAX)
        ),
    };
    print(&format!("{same}; {verdict}\n"));
    Ok(Exit::Passed)
}

/// Which run it is.
pub(super) fn run_label(recording: &Recording) -> String {
    format!(
        "{} seed {}",
        short_line(&recording.plan.name),
        recording.tape.seed()
    )
}

impl InfoArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let recording = read(&self.recording)?;
        if self.json {
            let json = serde_json::to_string_pretty(&recording).unwrap_or_default();
            print(&(json + "\n"));
            return Ok(Exit::Passed);
        }
        if self.scenario {
            for (name, written) in &recording.texts {
                print(&format!("==> {} <==\n", short_line(name)));
                // It may be anybody's, and goes to a terminal.
                let lines = written
                    .lines()
                    .map(|line| text::line(line, usize::MAX) + "\n");
                print(&lines.collect::<String>());
            }
            return Ok(Exit::Passed);
        }
        if self.events {
            let lines = recording
                .events
                .iter()
                .map(|event| text::line(event, usize::MAX) + "\n");
            print(&lines.collect::<String>());
            return Ok(Exit::Passed);
        }
        print_facts(&recording, "length");
        print(&format!("{:<13} {}\n", "verdicts", verdicts(&recording)));
        for failed in recording.failed() {
            print(&format!("{:<13} {}\n", "fails", short_line(failed)));
        }
        Ok(Exit::Passed)
    }
}

/// Prints what was run and how far. `length` is what that is called.
pub(super) fn print_facts(recording: &Recording, length: &str) {
    let last = recording.chain.last().map_or(0, |link| link.chain);
    let lines = [
        ("run", run_label(recording)),
        ("file", text::line(&recording.file, usize::MAX)),
        ("plan", recording.plan.hash()),
        ("chaosrun", short_line(&recording.recorded_by())),
        ("model", recording.plan.model.to_string()),
        (length, human_duration(recording.end_ns)),
        ("instructions", recording.instructions.to_string()),
        (
            "state hash",
            format!("{last:032x}, the last of {}", recording.chain.len()),
        ),
        ("overrides", recording.tape.overrides().count().to_string()),
        ("contents", contents(recording)),
    ];
    for (what, value) in lines {
        print(&format!("{what:<13} {value}\n"));
    }
    for image in &recording.images {
        let (kernel, initrd) = (short_hash(&image.kernel), short_hash(&image.initrd));
        print(&format!(
            "{:<13} {}: kernel {kernel}, initial RAM disk {initrd}\n",
            "node",
            short_line(&image.node)
        ));
    }
}

/// What a recording has of what its nodes booted.
fn contents(recording: &Recording) -> String {
    let kib = recording.embedded_bytes().div_ceil(1024);
    let named: Vec<String> = (recording.references().iter())
        .map(|packages| short_line(&packages.to_string()))
        .collect();
    match (kib, named.is_empty()) {
        _ if recording.lacks_payload() => {
            "in the `recorded-objects` of its run, not here".to_owned()
        }
        (0, _) => "hashes only; it needs the project as it was".to_owned(),
        (_, true) => format!("{kib} KiB, complete"),
        (_, false) => format!(
            "{kib} KiB, and by reference Debian's {}",
            named.join(" and ")
        ),
    }
}

fn verdicts(recording: &Recording) -> String {
    let count = |verdict: Verdict| {
        let all = recording.verdicts.values();
        all.filter(|other| **other == verdict).count()
    };
    format!(
        "{} passed, {} failed, {} inconclusive",
        count(Verdict::Pass),
        count(Verdict::Fail),
        count(Verdict::Inconclusive)
    )
}

/// The beginning of a hash.
fn short_hash(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}
