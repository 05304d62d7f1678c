//! The lifecycle of a fault: admission by the budget, injection, logging and healing.

use std::collections::BTreeSet;

use super::ENVIRONMENT;
use super::calls::BARE_STOP;
use super::control::NodeControl;
use super::prepare::FaultResolver;
use super::prepare::PreparedFault;
use super::queue::ScheduledEvent;
use super::workloads::needs_burst;
use super::{ActiveFault, FaultAction, FaultInjector, FaultTransition};
use crate::outcome::event::InjectedFault as FaultEvent;
use crate::plan::ModelRule;
use crate::plan::Plan;
use crate::plan::fault::OperationAction;
use crate::plan::fault::{ActionUse, FaultEffect, FaultSpec};

fn uses_budget(source: &str) -> bool {
    ![ENVIRONMENT, BARE_STOP].contains(&source)
}

/// The most retries at the end of one `gap`. Each retry schedules another for every fault that still waits,
/// so their number grows factorially. The limit takes effect when more than six faults are due at once.
fn max_gap_retries(plan: &Plan) -> u32 {
    match plan.has(ModelRule::BoundedGapRetries) {
        true => 128,
        false => u32::MAX,
    }
}

impl FaultInjector<'_> {
    pub(super) fn resolver(&mut self) -> FaultResolver<'_> {
        FaultResolver {
            plan: self.plan,
            index: &self.index,
            nodes: &self.control.nodes,
            calls: &self.calls,
            roles: &self.roles,
            ambush: &self.ambush,
            storm: self.storm,
            now: self.control.now,
            victim: self.victim,
            random: &mut self.random,
        }
    }

    pub(super) fn start_or_skip(&mut self, at: u64, fault: &FaultSpec) {
        if !self.try_start(at, fault) {
            self.control.record_skipped(&fault.name, &fault.action);
        }
    }

    /// Starts a fault if it has an eligible target and the budget allows it. Returns `false` if it
    /// cannot start now.
    pub(super) fn try_start(&mut self, at: u64, fault: &FaultSpec) -> bool {
        if self.holds_faults() || at < self.stopped_until {
            return false;
        }
        if self.defer_to_next_call(fault) {
            return true;
        }
        let name = fault.name.clone();
        let Some(prepared) = self.resolver().prepare(&name, &fault.action) else {
            return false;
        };
        let active = self
            .active
            .values()
            .filter(|fault| uses_budget(&fault.source));
        // Counting is linear, so stop at the limit.
        let active = active
            .take(self.plan.faults.budget.faults.unwrap_or(0) as usize)
            .count();
        let down = self.unavailable_nodes();
        let is_free = !uses_budget(&name) || matches!(fault.action, FaultEffect::Action(_));
        if !is_free && !self.budget.allows(at, &prepared.cost, active, &down) {
            // Retry when the gap ends. Otherwise this fault would wait until another one ends.
            if let Some(gap_end) = self.budget.gap_end().filter(|gap_end| *gap_end > at)
                && self.budget.add_retry(max_gap_retries(self.plan))
            {
                self.queue.add(gap_end, ScheduledEvent::Retry);
            }
            return false;
        }
        let duration = fault
            .duration
            .as_ref()
            .map(|range| self.resolver().draw_duration(&name, range));
        if !self.random.admit_occurrence(&name) {
            self.control.record_skipped(&name, &fault.action);
            return true;
        }
        let first_target = prepared.targets.first().copied();
        self.start_fault(at, fault, prepared, duration);
        self.open_followers(at, &name, first_target);
        true
    }

    /// The nodes that count as down in the budget. Under a promise, those that restart count until they are
    /// ready.
    pub(super) fn unavailable_nodes(&self) -> BTreeSet<usize> {
        let mut nodes = self.control.nodes.down();
        if self.index.has_promises() {
            let restarting = self
                .control
                .nodes
                .all()
                .filter(|(_, status)| status.is_ready == Some(false));
            nodes.extend(restarting.map(|(node, _)| node));
        }
        nodes
    }

    fn start_fault(
        &mut self,
        at: u64,
        spec: &FaultSpec,
        prepared: PreparedFault,
        duration: Option<u64>,
    ) {
        let source = spec.name.as_str();
        let action = &spec.action;
        let id = self.control.fresh_id();
        let mut event = self.control.fault_event(action, &prepared, duration);
        self.note_trapped_call(&mut event);
        self.note_role(&mut event);
        self.begin_surge(at, id, spec.surge, &mut event);
        let impact = self.health.on_fault_begin(at, action, &prepared.effects);
        let record = self.control.actions.len();
        self.track_init_fault(id, source, &prepared, &event);
        self.note_new_write(id, source, action);
        let has_burst = needs_burst(at, &event);
        if has_burst {
            self.schedule_burst(at);
        }
        self.control
            .ledger
            .begin(id, source, &event.name, &prepared.effects);
        self.note_for_heal(id, source, &prepared.effects);
        self.maybe_start_storm(at, &prepared);
        let missed = prepared.missed;
        if uses_budget(source) && !matches!(action, FaultEffect::Action(_)) {
            self.budget.begin(at, id, prepared.cost);
        }
        self.last_fault = Some(self.last_fault.map_or(at, |last| last.max(at)));
        self.active.insert(
            id,
            ActiveFault {
                source: source.to_owned(),
                event: event.clone(),
                undo: Vec::new(),
                has_burst,
                has_surge: spec.surge.is_some(),
                impact,
            },
        );
        self.track_exec_fault(action, &prepared.targets);
        let mut undo = Vec::new();
        for effect in prepared.effects {
            undo.extend(self.perform(at, id, effect));
        }
        let Some(active) = self.active.get_mut(&id) else {
            return;
        };
        active.undo = undo;
        let instantaneous = active.undo.is_empty();
        if instantaneous {
            self.active.remove(&id);
            self.budget.end(id);
            self.control.ledger.end(id);
            self.fault_ended(&event);
        } else if let Some(duration) = duration {
            self.queue
                .add(at.saturating_add(duration), ScheduledEvent::EndFault(id));
        }
        // The record must precede the fault's commands, but only now is it known whether the fault
        // lasts.
        let stage = if instantaneous {
            FaultTransition::Instant
        } else {
            FaultTransition::Begin
        };
        self.control.actions.insert(
            record,
            FaultAction::Record {
                id,
                source: source.to_owned(),
                stage,
                fault: event,
            },
        );
        self.record_missed(id, missed);
    }

    fn record_missed(&mut self, id: u64, nodes: BTreeSet<usize>) {
        for node in nodes {
            let why = "the node's init was not accepting commands";
            self.control.record_ineffective(id, node, why, false);
        }
    }

    /// Tells the ledger if a write has succeeded since the last fault, unless this one is too mild to count.
    fn note_new_write(&mut self, id: u64, source: &str, action: &FaultEffect) {
        let is_mild = matches!(
            action,
            FaultEffect::Action(_) | FaultEffect::Operation(OperationAction::CallHold { .. })
        );
        if uses_budget(source) && !is_mild && self.acknowledgements.take_new() {
            self.control.ledger.note_new_write(id);
        }
    }

    /// Ends a fault and undoes its effects.
    pub(super) fn end_fault(&mut self, at: u64, id: u64) {
        let Some(active) = self.active.get_mut(&id) else {
            return;
        };
        for undo in std::mem::take(&mut active.undo) {
            self.control.undo(id, undo);
        }
        self.retire_fault(id);
        self.last_fault = Some(at);
        self.retry_waiting(at);
    }

    /// Removes a fault that has nothing left to undo from the active set, and records its end.
    pub(super) fn retire_fault(&mut self, id: u64) {
        if let Some(ActiveFault {
            source,
            event,
            has_burst,
            has_surge,
            impact,
            ..
        }) = self.active.remove(&id)
        {
            self.health.on_fault_end(self.control.now, impact);
            if has_surge {
                self.end_surge();
            }
            self.budget.end(id);
            self.control.ledger.end(id);
            self.fault_ended(&event);
            if has_burst {
                self.schedule_burst(self.control.now);
            }
            self.control.actions.push(FaultAction::Record {
                id,
                source,
                stage: FaultTransition::End,
                fault: event,
            });
        }
    }
}

impl NodeControl<'_> {
    pub(super) fn record_skipped(&mut self, source: &str, action: &FaultEffect) {
        let fault = self.fault_event(action, &PreparedFault::default(), None);
        let id = self.fresh_host_id();
        let kind = match action {
            FaultEffect::Action(ActionUse::Action { id, .. }) => &format!("action {id}"),
            _ => &fault.name,
        };
        self.ledger.count_skipped(source, kind);
        self.actions.push(FaultAction::Record {
            id,
            source: source.to_owned(),
            stage: FaultTransition::Skipped,
            fault,
        });
    }

    fn fault_event(
        &self,
        action: &FaultEffect,
        prepared: &PreparedFault,
        duration: Option<u64>,
    ) -> FaultEvent {
        let kind = action.kind();
        let names: Vec<&str> = prepared
            .targets
            .iter()
            .map(|node| self.plan.nodes[*node].name.as_str())
            .collect();
        let mut event = FaultEvent::new(kind.name(), kind.family().name(), &names);
        for (name, value) in &prepared.details {
            event = event.with(name, value.clone());
        }
        match duration {
            Some(duration) => event.lasting(duration),
            None => event,
        }
    }
}
