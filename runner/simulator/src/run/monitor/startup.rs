//! Detection of nodes that can no longer become ready, so that a run need not wait for its
//! readiness deadline.
//!
//! Faults start only after all nodes are ready. Until then, only the node itself can restart
//! anything: its machine after a reset, or its init according to the programs' restart policies. A
//! node has therefore failed to start if its machine has stopped for good, or if its init reports
//! that no process is left to use the SDK or the console. In every other case the run keeps
//! waiting, because a sibling program, an orphaned child or a restart may still make the node
//! ready.

use chaosrun_faults::completeness_result;
use std::collections::BTreeMap;

use crate::outcome::Verdict;
use crate::outcome::text::short_line;
use crate::outcome::time::human_duration;
use crate::plan::Plan;
use crate::plan::model::ReadySignal;
use crate::property::CheckResult;
use crate::property::observation::{InitObservation, ProcessExitStatus};
use crate::run::outcome::FailedToStart;

/// The limit on programs named in a failure reason.
const MAX_PROGRAMS: usize = 4;
/// A program that has failed this often is probably in a crash loop.
const CRASH_LOOP_FAILURES: u32 = 5;

/// Tracks whether each node's programs have started and whether it can still become ready.
#[derive(Debug, Clone)]
pub(crate) struct StartupMonitor {
    /// Whether readiness depends on a signal from the guest, rather than only on elapsed time.
    needs_signal: bool,
    nodes: Vec<NodeStartup>,
}

#[derive(Debug, Clone)]
struct NodeStartup {
    name: String,
    /// Whether the node has programs that could signal readiness.
    has_programs: bool,
    /// For each program that ended or failed to start during this boot, a message that says how.
    ended: BTreeMap<String, String>,
    /// For each program, why the last attempt to start it failed, if it did.
    start_failures: BTreeMap<String, Option<String>>,
    /// How often each program has failed.
    failures: BTreeMap<String, u32>,
    /// The last error that init reported.
    init_error: Option<String>,
    /// When and why the node became unable to get ready.
    failure: Option<(u64, String)>,
}

impl StartupMonitor {
    pub fn new(plan: &Plan) -> Self {
        let nodes = plan.nodes.iter().map(|node| NodeStartup {
            name: node.name.clone(),
            has_programs: !node.workloads.is_empty(),
            ended: BTreeMap::new(),
            start_failures: node
                .workloads
                .iter()
                .map(|w| (w.guest.clone(), None))
                .collect(),
            failures: BTreeMap::new(),
            init_error: None,
            failure: None,
        });
        Self {
            needs_signal: !matches!(plan.ready.signal, ReadySignal::After { .. }),
            nodes: nodes.collect(),
        }
    }

    /// Forgets a node's earlier failures when it boots.
    pub fn on_start(&mut self, node: usize) {
        let startup = &mut self.nodes[node];
        startup.ended.clear();
        startup.init_error = None;
        startup.failure = None;
    }

    /// Records that a node's machine stopped at `time` and will not restart.
    pub fn on_down(&mut self, node: usize, time: u64, how: &str) {
        let name = &self.nodes[node].name;
        let why = format!(
            "the machine of {name} stopped at {} ({how}) and will not restart",
            human_duration(time)
        );
        self.nodes[node].failure.get_or_insert((time, why));
    }

    /// Handles a report that a node's init sent at `time`.
    pub fn on_init_report(&mut self, node: usize, time: u64, report: &InitObservation) {
        let startup = &mut self.nodes[node];
        let at = human_duration(time);
        match report {
            InitObservation::Started { process, .. } => {
                startup.ended.remove(process);
                if let Some(reason) = startup.start_failures.get_mut(process) {
                    *reason = None;
                }
                startup.failure = None;
            }
            InitObservation::Ended {
                process, status, ..
            } => {
                let message = format!("{process} on {} ended with {status} at {at}", startup.name);
                startup.ended.insert(process.clone(), message);
            }
            InitObservation::NotStarted { process, reason } => {
                let message = format!(
                    "{process} on {} could not be started: {reason}",
                    startup.name
                );
                if let Some(reason) = startup.start_failures.get_mut(process) {
                    *reason = Some(message.clone());
                }
                startup.ended.insert(process.clone(), message);
            }
            InitObservation::Error(text) => startup.init_error = Some(text.clone()),
            // A node without programs runs only its kernel, which may still print the ready signal.
            InitObservation::NothingLeft if startup.has_programs => {
                let why = startup.no_process_reason();
                if startup.ended.is_empty() {
                    startup
                        .start_failures
                        .values_mut()
                        .for_each(|reason| *reason = Some(why.clone()));
                }
                startup.failure.get_or_insert((time, why));
            }
            _ => {}
        }
    }

    /// Counts the end of a program before all nodes are ready. Returns a warning when it begins to look like
    /// a crash loop, which would otherwise show only at the readiness deadline.
    pub fn count_failure(
        &mut self,
        node: usize,
        program: &str,
        status: ProcessExitStatus,
    ) -> Option<String> {
        if status == ProcessExitStatus::Code(0) {
            return None;
        }
        let startup = &mut self.nodes[node];
        let failures = startup.failures.entry(program.to_owned()).or_default();
        *failures += 1;
        (*failures == CRASH_LOOP_FAILURES).then(|| {
            format!(
                "{} on {} has failed {failures} times during the start-up, last with {status}",
                short_line(program),
                startup.name
            )
        })
    }

    /// An inconclusive result if a program failed to start, including after a restart.
    pub fn check_starts(&self, excused_nodes: &[&str]) -> Option<CheckResult> {
        let reasons = self
            .nodes
            .iter()
            .filter(|node| !excused_nodes.contains(&&*node.name))
            .flat_map(|node| node.start_failures.values().flatten());
        let mut reasons: Vec<&str> = reasons.take(MAX_PROGRAMS).map(String::as_str).collect();
        reasons.dedup();
        (!reasons.is_empty()).then(|| {
            completeness_result(
                "all programs start",
                Verdict::Inconclusive,
                &reasons.join("; "),
            )
        })
    }

    /// The nodes among `missing` that can no longer become ready.
    pub fn failed_nodes(&self, missing: &[usize]) -> Vec<FailedToStart> {
        if !self.needs_signal {
            return Vec::new();
        }
        let lost = |node: &usize| {
            let (at_ns, why) = self.nodes[*node].failure.clone()?;
            Some(FailedToStart {
                node: *node,
                at_ns,
                why,
            })
        };
        missing.iter().filter_map(lost).collect()
    }
}

impl NodeStartup {
    /// Explains why the node has no process left.
    fn no_process_reason(&self) -> String {
        let programs = self.ended.values().take(MAX_PROGRAMS).cloned();
        let mut reasons: Vec<String> = programs.collect();
        if reasons.is_empty() {
            let trouble = self
                .init_error
                .as_deref()
                .unwrap_or("no program was started");
            reasons.push(format!("init on {}: {trouble}", self.name));
        }
        let more = self.ended.len().saturating_sub(MAX_PROGRAMS);
        if more > 0 {
            reasons.push(format!("{more} more programs ended"));
        }
        let reasons = reasons.join("; ");
        format!("{reasons}; no process is left and none will restart")
    }
}

#[cfg(test)]
mod tests;
