//! The effects of faults and their undo steps, with dispatch to the fault families in
//! [`kinds`](super::kinds).

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_vmm::world::OperationCommand;
use serde::{Deserialize, Serialize};

use crate::control::NodeControl;
use crate::executor::init_requests::RequestPurpose;
use crate::kinds::{
    ActionEffect, ClockEffect, ClockUndo, DiskEffect, DiskUndo, InterruptEffect, InterruptUndo,
    NetworkEffect, NetworkUndo, NodeEffect, NodeUndo, OperationFault,
};
use crate::{FaultExecutor, RequestSource};

/// One effect of a fault, with all random parameters resolved. Recordings store it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResolvedEffect {
    Network(NetworkEffect),
    Disk(DiskEffect),
    Node(NodeEffect),
    Clock(ClockEffect),
    Interrupt(InterruptEffect),
    Operation(OperationFault),
    Action(ActionEffect),
    /// A request to the node's init, for process and memory faults.
    Guest {
        node: usize,
        action: GuestAction,
    },
}

/// A step that undoes one effect of a fault.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum UndoStep {
    Network(NetworkUndo),
    Disk(DiskUndo),
    Node(NodeUndo),
    Clock(ClockUndo),
    Interrupt(InterruptUndo),
    /// Disarms whatever was armed under the fault's ID.
    Operation,
    /// A request to the node's init. It is discarded when the node goes down.
    Guest {
        node: usize,
        action: GuestAction,
    },
}

impl<'p> FaultExecutor<'p> {
    /// Applies `effect` of the fault `id` at time `at`, and returns its undo step if it has one.
    pub(crate) fn perform(
        &mut self,
        at: u64,
        id: u64,
        effect: ResolvedEffect,
        policy: &mut dyn RequestSource<'p>,
    ) -> Option<UndoStep> {
        match effect {
            ResolvedEffect::Network(effect) => self.perform_on_network(effect, policy),
            ResolvedEffect::Disk(effect) => Some(self.control.perform_on_disk(id, effect)),
            ResolvedEffect::Node(effect) => self.perform_on_node(at, id, effect, policy),
            ResolvedEffect::Clock(effect) => self.control.perform_on_clock(id, effect),
            ResolvedEffect::Interrupt(effect) => self.perform_interrupt(at, id, effect),
            ResolvedEffect::Operation(effect) => self.perform_operation(id, effect),
            ResolvedEffect::Action(effect) => {
                self.perform_action(id, effect);
                None
            }
            ResolvedEffect::Guest { node, action } => self.perform_in_guest(at, id, node, action),
        }
    }

    /// Discards the matching undo steps of an active fault. The fault ends when none is left.
    pub(crate) fn discard_undo(
        &mut self,
        id: u64,
        part: impl Fn(&UndoStep) -> bool,
        policy: &mut dyn RequestSource<'p>,
    ) {
        let Some(active) = self.active.get_mut(&id) else {
            return;
        };
        active.undo.retain(|undo| !part(undo));
        if active.undo.is_empty() {
            self.retire_fault(id, policy);
        }
    }
}

impl NodeControl<'_> {
    pub(crate) fn undo(&mut self, id: u64, undo: UndoStep) {
        match undo {
            UndoStep::Network(undo) => self.undo_on_network(undo),
            UndoStep::Disk(undo) => self.undo_on_disk(id, undo),
            UndoStep::Node(undo) => self.undo_on_node(id, undo),
            UndoStep::Clock(undo) => self.undo_on_clock(id, undo),
            UndoStep::Interrupt(undo) => self.undo_interrupt(id, undo),
            UndoStep::Operation => self.operations.push(OperationCommand::Disarm { id }),
            UndoStep::Guest { node, action } => {
                self.send_fault_request(id, node, RequestPurpose::End, action)
            }
        }
    }
}
