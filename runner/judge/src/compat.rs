//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use std::collections::BTreeSet;

use crate::outcome::event::{InjectedFault, NodeLifecycle};
use crate::outcome::model::VerdictTotals;
use crate::outcome::{FindingKind, HistoryOperation, RunEvent, TimelinePoint, Verdict};
use crate::property::assertions::AssertionsChecker;
use crate::property::check_result::ObservationRef;
use crate::property::checker::ConsoleLine;
use crate::property::history::{ClientOperation, HistoryRecorder};
use crate::property::json::{ExactJson, ExactNumber};
use crate::property::linearizable::register::frontier::{ConfigFrontier, SlotSet};
use crate::property::linearizable::register::instances::{EventIndex, InstanceTable};
use crate::property::linearizable::values::ValueInterner;
use crate::property::lines::LineSplitter;
use crate::property::pattern::ConsoleMatcher;
use crate::property::subject::{AssertionTracker, CheckSubject, EvidenceSample};
use crate::property::transactions::graph::DependencyGraph;
use crate::property::window::DeadlineWindow;
use crate::property::{CheckResult, ReachabilityTally, RunEnd};
use crate::report::faults::FaultSpans;
use crate::report::timeline::RunTimeline;

pub(crate) mod outcome {
    #[deprecated(note = "use `outcome::PropertyOrigin`")]
    pub use crate::outcome::PropertyOrigin as Origin;
    #[deprecated(note = "use `outcome::ReportExitStatus`")]
    pub use crate::outcome::ReportExitStatus as ExitStatus;
    #[deprecated(note = "use `outcome::RunEventKind`")]
    pub use crate::outcome::RunEventKind as EventKind;

    #[deprecated(note = "use `outcome::ReportAttachment`")]
    pub type Attachment = crate::outcome::ReportAttachment;
    #[deprecated(note = "use `outcome::EvaluationCounts`")]
    pub type Counts = crate::outcome::EvaluationCounts;
    #[deprecated(note = "use `outcome::ReportDocument`")]
    pub type Document = crate::outcome::ReportDocument;
    #[deprecated(note = "use `outcome::RunEvent`")]
    pub type Event = crate::outcome::RunEvent;
    #[deprecated(note = "use `outcome::ExplorationSummary`")]
    pub type Exploration = crate::outcome::ExplorationSummary;
    #[deprecated(note = "use `outcome::HistoryExcerpt`")]
    pub type HistoryPart = crate::outcome::HistoryExcerpt;
    #[deprecated(note = "use `outcome::TimelinePoint`")]
    pub type Moment = crate::outcome::TimelinePoint;
    #[deprecated(note = "use `outcome::PropertyResult`")]
    pub type Property = crate::outcome::PropertyResult;
    #[deprecated(note = "use `outcome::RunReport`")]
    pub type Report = crate::outcome::RunReport;
    #[deprecated(note = "use `outcome::HostTiming`")]
    pub type WallClock = crate::outcome::HostTiming;

    #[deprecated]
    pub mod weight {
        #[deprecated(note = "use `outcome::heap_size::of_json`")]
        pub fn of_json(value: &serde_json::Value) -> usize {
            crate::outcome::heap_size::of_json(value)
        }
    }
}

pub(crate) mod outcome_event {
    #[deprecated(note = "use `outcome::RunEventKind`")]
    pub use crate::outcome::RunEventKind as EventKind;
    #[deprecated(note = "use `outcome::event::NodeLifecycle`")]
    pub use crate::outcome::event::NodeLifecycle as NodeState;

    #[deprecated(note = "use `outcome::RunEvent`")]
    pub type Event = crate::outcome::RunEvent;
    #[deprecated(note = "use `outcome::event::InjectedFault`")]
    pub type Fault = crate::outcome::event::InjectedFault;
    #[deprecated(note = "use `outcome::event::FaultTimestamp`")]
    pub type FaultMoment = crate::outcome::event::FaultTimestamp;
}

pub(crate) mod outcome_history {
    #[deprecated(note = "use `outcome::HistoryExcerpt`")]
    pub type HistoryPart = crate::outcome::HistoryExcerpt;
}

pub(crate) mod outcome_model {
    #[deprecated(note = "use `outcome::PropertyOrigin`")]
    pub use crate::outcome::PropertyOrigin as Origin;
    #[deprecated(note = "use `outcome::ReportExitStatus`")]
    pub use crate::outcome::ReportExitStatus as ExitStatus;

    #[deprecated(note = "use `outcome::ReportAttachment`")]
    pub type Attachment = crate::outcome::ReportAttachment;
    #[deprecated(note = "use `outcome::EvaluationCounts`")]
    pub type Counts = crate::outcome::EvaluationCounts;
    #[deprecated(note = "use `outcome::ReportDocument`")]
    pub type Document = crate::outcome::ReportDocument;
    #[deprecated(note = "use `outcome::ExplorationSummary`")]
    pub type Exploration = crate::outcome::ExplorationSummary;
    #[deprecated(note = "use `outcome::TimelinePoint`")]
    pub type Moment = crate::outcome::TimelinePoint;
    #[deprecated(note = "use `outcome::PropertyResult`")]
    pub type Property = crate::outcome::PropertyResult;
    #[deprecated(note = "use `outcome::RunReport`")]
    pub type Report = crate::outcome::RunReport;
    #[deprecated(note = "use `outcome::model::VerdictTotals`")]
    pub type Totals = crate::outcome::model::VerdictTotals;
    #[deprecated(note = "use `outcome::HostTiming`")]
    pub type WallClock = crate::outcome::HostTiming;
}

pub(crate) mod outcome_summary {
    #[deprecated(note = "use `outcome::summary::StrategySummary`")]
    pub type ArmSummary = crate::outcome::summary::StrategySummary;
    #[deprecated(note = "use `outcome::ReportAttachment`")]
    pub type Attachment = crate::outcome::ReportAttachment;
    #[deprecated(note = "use `outcome::ExplorationSummary`")]
    pub type Exploration = crate::outcome::ExplorationSummary;
    #[deprecated(note = "use `outcome::summary::SnapshotSummary`")]
    pub type MomentSummary = crate::outcome::summary::SnapshotSummary;
}

pub(crate) mod property {
    #[deprecated(note = "use `property::RunEndKind`")]
    pub use crate::property::RunEndKind as EndKind;
    #[deprecated(note = "use `property::transactions`")]
    pub use crate::property::transactions as append_list;

    #[deprecated(note = "use `property::RunEnd`")]
    pub type End = crate::property::RunEnd;
    #[deprecated(note = "use `property::Checkers`")]
    pub type Judge = crate::property::Checkers;
    #[deprecated(note = "use `property::CheckResult`")]
    pub type Judgement = crate::property::CheckResult;
    #[deprecated(note = "use `property::StartupFailure`")]
    pub type NeverReady = crate::property::StartupFailure;
    #[deprecated(note = "use `property::ReachabilityTally`")]
    pub type Tally = crate::property::ReachabilityTally;

    #[deprecated]
    pub mod judge {
        #[deprecated(note = "use `property::Checkers`")]
        pub type Judge = crate::property::Checkers;

        #[deprecated(note = "use `property::checkers::kind_of`")]
        pub const fn kind_of(
            check: &chaosrun_language::plan::property::PropertyCheck,
        ) -> crate::outcome::PropertyKind {
            crate::property::checkers::kind_of(check)
        }
    }

    #[deprecated]
    pub mod judgement {
        #[deprecated(note = "use `property::CheckResult`")]
        pub type Judgement = crate::property::CheckResult;
        #[deprecated(note = "use `property::check_result::ObservationRef`")]
        pub type Seen = crate::property::check_result::ObservationRef;

        #[deprecated(note = "use `property::check_result::file_location`")]
        pub fn file_location(
            location: &crate::property::observation::SourceLocation,
        ) -> crate::outcome::FileLocation {
            crate::property::check_result::file_location(location)
        }
    }
}

pub(crate) mod property_always {
    #[deprecated(note = "use `property::always::AlwaysChecker`")]
    pub type Always = crate::property::always::AlwaysChecker;
}

pub(crate) mod property_transactions {
    use crate::property::analysis::HistoryChecker;
    use crate::property::checker::Checker;
    use crate::property::transactions::IsolationAnalysis;
    use crate::property::{CheckResult, Observation, RunEnd};
    use chaosrun_language::plan::property::ConsistencyLevel;

    #[deprecated(note = "use `property::Checkers` or `property::history_file::HistoryFile`")]
    #[derive(Debug, Clone)]
    pub struct AppendList(HistoryChecker<IsolationAnalysis>);

    impl AppendList {
        #[must_use]
        pub fn new(name: &str, history: &str, level: ConsistencyLevel) -> Self {
            Self(IsolationAnalysis::list_checker(name, history, level))
        }
    }

    impl Checker for AppendList {
        fn observe(&mut self, observation: &Observation<'_>) {
            self.0.observe(observation);
        }

        fn has_failed(&self) -> bool {
            self.0.has_failed()
        }

        fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
            self.0.finish(end)
        }
    }

    #[deprecated(note = "use `property::transactions::check_history`")]
    pub fn judge(
        operations: &[crate::property::history::ClientOperation],
        level: chaosrun_language::plan::property::ConsistencyLevel,
    ) -> Result<Option<crate::property::transactions::anomalies::Anomaly>, String> {
        crate::property::transactions::check_history(operations, level)
    }
}

pub(crate) mod property_transactions_anomalies {
    #[deprecated(note = "use `property::transactions::anomalies::find_anomaly`")]
    pub fn judge(
        txns: &[crate::property::transactions::txn::ListTransaction],
        names: &crate::property::transactions::txn::JsonInterner,
        level: chaosrun_language::plan::property::ConsistencyLevel,
    ) -> Result<Option<crate::property::transactions::anomalies::Anomaly>, String> {
        crate::property::transactions::anomalies::find_anomaly(txns, names, level)
    }
}

pub(crate) mod property_transactions_graph {
    #[deprecated(note = "use `property::transactions::graph::DependencyKind`")]
    pub use crate::property::transactions::graph::DependencyKind as Kind;

    #[deprecated(note = "use `property::transactions::graph::DependencyCycle`")]
    pub type Cycle = crate::property::transactions::graph::DependencyCycle;
    #[deprecated(note = "use `property::transactions::graph::DependencyEdge`")]
    pub type Edge = crate::property::transactions::graph::DependencyEdge;
    #[deprecated(note = "use `property::transactions::graph::DependencyGraph`")]
    pub type Graph = crate::property::transactions::graph::DependencyGraph;
}

pub(crate) mod property_transactions_txn {
    #[deprecated(note = "use `property::transactions::txn::MicroOp`")]
    pub use crate::property::transactions::txn::MicroOp as Micro;

    #[deprecated(note = "use `property::transactions::txn::JsonInterner`")]
    pub type Names = crate::property::transactions::txn::JsonInterner;
    #[deprecated(note = "use `property::transactions::txn::ListTransaction`")]
    pub type Txn = crate::property::transactions::txn::ListTransaction;
}

pub(crate) mod property_assertions {
    #[deprecated(note = "use `property::assertions::AssertionsChecker`")]
    pub type Assertions = crate::property::assertions::AssertionsChecker;
}

pub(crate) mod property_checker {
    #[deprecated(note = "use `property::RunEndKind`")]
    pub use crate::property::RunEndKind as EndKind;

    #[deprecated(note = "use `property::RunEnd`")]
    pub type End = crate::property::RunEnd;
    #[deprecated(note = "use `property::checker::ConsoleLine`")]
    pub type Line<'a> = crate::property::checker::ConsoleLine<'a>;
    #[deprecated(note = "use `property::StartupFailure`")]
    pub type NeverReady = crate::property::StartupFailure;
}

pub(crate) mod property_converge {
    #[deprecated(note = "use `property::converge::ConvergeChecker`")]
    pub type Converge = crate::property::converge::ConvergeChecker;
}

pub(crate) mod property_decode {
    #[deprecated(note = "use `property::decode::bad_message`")]
    pub fn bad(why: &str) -> crate::property::ObservationKind {
        crate::property::decode::bad_message(why)
    }
}

pub(crate) mod property_eventually {
    #[deprecated(note = "use `property::eventually::EventuallyChecker`")]
    pub type Eventually = crate::property::eventually::EventuallyChecker;
}

pub(crate) mod property_exit {
    #[deprecated(note = "use `property::exit::ExitChecker`")]
    pub type Exit = crate::property::exit::ExitChecker;
}

pub(crate) mod property_history {
    #[deprecated(note = "use `property::history::OperationOutcome`")]
    pub use crate::property::history::OperationOutcome as Outcome;

    #[deprecated(note = "use `property::history::ClientOperation`")]
    pub type Operation = crate::property::history::ClientOperation;
    #[deprecated(note = "use `property::history::HistoryRecorder`")]
    pub type Recorder = crate::property::history::HistoryRecorder;
    #[deprecated(note = "use `property::history::StepTime`")]
    pub type Stamp = crate::property::history::StepTime;

    #[deprecated(note = "use `property::history::abbreviate`")]
    pub fn shown(value: &crate::property::json::ExactJson) -> String {
        crate::property::history::abbreviate(value)
    }
}

pub(crate) mod property_json {
    #[deprecated(note = "use `property::json::ExactJson`")]
    pub use crate::property::json::ExactJson as Json;

    #[deprecated(note = "use `property::json::ExactNumber`")]
    pub type Number = crate::property::json::ExactNumber;
}

pub(crate) mod property_json_number {
    #[deprecated(note = "use `property::json::ExactNumber`")]
    pub type Number = crate::property::json::ExactNumber;
}

pub(crate) mod property_linearizable {
    #[deprecated(note = "use `property::linearizable::ObjectVerdict`")]
    pub use crate::property::linearizable::ObjectVerdict as Verdict;

    #[deprecated(note = "use `property::linearizable::CounterexampleInfo`")]
    pub type Facts = crate::property::linearizable::CounterexampleInfo;
    #[deprecated(note = "use `property::linearizable::LinearizableChecker`")]
    pub type Linearizable = crate::property::linearizable::LinearizableChecker;
    #[deprecated(note = "use `property::linearizable::LinearizabilityViolation`")]
    pub type Violation = crate::property::linearizable::LinearizabilityViolation;

    #[deprecated(note = "use `property::linearizable::COUNTEREXAMPLE_LABEL`")]
    pub const SMALLEST: &str = crate::property::linearizable::COUNTEREXAMPLE_LABEL;

    #[deprecated(note = "use `property::linearizable::check_object`")]
    pub fn judge(
        model: chaosrun_language::plan::property::HistoryModel,
        object: &str,
        operations: &[crate::property::history::ClientOperation],
        indices: &[usize],
    ) -> crate::property::linearizable::ObjectVerdict {
        crate::property::linearizable::check_object(model, object, operations, indices)
    }

    #[deprecated(note = "use `property::linearizable::register_history`")]
    pub fn of_value(
        model: chaosrun_language::plan::property::HistoryModel,
        operations: &[crate::property::history::ClientOperation],
    ) -> Result<
        (
            Vec<crate::property::linearizable::register::RegisterOp>,
            Vec<crate::property::linearizable::register::HistoryEvent>,
        ),
        String,
    > {
        crate::property::linearizable::register_history(model, operations)
    }

    #[deprecated]
    pub mod smallest {
        #[deprecated(note = "use `property::linearizable::counterexample::Counterexample`")]
        pub type Part = crate::property::linearizable::counterexample::Counterexample;

        #[deprecated(note = "use `property::linearizable::counterexample::find`")]
        pub fn smallest(
            ops: &[crate::property::linearizable::register::RegisterOp],
            edges: &[crate::property::linearizable::register::HistoryEvent],
            near: usize,
        ) -> Option<crate::property::linearizable::counterexample::Counterexample> {
            crate::property::linearizable::counterexample::find(ops, edges, near)
        }
    }
}

pub(crate) mod property_linearizable_queue {
    #[deprecated(note = "use `property::linearizable::queue::QueueAction`")]
    pub use crate::property::linearizable::queue::QueueAction as What;
    #[deprecated(note = "use `property::linearizable::queue::QueueResult`")]
    pub use crate::property::linearizable::queue::QueueResult as Found;

    #[deprecated(note = "use `property::linearizable::queue::interpret`")]
    pub fn meaning(
        operation: &crate::property::history::ClientOperation,
        values: &mut crate::property::linearizable::values::ValueInterner,
    ) -> Result<Option<crate::property::linearizable::queue::QueueAction>, String> {
        crate::property::linearizable::queue::interpret(operation, values)
    }
}

pub(crate) mod property_linearizable_register {
    #[deprecated(note = "use `property::linearizable::register::HistoryEvent`")]
    pub use crate::property::linearizable::register::HistoryEvent as Edge;
    #[deprecated(note = "use `property::linearizable::register::RegisterGuard`")]
    pub use crate::property::linearizable::register::RegisterGuard as Guard;
    #[deprecated(note = "use `property::linearizable::register::RegisterResult`")]
    pub use crate::property::linearizable::register::RegisterResult as Found;

    #[deprecated(note = "use `property::linearizable::register::RegisterAction`")]
    pub type Action = crate::property::linearizable::register::RegisterAction;
    #[deprecated(note = "use `property::linearizable::register::LinearizationLimits`")]
    pub type Limits = crate::property::linearizable::register::LinearizationLimits;
    #[deprecated(note = "use `property::linearizable::register::RegisterOp`")]
    pub type Op = crate::property::linearizable::register::RegisterOp;

    #[deprecated]
    pub mod names {
        #[deprecated(note = "use `property::linearizable::register::instances::ValueInstance`")]
        pub type Instance = crate::property::linearizable::register::instances::ValueInstance;
        #[deprecated(note = "use `property::linearizable::register::instances::InstanceInfo`")]
        pub type Known = crate::property::linearizable::register::instances::InstanceInfo;
        #[deprecated(note = "use `property::linearizable::register::instances::EventIndex`")]
        pub type Moment = crate::property::linearizable::register::instances::EventIndex;
        #[deprecated(note = "use `property::linearizable::register::instances::InstanceTable`")]
        pub type Names = crate::property::linearizable::register::instances::InstanceTable;

        #[deprecated(note = "use `property::linearizable::register::instances::IRRELEVANT`")]
        pub const JUNK: crate::property::linearizable::register::instances::ValueInstance =
            crate::property::linearizable::register::instances::IRRELEVANT;

        #[deprecated(note = "use `property::linearizable::register::instances::NEVER`")]
        pub const NEVER: crate::property::linearizable::register::instances::EventIndex =
            crate::property::linearizable::register::instances::NEVER;
    }
}

pub(crate) mod property_linearizable_register_frontier {
    #[deprecated(note = "use `property::linearizable::register::frontier::DominanceOrder`")]
    pub use crate::property::linearizable::register::frontier::DominanceOrder as Order;
    #[deprecated(note = "use `property::linearizable::register::frontier::SlotSet`")]
    pub use crate::property::linearizable::register::frontier::SlotSet as Slots;

    #[deprecated(note = "use `property::linearizable::register::frontier::RegisterConfig`")]
    pub type Config = crate::property::linearizable::register::frontier::RegisterConfig;
    #[deprecated(note = "use `property::linearizable::register::frontier::ConfigFrontier`")]
    pub type Frontier = crate::property::linearizable::register::frontier::ConfigFrontier;
    #[deprecated(note = "use `property::linearizable::register::frontier::OptionalUses`")]
    pub type Used = crate::property::linearizable::register::frontier::OptionalUses;
}

pub(crate) mod property_linearizable_register_passes {
    #[deprecated(note = "use `property::linearizable::register::passes::search_once`")]
    pub fn once(
        ops: &[crate::property::linearizable::register::RegisterOp],
        edges: &[crate::property::linearizable::register::HistoryEvent],
        limits: crate::property::linearizable::register::LinearizationLimits,
    ) -> (crate::property::linearizable::register::RegisterResult, u64) {
        crate::property::linearizable::register::passes::search_once(ops, edges, limits)
    }
}

pub(crate) mod property_linearizable_values {
    #[deprecated(note = "use `property::linearizable::values::OperationEffect`")]
    pub use crate::property::linearizable::values::OperationEffect as Meaning;

    #[deprecated(note = "use `property::linearizable::values::ValueInterner`")]
    pub type Values = crate::property::linearizable::values::ValueInterner;

    #[deprecated(note = "use `property::linearizable::values::interpret`")]
    pub fn meaning(
        model: chaosrun_language::plan::property::HistoryModel,
        operation: &crate::property::history::ClientOperation,
        values: &mut crate::property::linearizable::values::ValueInterner,
    ) -> Result<crate::property::linearizable::values::OperationEffect, String> {
        crate::property::linearizable::values::interpret(model, operation, values)
    }

    #[deprecated(note = "use `property::linearizable::values::malformed`")]
    pub fn wrong_form(operation: &crate::property::history::ClientOperation, why: &str) -> String {
        crate::property::linearizable::values::malformed(operation, why)
    }
}

pub(crate) mod property_lines {
    #[deprecated(note = "use `property::lines::LineSplitter`")]
    pub type Lines = crate::property::lines::LineSplitter;

    #[deprecated(note = "use `property::lines::IDLE_FLUSH_NS`")]
    pub const REST_NS: u64 = crate::property::lines::IDLE_FLUSH_NS;
}

pub(crate) mod property_monotonic {
    #[deprecated(note = "use `property::monotonic::MonotonicChecker`")]
    pub type Monotonic = crate::property::monotonic::MonotonicChecker;
}

pub(crate) mod property_never {
    #[deprecated(note = "use `property::never::NeverChecker`")]
    pub type Never = crate::property::never::NeverChecker;
}

pub(crate) mod property_no_hang {
    #[deprecated(note = "use `property::no_hang::NoHangChecker`")]
    pub type NoHang = crate::property::no_hang::NoHangChecker;

    #[deprecated(note = "use `property::no_hang::describe_startup_failures`")]
    pub fn never_ready(failure: &[&crate::property::StartupFailure]) -> String {
        crate::property::no_hang::describe_startup_failures(failure)
    }
}

pub(crate) mod property_no_panic {
    #[deprecated(note = "use `property::no_panic::NoPanicChecker`")]
    pub type NoPanic = crate::property::no_panic::NoPanicChecker;
}

pub(crate) mod property_observation {
    #[deprecated(note = "use `property::observation::HistoryStepKind`")]
    pub use crate::property::observation::HistoryStepKind as Step;
    #[deprecated(note = "use `property::observation::InitObservation`")]
    pub use crate::property::observation::InitObservation as InitReport;
    #[deprecated(note = "use `property::observation::ProcessExitStatus`")]
    pub use crate::property::observation::ProcessExitStatus as ExitStatus;
    #[deprecated(note = "use `property::observation::PublishedValue`")]
    pub use crate::property::observation::PublishedValue as Published;
    #[deprecated(note = "use `property::observation::RunPhase`")]
    pub use crate::property::observation::RunPhase as Phase;
    #[deprecated(note = "use `property::observation::StuckKind`")]
    pub use crate::property::observation::StuckKind as Stuck;
}

pub(crate) mod property_pattern {
    #[deprecated(note = "use `property::pattern::ConsoleMatcher`")]
    pub use crate::property::pattern::ConsoleMatcher as Matcher;
}

pub(crate) mod property_progress {
    #[deprecated(note = "use `property::progress::ProgressChecker`")]
    pub type Progress = crate::property::progress::ProgressChecker;
}

pub(crate) mod property_reachable {
    #[deprecated(note = "use `property::reachable::ReachableChecker`")]
    pub type Reachable = crate::property::reachable::ReachableChecker;
}

pub(crate) mod property_sometimes {
    #[deprecated(note = "use `property::sometimes::SometimesChecker`")]
    pub type Sometimes = crate::property::sometimes::SometimesChecker;
}

pub(crate) mod property_subject {
    #[deprecated(note = "use `property::subject::CheckSubject`")]
    pub use crate::property::subject::CheckSubject as Watched;

    #[deprecated(note = "use `property::subject::AssertionTracker`")]
    pub type Assertion = crate::property::subject::AssertionTracker;
    #[deprecated(note = "use `property::subject::EvidenceSample`")]
    pub type Sight = crate::property::subject::EvidenceSample;
}

pub(crate) mod property_tally {
    #[deprecated(note = "use `property::ReachabilityTally`")]
    pub type Tally = crate::property::ReachabilityTally;
}

pub(crate) mod property_unique {
    #[deprecated(note = "use `property::unique::UniqueChecker`")]
    pub type Unique = crate::property::unique::UniqueChecker;
}

pub(crate) mod property_window {
    #[deprecated(note = "use `property::window::DeadlineWindow`")]
    pub type Window = crate::property::window::DeadlineWindow;
}

pub(crate) mod report_faults {
    #[deprecated(note = "use `report::faults::FaultSpans`")]
    pub type Faults = crate::report::faults::FaultSpans;
    #[deprecated(note = "use `report::faults::IneffectiveCounts`")]
    pub type Idle = crate::report::faults::IneffectiveCounts;
}

pub(crate) mod report_html_live {
    #[deprecated(note = "use `report::html::live::encode_update`")]
    pub fn news(value: serde_json::Value) -> String {
        crate::report::html::live::encode_update(value)
    }
}

pub(crate) mod report_junit {
    #[deprecated(note = "use `report::junit::JunitFlavor`")]
    pub use crate::report::junit::JunitFlavor as Flavour;
    #[deprecated(note = "use `report::junit::JunitInconclusive`")]
    pub use crate::report::junit::JunitInconclusive as Undecided;

    #[deprecated(note = "use `report::junit::JunitOptions`")]
    pub type Options = crate::report::junit::JunitOptions;
}

pub(crate) mod report_terminal {
    #[deprecated(note = "use `report::terminal::TerminalStyle`")]
    pub type Style = crate::report::terminal::TerminalStyle;
}

pub(crate) mod report_timeline {
    #[deprecated(note = "use `report::timeline::RunTimeline`")]
    pub type Timeline = crate::report::timeline::RunTimeline;

    #[deprecated(note = "use `report::timeline::describe_frame`")]
    pub fn told(frame: &[u8]) -> Option<String> {
        crate::report::timeline::describe_frame(frame)
    }
}

pub(crate) mod report_triage {
    #[deprecated(note = "use `report::triage::TriageReport`")]
    pub type Triage<'a> = crate::report::triage::TriageReport<'a>;
}

pub(crate) mod report_write {
    #[deprecated(note = "use `report::write::ReportTargets`")]
    pub type Targets = crate::report::write::ReportTargets;
    #[deprecated(note = "use `report::write::ReportWriteError`")]
    pub type WriteError = crate::report::write::ReportWriteError;
}

impl AssertionTracker {
    #[doc(hidden)]
    #[deprecated(note = "use `absence_reason`")]
    pub fn absence(&self) -> &'static str {
        self.absence_reason()
    }
}

impl AssertionsChecker {
    #[doc(hidden)]
    #[deprecated(note = "use `for_violations_only`")]
    pub fn violated(decided: &[String], reserved_names: BTreeSet<String>) -> Self {
        Self::for_violations_only(decided, reserved_names)
    }
}

impl CheckResult {
    #[doc(hidden)]
    #[deprecated(note = "use `observed_at`")]
    pub fn seen(self, observation: &ObservationRef) -> Self {
        self.observed_at(observation)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `with_counts`")]
    pub const fn counted(self, passed: u64, failed: u64) -> Self {
        self.with_counts(passed, failed)
    }
}

impl CheckSubject {
    #[doc(hidden)]
    #[deprecated(note = "use `matches`")]
    pub fn is_in(&self, line: &ConsoleLine<'_>) -> Option<bool> {
        self.matches(line)
    }
}

impl ClientOperation {
    #[doc(hidden)]
    #[deprecated(note = "use `to_report`")]
    pub fn reported(&self) -> HistoryOperation {
        self.to_report()
    }
}

impl ConfigFrontier {
    #[doc(hidden)]
    #[deprecated(note = "use `truncate`")]
    pub fn cut(&mut self, keep: usize) {
        self.truncate(keep);
    }
}

impl ConsoleMatcher {
    #[doc(hidden)]
    #[deprecated(note = "use `matches`")]
    pub fn is_in(&self, line: &ConsoleLine<'_>) -> bool {
        self.matches(line)
    }
}

impl DeadlineWindow {
    #[doc(hidden)]
    #[deprecated(note = "use `is_final`")]
    pub fn is_settled(&self) -> bool {
        self.is_final()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `inconclusive_reason`")]
    pub fn undecided(&self, end: &RunEnd) -> Option<String> {
        self.inconclusive_reason(end)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `describe_start`")]
    pub const fn opening(&self) -> &'static str {
        self.describe_start()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `describe`")]
    pub fn words(&self) -> String {
        self.describe()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `describe_elapsed`")]
    pub fn since_opening(&self, time_ns: u64) -> String {
        self.describe_elapsed(time_ns)
    }
}

impl DependencyGraph {
    #[doc(hidden)]
    #[deprecated(note = "use `add_node`")]
    pub fn node(&mut self) -> u32 {
        self.add_node()
    }
}

impl EvidenceSample {
    #[doc(hidden)]
    #[deprecated(note = "use `attach_to`")]
    pub fn show(&self, result: CheckResult) -> CheckResult {
        self.attach_to(result)
    }
}

impl ExactJson {
    #[doc(hidden)]
    #[deprecated(note = "use `heap_size`")]
    pub fn weight(&self) -> usize {
        self.heap_size()
    }
}

impl ExactNumber {
    #[doc(hidden)]
    #[deprecated(note = "use `heap_size`")]
    pub const fn weight(&self) -> usize {
        self.heap_size()
    }
}

impl FaultSpans {
    #[doc(hidden)]
    #[deprecated(note = "use `record`")]
    pub fn take(&mut self, at: u64, fault: &InjectedFault, nodes: Vec<usize>) {
        self.record(at, fault, nodes);
    }
}

impl FindingKind {
    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl HistoryRecorder {
    #[doc(hidden)]
    #[deprecated(note = "use `inconclusive_reason`")]
    pub fn gap(&self) -> Option<String> {
        self.inconclusive_reason()
    }
}

impl InjectedFault {
    #[doc(hidden)]
    #[deprecated(note = "use `is_start`")]
    pub fn begins(&self) -> bool {
        self.is_start()
    }
}

impl InstanceTable {
    #[doc(hidden)]
    #[deprecated(note = "use `overwritten_at`")]
    pub fn gone(&self, op: usize) -> EventIndex {
        self.overwritten_at(op)
    }
}

impl LineSplitter {
    #[doc(hidden)]
    #[deprecated(note = "use `next_idle_ns`")]
    pub fn rests_at(&self) -> Option<u64> {
        self.next_idle_ns()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `flush_idle`")]
    pub fn rest(&mut self, due_ns: u64, sink: impl FnMut(&ConsoleLine<'_>)) {
        self.flush_idle(due_ns, sink);
    }
}

impl NodeLifecycle {
    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl ObservationRef {
    #[doc(hidden)]
    #[deprecated(note = "use `point`")]
    pub fn moment(&self) -> TimelinePoint {
        self.point()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `node_name`")]
    pub fn place(&self) -> &str {
        self.node_name()
    }
}

impl ReachabilityTally {
    #[doc(hidden)]
    #[deprecated(note = "use `add_branch`")]
    pub fn add_part(&mut self, results: &[CheckResult]) {
        self.add_branch(results);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `resolve`")]
    pub fn settle(&self, results: &mut [CheckResult]) {
        self.resolve(results);
    }
}

impl RunEvent {
    #[doc(hidden)]
    #[deprecated(note = "use `is_notable`")]
    pub const fn is_telling(&self) -> bool {
        self.is_notable()
    }
}

impl RunTimeline {
    #[doc(hidden)]
    #[deprecated(note = "use `truncate_messages`")]
    pub fn keep_messages(&mut self, max: usize) {
        self.truncate_messages(max);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `truncate`")]
    pub fn keep(&mut self, max: usize) {
        self.truncate(max);
    }
}

impl SlotSet {
    #[doc(hidden)]
    #[deprecated(note = "use `contains`")]
    pub const fn has(&self, slot: usize) -> bool {
        self.contains(slot)
    }
}

impl ValueInterner {
    #[doc(hidden)]
    #[deprecated(note = "use `intern`")]
    pub fn number(&mut self, value: &ExactJson) -> u32 {
        self.intern(value)
    }
}

impl Verdict {
    #[doc(hidden)]
    #[deprecated(note = "use `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl VerdictTotals {
    #[doc(hidden)]
    #[deprecated(note = "use `checked`")]
    pub const fn judged(&self) -> u64 {
        self.checked()
    }
}
