//! What is told to the inits of nodes, and what they answer.
//!
//! An init takes commands from when it has started its programs until the node's life ends. Faults that need
//! it wait for that, see [`FaultInjector::is_eligible`]. What it could not do was without effect, which is recorded;
//! what it could not undo is a reason to trust no verdict.

use std::collections::BTreeSet;

use chaosrun_protocol::control::{Action as GuestAction, Command as GuestCommand};
use chaosrun_vmm::world::WorldCommand;

use super::effect::{ResolvedEffect, UndoStep};
use super::kinds::{ClockEffect, ClockUndo};
use super::prepare::PreparedFault;
use super::queue::ScheduledEvent;
use super::{FaultAction, FaultInjector, FaultTransition};
use crate::outcome::event::InjectedFault as FaultEvent;

/// An init that has not answered in this many nanoseconds does not.
const REPLY_TIMEOUT_NS: u64 = 1_000_000_000;

/// Which part of a fault a command is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestPurpose {
    /// It begins, or happens in a moment.
    Begin,
    /// The date jumps.
    Jump { by_ns: i64 },
    /// It ends.
    End,
}

/// Something that a node was told.
#[derive(Debug, Clone)]
pub(super) struct PendingRequest {
    fault: u64,
    node: usize,
    purpose: RequestPurpose,
    at: u64,
}

/// A fault of which nodes were told something, or will be.
#[derive(Debug, Clone)]
pub(super) struct InitFault {
    source: String,
    event: FaultEvent,
    /// The nodes of which it is not known that it had no effect there.
    effective_on: BTreeSet<usize>,
}

impl FaultInjector<'_> {
    /// Keeps in mind what is needed to tell later that a fault had no effect.
    pub(super) fn track_init_fault(
        &mut self,
        id: u64,
        source: &str,
        prepared: &PreparedFault,
        event: &FaultEvent,
    ) {
        if prepared.effects.iter().any(ResolvedEffect::involves_init) {
            let sent = InitFault {
                source: source.to_owned(),
                event: event.clone(),
                effective_on: prepared.targets.clone(),
            };
            self.init_faults.insert(id, sent);
        }
    }

    /// Has a node's init do something, and tells how that is undone.
    pub(super) fn perform_in_guest(
        &mut self,
        at: u64,
        id: u64,
        node: usize,
        action: GuestAction,
    ) -> Option<UndoStep> {
        // The number of the order that is about to be given.
        let of = self.next_id;
        let undo = match action {
            GuestAction::ProcessPause { .. } => Some(GuestAction::ProcessResume { of }),
            GuestAction::MemoryTake { .. } => Some(GuestAction::MemoryRelease { of }),
            GuestAction::ProcessKill {
                restart_after_ns: Some(after),
                ..
            } => {
                let back = ScheduledEvent::RestartProcess { id, node };
                self.queue.add(at.saturating_add(after), back);
                Some(GuestAction::ProcessStart { of })
            }
            GuestAction::Run { ref process, .. } => {
                self.assign_request_id(node, process, of);
                None
            }
            GuestAction::ProcessKill {
                restart_after_ns: None,
                ..
            }
            | GuestAction::ProcessRestart { .. }
            | GuestAction::ProcessResume { .. }
            | GuestAction::ProcessStart { .. }
            | GuestAction::MemoryRelease { .. }
            | GuestAction::ClockFollow {}
            | GuestAction::DisksFull { .. } => None,
        };
        self.send_fault_request(id, node, RequestPurpose::Begin, action);
        undo.map(|action| UndoStep::Guest { node, action })
    }

    /// Tells a node's init to do something for a fault.
    pub(super) fn send_fault_request(
        &mut self,
        fault: u64,
        node: usize,
        purpose: RequestPurpose,
        action: GuestAction,
    ) {
        let id = self.send_to_init(node, action);
        let request = PendingRequest {
            fault,
            node,
            purpose,
            at: self.now,
        };
        self.pending_requests.insert(id, request);
    }

    /// Sends an action to a node's init, and returns the command's number.
    pub(super) fn send_to_init(&mut self, node: usize, action: GuestAction) -> u64 {
        let id = self.fresh_id();
        let bytes = GuestCommand { id, action }.to_line().into_bytes();
        self.command_world(WorldCommand::Control { node, bytes });
        id
    }

    /// Whether a node was told of the beginning of a fault and has not answered.
    pub(super) fn has_pending_begin(&self, fault: u64, node: usize) -> bool {
        let of = |request: &PendingRequest| {
            request.fault == fault
                && request.node == node
                && request.purpose == RequestPurpose::Begin
        };
        self.pending_requests.values().any(of)
    }

    /// A node's init takes commands from `now` on.
    pub fn on_init_listening(&mut self, now: u64, node: usize) {
        let status = self.nodes.get_mut(node);
        status.accepts_requests = true;
        let reseed = std::mem::take(&mut status.needs_reseed);
        // It has set its clock by all that there is.
        status.unconfirmed_jumps.clear();
        for skew in status.skews.values_mut() {
            skew.applied = true;
        }
        if std::mem::take(&mut status.date_is_stale) {
            // Unless that was before the last of it.
            self.send_to_init(node, GuestAction::ClockFollow {});
        }
        if reseed {
            self.reseed_kernel(node);
        }
        self.retry_test(now);
        self.try_last_step();
        self.queue.add(now, ScheduledEvent::Retry);
    }

    /// A node's init has done what the command of this number asks, or says why it has not.
    pub fn on_init_reply(&mut self, now: u64, node: usize, command: u64, failure: Option<&str>) {
        if let Some(why) = failure {
            self.on_request_failed(now, node, command, why);
        }
        // What guests say is not trusted: one node cannot answer for another.
        let of_node = |request: &PendingRequest| request.node == node;
        let request = self
            .pending_requests
            .get(&command)
            .filter(|request| of_node(request));
        let Some(&PendingRequest { fault, purpose, .. }) = request else {
            return;
        };
        self.pending_requests.remove(&command);
        let Some(why) = failure else {
            let status = self.nodes.get_mut(node);
            status.unconfirmed_jumps.remove(&fault);
            if let Some(skew) = status.skews.get_mut(&fault) {
                skew.applied = true;
            }
            return;
        };
        if purpose == RequestPurpose::End {
            self.record_unhealed(fault, node, why);
            return;
        }
        self.revert_date_change(fault, node, purpose);
        self.mark_ineffective(fault, node, why);
        self.discard_undo(fault, |undo| undo.involves_init_of(node));
        self.queue.add(now, ScheduledEvent::Retry);
    }

    /// A node's machine is no more, and with it all that its init did. What was done to its date is not.
    pub(super) fn on_node_down(&mut self, node: usize) {
        self.nodes.get_mut(node).end_incarnation();
        self.drop_node_commands(node);
        let dead = |_: &u64, request: &mut PendingRequest| request.node == node;
        let dead: Vec<PendingRequest> = self
            .pending_requests
            .extract_if(.., dead)
            .map(|(_, o)| o)
            .collect();
        let dates = &self.nodes.get_mut(node).skews;
        let lost: Vec<u64> = dead
            .iter()
            .filter(|request| {
                request.purpose == RequestPurpose::Begin && !dates.contains_key(&request.fault)
            })
            .map(|request| request.fault)
            .collect();
        for fault in lost {
            self.mark_ineffective(fault, node, "the node went down before it had done it");
        }
        let in_guest =
            |undo: &UndoStep| matches!(undo, UndoStep::Guest { node: of, .. } if *of == node);
        let active = self.active.iter();
        let hit = active.filter(|(_, active)| active.undo.iter().any(in_guest));
        for id in hit.map(|(id, _)| *id).collect::<Vec<u64>>() {
            self.discard_undo(id, in_guest);
        }
    }

    /// Records that a fault did nothing to a node.
    pub(super) fn mark_ineffective(&mut self, fault: u64, node: usize, why: &str) {
        let Some(sent) = self.init_faults.get_mut(&fault) else {
            return;
        };
        if sent.effective_on.remove(&node) {
            let entirely = sent.effective_on.is_empty();
            self.record_ineffective(fault, node, why, entirely);
        }
    }

    pub(super) fn record_ineffective(
        &mut self,
        fault: u64,
        node: usize,
        why: &str,
        entirely: bool,
    ) {
        let Some(sent) = self.init_faults.get(&fault) else {
            return;
        };
        let mut event = sent.event.clone().with("why", why);
        event.affected_nodes = vec![self.plan.nodes[node].name.clone()];
        self.actions.push(FaultAction::Record {
            id: fault,
            source: sent.source.clone(),
            stage: FaultTransition::WithoutEffect { entirely },
            fault: event,
        });
    }

    fn record_unhealed(&mut self, fault: u64, node: usize, why: &str) {
        let kind = self
            .init_faults
            .get(&fault)
            .map_or("a fault", |s| &s.event.name);
        let name = &self.plan.nodes[node].name;
        let text = format!("{kind} of {name} was not undone: {why}");
        self.unhealed.push(text);
    }

    /// What is known so far not to have been undone, in sentences.
    pub fn unhealed(&self) -> &[String] {
        &self.unhealed
    }

    /// The run ends at `now`: what is to be recorded of nodes that never answered, and what could not be
    /// undone, in sentences.
    pub fn close(&mut self, now: u64) -> (Vec<FaultAction>, Vec<String>) {
        for request in std::mem::take(&mut self.pending_requests).into_values() {
            let timed_out = now.saturating_sub(request.at) >= REPLY_TIMEOUT_NS;
            match request.purpose {
                _ if !timed_out => {}
                RequestPurpose::End if self.nodes.accepts_requests(request.node) => {
                    self.record_unhealed(request.fault, request.node, "its init does not answer");
                }
                RequestPurpose::End => {}
                RequestPurpose::Begin | RequestPurpose::Jump { .. } => {
                    self.mark_ineffective(request.fault, request.node, "its init does not answer");
                }
            }
        }
        let unnoticed = self
            .nodes
            .all()
            .filter(|(_, status)| !status.accepts_requests);
        let unnoticed: Vec<(usize, u64)> = unnoticed
            .flat_map(|(node, status)| status.unconfirmed_jumps.iter().map(move |id| (node, *id)))
            .collect();
        for (node, fault) in unnoticed {
            self.mark_ineffective(fault, node, "the node did not run programs again");
        }
        let unhealed = std::mem::take(&mut self.unhealed);
        (std::mem::take(&mut self.actions), unhealed)
    }
}

impl ResolvedEffect {
    /// Whether the node's init is told to do something, or to look at the date.
    fn involves_init(&self) -> bool {
        match self {
            Self::Guest { .. }
            | Self::Clock(ClockEffect::Skew { .. } | ClockEffect::Jump { .. }) => true,
            Self::Network(_)
            | Self::Disk(_)
            | Self::Node(_)
            | Self::Clock(ClockEffect::Drift { .. })
            | Self::Interrupt(_) => false,
        }
    }
}

impl UndoStep {
    /// Whether it concerns what the init of this node was told.
    fn involves_init_of(&self, node: usize) -> bool {
        match self {
            Self::Guest { node: of, .. } | Self::Clock(ClockUndo::Skew { node: of }) => *of == node,
            Self::Network(_)
            | Self::Disk(_)
            | Self::Node(_)
            | Self::Clock(ClockUndo::Drift { .. })
            | Self::Interrupt(_) => false,
        }
    }
}
