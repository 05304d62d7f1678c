//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use chaosrun_compat::aliases;

use crate::outcome::event::InjectedFault;
use crate::report::faults::FaultSpans;
use crate::report::timeline::RunTimeline;

aliases! {
    mod report_faults {
        type Faults = report::faults::FaultSpans;
        type Idle = report::faults::IneffectiveCounts;
    }
    mod report_html_live {
        fn news(value: serde_json::Value) -> String = report::html::live::encode_update;
    }
    mod report_junit {
        use report::junit::JunitFlavor as Flavour;
        use report::junit::JunitInconclusive as Undecided;
        type Options = report::junit::JunitOptions;
    }
    mod report_terminal {
        type Style = report::terminal::TerminalStyle;
    }
    mod report_timeline {
        type Timeline = report::timeline::RunTimeline;
        fn told(frame: &[u8]) -> Option<String> = report::timeline::describe_frame;
    }
    mod report_triage {
        type Triage<'a> = report::triage::TriageReport;
    }
    mod report_write {
        type Targets = report::write::ReportTargets;
        type WriteError = report::write::ReportWriteError;
    }
}

aliases! {
    impl FaultSpans {
        fn take(&mut self, at: u64, fault: &InjectedFault, nodes: Vec<usize>) = record;
    }
    impl RunTimeline {
        fn keep_messages(&mut self, max: usize) = truncate_messages;
        fn keep(&mut self, max: usize) = truncate;
    }
}
