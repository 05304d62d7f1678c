//! The progress events of searches and of the minimizer.

use std::path::Path;

use chaosrun_language::plan::Plan;

use crate::explore::search::Search;

/// A progress event of a search or a minimization. Events are emitted on the thread that called the
/// campaign.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum SearchEvent<'a> {
    /// The cluster is ready, and the search starts or resumes.
    Started {
        /// The plan that is searched.
        plan: &'a Plan,
        /// The maximum number of rounds, including those before a resumption.
        max_rounds: u64,
        /// The state of the search.
        search: &'a Search,
    },
    /// The search is between two rounds, or before its first. With islands, this follows every job.
    Round {
        /// The state of the search.
        search: &'a Search,
    },
    /// A branch has ended within a round.
    Branch {
        /// The state of the search.
        search: &'a Search,
    },
    /// A property failed, and the unminimized finding has been written.
    Found {
        /// The name of the property.
        property: &'a str,
        /// The round in which it first failed, counted from one.
        round: u64,
        /// The finding's directory.
        dir: &'a Path,
    },
    /// The search has stopped. Its findings are minimized and reported next.
    Finished {
        /// The final state of the search.
        search: &'a Search,
        /// Why it stopped.
        reason: &'a str,
    },
    /// The minimizer starts to remove faults from a finding.
    MinimizeStarted {
        /// The name of the failed property.
        property: &'a str,
    },
    /// The minimizer starts a batch of runs.
    MinimizeProgress {
        /// The number of faults in the batch's first candidate.
        faults: usize,
        /// The number of candidates submitted before this batch.
        runs: usize,
    },
    /// The minimizer has finished with the finding, or has given up.
    MinimizeFinished,
    /// A step without progress of its own begins, or the last such step has ended.
    Waiting {
        /// What is awaited, such as `starting 3 nodes`. `None` ends the wait.
        step: Option<&'a str>,
    },
    /// How far the step has come that [`Self::Waiting`] or [`Self::MinimizeStarted`] has begun.
    #[non_exhaustive]
    StepStatus {
        /// Words for the user, such as `down to 3 faults`.
        text: &'a str,
    },
    /// Precedes [`Self::Started`].
    #[non_exhaustive]
    TimeLimit {
        /// The wall time that the search may take from now on.
        left: std::time::Duration,
        /// The same for the CPU time of this process, if that has a budget.
        cpu_left: Option<std::time::Duration>,
    },
}
