//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use std::ffi::OsString;
use std::net::TcpStream;
use std::path::Path;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_compat::aliases;
use chaosrun_judge::outcome::{RunEvent, RunReport};
use chaosrun_language::plan::model::{ExploreMode, SearchGoal};
use chaosrun_language::plan::{Plan, PlanOrigins};
use chaosrun_language::scenario::LoadedFile;
use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::machine::StateHash;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::time::VirtTime;
use std::collections::BTreeSet;

use crate::campaign::report::ReportContext;
use crate::dashboard::runs::{SweepHeader, SweepProgressWriter};
use crate::debug::causes::{CauseQuery, FailureCurve};
use crate::debug::faults::RecordedFault;
use crate::debug::session::{DebugError, DebugOutput, DebugSession, StackFrame};
use crate::executor::BranchExecutor;
use crate::executor::{ClusterSpec, ExecutorError, StopCheck, TaskError};
use crate::explore::burst::CrashBurst;
use crate::explore::driver::{RoundCallback, drive_search};
use crate::explore::minimize::Minimized;
use crate::explore::reproducer::{Reproducer, ScheduledFault};
use crate::explore::search::{Corpus, Search};
use crate::explore::strategy::Strategy;
use crate::recording::{MachineEventLog, MachineSnapshot, Recording};
use crate::run::observed::ObservedState;
use crate::run::{RunEndReason, RunOutcome};

aliases! {
    mod root {
        mod defect {
            use crash_report::ActiveRunGuard as Running;
            fn happened() -> bool = crash_report::has_panicked;
            fn install(command: &[OsString], print: fn(&str), exit: fn() -> !) = crash_report::install;
        }
    }
    mod dashboard {
        use dashboard::DashboardError as ServerError;
        use dashboard::WatchedDir as Folder;
        type Server = dashboard::DashboardServer;
    }
    mod dashboard_runs {
        use dashboard::runs::SweepProgressWriter as Runs;
        type About = dashboard::runs::SweepHeader;
        type Ended = dashboard::runs::SweepEntry;
        const NAME: &str = dashboard::runs::PROGRESS_FILE;
    }
    mod debug {
        mod decisive {
            type Decisive = debug::root_cause::RootCause;
            type Kind = debug::root_cause::DecisionKindResult;
            type Part = debug::root_cause::DecisionGroup;
        }
        mod parting {
            type Parting<'a> = debug::divergence::EventDivergence;
        }
    }
    mod debug_causes {
        type Curve = debug::causes::FailureCurve;
        type Point = debug::causes::CurvePoint;
        type Question<'a> = debug::causes::CauseQuery;
        fn curve(
            spec: ClusterSpec<'_>, jobs: usize, query: CauseQuery<'_>, stop: StopCheck<'_>,
        ) -> Result<Result<FailureCurve, RunEndReason>, ExecutorError> = debug::causes::failure_curve;
    }
    mod debug_faults {
        type Happened = debug::faults::RecordedFault;
        const NAME: &str = debug::faults::SOURCE_NAME;
        fn put_in(plan: &mut Plan, at_ns: u64, fault: &str) -> Result<(), Box<LoadedFile>> =
            debug::faults::add_fault;
    }
    mod debug_session {
        use debug::session::DebugError as Refusal;
        type Answer = debug::session::DebugOutput;
        type Frame = debug::session::StackFrame;
        type Programs<'a> = debug::session::ProgramLookup;
        type Session<'a> = debug::session::DebugSession;
        fn stack_told(frames: &[StackFrame]) -> String = debug::session::format_stack;
    }
    mod filter {
        use filter::FilterPredicate as Predicate;
        use filter::SeedRangeError as SeedError;
        type Filter = filter::Filterset;
        type Seeds = filter::SeedRange;
        type Selection = filter::SelectionArgs;
        type Selector = filter::ScenarioSelector;
        type Subject = filter::FilterSubject;
    }
    mod explore {
        mod arm {
            use explore::strategy::Strategy as Arm;
            use explore::strategy::StrategyBandit as Arms;
            type Tried = explore::strategy::StrategyStats;
        }
        mod assertions {
            type Assertions = executor::AssertionCounts;
        }
        mod ground {
            pub use crate::compat::Ground;
            use executor::ExecutorError as Trouble;
            type Between<'a> = explore::driver::RoundCallback;
            type Source<'a> = executor::ClusterSpec;
            type Stop<'a> = executor::StopCheck;
        }
        mod saved {
            use explore::checkpoint::CheckpointError as SavedError;
            type Saved = explore::checkpoint::SearchCheckpoint;
            const NAME: &str = explore::checkpoint::FILE_NAME;
            fn hash_of(plan: &Plan) -> String = explore::checkpoint::plan_hash;
        }
        mod trials {
            type Trial = executor::TrialRequest;
            type Trials = executor::TrialExecutor;
            type Tried = executor::TrialBatchResult;
        }
        mod tries {
            type Tries = explore::minimize_stats::MinimizeStats;
        }
        mod written {
            type Cue = explore::reproducer::ReproducerTrigger;
            type Difference = explore::reproducer::Reproducer;
            type Step = explore::reproducer::ScheduledFault;
            fn scenario(
                name: &str, comment: &str, plan: &Plan, original: &Path, dir: &Path, reproducer: &Reproducer,
            ) -> String = explore::reproducer::scenario_text;
        }
    }
    mod explore_burst {
        type Burst = explore::burst::CrashBurst;
    }
    mod explore_minimize {
        use explore::minimize::BatchOutcome as First;
        type Shows<'a, E> = explore::minimize::CandidateTester;
        type Smallest = explore::minimize::Minimized;
    }
    mod explore_search {
        type Branch = explore::search::PlannedBranch;
        type Found = explore::search::PropertyViolations;
        type Gaps = explore::search::InconclusiveBranches;
        type Round = explore::search::RoundStats;
        type Settings = explore::search::SearchSettings;
        type Shown = executor::BranchSummary;
    }
    mod explore_tree {
        type MomentId = explore::tree::TreeNodeId;
        type Place = explore::tree::TreeNode;
        type Tree = explore::tree::SearchTree;
    }
    mod recording {
        use recording::MachineSnapshotError as KeptError;
        use recording::RecordingFileError as FileError;
        use recording::ReproductionResult as Reproduced;
        type Course = recording::MachineEventLog;
        type Hardware = recording::MachineSpec;
        type Image = recording::ImageDigest;
        type KeptMachine = recording::MachineSnapshot;
        type Link = recording::HashChainLink;
        type Origin<'a> = recording::RunInputs;
        type Snapshot = recording::SnapshotFile;
    }
    mod run {
        mod report {
            type Context = campaign::report::ReportContext;
            fn failed_to_run(plan: &Plan, context: &ReportContext, error: &TaskError) -> RunReport =
                campaign::report::error_report;
            fn report(
                plan: &Plan, origins: &PlanOrigins, outcome: &RunOutcome, context: &ReportContext,
            ) -> RunReport = campaign::report::build_report;
            fn trim(outcome: &mut RunOutcome) = campaign::report::trim_outcome;
        }
    }
}

aliases! {
    impl Corpus {
        fn ways(&self) -> usize = edge_count;
        fn furthest(&self) -> impl Iterator<Item = (&SearchGoal, Option<i64>)> = goal_progress;
        fn news_per_mille(&self) -> u64 = novelty_per_mille;
    }
    impl CrashBurst {
        fn of(faults: &[ScheduledFault], at_ns: u64) -> Option<Self> = before_failure;
        fn among(self, events: &[RunEvent], ready_ns: u64) -> Self = with_events;
    }
    impl Minimized {
        fn kinds(&self) -> BTreeSet<String> = fault_kinds;
    }
    impl ScheduledFault {
        fn of(outcome: &RunOutcome) -> Vec<Self> = from_outcome;
    }
    impl Strategy {
        fn of(mode: ExploreMode, plan: &Plan) -> Vec<Self> = for_mode;
    }
    impl DebugSession<'_> {
        fn gdb(
            &mut self, node: &str, has_program: bool, base: Option<u64>, connection: TcpStream,
        ) -> Result<(), DebugError> = serve_gdb;
        fn base(&mut self, node: &str, program: &[u8]) -> Result<Option<u64>, DebugError> = load_address;
    }
    impl<'a> DebugSession<'a> {
        fn trouble(&self) -> String = failing_node;
        fn say(&mut self, line: &str) -> Result<Option<DebugOutput>, DebugError> = execute_line;
        fn go(&mut self, to_ns: u64) -> Result<(), DebugError> = seek_to;
        fn here(&self) -> DebugOutput = position;
    }
    impl MachineEventLog {
        fn says(&mut self, by: VirtTime, output: &[u8]) = push_console;
    }
    impl MachineSnapshot {
        fn is_one(path: &Path) -> std::io::Result<bool> = has_magic;
    }
    impl RecordedFault {
        fn leave_out(&self, tape: &mut Tape) = suppress;
    }
    impl Recording {
        fn other_image(&self, images: &[NodeImage]) -> Option<String> = image_mismatch;
        fn follows(&self, chain: &[StateHash]) -> Result<usize, u64> = matching_prefix;
    }
    impl SweepProgressWriter {
        fn begin(dir: &Path, header: &SweepHeader) -> std::io::Result<Self> = create;
    }
}

/// A [`BranchExecutor`] together with the loop that drives a search on it.
// Only its alias is hidden: rustdoc omits the auto traits of a hidden type, which fails semver checks.
#[deprecated(note = "use `executor::BranchExecutor` and `explore::driver::drive_search`")]
pub struct Ground<'a> {
    executor: BranchExecutor<'a>,
    cache_misses: u64,
    pub span_ns: (u64, u64),
    pub sights: ObservedState,
    pub coverage: Vec<EdgeHit>,
}

const _: () = {
    const fn has_released_auto_traits<T: Send + Unpin>() {}
    has_released_auto_traits::<Ground<'static>>();
};

impl<'a> Ground<'a> {
    pub fn new(
        source: ClusterSpec<'a>,
        jobs: usize,
        memory: u64,
        stop: StopCheck<'_>,
    ) -> Result<Result<Self, RunEndReason>, ExecutorError> {
        Ok(
            BranchExecutor::new(source, jobs, memory, stop)?.map(|executor| {
                let root = executor.root().clone();
                Self {
                    executor,
                    cache_misses: 0,
                    span_ns: (root.ready_ns, root.end_ns),
                    sights: root.observed,
                    coverage: root.coverage,
                }
            }),
        )
    }

    #[must_use]
    pub const fn derived(&self) -> u64 {
        self.cache_misses
    }

    pub fn search(
        &mut self,
        search: &mut Search,
        between: RoundCallback<'_>,
        stop: StopCheck<'_>,
    ) -> Result<String, TaskError> {
        let ended = drive_search(search, &mut self.executor, between, stop);
        self.cache_misses = self.executor.cache_misses();
        ended
    }
}
