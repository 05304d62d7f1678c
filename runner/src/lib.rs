//! Deterministic simulation testing of whole clusters of Linux machines.
//!
//! chaosrun compiles a scenario into a plan, boots its nodes on a deterministic x86-64 VMM, injects faults,
//! checks properties, and writes reports and recordings. This crate is the library behind the `chaosrun`
//! command.
//!
//! # Example
//!
//! Running a scenario boots Linux guests, and downloads a kernel on first use:
//!
//! ```no_run
//! use chaosrun::campaign::{Campaign, CampaignEvent, CampaignOptions, RunOptions, SeedChoice};
//!
//! let campaign = Campaign::new(CampaignOptions::default()).with_observer(|event| {
//!     if let CampaignEvent::RunFinished { run, .. } = event {
//!         eprintln!("run {run} finished");
//!     }
//! });
//! let scenarios = campaign.load(&["cluster.kdl"])?;
//!
//! let mut options = RunOptions::default();
//! options.seeds = SeedChoice::Many("1..20".parse()?);
//! let results = campaign.run(&scenarios, &options)?;
//! assert!(results.passed(), "see {}", results.dirs[0].display());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Errors have a class, and a stable code that `chaosrun explain` describes:
//!
//! ```
//! use chaosrun::campaign::{Campaign, CampaignOptions, ErrorClass, RunOptions};
//!
//! let campaign = Campaign::new(CampaignOptions::default());
//! let error = campaign.run(&[], &RunOptions::default()).unwrap_err();
//! assert_eq!(error.class(), ErrorClass::NothingSelected);
//! ```
//!
//! # Entry points
//!
//! | module | purpose |
//! |---|---|
//! | [`campaign`] | **Start here.** Loads scenarios, and runs sweeps and searches. |
//! | [`property`] | Custom checkers. |
//! | [`allocator`] | The global allocator of the `chaosrun` binary. Other programs may install it. |
//! | [`cli`] | The whole command line, for a program that adds checkers to it. |
//!
//! The other modules hold the types in their signatures. A program that follows the manual keeps working
//! in later releases. Members that the manual does not show can change.

mod boot;
pub mod campaign;
pub mod cli;
mod crash_test;
mod dashboard;
#[cfg(feature = "testing")]
pub mod debug;
#[cfg(not(feature = "testing"))]
mod debug;
mod doctor;
pub mod explore;
mod export;
pub mod filter;
mod input_dir;
#[cfg(feature = "testing")]
pub mod recording;
#[cfg(not(feature = "testing"))]
mod recording;
mod starter;
mod wrap;

/// A global allocator that survives a failed allocation long enough to report it.
pub mod allocator {
    pub use chaosrun_simulator::allocator::ReserveAllocator;
}

/// The progress display of downloads and builds.
pub mod artifact {
    pub use chaosrun_artifact::ArtifactProgress;
}

/// The error of a run that has no outcome.
pub mod executor {
    pub use chaosrun_simulator::executor::TaskError;
}

/// Reports and verdicts: the contents of `report.json`.
pub mod outcome {
    pub use chaosrun_outcome::outcome::{
        EvaluationCounts, Evidence, ExplorationSummary, FileLocation, Finding, FindingKind,
        PropertyKind, PropertyOrigin, PropertyResult, ReportDocument, ReportExitStatus, RunInfo,
        RunReport, TimelinePoint, ToolError, Verdict,
    };
}

/// Compiled scenarios, and the settings of a search.
pub mod plan {
    pub use chaosrun_language::plan::Plan;

    /// The values of [`SearchOptions`](crate::campaign::SearchOptions).
    pub mod model {
        pub use chaosrun_language::plan::model::{CoverageSource, ExploreMode, SearchTechnique};
    }
}

/// Custom checkers: implement [`Checker`](property::checker::Checker) or
/// [`HistoryAnalysis`](property::analysis::HistoryAnalysis), and call [`property::register_checker`].
pub mod property {
    pub use chaosrun_checkers::property::{
        CheckResult, Observation, ObservationKind, RunEnd, RunEndKind, analysis, checker,
        observation, register_checker,
    };

    /// The operations of a history.
    pub mod history {
        pub use chaosrun_checkers::property::history::{
            ClientOperation, OperationOutcome, StepTime,
        };
    }

    /// The arguments and results of operations.
    pub mod json {
        pub use chaosrun_checkers::property::json::ExactJson;
    }
}

/// The progress and the outcome of a run.
pub mod run {
    pub use chaosrun_simulator::run::{RunOutcome, RunProgress};
}
