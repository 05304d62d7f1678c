//! Roles that move between nodes, such as that of a leader, and the node sets that follow them.

use std::collections::BTreeMap;

use chaosrun_vmm::trace::{CallEvent, CallKind};

use super::ScheduleTimer;
use crate::{CallWatch, GuestOutput, PolicyContext};
use chaosrun_checkers::property::observation::PublishedValue;
use chaosrun_checkers::property::pattern::ConsoleMatcher;
use chaosrun_faults::PlanIndex;
use chaosrun_language::plan::fault::{LEADER, LiveSet, RoleEvidence};
use chaosrun_language::plan::{ModelRule, Plan};
use chaosrun_outcome::outcome::event::InjectedFault;

/// The interval at which roles are inferred from traffic. Each time, an eighth of the counts is forgotten.
const TICK_NS: u64 = 50_000_000;
/// What one send adds to a count.
const SEND: u64 = 64;
const LEAST_SENDS: u64 = 3;

#[derive(Debug, Clone)]
enum RoleSignal {
    Console(Box<ConsoleMatcher>),
    Value { name: String, is: String },
    Traffic,
}

#[derive(Debug, Clone)]
struct TrackedRole {
    name: String,
    candidates: Vec<usize>,
    signal: RoleSignal,
    holder: Option<usize>,
    /// The last holder of which the triggers know.
    announced: Option<usize>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct RoleTable {
    roles: Vec<TrackedRole>,
    /// The recent sends of each node: on ports that no workload uses, and on all ports.
    sends: BTreeMap<usize, [u64; 2]>,
    /// Whether the plan itself has a role that is inferred.
    pub needs_calls: bool,
    /// The node that has fired the trigger whose faults are being injected.
    pub triggered: Option<usize>,
}

impl RoleTable {
    pub fn new(plan: &Plan, index: &PlanIndex<'_>) -> Self {
        let role = |name: &str, candidates, signal| TrackedRole {
            name: name.to_owned(),
            candidates,
            signal,
            holder: None,
            announced: None,
        };
        let mut roles = Vec::from_iter(plan.faults.roles.iter().filter_map(|(name, spec)| {
            let signal = match &spec.evidence {
                RoleEvidence::Console { pattern } => {
                    RoleSignal::Console(ConsoleMatcher::new(pattern).ok()?.into())
                }
                RoleEvidence::Value { name, is } => RoleSignal::Value {
                    name: name.clone(),
                    is: is.clone(),
                },
                RoleEvidence::Traffic => RoleSignal::Traffic,
            };
            Some(role(name, index.node_set(&spec.on), signal))
        }));
        let needs_calls = roles
            .iter()
            .any(|role| matches!(role.signal, RoleSignal::Traffic));
        // A dense timeline sees all calls anyway, so it infers the leader of any cluster.
        let servers = index.node_set(index.system_nodes());
        let is_fixed = plan
            .nodes
            .iter()
            .flat_map(|node| &node.roles)
            .any(|role| role == LEADER);
        if roles.is_empty() && servers.len() > 2 && !is_fixed {
            roles.push(role(LEADER, servers, RoleSignal::Traffic));
        }
        Self {
            roles,
            needs_calls,
            ..Self::default()
        }
    }

    pub fn holder(&self, role: &str) -> Option<usize> {
        self.roles.iter().find(|it| it.name == role)?.holder
    }

    /// The nodes that have any role.
    pub fn holders(&self) -> Vec<usize> {
        self.roles.iter().filter_map(|role| role.holder).collect()
    }

    /// Whether a member of `set` counts now.
    pub fn selects(&self, plan: &Plan, set: &str, node: usize) -> bool {
        match plan.faults.live_sets.get(set) {
            None => true,
            Some(LiveSet::Holder(role)) => self.holder(role) == Some(node),
            Some(LiveSet::Others(role)) => self.holder(role).is_some_and(|holder| holder != node),
            Some(LiveSet::Triggered) => self.triggered == Some(node),
        }
    }

    /// Takes away the roles of a node whose programs have stopped.
    pub fn vacate(&mut self, node: usize) {
        self.sends.remove(&node);
        for role in self
            .roles
            .iter_mut()
            .filter(|role| role.holder == Some(node))
        {
            role.holder = None;
            role.announced = None;
        }
    }

    pub fn count_call(&mut self, plan: &Plan, event: &CallEvent) {
        if event.call.kind == CallKind::Send {
            let mut servers = plan
                .workloads()
                .flat_map(|workload| workload.servers.first());
            let is_to_client = servers.any(|server| Some(server.port) == event.call.port);
            let [to_peers, all] = self.sends.entry(event.node).or_default();
            *to_peers += SEND * u64::from(!is_to_client);
            *all += SEND;
        }
    }

    /// Gives each inferred role to the `available` node that clearly sends the most.
    fn infer(&mut self, is_available: impl Fn(usize) -> bool) {
        // Servers may reach each other on the clients' port.
        let column = usize::from(self.sends.values().all(|[to_peers, _]| *to_peers < SEND));
        for role in self
            .roles
            .iter_mut()
            .filter(|role| matches!(role.signal, RoleSignal::Traffic))
        {
            let count = |node: &usize| {
                (
                    self.sends.get(node).map_or(0, |counts| counts[column]),
                    *node,
                )
            };
            let mut counts = Vec::from_iter(
                role.candidates
                    .iter()
                    .filter(|node| is_available(**node))
                    .map(count),
            );
            counts.sort_unstable();
            if let [.., (second, _), (most, node)] = counts[..]
                && most >= LEAST_SENDS * SEND
                && most * 4 >= second * 5
            {
                role.holder = Some(node);
            }
        }
        self.sends
            .values_mut()
            .flatten()
            .for_each(|count| *count -= count.div_ceil(8));
    }
}

impl PolicyContext<'_, '_> {
    /// Looks for evidence of roles in what a node has done.
    pub(super) fn follow_roles(&mut self, node: usize, output: GuestOutput<'_>) {
        match output {
            GuestOutput::Console(line) => self.update_roles(node, |signal| match signal {
                RoleSignal::Console(pattern) => pattern.matches(line).then_some(true),
                _ => None,
            }),
            GuestOutput::Value { key, value } => {
                self.update_roles(node, |signal| match (signal, value) {
                    (RoleSignal::Value { name, .. }, _) if name != key => None,
                    (RoleSignal::Value { is, .. }, PublishedValue::Text(text)) => Some(is == text),
                    (RoleSignal::Value { is, .. }, PublishedValue::Number(number)) => {
                        Some(is.parse() == Ok(*number))
                    }
                    _ => None,
                })
            }
            GuestOutput::Call(event) => self.schedule.roles.count_call(self.plan, event),
            _ => {}
        }
    }

    /// `has_role` says whether `node` has a role, or returns `None` if that is no news about it.
    fn update_roles(&mut self, node: usize, has_role: impl Fn(&RoleSignal) -> Option<bool>) {
        for role in self
            .schedule
            .roles
            .roles
            .iter_mut()
            .filter(|role| role.candidates.contains(&node))
        {
            match has_role(&role.signal) {
                Some(true) => role.holder = Some(node),
                Some(false) if role.holder == Some(node) => {
                    role.holder = None;
                    role.announced = None;
                }
                _ => {}
            }
        }
        if self.is_ready {
            self.announce_roles(self.now);
        }
    }

    fn announce_roles(&mut self, at: u64) {
        for index in 0..self.schedule.roles.roles.len() {
            let role = &mut self.schedule.roles.roles[index];
            if let Some(node) = role
                .holder
                .filter(|node| role.announced.replace(*node) != Some(*node))
            {
                let name = role.name.clone();
                self.on_role_taken(at, &name, node);
            }
        }
    }

    pub(crate) fn schedule_role_tick(&mut self, at: u64) {
        self.schedule
            .timers
            .cancel_first(ScheduleTimer::RoleTick, self.executor);
        self.set_timer(at, ScheduleTimer::RoleTick);
    }

    pub(super) fn on_role_tick(&mut self, at: u64) {
        let sees_calls = self.schedule.bias.is_dense || self.is_trial();
        if sees_calls || self.schedule.watches(self.executor) != CallWatch::Nothing {
            self.set_timer(at + TICK_NS, ScheduleTimer::RoleTick);
            let nodes = self.executor.nodes();
            let budget = self.executor.budget();
            self.schedule
                .roles
                .infer(|node| nodes.is_serving(node) && !budget.is_impaired(node));
        }
        self.announce_roles(at);
    }

    /// Adds the role of a fault's subject to its event, for reports and for the minimizer.
    pub(super) fn note_role(&self, fault: &mut InjectedFault) {
        let is_holder = |role: &&TrackedRole| {
            role.holder
                .is_some_and(|node| fault.subject() == Some(&self.plan.nodes[node].name))
        };
        if let Some(role) = self.schedule.roles.roles.iter().find(is_holder)
            && fault.action_name().is_none()
        {
            let details = &mut fault.details.named;
            details.insert("role".to_owned(), role.name.clone().into());
            // A system without a leader has a busiest node too.
            if matches!(role.signal, RoleSignal::Traffic) && self.plan.has(ModelRule::OpenPolicies)
            {
                details.insert("role_presumed".to_owned(), true.into());
            }
        }
    }
}
