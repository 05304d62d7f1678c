//! The `no-panic` checker: no kernel panics, and no program panics or dies from a signal that no
//! fault sent.
//!
//! These count as failures:
//! - a triple fault or a kernel panic that the machine detects;
//! - kernel bug reports on the console: `Kernel panic - not syncing`, `BUG:`, `kernel BUG at`,
//!   `Oops:`, `general protection fault`, `Unable to handle kernel` and `invalid opcode:`;
//! - the kernel's `segfault at` and `traps:` messages about programs;
//! - a Rust program's `thread '...' panicked at`, and from machine model 3 any `panicked at FILE.rs:LINE`;
//! - init's report that a supervised program died from a signal.
//!
//! These do not: a node or program killed by a fault, a SIGKILL during a memory fault (the OOM
//! killer), kernel warnings, and lockup or stall reports, which pausing a healthy node can trigger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use chaosrun_language::plan::ModelRule;
use regex::Regex;

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, ConsoleLine, RunEnd};
use super::observation::{
    InitObservation, NodeChange, Observation, ObservationKind, ProcessExitStatus,
};
use super::pattern::without_colors;
use super::subject::console_lines;
use crate::outcome::cause::{CrashKind, FailureCause, ProgramFate};
use crate::outcome::excerpt::is_boot_noise;
use crate::outcome::{FindingKind, PropertyKind};

const KIND: PropertyKind = PropertyKind::NoPanic;
/// The number of console lines after a panic that are kept as evidence.
const MAX_CONTEXT_LINES: usize = 24;
const SIGKILL: i32 = 9;

/// The panic message that all Linux versions print.
pub const KERNEL_PANIC: &str = "Kernel panic - not syncing";

/// Matches kernel crash messages at the start of a line or after a kernel timestamp, which may
/// follow a program's unfinished line.
static KERNEL: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let prefix = r"(?:^(?:<\d+>)?|\[ *\d+\.\d{6}\](?:\[ *[TC]\d+\])? )";
    let others = concat!(
        r"BUG: |kernel BUG at |Oops: |general protection fault",
        r"|Unable to handle kernel |invalid opcode: |divide error: |Internal error: Oops",
        r"|traps: \S+\[\d+\] |\S+\[\d+\]: segfault at ",
    );
    Regex::new(&format!("{prefix}(?:{KERNEL_PANIC}|{others})")).ok()
});

/// Matches a Rust panic message. The thread name can contain anything, including quotes.
static RUST: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"thread '.*'(?: \(\d+\))? panicked at ").ok());

/// Matches what a program's own panic hook prints if it displays its argument, which names no thread.
static RUST_HOOK: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\bpanicked at \S+\.rs:\d+").expect("the pattern is valid"));

fn cause_in(line: &str, knows_hooks: bool) -> Option<FailureCause> {
    let shows = |regex: &LazyLock<Option<Regex>>| regex.as_ref().is_some_and(|r| r.is_match(line));
    // A substring test is much cheaper than the regex, and rejects almost every line.
    if let Some((_, location)) = line.split_once("panicked at ")
        && (shows(&RUST) || knows_hooks && RUST_HOOK.is_match(line))
    {
        return Some(FailureCause::Panic(
            location.trim_end().trim_end_matches(':').to_owned(),
        ));
    }
    shows(&KERNEL).then(|| {
        let of_program = line.contains("segfault at") || line.contains("traps: ");
        let kind = if of_program {
            CrashKind::ProgramTrap
        } else {
            CrashKind::KernelBug
        };
        FailureCause::Crash(kind, line.trim().to_owned())
    })
}

/// Checks the `no-panic` property.
#[derive(Debug, Clone)]
pub struct NoPanicChecker {
    name: String,
    nodes: BTreeSet<String>,
    checked_lines: u64,
    observed_nodes: BTreeSet<String>,
    panics: u64,
    /// The first failure, with the console lines from there on.
    first: Option<(ObservationRef, FailureCause, Vec<String>)>,
    /// The nodes affected by each active memory fault, by fault id.
    memory_faults: BTreeMap<u64, Vec<String>>,
    unimplemented: Option<(ObservationRef, String)>,
    knows_hooks: bool,
}

impl NoPanicChecker {
    /// Creates a checker for `nodes`.
    #[must_use]
    pub fn new(name: &str, nodes: BTreeSet<String>) -> Self {
        Self {
            name: name.to_owned(),
            nodes,
            checked_lines: 0,
            observed_nodes: BTreeSet::new(),
            panics: 0,
            first: None,
            memory_faults: BTreeMap::new(),
            unimplemented: None,
            knows_hooks: true,
        }
    }

    /// A failure ends a run, so the recordings of earlier machine models need the earlier rules.
    pub(super) const fn for_model(mut self, model: u32) -> Self {
        self.knows_hooks = ModelRule::PanicHooks.applies_to(model);
        self
    }

    fn panic(&mut self, observation: ObservationRef, cause: FailureCause) {
        self.panics += 1;
        self.first.get_or_insert((observation, cause, Vec::new()));
    }

    fn on_signal(&mut self, observation: &Observation<'_>, node: &str, process: &str, signal: i32) {
        let starved = self
            .memory_faults
            .values()
            .any(|nodes| nodes.is_empty() || nodes.iter().any(|n| n == node));
        if signal == SIGKILL && starved {
            return;
        }
        self.panic(
            ObservationRef::of(observation),
            FailureCause::program(process, ProgramFate::Killed(signal)),
        );
    }

    fn node_changed(&mut self, observation: &Observation<'_>, node: &str, change: &NodeChange) {
        match change {
            NodeChange::Panicked { detail } => self.panic(
                ObservationRef::of(observation),
                FailureCause::Crash(CrashKind::KernelPanic, detail.clone()),
            ),
            NodeChange::TripleFault => self.panic(
                ObservationRef::of(observation),
                FailureCause::TripleFault(node.to_owned()),
            ),
            NodeChange::Unimplemented { feature } if self.unimplemented.is_none() => {
                self.unimplemented = Some((ObservationRef::of(observation), feature.clone()));
            }
            _ => {}
        }
    }
}

impl Checker for NoPanicChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            ObservationKind::FaultBegan { id, class, nodes } if class == "memory" => {
                self.memory_faults.insert(*id, nodes.clone());
            }
            ObservationKind::FaultEnded { id } => {
                self.memory_faults.remove(id);
            }
            _ => {}
        }
        let Some(node) = observation.node.filter(|node| self.nodes.contains(*node)) else {
            return;
        };
        if !self.observed_nodes.contains(node) {
            self.observed_nodes.insert(node.to_owned());
        }
        match &observation.kind {
            ObservationKind::Node(change) => self.node_changed(observation, node, change),
            ObservationKind::Init(InitObservation::Ended {
                process,
                status: ProcessExitStatus::Signal(signal),
                by_fault: false,
                ..
            }) => self.on_signal(observation, node, process, *signal),
            _ => {}
        }
    }

    fn line(&mut self, line: &ConsoleLine<'_>) {
        if !line.ended || !self.nodes.contains(line.node) {
            return;
        }
        self.checked_lines += 1;
        let text = &*without_colors(line.text);
        let line = &ConsoleLine { text, ..*line };
        if let Some((first, _, context)) = &mut self.first
            && first.node.as_deref() == Some(line.node)
            && context.len() < MAX_CONTEXT_LINES
            && !is_boot_noise(line.text)
        {
            context.push(line.text.to_owned());
        }
        if let Some(cause) = cause_in(line.text, self.knows_hooks) {
            let observation = ObservationRef {
                seq: line.seq,
                time_ns: line.time_ns,
                node: Some(line.node.to_owned()),
            };
            let is_first = self.first.is_none();
            self.panic(observation, cause);
            if is_first && let Some((_, _, context)) = &mut self.first {
                context.push(line.text.to_owned());
            }
        }
    }

    fn has_failed(&self) -> bool {
        self.first.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let unseen: Vec<&str> = self
            .nodes
            .difference(&self.observed_nodes)
            .map(String::as_str)
            .collect();
        let result = if let Some((observation, cause, context)) = &self.first {
            let reason = match (cause, context.first()) {
                (FailureCause::Panic(_), Some(line)) => format!(
                    "a program panicked on {}: {}",
                    observation.node_name(),
                    line.trim()
                ),
                _ => cause.reason(observation.node_name()),
            };
            CheckResult::fail(&self.name, KIND, FindingKind::Panic, reason)
                .because(cause.clone())
                .observed_at(observation)
                .evidence("console", context.join("\n"))
        } else if let Some((observation, what)) = &self.unimplemented {
            let reason = format!(
                "{} used a feature that chaosrun does not implement: {what}",
                observation.node_name()
            );
            CheckResult::inconclusive(&self.name, KIND, reason).observed_at(observation)
        } else if !unseen.is_empty() || self.nodes.is_empty() {
            let why = end.cut_short().unwrap_or_default();
            let reason = format!("no activity was observed on {}; {why}", unseen.join(", "));
            CheckResult::inconclusive(&self.name, KIND, reason.trim_end_matches("; "))
        } else {
            CheckResult::pass(&self.name, KIND, "no kernel or program panicked")
        };
        let result = result.checked(console_lines(self.checked_lines, self.observed_nodes.len()));
        vec![result.with_counts(self.checked_lines.saturating_sub(self.panics), self.panics)]
    }
}

#[cfg(test)]
mod tests {
    use super::{NoPanicChecker, cause_in};

    #[test]
    fn the_message_of_a_panic_hook_counts_from_model_3() {
        let finds = |model, line| {
            super::cause_in(
                line,
                NoPanicChecker::new("", [].into())
                    .for_model(model)
                    .knows_hooks,
            )
            .is_some()
        };
        let hook = "ERROR db: panicked at src/rpc/system.rs:253:48:";
        assert!(finds(3, hook) && !finds(2, hook));
        assert!(!finds(3, "the test has not panicked at all"));
    }

    #[test]
    fn only_real_panic_messages_match() {
        for line in [
            "[    1.234567] Kernel panic - not syncing: VFS: Unable to mount root fs",
            "Kernel panic - not syncing: Attempted to kill init!",
            "half a line of a program[   12.000001] BUG: kernel NULL pointer dereference, address: 0",
            "[    3.000000][    T1] Oops: 0002 [#1] PREEMPT SMP",
            "[    3.000000] general protection fault, probably for non-canonical address",
            "[    5.100000] raft[99]: segfault at 0 ip 00007f sp 00007f error 4",
            "[    5.100000] traps: raft[99] trap invalid opcode ip:40 sp:7f error:0",
            "thread 'main' panicked at src/main.rs:3:5:",
            "thread 'it's' (17) panicked at src/main.rs:3:5:",
        ] {
            assert!(cause_in(line, false).is_some(), "{line}");
        }
        for line in [
            "Debugging: BUG: is a word, Oops: too",
            "[    0.100000] Command line: panic=-1 oops=panic",
            "[   22.000000] watchdog: BUG: soft lockup - CPU#0 stuck for 22s!",
            "[    1.000000] WARNING: CPU: 0 PID: 1 at kernel/x.c:1",
            "the test has not panicked at all",
            "",
        ] {
            assert!(cause_in(line, false).is_none(), "{line}");
        }
    }
}
