//! Traps, which stop a node at a system call so that a fault can be injected there.

use std::collections::BTreeMap;

use chaosrun_outcome::outcome::event::InjectedFault;
use chaosrun_vmm::trace::{CallEvent, CallFate, CallTrap, TRAP_STOP_NS};
use chaosrun_vmm::world::OperationCommand;

use crate::control::queue::ScheduledEvent;
use crate::{Cue, FaultCall, FaultExecutor, FaultRequest, RequestSource};

/// How long a thread is held so that init can apply a fault before the thread continues.
pub(crate) const INIT_HOLD_NS: u64 = 50_000_000;

#[derive(Debug, Clone, Default)]
pub(crate) struct CallTraps {
    pub armed: BTreeMap<u64, CallTrap>,
    /// The call at which each stopped node is waiting.
    pub stopped: BTreeMap<usize, CallEvent>,
    /// The call at which faults are being injected, and what they do to it.
    pub trapped: Option<CallEvent>,
    pub fate: CallFate,
    /// When the last held thread continues. Holds cannot be healed.
    pub held_until: u64,
    /// Whether any fault was injected at that call.
    pub injected: bool,
}

impl<'p> FaultExecutor<'p> {
    /// Arms a trap on `nodes`, and returns its ID. The first node that reaches it disarms it on all.
    pub fn arm_trap(&mut self, nodes: &[usize], trap: CallTrap) -> u64 {
        self.log.push(|| FaultRequest::ArmTrap {
            nodes: nodes.to_vec(),
            trap: Box::new(trap.clone()),
        });
        let id = self.control.fresh_host_id();
        let arm = |&node| OperationCommand::ArmTrap {
            node,
            id,
            trap: trap.clone(),
        };
        self.control.operations.extend(nodes.iter().map(arm));
        self.calls.armed.insert(id, trap);
        id
    }

    /// Keeps the trap armed that has just stopped `node`.
    pub fn rearm_trap(&mut self, node: usize, id: u64, trap: CallTrap) {
        self.log.push(|| FaultRequest::RearmTrap {
            node,
            id,
            trap: Box::new(trap.clone()),
        });
        self.calls.armed.insert(id, trap.clone());
        self.control
            .operations
            .push(OperationCommand::ArmTrap { node, id, trap });
    }

    /// Disarms a trap on all of its nodes.
    pub fn disarm_trap(&mut self, id: u64) {
        self.log.push(|| FaultRequest::DisarmTrap { id });
        self.calls.armed.remove(&id);
        self.control
            .operations
            .push(OperationCommand::Disarm { id });
    }

    /// Whether a trap waits for its call.
    pub fn is_armed(&self, id: u64) -> bool {
        self.calls.armed.contains_key(&id)
    }

    /// The call at which faults are being injected.
    pub fn trapped_call(&self) -> Option<&CallEvent> {
        self.calls.trapped.as_ref()
    }

    /// When the last held thread continues.
    pub const fn held_until(&self) -> u64 {
        self.calls.held_until
    }

    /// Reports that a trap stopped a node at time `at`.
    pub fn on_trap(&mut self, at: u64, event: CallEvent) {
        self.control.queue.add(
            at.saturating_add(TRAP_STOP_NS).max(self.control.now),
            ScheduledEvent::Trapped(event.node),
        );
        self.calls.stopped.insert(event.node, event);
    }

    /// Offers the call at which traps have stopped `node` for faults, and lets the node continue.
    pub(crate) fn handle_trap(&mut self, node: usize, policy: &mut dyn RequestSource<'p>) {
        let Some(event) = self.calls.stopped.remove(&node) else {
            return;
        };
        let call = &event;
        self.cue(Cue::Stopped(call), policy);
        self.calls.trapped = Some(call.clone());
        self.calls.injected = false;
        for &id in &call.traps {
            if let Some(trap) = &self.calls.armed.remove(&id) {
                self.cue(Cue::Trap { id, trap, call }, policy);
                if !self.is_armed(id) {
                    self.control
                        .operations
                        .push(OperationCommand::Disarm { id });
                }
            }
        }
        if !self.calls.injected && self.control.now < self.control.quiet_from_ns {
            self.cue(Cue::UnusedStop(call), policy);
        }
        self.calls.trapped = None;
        let fate = std::mem::take(&mut self.calls.fate);
        self.control
            .operations
            .push(OperationCommand::Release { node, fate });
    }

    /// Arms the traps again that had stopped a node when it went down.
    pub(crate) fn cancel_trap(&mut self, node: usize) {
        for id in self
            .calls
            .stopped
            .remove(&node)
            .into_iter()
            .flat_map(|event| event.traps)
        {
            if let Some(trap) = self.calls.armed.get(&id).cloned() {
                self.control
                    .operations
                    .push(OperationCommand::ArmTrap { node, id, trap });
            }
        }
    }

    /// Holds the trapped call for `ns` including the stop, but not into the quiet period.
    pub(crate) fn hold_trapped_call(&mut self, ns: u64) {
        let left = self.control.quiet_from_ns.saturating_sub(self.control.now);
        let fate = &mut self.calls.fate;
        fate.hold_ns = fate.hold_ns.max(ns.saturating_sub(TRAP_STOP_NS).min(left));
        self.calls.held_until = self.calls.held_until.max(self.control.now + fate.hold_ns);
    }

    /// Adds the trapped call, if there is one, to the event of a fault that starts.
    pub(crate) fn note_trapped_call(&mut self, fault: &mut InjectedFault) {
        if let Some(event) = &self.calls.trapped {
            let CallEvent {
                node,
                call,
                phase,
                traits,
                request,
                ..
            } = event;
            let server = crate::peer_of(self.plan, event).filter(|_| request.is_some());
            self.calls.injected = true;
            let call = FaultCall {
                node: self.plan.nodes[*node].name.clone(),
                syscall: call.kind.name().to_owned(),
                phase: *phase,
                program: call.program.to_string(),
                file: call.file.as_deref().map(str::to_owned),
                port: call.port,
                site: Some(call.site),
                request: request.as_ref().map(|it| it.name.to_string()),
                server: server.map(|node| self.plan.nodes[node].name.clone()),
                nth: None,
                elapsed_ns: Some(traits.elapsed_ns).filter(|ns| *ns > 0),
            };
            call.store_in(fault);
        }
    }
}
