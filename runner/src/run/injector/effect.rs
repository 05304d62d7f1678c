//! What a fault does to the world, with everything drawn, and how that is undone. Each family has its own.

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_vmm::world::WorldCommand;

use super::init_requests::RequestPurpose;
use super::kinds::{
    ClockEffect, ClockUndo, DiskEffect, DiskUndo, InterruptEffect, InterruptUndo, NetworkEffect,
    NetworkUndo, NodeEffect, NodeUndo,
};
use super::{FaultAction, FaultInjector};

/// One thing that a fault does.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ResolvedEffect {
    Network(NetworkEffect),
    Disk(DiskEffect),
    Node(NodeEffect),
    Clock(ClockEffect),
    Interrupt(InterruptEffect),
    /// What the node's init does, for faults of processes and memory.
    Guest {
        node: usize,
        action: GuestAction,
    },
}

/// How something is undone.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum UndoStep {
    Network(NetworkUndo),
    Disk(DiskUndo),
    Node(NodeUndo),
    Clock(ClockUndo),
    Interrupt(InterruptUndo),
    /// Something to tell the node's init. It is forgotten when the node's life ends.
    Guest {
        node: usize,
        action: GuestAction,
    },
}

impl FaultInjector<'_> {
    /// Carries out `effect` of the fault `id` at `at`, and tells how to undo it.
    pub(super) fn perform(&mut self, at: u64, id: u64, effect: ResolvedEffect) -> Option<UndoStep> {
        match effect {
            ResolvedEffect::Network(effect) => self.perform_on_network(effect),
            ResolvedEffect::Disk(effect) => Some(self.perform_on_disk(id, effect)),
            ResolvedEffect::Node(effect) => self.perform_on_node(at, id, effect),
            ResolvedEffect::Clock(effect) => self.perform_on_clock(id, effect),
            ResolvedEffect::Interrupt(effect) => self.perform_interrupt(at, id, effect),
            ResolvedEffect::Guest { node, action } => self.perform_in_guest(at, id, node, action),
        }
    }

    pub(super) fn undo(&mut self, id: u64, undo: UndoStep) {
        match undo {
            UndoStep::Network(undo) => self.undo_on_network(undo),
            UndoStep::Disk(undo) => self.undo_on_disk(id, undo),
            UndoStep::Node(undo) => self.undo_on_node(id, undo),
            UndoStep::Clock(undo) => self.undo_on_clock(id, undo),
            UndoStep::Interrupt(undo) => self.undo_interrupt(id, undo),
            UndoStep::Guest { node, action } => {
                self.send_fault_request(id, node, RequestPurpose::End, action)
            }
        }
    }

    /// Drops parts of an active fault; without any it is over.
    pub(super) fn discard_undo(&mut self, id: u64, part: impl Fn(&UndoStep) -> bool) {
        let Some(active) = self.active.get_mut(&id) else {
            return;
        };
        active.undo.retain(|undo| !part(undo));
        if active.undo.is_empty() {
            self.retire_fault(id);
        }
    }

    pub(super) fn command_world(&mut self, command: WorldCommand) {
        self.actions.push(FaultAction::World(command));
    }

    pub(super) fn fresh_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }
}
