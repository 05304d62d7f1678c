//! Where the host's time goes while guests run. Like CPU time, the figures belong to the whole process. They
//! only become advice for the user, and never reach a guest or a report.

#![allow(
    clippy::disallowed_methods,
    reason = "this module measures the host's time"
)]

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use chaosrun_vmm::world::World;

use super::controller::RunController;
use crate::plan::Plan;
use crate::plan::suite::SuiteRole;

static COSTS: Mutex<BTreeMap<GuestWork, Duration>> = Mutex::new(BTreeMap::new());

/// What guests spend time on. Replicas count together, under the name of their first guest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuestWork {
    /// A guest's start, before the cluster is ready.
    FirstStart(String),
    /// Its starts after faults.
    Restarts(String),
    /// Everything else that a server does.
    Serving(String),
    /// The same for a node that faults spare, such as that of a workload.
    Client(String),
    /// The runs of a `load` command.
    Load(String),
    /// The runs of a `check` command.
    Check(String),
}

/// The time of all runs and searches that have ended.
pub fn guest_costs() -> BTreeMap<GuestWork, Duration> {
    COSTS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// What a node is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeWork {
    FirstStart,
    Restart,
    Running,
    /// An index into the plan's `load` and `check` commands.
    Command(usize),
}

/// Divides the time of each window among the nodes, by the instructions that they execute in it.
pub(super) struct CostMeter<'a> {
    plan: &'a Plan,
    before: Vec<u64>,
    spent: BTreeMap<(usize, NodeWork), Duration>,
}

impl<'a> CostMeter<'a> {
    pub const fn new(plan: &'a Plan) -> Self {
        Self {
            plan,
            before: Vec::new(),
            spent: BTreeMap::new(),
        }
    }

    pub fn measure<T>(
        &mut self,
        world: &mut World,
        controller: &RunController<'_>,
        window: impl FnOnce(&mut World) -> T,
    ) -> T {
        self.before.clear();
        self.before.extend(world.executed_by_node());
        let started = Instant::now();
        let result = window(world);
        let elapsed_ns = started.elapsed().as_nanos() as u64;
        for (count, after) in self.before.iter_mut().zip(world.executed_by_node()) {
            *count = after.saturating_sub(*count);
        }
        let all: u64 = self.before.iter().sum();
        for (node, count) in self
            .before
            .iter()
            .enumerate()
            .filter(|(_, count)| **count > 0)
        {
            let share = Duration::from_nanos(elapsed_ns.saturating_mul(*count) / all);
            *self
                .spent
                .entry((node, controller.work_of(node)))
                .or_default() += share;
        }
        result
    }

    fn describe(&self, node: usize, work: NodeWork) -> GuestWork {
        let spec = &self.plan.nodes[node];
        let mut guests = Vec::from_iter(spec.workloads.iter().map(|process| &*process.guest));
        guests.dedup();
        let name = match guests.first() {
            None => spec.name.clone(),
            // Time is measured per node, so it cannot be assigned to one of several servers.
            Some(_) if self.plan.is_server(node) => guests.join(" + "),
            Some(&client) => client.to_owned(),
        };
        match work {
            NodeWork::Command(index) => {
                let command = &self.plan.suite[index];
                match command.role {
                    SuiteRole::Load => GuestWork::Load(command.command.clone()),
                    SuiteRole::Check { .. } => GuestWork::Check(command.command.clone()),
                }
            }
            NodeWork::FirstStart => GuestWork::FirstStart(name),
            _ if !self.plan.is_server(node) => GuestWork::Client(name),
            NodeWork::Restart => GuestWork::Restarts(name),
            NodeWork::Running => GuestWork::Serving(name),
        }
    }
}

impl Drop for CostMeter<'_> {
    fn drop(&mut self) {
        let mut costs = COSTS.lock().unwrap_or_else(PoisonError::into_inner);
        for (&(node, work), time) in &self.spent {
            *costs.entry(self.describe(node, work)).or_default() += *time;
        }
    }
}
