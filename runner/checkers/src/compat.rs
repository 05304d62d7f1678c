//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use std::collections::BTreeSet;

use chaosrun_compat::aliases;
use chaosrun_language::plan::property::{ConsistencyLevel, HistoryModel, PropertyCheck};

use crate::outcome::{FileLocation, HistoryOperation, PropertyKind, TimelinePoint};
use crate::property::assertions::AssertionsChecker;
use crate::property::check_result::ObservationRef;
use crate::property::checker::ConsoleLine;
use crate::property::history::{ClientOperation, HistoryRecorder};
use crate::property::json::{ExactJson, ExactNumber};
use crate::property::linearizable::ObjectVerdict;
use crate::property::linearizable::counterexample::Counterexample;
use crate::property::linearizable::queue::QueueAction;
use crate::property::linearizable::register::frontier::{ConfigFrontier, SlotSet};
use crate::property::linearizable::register::instances::{
    EventIndex, InstanceTable, ValueInstance,
};
use crate::property::linearizable::register::{
    HistoryEvent, LinearizationLimits, RegisterOp, RegisterResult,
};
use crate::property::linearizable::values::{OperationEffect, ValueInterner};
use crate::property::lines::LineSplitter;
use crate::property::observation::SourceLocation;
use crate::property::pattern::ConsoleMatcher;
use crate::property::subject::{AssertionTracker, CheckSubject, EvidenceSample};
use crate::property::transactions::anomalies::Anomaly;
use crate::property::transactions::graph::DependencyGraph;
use crate::property::transactions::txn::{JsonInterner, ListTransaction};
use crate::property::window::DeadlineWindow;
use crate::property::{CheckResult, ObservationKind, ReachabilityTally, RunEnd, StartupFailure};

aliases! {
    mod property {
        use property::RunEndKind as EndKind;
        use property::transactions as append_list;
        type End = property::RunEnd;
        type Judge = property::Checkers;
        type Judgement = property::CheckResult;
        type NeverReady = property::StartupFailure;
        type Tally = property::ReachabilityTally;
        mod judge {
            type Judge = property::Checkers;
            const fn kind_of(check: &PropertyCheck) -> PropertyKind = property::checkers::kind_of;
        }
        mod judgement {
            type Judgement = property::CheckResult;
            type Seen = property::check_result::ObservationRef;
            fn file_location(location: &SourceLocation) -> FileLocation =
                property::check_result::file_location;
        }
    }
    mod property_always {
        type Always = property::always::AlwaysChecker;
    }
    mod property_transactions {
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
        fn judge(operations: &[ClientOperation], level: ConsistencyLevel) -> Result<Option<Anomaly>, String> =
            property::transactions::check_history;
    }
    mod property_transactions_anomalies {
        fn judge(
            txns: &[ListTransaction], names: &JsonInterner, level: ConsistencyLevel,
        ) -> Result<Option<Anomaly>, String> = property::transactions::anomalies::find_anomaly;
    }
    mod property_transactions_graph {
        use property::transactions::graph::DependencyKind as Kind;
        type Cycle = property::transactions::graph::DependencyCycle;
        type Edge = property::transactions::graph::DependencyEdge;
        type Graph = property::transactions::graph::DependencyGraph;
    }
    mod property_transactions_txn {
        use property::transactions::txn::MicroOp as Micro;
        type Names = property::transactions::txn::JsonInterner;
        type Txn = property::transactions::txn::ListTransaction;
    }
    mod property_assertions {
        type Assertions = property::assertions::AssertionsChecker;
    }
    mod property_checker {
        use property::RunEndKind as EndKind;
        type End = property::RunEnd;
        type Line<'a> = property::checker::ConsoleLine;
        type NeverReady = property::StartupFailure;
    }
    mod property_converge {
        type Converge = property::converge::ConvergeChecker;
    }
    mod property_decode {
        fn bad(why: &str) -> ObservationKind = property::decode::bad_message;
    }
    mod property_eventually {
        type Eventually = property::eventually::EventuallyChecker;
    }
    mod property_exit {
        type Exit = property::exit::ExitChecker;
    }
    mod property_history {
        use property::history::OperationOutcome as Outcome;
        type Operation = property::history::ClientOperation;
        type Recorder = property::history::HistoryRecorder;
        type Stamp = property::history::StepTime;
        fn shown(value: &ExactJson) -> String = property::history::abbreviate;
    }
    mod property_json {
        use property::json::ExactJson as Json;
        type Number = property::json::ExactNumber;
    }
    mod property_json_number {
        type Number = property::json::ExactNumber;
    }
    mod property_linearizable {
        use property::linearizable::ObjectVerdict as Verdict;
        type Facts = property::linearizable::CounterexampleInfo;
        type Linearizable = property::linearizable::LinearizableChecker;
        type Violation = property::linearizable::LinearizabilityViolation;
        const SMALLEST: &str = property::linearizable::COUNTEREXAMPLE_LABEL;
        fn judge(
            model: HistoryModel, object: &str, operations: &[ClientOperation], indices: &[usize],
        ) -> ObjectVerdict = property::linearizable::check_object;
        fn of_value(
            model: HistoryModel, operations: &[ClientOperation],
        ) -> Result<(Vec<RegisterOp>, Vec<HistoryEvent>), String> = property::linearizable::register_history;
        mod smallest {
            type Part = property::linearizable::counterexample::Counterexample;
            fn smallest(ops: &[RegisterOp], edges: &[HistoryEvent], near: usize) -> Option<Counterexample> =
                property::linearizable::counterexample::find;
        }
    }
    mod property_linearizable_queue {
        use property::linearizable::queue::QueueAction as What;
        use property::linearizable::queue::QueueResult as Found;
        fn meaning(
            operation: &ClientOperation, values: &mut ValueInterner,
        ) -> Result<Option<QueueAction>, String> = property::linearizable::queue::interpret;
    }
    mod property_linearizable_register {
        use property::linearizable::register::HistoryEvent as Edge;
        use property::linearizable::register::RegisterGuard as Guard;
        use property::linearizable::register::RegisterResult as Found;
        type Action = property::linearizable::register::RegisterAction;
        type Limits = property::linearizable::register::LinearizationLimits;
        type Op = property::linearizable::register::RegisterOp;
        mod names {
            type Instance = property::linearizable::register::instances::ValueInstance;
            type Known = property::linearizable::register::instances::InstanceInfo;
            type Moment = property::linearizable::register::instances::EventIndex;
            type Names = property::linearizable::register::instances::InstanceTable;
            const JUNK: ValueInstance = property::linearizable::register::instances::IRRELEVANT;
            const NEVER: EventIndex = property::linearizable::register::instances::NEVER;
        }
    }
    mod property_linearizable_register_frontier {
        use property::linearizable::register::frontier::DominanceOrder as Order;
        use property::linearizable::register::frontier::SlotSet as Slots;
        type Config = property::linearizable::register::frontier::RegisterConfig;
        type Frontier = property::linearizable::register::frontier::ConfigFrontier;
        type Used = property::linearizable::register::frontier::OptionalUses;
    }
    mod property_linearizable_register_passes {
        fn once(
            ops: &[RegisterOp], edges: &[HistoryEvent], limits: LinearizationLimits,
        ) -> (RegisterResult, u64) = property::linearizable::register::passes::search_once;
    }
    mod property_linearizable_values {
        use property::linearizable::values::OperationEffect as Meaning;
        type Values = property::linearizable::values::ValueInterner;
        fn meaning(
            model: HistoryModel, operation: &ClientOperation, values: &mut ValueInterner,
        ) -> Result<OperationEffect, String> = property::linearizable::values::interpret;
        fn wrong_form(operation: &ClientOperation, why: &str) -> String =
            property::linearizable::values::malformed;
    }
    mod property_lines {
        type Lines = property::lines::LineSplitter;
        const REST_NS: u64 = property::lines::IDLE_FLUSH_NS;
    }
    mod property_monotonic {
        type Monotonic = property::monotonic::MonotonicChecker;
    }
    mod property_never {
        type Never = property::never::NeverChecker;
    }
    mod property_no_hang {
        type NoHang = property::no_hang::NoHangChecker;
        fn never_ready(failure: &[&StartupFailure]) -> String = property::no_hang::describe_startup_failures;
    }
    mod property_no_panic {
        type NoPanic = property::no_panic::NoPanicChecker;
    }
    mod property_observation {
        use property::observation::HistoryStepKind as Step;
        use property::observation::InitObservation as InitReport;
        use property::observation::ProcessExitStatus as ExitStatus;
        use property::observation::PublishedValue as Published;
        use property::observation::RunPhase as Phase;
        use property::observation::StuckKind as Stuck;
    }
    mod property_pattern {
        use property::pattern::ConsoleMatcher as Matcher;
    }
    mod property_progress {
        type Progress = property::progress::ProgressChecker;
    }
    mod property_reachable {
        type Reachable = property::reachable::ReachableChecker;
    }
    mod property_sometimes {
        type Sometimes = property::sometimes::SometimesChecker;
    }
    mod property_subject {
        use property::subject::CheckSubject as Watched;
        type Assertion = property::subject::AssertionTracker;
        type Sight = property::subject::EvidenceSample;
    }
    mod property_tally {
        type Tally = property::ReachabilityTally;
    }
    mod property_unique {
        type Unique = property::unique::UniqueChecker;
    }
    mod property_window {
        type Window = property::window::DeadlineWindow;
    }
}

aliases! {
    impl AssertionTracker {
        fn absence(&self) -> &'static str = absence_reason;
    }
    impl AssertionsChecker {
        fn violated(decided: &[String], reserved_names: BTreeSet<String>) -> Self = for_violations_only;
    }
    impl CheckResult {
        fn seen(self, observation: &ObservationRef) -> Self = observed_at;
        const fn counted(self, passed: u64, failed: u64) -> Self = with_counts;
    }
    impl CheckSubject {
        fn is_in(&self, line: &ConsoleLine<'_>) -> Option<bool> = matches;
    }
    impl ClientOperation {
        fn reported(&self) -> HistoryOperation = to_report;
    }
    impl ConfigFrontier {
        fn cut(&mut self, keep: usize) = truncate;
    }
    impl ConsoleMatcher {
        fn is_in(&self, line: &ConsoleLine<'_>) -> bool = matches;
    }
    impl DeadlineWindow {
        fn is_settled(&self) -> bool = is_final;
        fn undecided(&self, end: &RunEnd) -> Option<String> = inconclusive_reason;
        const fn opening(&self) -> &'static str = describe_start;
        fn words(&self) -> String = describe;
        fn since_opening(&self, time_ns: u64) -> String = describe_elapsed;
    }
    impl DependencyGraph {
        fn node(&mut self) -> u32 = add_node;
    }
    impl EvidenceSample {
        fn show(&self, result: CheckResult) -> CheckResult = attach_to;
    }
    impl ExactJson {
        fn weight(&self) -> usize = heap_size;
    }
    impl ExactNumber {
        const fn weight(&self) -> usize = heap_size;
    }
    impl HistoryRecorder {
        fn gap(&self) -> Option<String> = inconclusive_reason;
    }
    impl InstanceTable {
        fn gone(&self, op: usize) -> EventIndex = overwritten_at;
    }
    impl LineSplitter {
        fn rests_at(&self) -> Option<u64> = next_idle_ns;
        fn rest(&mut self, due_ns: u64, sink: impl FnMut(&ConsoleLine<'_>)) = flush_idle;
    }
    impl ObservationRef {
        fn moment(&self) -> TimelinePoint = point;
        fn place(&self) -> &str = node_name;
    }
    impl ReachabilityTally {
        fn add_part(&mut self, results: &[CheckResult]) = add_branch;
        fn settle(&self, results: &mut [CheckResult]) = resolve;
    }
    impl SlotSet {
        const fn has(&self, slot: usize) -> bool = contains;
    }
    impl ValueInterner {
        fn number(&mut self, value: &ExactJson) -> u32 = intern;
    }
}
