//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use chaosrun_compat::aliases;

use crate::outcome::event::{InjectedFault, NodeLifecycle};
use crate::outcome::model::VerdictTotals;
use crate::outcome::{FindingKind, RunEvent, Verdict};

aliases! {
    mod outcome {
        use outcome::PropertyOrigin as Origin;
        use outcome::ReportExitStatus as ExitStatus;
        use outcome::RunEventKind as EventKind;
        type Attachment = outcome::ReportAttachment;
        type Counts = outcome::EvaluationCounts;
        type Document = outcome::ReportDocument;
        type Event = outcome::RunEvent;
        type Exploration = outcome::ExplorationSummary;
        type HistoryPart = outcome::HistoryExcerpt;
        type Moment = outcome::TimelinePoint;
        type Property = outcome::PropertyResult;
        type Report = outcome::RunReport;
        type WallClock = outcome::HostTiming;
        mod weight {
            fn of_json(value: &serde_json::Value) -> usize = outcome::heap_size::of_json;
        }
    }
    mod outcome_event {
        use outcome::RunEventKind as EventKind;
        use outcome::event::NodeLifecycle as NodeState;
        type Event = outcome::RunEvent;
        type Fault = outcome::event::InjectedFault;
        type FaultMoment = outcome::event::FaultTimestamp;
    }
    mod outcome_history {
        type HistoryPart = outcome::HistoryExcerpt;
    }
    mod outcome_model {
        use outcome::PropertyOrigin as Origin;
        use outcome::ReportExitStatus as ExitStatus;
        type Attachment = outcome::ReportAttachment;
        type Counts = outcome::EvaluationCounts;
        type Document = outcome::ReportDocument;
        type Exploration = outcome::ExplorationSummary;
        type Moment = outcome::TimelinePoint;
        type Property = outcome::PropertyResult;
        type Report = outcome::RunReport;
        type Totals = outcome::model::VerdictTotals;
        type WallClock = outcome::HostTiming;
    }
    mod outcome_summary {
        type ArmSummary = outcome::summary::StrategySummary;
        type Attachment = outcome::ReportAttachment;
        type Exploration = outcome::ExplorationSummary;
        type MomentSummary = outcome::summary::SnapshotSummary;
    }
}

aliases! {
    impl FindingKind {
        const fn word(self) -> &'static str = as_str;
    }
    impl InjectedFault {
        fn begins(&self) -> bool = is_start;
    }
    impl NodeLifecycle {
        const fn word(self) -> &'static str = as_str;
    }
    impl RunEvent {
        const fn is_telling(&self) -> bool = is_notable;
    }
    impl Verdict {
        const fn word(self) -> &'static str = as_str;
    }
    impl VerdictTotals {
        const fn judged(&self) -> u64 = checked;
    }
}
