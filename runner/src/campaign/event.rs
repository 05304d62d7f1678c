//! The progress events that a campaign sends to its observer.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chaosrun_language::plan::Plan;
use chaosrun_simulator::executor::TaskError;
use chaosrun_simulator::run::{RunOutcome, RunProgress};

use super::check::CheckedFile;
use super::search_event::SearchEvent;

/// A progress event. Events of concurrent runs arrive from several threads.
///
/// Text in events can come from guests, scenarios and recordings. Escape it before it goes to a terminal.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum CampaignEvent<'a> {
    /// A scenario file was compiled. It may have errors or warnings.
    Checked(&'a CheckedFile),
    /// Artifacts are about to be looked up, downloaded or built. This phase cannot be cancelled. May repeat.
    Preparing,
    /// The images of all scenarios of a sweep or search are built. No guest has run yet.
    #[non_exhaustive]
    Prepared {
        /// The output directory of each scenario.
        dirs: &'a [PathBuf],
    },
    /// Simulation is about to start, and polls the cancellation flag. May repeat.
    Running,
    /// A warning or hint for the user, as one line of text.
    Note(&'a str),
    /// A scenario's sweep or search starts. Its output directory exists.
    #[non_exhaustive]
    ScenarioStarted {
        /// The scenario's plan.
        plan: &'a Plan,
        /// The output directory.
        dir: &'a Path,
        /// The seeds to run.
        seeds: &'a [u64],
        /// Whether the scenario is searched instead of swept.
        is_search: bool,
    },
    /// A batch of runs starts. Until [`BatchFinished`](Self::BatchFinished), `run` is an index into `seeds`.
    #[non_exhaustive]
    BatchStarted {
        /// The plan that the runs execute.
        plan: &'a Plan,
        /// The seed of each run. A seed that occurs again is a repeat that checks determinism.
        seeds: &'a [u64],
    },
    /// A run starts. A run that ran out of memory may start again.
    #[non_exhaustive]
    RunStarted {
        /// The run's index in the batch.
        run: usize,
    },
    /// A run has advanced. Sent at most ten times a second for each run.
    #[non_exhaustive]
    RunAdvanced {
        /// The run's index in the batch.
        run: usize,
        /// Its virtual time and instruction count.
        progress: RunProgress,
        /// Host time since it started.
        elapsed: Duration,
        /// Its virtual time and the nodes that are not ready, as text. Empty once all are ready.
        start_status: &'a str,
    },
    /// A node has written a line to its console, in the first run of a batch or in the start-up of a search.
    #[non_exhaustive]
    Console {
        /// The node's name.
        node: &'a str,
        /// The line, without its end.
        line: &'a str,
    },
    /// A run has ended. Verdicts of `sometimes` properties are provisional until all seeds have run.
    #[non_exhaustive]
    RunFinished {
        /// The run's index in the batch.
        run: usize,
        /// Its outcome, or why it has none.
        outcome: &'a Result<RunOutcome, TaskError>,
    },
    /// Every run of the batch has ended or was skipped.
    BatchFinished,
    /// A search or the minimizer has made progress.
    Search(SearchEvent<'a>),
    /// `chaosrun check-determinism` is about to compare a run with the first one.
    #[non_exhaustive]
    Comparing {
        /// The scenario's plan.
        plan: &'a Plan,
        /// The run's number, from 1.
        number: usize,
        /// Its outcome.
        outcome: &'a RunOutcome,
    },
}
