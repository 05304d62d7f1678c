//! The `no-crash` checker: no core dump, OOM kill or sanitizer report. Unlike `no-panic`, it also covers
//! processes that a service starts and replaces by itself.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use serde::Deserialize;

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::{Observation, ObservationKind};
use super::pattern::without_colors;
use crate::outcome::cause::{CrashKind, FailureCause, ProgramFate};
use crate::outcome::time::counted;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::NoPanic;
/// It dumps core, but servers such as PostgreSQL use it to stop their children.
const SIGQUIT: i32 = 3;
const SIGABRT: i32 = 6;
const SIGBUS: i32 = 7;

static SANITIZER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?:ERROR|WARNING): [A-Za-z]+Sanitizer: |:[0-9]+:[0-9]+: runtime error: |WARNING: DATA RACE")
        .expect("the pattern is valid")
});

/// The details of the event `chaosrun.core-dump`, which the kernel's core dump handler sends.
#[derive(Deserialize)]
struct CoreDump {
    program: String,
    signal: i32,
}

#[derive(Debug, Clone, Default)]
pub(super) struct NoCrashChecker {
    name: String,
    /// The nodes that have had a memory fault, and those that have had a disk fault. An abort is a
    /// legitimate response to either, and can come after the fault has ended.
    memory_faults: BTreeSet<String>,
    disk_faults: BTreeSet<String>,
    lines: u64,
    has_activity: bool,
    first: Option<(ObservationRef, FailureCause)>,
}

impl NoCrashChecker {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }
}

impl Checker for NoCrashChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        self.has_activity |= observation.node.is_some();
        match (&observation.kind, observation.node) {
            (ObservationKind::FaultBegan { class, nodes, .. }, _) => match class.as_str() {
                "memory" => self.memory_faults.extend(nodes.iter().cloned()),
                "disk" => self.disk_faults.extend(nodes.iter().cloned()),
                _ => {}
            },
            (ObservationKind::Event { name, details }, Some(node))
                if name == "chaosrun.core-dump" =>
            {
                let had_fault =
                    self.memory_faults.contains(node) || self.disk_faults.contains(node);
                if let Ok(CoreDump { program, signal }) = CoreDump::deserialize(details)
                    && signal != SIGQUIT
                    && !(had_fault && matches!(signal, SIGABRT | SIGBUS))
                {
                    let cause = FailureCause::program(&program, ProgramFate::DumpedCore(signal));
                    self.first
                        .get_or_insert((ObservationRef::of(observation), cause));
                }
            }
            _ => {}
        }
    }

    fn line(&mut self, line: &ConsoleLine<'_>) {
        if !line.ended {
            return;
        }
        self.lines += 1;
        let text = &*without_colors(line.text);
        let line = &ConsoleLine { text, ..*line };
        let kind = if SANITIZER.is_match(line.text) {
            CrashKind::Sanitizer
        } else if line.text.contains(" of memory: Killed process ")
            && !self.memory_faults.contains(line.node)
        {
            CrashKind::OutOfMemory
        } else {
            return;
        };
        let at = ObservationRef {
            seq: line.seq,
            time_ns: line.time_ns,
            node: Some(line.node.to_owned()),
        };
        self.first
            .get_or_insert((at, FailureCause::Crash(kind, line.text.trim().to_owned())));
    }

    fn has_failed(&self) -> bool {
        self.first.is_some()
    }

    fn finish(&mut self, _end: &RunEnd) -> Vec<CheckResult> {
        let result = match &self.first {
            Some((at, cause)) => CheckResult::fail(
                &self.name,
                KIND,
                FindingKind::Panic,
                cause.reason(at.node_name()),
            )
            .because(cause.clone())
            .observed_at(at),
            None if !self.has_activity => {
                CheckResult::inconclusive(&self.name, KIND, "no activity was observed")
            }
            None => CheckResult::pass(
                &self.name,
                KIND,
                "no node reported a core dump, OOM kill or sanitizer error",
            ),
        };
        vec![result.checked(counted(self.lines, "console line", "console lines"))]
    }
}
