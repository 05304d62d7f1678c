//! The lifecycle of a fault: admission by the budget, injection, logging and healing.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::fault::{ActionUse, FaultEffect, FaultSpec};
use chaosrun_language::scenario::vocab::Family;
use chaosrun_outcome::outcome::event::InjectedFault as FaultEvent;

use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use crate::executor::budget::{BudgetUsage, FaultCost};
use crate::executor::workloads::needs_burst;
use crate::resolver::PreparedFault;
use crate::{
    ActiveFault, Cue, FaultAction, FaultExecutor, FaultPurpose, FaultRequest, FaultTransition,
    RequestSource, ResolvedFault,
};

impl<'p> FaultExecutor<'p> {
    /// The faults that are in effect, by ID.
    pub const fn active(&self) -> &BTreeMap<u64, ActiveFault> {
        &self.active
    }

    /// The ID that the next fault will get. IDs only grow.
    pub const fn next_fault_id(&self) -> u64 {
        self.control.next_id
    }

    /// The budget and its usage.
    pub const fn budget(&self) -> &BudgetUsage {
        &self.budget
    }

    /// Whether faults wait for the tests to begin.
    pub fn holds_faults(&self) -> bool {
        self.driver.holds_faults()
    }

    /// Whether neither the tests nor a guest keep faults from starting at time `at`.
    pub fn accepts_faults(&self, at: u64) -> bool {
        at >= self.stopped_until && !self.holds_faults()
    }

    /// Whether the budget has room now for a fault with this cost.
    pub fn budget_allows(&self, cost: &FaultCost) -> bool {
        let active = self
            .active
            .values()
            .filter(|fault| fault.purpose == FaultPurpose::Test);
        // Counting is linear, so stop at the limit.
        let active = active
            .take(self.plan.faults.budget.faults.unwrap_or(0) as usize)
            .count();
        self.budget
            .allows(self.control.now, cost, active, &self.unavailable_nodes())
    }

    /// The nodes that count as down in the budget. Under a promise, those that restart count until they are
    /// ready, and have had time to catch up.
    pub fn unavailable_nodes(&self) -> BTreeSet<usize> {
        let mut nodes = self.control.nodes.down();
        if self.index.has_promises() {
            let restarting = self.control.nodes.all().filter(|(_, status)| {
                status.is_ready == Some(false) || status.caught_up_ns > self.control.now
            });
            nodes.extend(restarting.map(|(node, _)| node));
        }
        nodes
    }

    /// Puts together a fault whose targets and duration have been drawn.
    pub fn resolve(
        &self,
        spec: &FaultSpec,
        purpose: FaultPurpose,
        prepared: PreparedFault,
        duration: Option<u64>,
    ) -> ResolvedFault {
        ResolvedFault {
            source: spec.name.clone(),
            purpose,
            event: self.control.fault_event(&spec.action, &prepared, duration),
            targets: prepared.targets,
            cost: prepared.cost,
            action: spec.action.clone(),
            surge: spec.surge,
            effects: prepared.effects,
            missed: prepared.missed,
        }
    }

    /// Starts a fault for which the [budget has room](Self::budget_allows), and returns its ID.
    ///
    /// # Panics
    /// Unless a timer or a trap is being handled. At any other time, the fault would depend on where windows
    /// end.
    pub fn start_fault(
        &mut self,
        mut fault: ResolvedFault,
        policy: &mut dyn RequestSource<'p>,
    ) -> u64 {
        assert!(
            self.is_advancing,
            "a fault can start only at a timer or a trap"
        );
        self.log
            .push(|| FaultRequest::StartFault(Box::new(fault.clone())));
        let (at, id) = (self.control.now, self.control.fresh_id());
        self.note_trapped_call(&mut fault.event);
        self.begin_surge(at, id, fault.surge, &mut fault.event);
        let impact = self.health.on_fault_begin(
            at,
            &fault.action,
            &fault.effects,
            self.plan.faults.tolerated,
        );
        let record = self.control.actions.len();
        self.track_init_fault(id, &fault);
        self.account_for(id, &fault);
        let has_burst = needs_burst(self.plan, at, &fault.event);
        if has_burst {
            self.schedule_burst(at);
        }
        self.note_for_heal(&fault.source, &fault.effects);
        self.cue(Cue::Began(&fault), policy);
        if fault.uses_budget() {
            self.budget.begin(at, id, fault.cost);
            self.follow_catch_ups();
        }
        self.control.last_fault = self.control.last_fault.max(Some(at));
        let active = ActiveFault {
            source: fault.source.clone(),
            event: fault.event.clone(),
            purpose: fault.purpose,
            undo: Vec::new(),
            has_burst,
            has_surge: fault.surge.is_some(),
            impact,
        };
        self.active.insert(id, active);
        self.driver.track_exec_fault(&fault.action, &fault.targets);
        let mut undo = Vec::new();
        for effect in fault.effects {
            undo.extend(self.perform(at, id, effect, policy));
        }
        let Some(active) = self.active.get_mut(&id) else {
            return id;
        };
        active.undo = undo;
        let stage = if active.undo.is_empty() {
            self.active.remove(&id);
            self.release(id, &fault.event, policy);
            FaultTransition::Instant
        } else {
            if let Some(duration) = fault.event.max_duration_ns {
                self.control
                    .queue
                    .add(at.saturating_add(duration), ScheduledEvent::EndFault(id));
            }
            FaultTransition::Begin
        };
        // The record must precede the fault's commands, but only now is it known whether the fault lasts.
        let action = FaultAction::Record {
            id,
            source: fault.source,
            stage,
            fault: fault.event,
        };
        self.control.actions.insert(record, action);
        for node in fault.missed {
            let why = "the node's init was not accepting commands";
            self.control.record_ineffective(id, node, why, false);
        }
        id
    }

    /// Logs that a fault did not start.
    pub fn skip_fault(&mut self, source: &str, action: &FaultEffect) {
        self.log.push(|| FaultRequest::SkipFault {
            source: source.to_owned(),
            action: Box::new(action.clone()),
        });
        self.control.record_skipped(source, action);
    }

    /// Ends a fault now, unless it has ended.
    ///
    /// # Panics
    /// As for [`Self::start_fault`].
    pub fn end_fault(&mut self, id: u64, policy: &mut dyn RequestSource<'p>) {
        assert!(
            self.is_advancing,
            "a fault can end only at a timer or a trap"
        );
        self.log.push(|| FaultRequest::EndFault { id });
        self.undo_fault(id, policy);
    }

    /// Ends a fault at a time that has not passed, unless it has ended by then.
    pub fn end_fault_at(&mut self, at_ns: u64, id: u64) {
        self.log.push(|| FaultRequest::EndFaultAt { at_ns, id });
        self.control.queue.add(at_ns, ScheduledEvent::EndFault(id));
    }

    pub(crate) fn undo_fault(&mut self, id: u64, policy: &mut dyn RequestSource<'p>) {
        let Some(active) = self.active.get_mut(&id) else {
            return;
        };
        for undo in std::mem::take(&mut active.undo) {
            self.control.undo(id, undo);
        }
        self.retire_fault(id, policy);
        self.control.last_fault = Some(self.control.now);
        self.cue(Cue::Retry, policy);
    }

    /// Removes a fault that has nothing left to undo from the active set, and records its end.
    pub(crate) fn retire_fault(&mut self, id: u64, policy: &mut dyn RequestSource<'p>) {
        let Some(fault) = self.active.remove(&id) else {
            return;
        };
        self.health.on_fault_end(self.control.now, fault.impact);
        if fault.has_surge {
            self.end_surge();
        }
        self.release(id, &fault.event, policy);
        if fault.has_burst {
            self.schedule_burst(self.control.now);
        }
        self.control.actions.push(FaultAction::Record {
            id,
            source: fault.source,
            stage: FaultTransition::End,
            fault: fault.event,
        });
    }

    /// Frees the budget of a fault that has ended, and announces its end.
    fn release(&mut self, id: u64, fault: &FaultEvent, policy: &mut dyn RequestSource<'p>) {
        self.budget.end(id);
        self.follow_catch_ups();
        self.control.ledger.end(id);
        self.control.note_end_of_starvation(fault);
        if fault.class != Family::Action.name() {
            self.last_disturbance = Some(self.control.now);
        }
        self.cue(Cue::Ended(fault), policy);
    }

    /// Restores the speed of a node that goes down, because a slow boot cannot be replayed from the cache.
    pub(crate) fn end_drawn_throttle(&mut self, at: u64, node: usize) {
        for id in self.control.nodes.get_mut(node).throttles.keys() {
            if self
                .active
                .get(id)
                .is_some_and(|fault| fault.purpose == FaultPurpose::Environment)
            {
                self.control.queue.add(at, ScheduledEvent::EndFault(*id));
            }
        }
    }
}

impl NodeControl<'_> {
    fn record_skipped(&mut self, source: &str, action: &FaultEffect) {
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
