//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_judge::outcome::RunEvent;
use chaosrun_judge::property::CheckResult;
use chaosrun_judge::property::observation::InitObservation;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::{ExploreMode, SearchGoal};
use chaosrun_protocol::control::TestCommands;
use chaosrun_vmm::engine::EdgeHit;
use chaosrun_vmm::machine::{BreakpointHit, BreakpointSet, Machine, StateHash};
use chaosrun_vmm::tape::{StreamState, Tape};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{InFlightInfo, World, WorldError};

use crate::crash_report::ActiveRunGuard;
use crate::dashboard::runs::{SweepHeader, SweepProgressWriter};
use crate::debug::faults::RecordedFault;
use crate::debug::session::{DebugError, DebugOutput, DebugSession};
use crate::executor::{
    AssertionCounts, BranchExecutor, ClusterSpec, ExecutorError, StopCheck, TaskError,
};
use crate::explore::burst::CrashBurst;
use crate::explore::driver::{RoundCallback, drive_search};
use crate::explore::minimize::Minimized;
use crate::explore::reproducer::ScheduledFault;
use crate::explore::search::{Corpus, Search};
use crate::explore::strategy::Strategy;
use crate::recording::{MachineEventLog, MachineSnapshot, Recording};
use crate::replay::ReplayTimeline;
use crate::replay::compare::MachineRunDifference;
use crate::run::injector::FaultInjector;
use crate::run::observed::ObservedState;
use crate::run::{
    BranchOutcome, BranchRunner, BranchSnapshot, RandomDecision, ReadySnapshot, RunEndReason,
    RunError, RunObserver, RunOutcome,
};

pub(crate) mod root {
    #[deprecated]
    pub mod defect {
        #[deprecated(note = "use `crash_report::ActiveRunGuard`")]
        pub use crate::crash_report::ActiveRunGuard as Running;

        #[deprecated(note = "use `crash_report::has_panicked`")]
        pub fn happened() -> bool {
            crate::crash_report::has_panicked()
        }

        #[deprecated(note = "use `crash_report::install`")]
        pub fn install(command: &[std::ffi::OsString], print: fn(&str), exit: fn() -> !) {
            crate::crash_report::install(command, print, exit);
        }
    }
}

pub(crate) mod dashboard {
    #[deprecated(note = "use `dashboard::DashboardError`")]
    pub use crate::dashboard::DashboardError as ServerError;
    #[deprecated(note = "use `dashboard::WatchedDir`")]
    pub use crate::dashboard::WatchedDir as Folder;

    #[deprecated(note = "use `dashboard::DashboardServer`")]
    pub type Server = crate::dashboard::DashboardServer;
}

pub(crate) mod dashboard_runs {
    #[deprecated(note = "use `dashboard::runs::SweepProgressWriter`")]
    pub use crate::dashboard::runs::SweepProgressWriter as Runs;

    #[deprecated(note = "use `dashboard::runs::SweepHeader`")]
    pub type About = crate::dashboard::runs::SweepHeader;
    #[deprecated(note = "use `dashboard::runs::SweepEntry`")]
    pub type Ended = crate::dashboard::runs::SweepEntry;

    #[deprecated(note = "use `dashboard::runs::PROGRESS_FILE`")]
    pub const NAME: &str = crate::dashboard::runs::PROGRESS_FILE;
}

pub(crate) mod debug {
    #[deprecated]
    pub mod decisive {
        #[deprecated(note = "use `debug::root_cause::RootCause`")]
        pub type Decisive = crate::debug::root_cause::RootCause;
        #[deprecated(note = "use `debug::root_cause::DecisionKindResult`")]
        pub type Kind = crate::debug::root_cause::DecisionKindResult;
        #[deprecated(note = "use `debug::root_cause::DecisionGroup`")]
        pub type Part = crate::debug::root_cause::DecisionGroup;
    }

    #[deprecated]
    pub mod parting {
        #[deprecated(note = "use `debug::divergence::EventDivergence`")]
        pub type Parting<'a> = crate::debug::divergence::EventDivergence<'a>;
    }
}

pub(crate) mod debug_causes {
    #[deprecated(note = "use `debug::causes::FailureCurve`")]
    pub type Curve = crate::debug::causes::FailureCurve;
    #[deprecated(note = "use `debug::causes::CurvePoint`")]
    pub type Point = crate::debug::causes::CurvePoint;
    #[deprecated(note = "use `debug::causes::CauseQuery`")]
    pub type Question<'a> = crate::debug::causes::CauseQuery<'a>;

    #[deprecated(note = "use `debug::causes::failure_curve`")]
    pub fn curve(
        spec: crate::executor::ClusterSpec<'_>,
        jobs: usize,
        query: crate::debug::causes::CauseQuery<'_>,
        stop: crate::executor::StopCheck<'_>,
    ) -> Result<
        Result<crate::debug::causes::FailureCurve, crate::run::RunEndReason>,
        crate::executor::ExecutorError,
    > {
        crate::debug::causes::failure_curve(spec, jobs, query, stop)
    }
}

pub(crate) mod debug_faults {
    #[deprecated(note = "use `debug::faults::RecordedFault`")]
    pub type Happened = crate::debug::faults::RecordedFault;

    #[deprecated(note = "use `debug::faults::SOURCE_NAME`")]
    pub const NAME: &str = crate::debug::faults::SOURCE_NAME;

    #[deprecated(note = "use `debug::faults::add_fault`")]
    pub fn put_in(
        plan: &mut chaosrun_language::plan::Plan,
        at_ns: u64,
        fault: &str,
    ) -> Result<(), Box<chaosrun_language::scenario::LoadedFile>> {
        crate::debug::faults::add_fault(plan, at_ns, fault)
    }
}

pub(crate) mod debug_session {
    #[deprecated(note = "use `debug::session::DebugError`")]
    pub use crate::debug::session::DebugError as Refusal;

    #[deprecated(note = "use `debug::session::DebugOutput`")]
    pub type Answer = crate::debug::session::DebugOutput;
    #[deprecated(note = "use `debug::session::StackFrame`")]
    pub type Frame = crate::debug::session::StackFrame;
    #[deprecated(note = "use `debug::session::ProgramLookup`")]
    pub type Programs<'a> = crate::debug::session::ProgramLookup<'a>;
    #[deprecated(note = "use `debug::session::DebugSession`")]
    pub type Session<'a> = crate::debug::session::DebugSession<'a>;

    #[deprecated(note = "use `debug::session::format_stack`")]
    pub fn stack_told(frames: &[crate::debug::session::StackFrame]) -> String {
        crate::debug::session::format_stack(frames)
    }
}

pub(crate) mod explore {
    #[deprecated]
    pub mod arm {
        #[deprecated(note = "use `explore::strategy::Strategy`")]
        pub use crate::explore::strategy::Strategy as Arm;
        #[deprecated(note = "use `explore::strategy::StrategyBandit`")]
        pub use crate::explore::strategy::StrategyBandit as Arms;

        #[deprecated(note = "use `explore::strategy::StrategyStats`")]
        pub type Tried = crate::explore::strategy::StrategyStats;
    }

    #[deprecated]
    pub mod assertions {
        #[deprecated(note = "use `executor::AssertionCounts`")]
        pub type Assertions = crate::executor::AssertionCounts;
    }

    #[deprecated]
    pub mod ground {
        pub use crate::compat::Ground;
        #[deprecated(note = "use `executor::ExecutorError`")]
        pub use crate::executor::ExecutorError as Trouble;

        #[deprecated(note = "use `explore::driver::RoundCallback`")]
        pub type Between<'a> = crate::explore::driver::RoundCallback<'a>;
        #[deprecated(note = "use `executor::ClusterSpec`")]
        pub type Source<'a> = crate::executor::ClusterSpec<'a>;
        #[deprecated(note = "use `executor::StopCheck`")]
        pub type Stop<'a> = crate::executor::StopCheck<'a>;
    }

    #[deprecated]
    pub mod saved {
        #[deprecated(note = "use `explore::checkpoint::CheckpointError`")]
        pub use crate::explore::checkpoint::CheckpointError as SavedError;

        #[deprecated(note = "use `explore::checkpoint::SearchCheckpoint`")]
        pub type Saved = crate::explore::checkpoint::SearchCheckpoint;

        #[deprecated(note = "use `explore::checkpoint::FILE_NAME`")]
        pub const NAME: &str = crate::explore::checkpoint::FILE_NAME;

        #[deprecated(note = "use `explore::checkpoint::plan_hash`")]
        pub fn hash_of(plan: &chaosrun_language::plan::Plan) -> String {
            crate::explore::checkpoint::plan_hash(plan)
        }
    }

    #[deprecated]
    pub mod trials {
        #[deprecated(note = "use `executor::TrialRequest`")]
        pub type Trial = crate::executor::TrialRequest;
        #[deprecated(note = "use `executor::TrialExecutor`")]
        pub type Trials = crate::executor::TrialExecutor;
        #[deprecated(note = "use `executor::TrialBatchResult`")]
        pub type Tried = crate::executor::TrialBatchResult;
    }

    #[deprecated]
    pub mod tries {
        #[deprecated(note = "use `explore::minimize_stats::MinimizeStats`")]
        pub type Tries = crate::explore::minimize_stats::MinimizeStats;
    }

    #[deprecated]
    pub mod written {
        #[deprecated(note = "use `explore::reproducer::ReproducerTrigger`")]
        pub type Cue = crate::explore::reproducer::ReproducerTrigger;
        #[deprecated(note = "use `explore::reproducer::Reproducer`")]
        pub type Difference = crate::explore::reproducer::Reproducer;
        #[deprecated(note = "use `explore::reproducer::ScheduledFault`")]
        pub type Step = crate::explore::reproducer::ScheduledFault;

        #[deprecated(note = "use `explore::reproducer::scenario_text`")]
        pub fn scenario(
            name: &str,
            comment: &str,
            plan: &chaosrun_language::plan::Plan,
            original: &std::path::Path,
            dir: &std::path::Path,
            reproducer: &crate::explore::reproducer::Reproducer,
        ) -> String {
            crate::explore::reproducer::scenario_text(
                name, comment, plan, original, dir, reproducer,
            )
        }
    }
}

pub(crate) mod explore_burst {
    #[deprecated(note = "use `explore::burst::CrashBurst`")]
    pub type Burst = crate::explore::burst::CrashBurst;
}

pub(crate) mod explore_minimize {
    #[deprecated(note = "use `explore::minimize::BatchOutcome`")]
    pub use crate::explore::minimize::BatchOutcome as First;

    #[deprecated(note = "use `explore::minimize::CandidateTester`")]
    pub type Shows<'a, E> = crate::explore::minimize::CandidateTester<'a, E>;
    #[deprecated(note = "use `explore::minimize::Minimized`")]
    pub type Smallest = crate::explore::minimize::Minimized;
}

pub(crate) mod explore_search {
    #[deprecated(note = "use `explore::search::PlannedBranch`")]
    pub type Branch = crate::explore::search::PlannedBranch;
    #[deprecated(note = "use `explore::search::PropertyViolations`")]
    pub type Found = crate::explore::search::PropertyViolations;
    #[deprecated(note = "use `explore::search::InconclusiveBranches`")]
    pub type Gaps = crate::explore::search::InconclusiveBranches;
    #[deprecated(note = "use `explore::search::RoundStats`")]
    pub type Round = crate::explore::search::RoundStats;
    #[deprecated(note = "use `explore::search::SearchSettings`")]
    pub type Settings = crate::explore::search::SearchSettings;
    #[deprecated(note = "use `executor::BranchSummary`")]
    pub type Shown = crate::executor::BranchSummary;
}

pub(crate) mod explore_tree {
    #[deprecated(note = "use `explore::tree::TreeNodeId`")]
    pub type MomentId = crate::explore::tree::TreeNodeId;
    #[deprecated(note = "use `explore::tree::TreeNode`")]
    pub type Place = crate::explore::tree::TreeNode;
    #[deprecated(note = "use `explore::tree::SearchTree`")]
    pub type Tree = crate::explore::tree::SearchTree;
}

pub(crate) mod filter {
    #[deprecated(note = "use `filter::FilterPredicate`")]
    pub use crate::filter::FilterPredicate as Predicate;
    #[deprecated(note = "use `filter::SeedRangeError`")]
    pub use crate::filter::SeedRangeError as SeedError;

    #[deprecated(note = "use `filter::Filterset`")]
    pub type Filter = crate::filter::Filterset;
    #[deprecated(note = "use `filter::SeedRange`")]
    pub type Seeds = crate::filter::SeedRange;
    #[deprecated(note = "use `filter::SelectionArgs`")]
    pub type Selection = crate::filter::SelectionArgs;
    #[deprecated(note = "use `filter::ScenarioSelector`")]
    pub type Selector = crate::filter::ScenarioSelector;
    #[deprecated(note = "use `filter::FilterSubject`")]
    pub type Subject = crate::filter::FilterSubject;
}

pub(crate) mod recording {
    #[deprecated(note = "use `recording::MachineSnapshotError`")]
    pub use crate::recording::MachineSnapshotError as KeptError;
    #[deprecated(note = "use `recording::RecordingFileError`")]
    pub use crate::recording::RecordingFileError as FileError;
    #[deprecated(note = "use `recording::ReproductionResult`")]
    pub use crate::recording::ReproductionResult as Reproduced;

    #[deprecated(note = "use `recording::MachineEventLog`")]
    pub type Course = crate::recording::MachineEventLog;
    #[deprecated(note = "use `recording::MachineSpec`")]
    pub type Hardware = crate::recording::MachineSpec;
    #[deprecated(note = "use `recording::ImageDigest`")]
    pub type Image = crate::recording::ImageDigest;
    #[deprecated(note = "use `recording::MachineSnapshot`")]
    pub type KeptMachine = crate::recording::MachineSnapshot;
    #[deprecated(note = "use `recording::HashChainLink`")]
    pub type Link = crate::recording::HashChainLink;
    #[deprecated(note = "use `recording::RunInputs`")]
    pub type Origin<'a> = crate::recording::RunInputs<'a>;
    #[deprecated(note = "use `recording::SnapshotFile`")]
    pub type Snapshot = crate::recording::SnapshotFile;
}

pub(crate) mod run {
    #[deprecated(note = "use `run::DecisionKind`")]
    pub use crate::run::DecisionKind as Decided;
    #[deprecated(note = "use `run::NoopObserver`")]
    pub use crate::run::NoopObserver as Unwatched;
    #[deprecated(note = "use `run::ReadyCache`")]
    pub use crate::run::ReadyCache as ReadyRuns;
    #[deprecated(note = "use `run::RunEndReason`")]
    pub use crate::run::RunEndReason as End;
    #[deprecated(note = "use `run::RunObserver`")]
    pub use crate::run::RunObserver as Watch;

    #[deprecated(note = "use `run::CollectedFile`")]
    pub type Collected = crate::run::CollectedFile;
    #[deprecated(note = "use `run::RandomDecision`")]
    pub type Decision = crate::run::RandomDecision;
    #[deprecated(note = "use `run::DrawRanges`")]
    pub type Drawn = crate::run::DrawRanges;
    #[deprecated(note = "use `run::SnapshotRequest`")]
    pub type Halt = crate::run::SnapshotRequest;
    #[deprecated(note = "use `run::StoredRun`")]
    pub type Kept = crate::run::StoredRun;
    #[deprecated(note = "use `run::FailedToStart`")]
    pub type Lost = crate::run::FailedToStart;
    #[deprecated(note = "use `run::BranchSnapshot`")]
    pub type Moment<'a> = crate::run::BranchSnapshot<'a>;
    #[deprecated(note = "use `run::RunOutcome`")]
    pub type Outcome = crate::run::RunOutcome;
    #[deprecated(note = "use `run::RunProgress`")]
    pub type Progress = crate::run::RunProgress;
    #[deprecated(note = "use `run::RunSetup`")]
    pub type Setup<'a> = crate::run::RunSetup<'a>;
    #[deprecated(note = "use `run::ReadySnapshot`")]
    pub type Start = crate::run::ReadySnapshot;
    #[deprecated(note = "use `replay::ReplayTimeline`")]
    pub type Traveller<'a> = crate::replay::ReplayTimeline<'a>;
    #[deprecated(note = "use `run::BranchOutcome`")]
    pub type Walked<'a> = crate::run::BranchOutcome<'a>;
    #[deprecated(note = "use `run::BranchRunner`")]
    pub type Walker<'a> = crate::run::BranchRunner<'a>;

    #[deprecated(note = "use `run::BUILT_IN_EVENTS`")]
    pub const OWN_EVENTS: [&str; 8] = crate::run::BUILT_IN_EVENTS;

    #[deprecated(note = "use `run::build_id`")]
    pub fn build() -> String {
        crate::run::build_id()
    }

    #[deprecated(note = "use `run::load_ready_snapshot`")]
    pub fn kept_start(
        cache: &dyn crate::run::ReadyCache,
        plan: &chaosrun_language::plan::Plan,
        images: &[chaosrun_artifact::node_image::NodeImage],
        tape: &chaosrun_vmm::tape::Tape,
        resources: crate::run::cluster::HostResources<'_>,
    ) -> Option<(chaosrun_vmm::world::World, crate::run::ReadySnapshot)> {
        crate::run::load_ready_snapshot(cache, plan, images, tape, resources)
    }

    #[deprecated(note = "use `replay::run_with_restores`")]
    pub fn run_with_jumps(
        setup: crate::run::RunSetup<'_>,
        fork_world: &dyn Fn(
            &chaosrun_vmm::world::WorldSnapshot,
        ) -> Result<
            chaosrun_vmm::world::World,
            crate::run::cluster::ClusterError,
        >,
        choices: &mut chaosrun_vmm::tape::Stream,
        observer: &mut dyn crate::run::RunObserver,
    ) -> Result<(crate::run::RunOutcome, u32), crate::run::RunError> {
        crate::replay::run_with_restores(setup, fork_world, choices, observer)
    }

    #[deprecated]
    pub mod campaign {
        #[deprecated(note = "use `executor::BatchObserver`")]
        pub use crate::executor::BatchObserver as Board;
        #[deprecated(note = "use `executor::RunRange`")]
        pub use crate::executor::RunRange as Leg;
        #[deprecated(note = "use `executor::TaskError`")]
        pub use crate::executor::TaskError;

        #[deprecated(note = "use `executor::RunTask`")]
        pub type Task<'a> = crate::executor::RunTask<'a>;

        #[deprecated(note = "use `executor::run_batch`")]
        pub fn campaign<T: Send>(
            tasks: &[crate::executor::RunTask<'_>],
            jobs: usize,
            observer: &dyn crate::executor::BatchObserver,
            reduce: &(
                 dyn Fn(usize, Result<crate::run::RunOutcome, crate::executor::TaskError>) -> T
                     + Sync
             ),
        ) -> Vec<Option<T>> {
            crate::executor::run_batch(tasks, jobs, observer, reduce)
        }
    }

    #[deprecated]
    pub mod compare {
        #[deprecated(note = "use `replay::compare::MachineRunDifference`")]
        pub use crate::replay::compare::MachineRunDifference as Difference;
        #[deprecated(note = "use `replay::compare::ReplayResult`")]
        pub use crate::replay::compare::ReplayResult as Replay;

        #[deprecated(note = "use `replay::compare::MachineRun`")]
        pub type Boot<E> = crate::replay::compare::MachineRun<E>;
        #[deprecated(note = "use `replay::compare::HashDivergence`")]
        pub type Unequal = crate::replay::compare::HashDivergence;

        #[deprecated(note = "use `replay::compare::compare`")]
        pub fn compare(
            first: &[chaosrun_vmm::machine::StateHash],
            second: &[chaosrun_vmm::machine::StateHash],
        ) -> crate::replay::compare::ReplayResult {
            crate::replay::compare::compare(first, second)
        }

        #[deprecated(note = "use `replay::compare::difference`")]
        pub fn difference(
            first: &crate::run::RunOutcome,
            second: &crate::run::RunOutcome,
        ) -> Option<String> {
            crate::replay::compare::difference(first, second)
        }
    }

    #[deprecated]
    pub mod director {
        #[deprecated(note = "use `run::injector::FaultAction`")]
        pub use crate::run::injector::FaultAction as Deed;
        #[deprecated(note = "use `run::injector::FaultTransition`")]
        pub use crate::run::injector::FaultTransition as Stage;
        #[deprecated(note = "use `run::injector::GuestActivity`")]
        pub use crate::run::injector::GuestActivity as Happening;

        #[deprecated(note = "use `run::injector::FaultInjector`")]
        pub type Director<'p> = crate::run::injector::FaultInjector<'p>;
        #[deprecated(note = "use `run::injector::CommandResult`")]
        pub type Ended = crate::run::injector::CommandResult;

        #[deprecated(note = "use `run::injector::occurrence_stream`")]
        pub fn happens(fault: &str) -> String {
            crate::run::injector::occurrence_stream(fault)
        }

        #[deprecated(note = "use `run::injector::is_crash`")]
        pub fn is_crash(kind: chaosrun_language::scenario::vocab::FaultKind) -> bool {
            crate::run::injector::is_crash(kind)
        }

        #[deprecated(note = "use `run::injector::fault_to_kdl`")]
        pub fn kdl(fault: &chaosrun_judge::outcome::event::InjectedFault) -> String {
            crate::run::injector::fault_to_kdl(fault)
        }
    }

    #[deprecated]
    pub mod errand {
        #[deprecated(note = "use `guest_exec::AddressSpaceMarker`")]
        pub type Mark = crate::guest_exec::AddressSpaceMarker;
        #[deprecated(note = "use `guest_exec::CommandOutput`")]
        pub type Said = crate::guest_exec::CommandOutput;

        #[deprecated(note = "use `guest_exec::fetch`")]
        pub fn fetch(
            world: &mut chaosrun_vmm::world::World,
            node: usize,
            argv: &[String],
            within_ns: u64,
        ) -> Result<Option<Vec<u8>>, chaosrun_vmm::world::WorldError> {
            crate::guest_exec::fetch(world, node, argv, within_ns)
        }

        #[deprecated(note = "use `guest_exec::encode_request`")]
        pub fn order(command: &[String]) -> Vec<u8> {
            crate::guest_exec::encode_request(command)
        }

        #[deprecated(note = "use `guest_exec::run`")]
        pub fn run(
            world: &mut chaosrun_vmm::world::World,
            node: usize,
            bytes: Vec<u8>,
            within_ns: u64,
            is_done: &dyn Fn(&crate::guest_exec::CommandOutput) -> bool,
        ) -> Result<crate::guest_exec::CommandOutput, chaosrun_vmm::world::WorldError> {
            crate::guest_exec::run(world, node, bytes, within_ns, is_done)
        }

        #[deprecated(note = "use `guest_exec::find_address_spaces`")]
        pub fn spaces(
            machine: &chaosrun_vmm::machine::Machine,
            marks: &[Option<crate::guest_exec::AddressSpaceMarker>],
        ) -> Vec<Option<u64>> {
            crate::guest_exec::find_address_spaces(machine, marks)
        }
    }

    #[deprecated]
    pub mod report {
        #[deprecated(note = "use `campaign::report::ReportContext`")]
        pub type Context = crate::campaign::report::ReportContext;

        #[deprecated(note = "use `campaign::report::error_report`")]
        pub fn failed_to_run(
            plan: &chaosrun_language::plan::Plan,
            context: &crate::campaign::report::ReportContext,
            error: &crate::executor::TaskError,
        ) -> chaosrun_judge::outcome::RunReport {
            crate::campaign::report::error_report(plan, context, error)
        }

        #[deprecated(note = "use `campaign::report::build_report`")]
        pub fn report(
            plan: &chaosrun_language::plan::Plan,
            origins: &chaosrun_language::plan::PlanOrigins,
            outcome: &crate::run::RunOutcome,
            context: &crate::campaign::report::ReportContext,
        ) -> chaosrun_judge::outcome::RunReport {
            crate::campaign::report::build_report(plan, origins, outcome, context)
        }

        #[deprecated(note = "use `campaign::report::trim_outcome`")]
        pub fn trim(outcome: &mut crate::run::RunOutcome) {
            crate::campaign::report::trim_outcome(outcome);
        }
    }

    #[deprecated]
    pub mod room {
        #[deprecated(note = "use `host_memory::snapshot_budget`")]
        pub fn memory_to_take() -> u64 {
            crate::host_memory::snapshot_budget()
        }

        #[deprecated(note = "use `host_memory::resident_bytes`")]
        pub fn resident() -> u64 {
            crate::host_memory::resident_bytes()
        }
    }

    #[deprecated]
    pub mod sights {
        #[deprecated(note = "use `run::observed::ObservedValue`")]
        pub use crate::run::observed::ObservedValue as Value;

        #[deprecated(note = "use `run::observed::ObservedState`")]
        pub type Sights = crate::run::observed::ObservedState;
    }
}

pub(crate) mod run_cluster {
    #[deprecated(note = "use `run::cluster::HostResources`")]
    pub type Means<'a> = crate::run::cluster::HostResources<'a>;
}

impl ActiveRunGuard {
    #[doc(hidden)]
    #[deprecated(note = "use `set_time`")]
    pub fn is_at(&self, now_ns: u64) {
        self.set_time(now_ns);
    }
}

impl AssertionCounts {
    #[doc(hidden)]
    #[deprecated(note = "use `from_results`")]
    pub fn of(results: &[CheckResult]) -> Self {
        Self::from_results(results)
    }
}

impl<'a> BranchRunner<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `start_shared`")]
    pub fn start_for_others(
        &mut self,
        observer: &mut dyn RunObserver,
    ) -> Result<Result<ReadySnapshot, RunEndReason>, RunError> {
        self.start_shared(observer)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `run_branch`")]
    pub fn walk(
        &mut self,
        from: &BranchSnapshot<'a>,
        tape: &Tape,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        self.run_branch(from, tape, until_ns, observer)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `run_branch_with_forks`")]
    pub fn walk_as_planned(
        &mut self,
        from: &BranchSnapshot<'a>,
        tape: &Tape,
        until_ns: u64,
        observer: &mut dyn RunObserver,
    ) -> Result<BranchOutcome<'a>, RunError> {
        self.run_branch_with_forks(from, tape, until_ns, observer)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `observed_state`")]
    pub fn sights(&self) -> ObservedState {
        self.observed_state()
    }
}

impl Corpus {
    #[doc(hidden)]
    #[deprecated(note = "use `edge_count`")]
    pub fn ways(&self) -> usize {
        self.edge_count()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `goal_progress`")]
    pub fn furthest(&self) -> impl Iterator<Item = (&SearchGoal, Option<i64>)> {
        self.goal_progress()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `novelty_per_mille`")]
    pub fn news_per_mille(&self) -> u64 {
        self.novelty_per_mille()
    }
}

impl CrashBurst {
    #[doc(hidden)]
    #[deprecated(note = "use `before_failure`")]
    pub fn of(faults: &[ScheduledFault], at_ns: u64) -> Option<Self> {
        Self::before_failure(faults, at_ns)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_events`")]
    pub fn among(self, events: &[RunEvent], ready_ns: u64) -> Self {
        self.with_events(events, ready_ns)
    }
}

impl DebugSession<'_> {
    #[doc(hidden)]
    #[deprecated(note = "use `serve_gdb`")]
    pub fn gdb(
        &mut self,
        node: &str,
        has_program: bool,
        base: Option<u64>,
        connection: TcpStream,
    ) -> Result<(), DebugError> {
        self.serve_gdb(node, has_program, base, connection)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `load_address`")]
    pub fn base(&mut self, node: &str, program: &[u8]) -> Result<Option<u64>, DebugError> {
        self.load_address(node, program)
    }
}

impl<'a> DebugSession<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `failing_node`")]
    pub fn trouble(&self) -> String {
        self.failing_node()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `execute_line`")]
    pub fn say(&mut self, line: &str) -> Result<Option<DebugOutput>, DebugError> {
        self.execute_line(line)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `seek_to`")]
    pub fn go(&mut self, to_ns: u64) -> Result<(), DebugError> {
        self.seek_to(to_ns)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `position`")]
    pub fn here(&self) -> DebugOutput {
        self.position()
    }
}

impl FaultInjector<'_> {
    #[doc(hidden)]
    #[deprecated(note = "use `on_unflushed`")]
    pub fn unflushed(&mut self, now: u64, node: usize, unflushed: u64) {
        self.on_unflushed(now, node, unflushed);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_activity`")]
    pub fn news(&mut self, now: u64, node: usize, name: &str) {
        self.on_activity(now, node, name);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `available_crashes`")]
    pub fn crashes_at_hand(&self, now: u64) -> u64 {
        self.available_crashes(now)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_test_commands`")]
    pub fn offers(&mut self, node: usize, commands: TestCommands) {
        self.on_test_commands(node, commands);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_process_report`")]
    pub fn program(&mut self, now: u64, node: usize, report: &InitObservation) {
        self.on_process_report(now, node, report);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_disks_mounted`")]
    pub fn mounted(&mut self, node: usize) {
        self.on_disks_mounted(node);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_init_listening`")]
    pub fn listens(&mut self, now: u64, node: usize) {
        self.on_init_listening(now, node);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_init_reply`")]
    pub fn answered(&mut self, now: u64, node: usize, command: u64, failure: Option<&str>) {
        self.on_init_reply(now, node, command, failure);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `switch_tape`")]
    pub fn decide_by(&mut self, now: u64, tape: &Tape) {
        self.switch_tape(now, tape);
    }
}

impl<'p> FaultInjector<'p> {
    #[doc(hidden)]
    #[deprecated(note = "use `next_deadline`")]
    pub fn next(&self) -> Option<u64> {
        self.next_deadline()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `stream_states`")]
    pub fn drawn(&self) -> impl Iterator<Item = &StreamState> {
        self.stream_states()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `has_active_faults`")]
    pub fn is_disturbed(&self) -> bool {
        self.has_active_faults()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_node_exit`")]
    pub fn ended(&mut self, node: usize) {
        self.on_node_exit(node);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `on_node_reboot`")]
    pub fn rebooted(&mut self, now: u64, node: usize) -> bool {
        self.on_node_reboot(now, node)
    }
}

impl MachineEventLog {
    #[doc(hidden)]
    #[deprecated(note = "use `push_console`")]
    pub fn says(&mut self, by: VirtTime, output: &[u8]) {
        self.push_console(by, output);
    }
}

impl<E> MachineRunDifference<E> {
    #[doc(hidden)]
    #[deprecated(note = "use `describe`")]
    pub fn clause(&self, ending: impl Fn(&E) -> String) -> String {
        self.describe(ending)
    }
}

impl MachineSnapshot {
    #[doc(hidden)]
    #[deprecated(note = "use `has_magic`")]
    pub fn is_one(path: &Path) -> std::io::Result<bool> {
        Self::has_magic(path)
    }
}

impl Minimized {
    #[doc(hidden)]
    #[deprecated(note = "use `fault_kinds`")]
    pub fn kinds(&self) -> BTreeSet<String> {
        self.fault_kinds()
    }
}

impl RandomDecision {
    #[doc(hidden)]
    #[deprecated(note = "use `alternative`")]
    pub const fn instead(&self, other: u64) -> u64 {
        self.alternative(other)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `apply_alternative`")]
    pub fn change(&self, tape: &mut Tape, other: u64) {
        self.apply_alternative(tape, other);
    }
}

impl RecordedFault {
    #[doc(hidden)]
    #[deprecated(note = "use `suppress`")]
    pub fn leave_out(&self, tape: &mut Tape) {
        self.suppress(tape);
    }
}

impl Recording {
    #[doc(hidden)]
    #[deprecated(note = "use `image_mismatch`")]
    pub fn other_image(&self, images: &[NodeImage]) -> Option<String> {
        self.image_mismatch(images)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `matching_prefix`")]
    pub fn follows(&self, chain: &[StateHash]) -> Result<usize, u64> {
        self.matching_prefix(chain)
    }
}

impl<'a> ReplayTimeline<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `snapshot_count`")]
    pub fn saved(&self) -> usize {
        self.snapshot_count()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `divert`")]
    pub fn change<R>(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<R, WorldError>,
    ) -> Result<R, RunError> {
        self.divert(work)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_diverted`")]
    pub fn is_beside(&self) -> bool {
        self.is_diverted()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `go_to`")]
    pub fn go(&mut self, to_ns: u64) -> Result<(), RunError> {
        self.go_to(to_ns)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `find_hit`")]
    pub fn seek(
        &mut self,
        node: usize,
        breakpoints: &BreakpointSet,
        forward: bool,
        keep_going: &mut dyn FnMut() -> bool,
    ) -> Result<Option<BreakpointHit>, RunError> {
        self.find_hit(node, breakpoints, forward, keep_going)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `find_arrival`")]
    pub fn arrival(&mut self, forward: bool) -> Result<Option<InFlightInfo>, RunError> {
        self.find_arrival(forward)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_scratch_world`")]
    pub fn aside<R>(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<R, WorldError>,
    ) -> Result<R, RunError> {
        self.with_scratch_world(work)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `inspect`")]
    pub fn look<R>(
        &mut self,
        node: usize,
        inspect: impl FnOnce(&Machine) -> R,
    ) -> Result<Option<R>, RunError> {
        self.inspect(node, inspect)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `state_hash`")]
    pub fn state(&mut self) -> Result<StateHash, RunError> {
        self.state_hash()
    }
}

impl RunEndReason {
    #[doc(hidden)]
    #[deprecated(note = "use `unready_nodes`")]
    pub fn missing(&self) -> Vec<usize> {
        self.unready_nodes()
    }
}

impl RunOutcome {
    #[doc(hidden)]
    #[deprecated(note = "use `inconclusive_reason`")]
    pub fn unjudged(&self, plan: &Plan) -> Option<String> {
        self.inconclusive_reason(plan)
    }
}

impl ScheduledFault {
    #[doc(hidden)]
    #[deprecated(note = "use `from_outcome`")]
    pub fn of(outcome: &RunOutcome) -> Vec<Self> {
        Self::from_outcome(outcome)
    }
}

impl Strategy {
    #[doc(hidden)]
    #[deprecated(note = "use `for_mode`")]
    pub fn of(mode: ExploreMode, plan: &Plan) -> Vec<Self> {
        Self::for_mode(mode, plan)
    }
}

impl SweepProgressWriter {
    #[doc(hidden)]
    #[deprecated(note = "use `create`")]
    pub fn begin(dir: &Path, header: &SweepHeader) -> std::io::Result<Self> {
        Self::create(dir, header)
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

impl<'a> BranchRunner<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `BranchRunner::replay`")]
    pub fn follow(
        &mut self,
        from: &BranchSnapshot<'a>,
        moments: &[u64],
        watch: &mut dyn RunObserver,
    ) -> Result<Vec<BranchSnapshot<'a>>, RunError> {
        let mut snapshots = Vec::new();
        for until_ns in moments {
            let outcome = self.replay(snapshots.last().unwrap_or(from), *until_ns, None, watch)?;
            if outcome.end.is_some() {
                break;
            }
            snapshots.push(outcome.moment);
        }
        Ok(snapshots)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `BranchRunner::replay`")]
    pub fn decisions(
        &mut self,
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        watch: &mut dyn RunObserver,
    ) -> Result<Vec<RandomDecision>, RunError> {
        let mut decisions = Vec::new();
        self.replay(from, until_ns, Some(&mut decisions), watch)?;
        Ok(decisions)
    }
}
