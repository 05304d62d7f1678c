//! Whether a node can still become ready.
//!
//! Faults begin when all nodes are ready, so that before that nothing but the node itself starts anything
//! again: its machine after a reset, and its init by the restart policies of its programs. A node whose
//! machine is down for good is lost, whatever it had to show. One that still runs is lost when its init says
//! that no process is left, since neither the SDK nor the console is used by anybody then. Everything else
//! may yet become ready, and is waited for: a program next to the one that ended, a child that it left
//! behind, a policy that starts it again.

use std::collections::BTreeMap;

use super::evidence::completeness_result;
use super::outcome::FailedToStart;
use crate::outcome::Verdict;
use crate::outcome::time::human_duration;
use crate::plan::Plan;
use crate::plan::model::ReadySignal;
use crate::property::CheckResult;
use crate::property::observation::InitObservation;

/// How many programs are named as the reason.
const MAX_PROGRAMS: usize = 4;

/// What is known of the nodes before all are ready.
#[derive(Debug, Clone)]
pub(super) struct StartupMonitor {
    /// Whether a node has to do something to be ready. Otherwise only time has to pass.
    needs_signal: bool,
    nodes: Vec<NodeStartup>,
}

#[derive(Debug, Clone)]
struct NodeStartup {
    name: String,
    /// Whether it has programs, of which readiness can be expected.
    has_programs: bool,
    /// How its programs ended or failed to start, in its present life.
    ended: BTreeMap<String, String>,
    /// For each program, why the last attempt to start it failed, if it did.
    start_failures: BTreeMap<String, Option<String>>,
    /// What init could not do.
    init_error: Option<String>,
    /// When and why it was lost.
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
            init_error: None,
            failure: None,
        });
        Self {
            needs_signal: !matches!(plan.ready.signal, ReadySignal::After { .. }),
            nodes: nodes.collect(),
        }
    }

    /// A node was switched on: nothing that was before counts any more.
    pub fn on_start(&mut self, node: usize) {
        let startup = &mut self.nodes[node];
        startup.ended.clear();
        (startup.init_error, startup.failure) = (None, None);
    }

    /// The machine of a node ended at `time`, and nothing starts it again.
    pub fn on_down(&mut self, node: usize, time: u64, how: &str) {
        let name = &self.nodes[node].name;
        let why = format!(
            "the machine of {name} ended at {} ({how}), and nothing starts it again",
            human_duration(time)
        );
        self.nodes[node].failure.get_or_insert((time, why));
    }

    /// The init of a node reported at `time`.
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
            InitObservation::Trouble(text) => startup.init_error = Some(text.clone()),
            // A node without programs has nobody to wait for but its kernel, which goes on.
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

    /// An inconclusive judgement if a program could not be started, or not again after a fault.
    pub fn check_starts(&self) -> Option<CheckResult> {
        let reasons = self
            .nodes
            .iter()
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

    /// Those of `missing`, which are not ready, that can't be any more.
    pub fn failed_nodes(&self, missing: &[usize]) -> Vec<FailedToStart> {
        let lost = |node: &usize| {
            let (at_ns, why) = self.nodes[*node].failure.clone()?;
            Some(FailedToStart {
                node: *node,
                at_ns,
                why,
            })
        };
        let missing = missing.iter().filter(|_| self.needs_signal);
        missing.filter_map(lost).collect()
    }
}

impl NodeStartup {
    /// Why no process is left.
    fn no_process_reason(&self) -> String {
        let programs = self.ended.values().take(MAX_PROGRAMS).cloned();
        let mut reasons: Vec<String> = programs.collect();
        if reasons.is_empty() {
            let trouble = self
                .init_error
                .as_deref()
                .unwrap_or("no program was started");
            reasons.push(format!("the init of {}: {trouble}", self.name));
        }
        let more = self.ended.len().saturating_sub(MAX_PROGRAMS);
        if more > 0 {
            reasons.push(format!("{more} more ended"));
        }
        let reasons = reasons.join("; ");
        format!("{reasons}; nothing starts again, and no other process is left")
    }
}

#[cfg(test)]
mod tests;
