//! The order in which nodes start their programs (`depends-on`).

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::Plan;
use crate::plan::container::StartCondition;
use crate::plan::model::GuestSpec;
use crate::property::observation::{
    InitObservation, NodeChange, ObservationKind, ProcessExitStatus,
};

/// Tracks the states that nodes have reached, and the nodes that wait for them.
#[derive(Debug, Clone, Default)]
pub(crate) struct StartOrder<'p> {
    /// When each node first reached each state.
    reached: BTreeMap<(&'p str, StartCondition), u64>,
    /// The states that single programs have reached, by node.
    programs: BTreeMap<(usize, StartCondition), BTreeSet<String>>,
    /// The nodes whose init is waiting.
    waiting: BTreeSet<usize>,
}

impl<'p> StartOrder<'p> {
    pub fn observe(&mut self, plan: &'p Plan, time: u64, index: usize, kind: &ObservationKind) {
        let node = &plan.nodes[index];
        let (process, state) = match kind {
            ObservationKind::Node(NodeChange::Ready) => {
                self.reached
                    .entry((&node.name, StartCondition::Healthy))
                    .or_insert(time);
                return;
            }
            ObservationKind::Node(NodeChange::Crashed | NodeChange::Restarted) => {
                self.waiting.remove(&index);
                return;
            }
            ObservationKind::Init(InitObservation::Stage(stage)) if stage == "workloads" => {
                // A job that has completed does not run again when its node restarts.
                let mut guests = node
                    .workloads
                    .iter()
                    .filter_map(|process| plan.guests.get(&process.guest));
                let is_done = self
                    .reached
                    .contains_key(&(&node.name, StartCondition::Completed))
                    && guests.all(GuestSpec::may_complete);
                self.waiting
                    .extend((plan.awaits_start(node) && !is_done).then_some(index));
                return;
            }
            ObservationKind::Init(InitObservation::Started { process, .. }) => {
                (process, StartCondition::Started)
            }
            ObservationKind::Init(InitObservation::Ended {
                process,
                status: ProcessExitStatus::Code(0),
                by_fault: false,
                ..
            }) => (process, StartCondition::Completed),
            _ => return,
        };
        if node.workloads.iter().any(|own| own.guest == *process) {
            let programs = self.programs.entry((index, state)).or_default();
            programs.insert(process.clone());
            if programs.len() == node.workloads.len() {
                self.reached.entry((&node.name, state)).or_insert(time);
            }
        }
    }

    /// The waiting nodes whose conditions hold, each with the time at which it may start.
    pub fn start_times(&self, plan: &'p Plan) -> impl Iterator<Item = (usize, u64)> {
        self.waiting.iter().filter_map(move |&node| {
            let time = plan.nodes[node]
                .depends_on
                .iter()
                .try_fold(0, |latest: u64, other| {
                    let reached = self.reached.get(&(other.node.as_str(), other.condition))?;
                    Some(latest.max(reached.saturating_add(other.delay_ns)))
                });
            Some((node, time?))
        })
    }

    /// Takes the nodes that may start at `now`.
    pub fn take_due(&mut self, plan: &'p Plan, now: u64) -> Vec<usize> {
        let due = Vec::from_iter(
            self.start_times(plan)
                .filter_map(|(node, time)| (time <= now).then_some(node)),
        );
        self.waiting.retain(|node| !due.contains(node));
        due
    }
}
