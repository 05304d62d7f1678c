//! Faults at system calls: arms traps, and injects faults while a trap has a node stopped.

use std::collections::BTreeMap;

use chaosrun_vmm::trace::{CallEvent, CallFate, CallKind, CallPhase, CallTrap, TRAP_STOP_NS};
use chaosrun_vmm::world::OperationCommand;
use serde::{Deserialize, Serialize};

use super::FaultInjector;
use super::dense::DenseStep;
use super::queue::ScheduledEvent;
use crate::kdl_writer::NodeBuilder;
use crate::outcome::event::InjectedFault;
use crate::plan::Plan;
use crate::plan::fault::{
    CallTrigger, FaultEffect, FaultSpec, FaultTarget, FaultTrigger, InjectableError, NodeAction,
    NodePick, OperationAction,
};
use crate::plan::model::DiskSpec;

/// A trap that is armed this long before a call catches that call and no earlier one.
pub const ARM_AHEAD_NS: u64 = 50;
/// How long a thread is held so that init can apply a fault before the thread continues.
pub(super) const INIT_HOLD_NS: u64 = 50_000_000;
/// The source of the fault that is logged for a trap that injected nothing else.
pub const BARE_STOP: &str = "stop at a call";

fn trap_for(call: &CallTrigger) -> CallTrap {
    let mut trap = CallTrap::default();
    trap.phase = match call.flush {
        Some(flush) => CallPhase::Flush(flush),
        None if call.after => CallPhase::After,
        None => CallPhase::Before,
    };
    trap.kinds.clone_from(&call.syscalls);
    trap.program.clone_from(&call.program);
    trap.file.clone_from(&call.file);
    trap.port = call.port;
    trap.site = call.site;
    trap.skip = call.nth.saturating_sub(1);
    trap
}

/// Why a trap is armed.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum TrapPurpose {
    /// A trigger of the plan, which has fired this often.
    Trigger { index: usize, fired: u64 },
    /// A `call-hold` or `call-error` that is waiting for a call.
    Fault(Box<FaultSpec>),
    /// A search's probe of a site, with the number of the attempt and of its earlier injections.
    Probe { attempt: u32, repeats: u32 },
    /// The next step of a sequence.
    Sequence,
    /// One of the sites at which the next fault of a dense timeline waits.
    Dense(DenseStep),
}

#[derive(Debug, Clone, Default)]
pub(super) struct CallTraps {
    armed: BTreeMap<u64, (CallTrap, TrapPurpose)>,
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

impl CallTraps {
    /// Whether the plan's trigger with this index is armed.
    pub fn has_trigger(&self, trigger: usize) -> bool {
        let mut purposes = self.armed.values().map(|(_, purpose)| purpose);
        purposes.any(|it| matches!(it, TrapPurpose::Trigger { index, .. } if *index == trigger))
    }
}

/// The call at which a fault was injected. It is stored in the fault's details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCall {
    /// The calling node.
    pub node: String,
    /// The name of the system call.
    pub syscall: String,
    /// When the fault struck, relative to the call.
    pub phase: CallPhase,
    /// The calling program.
    pub program: String,
    /// The file that the call used.
    pub file: Option<String>,
    /// The port that the call used.
    pub port: Option<u16>,
    /// The call site.
    pub site: Option<u32>,
    /// Set only by the minimizer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nth: Option<u64>,
    /// How long a partial write had been in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elapsed_ns: Option<u64>,
}

impl FaultCall {
    /// Reads the call from a fault's details.
    pub fn of(fault: &InjectedFault) -> Option<Self> {
        Self::deserialize(fault.details.named.get("call")?).ok()
    }

    /// Like [`Self::of`], but with a role in place of the node if the fault has one in its place.
    pub fn for_scenario(fault: &InjectedFault) -> Option<Self> {
        let mut call = Self::of(fault)?;
        if let Some(role) = crate::kdl_writer::role_selector(fault)
            && fault.subject() == Some(&call.node)
        {
            call.node = role;
        }
        Some(call)
    }

    /// Whether this is a coverage edge, which only its `site` identifies.
    pub fn is_edge(&self) -> bool {
        self.syscall == CallKind::Edge.name()
    }

    /// What the call operates on, in the words of a signature.
    pub fn place(&self) -> String {
        match (&self.file, self.port) {
            (Some(file), _) => chaosrun_vmm::trace::file_role(file),
            (None, Some(port)) => format!("port {port}"),
            (None, None) if self.is_edge() => format!("an edge in {}", self.program),
            (None, None) => self.syscall.clone(),
        }
    }

    /// The trigger that waits for such a call.
    pub fn to_kdl(&self) -> NodeBuilder {
        let (name, flush) = match self.phase {
            CallPhase::Before => ("before", None),
            CallPhase::Flush(flush) => ("before", Some(flush)),
            CallPhase::After => ("after", None),
        };
        let (edge, site) = if self.is_edge() {
            (self.site, None)
        } else {
            (None, self.site)
        };
        NodeBuilder::new(name)
            .prop(
                "syscall",
                (!self.is_edge()).then_some(self.syscall.as_str()),
            )
            .prop("edge", edge)
            .prop("on", self.node.as_str())
            .prop("program", glob::Pattern::escape(&self.program))
            .prop("file", self.file.as_deref().map(glob::Pattern::escape))
            .prop("port", self.port)
            .prop("flush", flush)
            .prop("site", site)
            .prop("nth", self.nth)
    }

    /// Stores the call in a fault's details.
    pub fn store_in(&self, fault: &mut InjectedFault) {
        fault
            .details
            .named
            .insert("call".to_owned(), serde_json::json!(self));
    }
}

/// The disk that the call's file is on. A call without a file, such as `sync`, is on all of them.
pub(crate) fn mounted_disk<'p>(plan: &'p Plan, event: &CallEvent) -> Option<&'p DiskSpec> {
    let has_file = |mount: &String| match event.call.file.as_deref() {
        Some(file) => std::path::Path::new(file).starts_with(mount),
        None => event.call.kind.is_sync(),
    };
    let mounted = plan.nodes[event.node]
        .disks
        .iter()
        .filter(|disk| disk.mount.as_ref().is_some_and(has_file));
    mounted.max_by_key(|disk| disk.mount.as_ref().map(String::len))
}

/// One node of a set, which is the injector's `victim` if that is a member.
pub(super) fn one_of(set: &str) -> FaultTarget {
    FaultTarget {
        from: set.to_owned(),
        pick: NodePick::Any { count: 1 },
    }
}

pub(super) fn hold(name: &str, ns: u64) -> FaultSpec {
    FaultSpec {
        name: name.to_owned(),
        action: FaultEffect::Operation(OperationAction::CallHold {
            target: one_of("all"),
        }),
        duration: Some((ns, ns).into()),
        surge: None,
    }
}

impl FaultInjector<'_> {
    /// Takes the commands that must be executed before the actions of [`Self::advance`].
    pub fn take_operations(&mut self) -> Vec<OperationCommand> {
        std::mem::take(&mut self.control.operations)
    }

    /// Reports that a trap stopped a node at time `at`.
    pub fn on_trap(&mut self, at: u64, event: CallEvent) {
        self.queue.add(
            at.saturating_add(TRAP_STOP_NS).max(self.control.now),
            ScheduledEvent::Trapped(event.node),
        );
        self.calls.stopped.insert(event.node, event);
    }

    pub(super) fn arm_trap(&mut self, nodes: &[usize], trap: CallTrap, purpose: TrapPurpose) {
        let id = self.control.fresh_host_id();
        let arm = |&node| OperationCommand::ArmTrap {
            node,
            id,
            trap: trap.clone(),
        };
        self.control.operations.extend(nodes.iter().map(arm));
        self.calls.armed.insert(id, (trap, purpose));
    }

    /// Disarms traps, and logs the plan's faults that never met their call.
    pub(super) fn disarm_traps(&mut self, which: impl Fn(&TrapPurpose) -> bool) {
        let traps = self
            .calls
            .armed
            .extract_if(.., |_, (_, purpose)| which(purpose));
        for (id, (_, purpose)) in Vec::from_iter(traps) {
            self.control
                .operations
                .push(OperationCommand::Disarm { id });
            let unused = match &purpose {
                TrapPurpose::Trigger { index, fired: 0 } => {
                    &self.plan.faults.schedule[*index].faults[..]
                }
                TrapPurpose::Fault(fault) => std::slice::from_ref(&**fault),
                _ => &[],
            };
            unused
                .iter()
                .for_each(|fault| self.control.record_skipped(&fault.name, &fault.action));
        }
    }

    pub(super) fn schedule_call_trigger(&mut self, index: usize, call: &CallTrigger) {
        self.queue.add(
            self.index.time(call.start_ns),
            ScheduledEvent::ArmTrigger(index),
        );
    }

    pub(super) fn arm_call_trigger(&mut self, index: usize) {
        let FaultTrigger::Call(call) = &self.plan.faults.schedule[index].trigger else {
            return;
        };
        let mut trap = trap_for(call);
        if let Some(nearby) = &self.index.nearby {
            // A rebuild changes the IDs of sites. An edge has nothing else.
            if call.syscalls != [CallKind::Edge.name()] {
                trap.site = None;
            }
            trap.skip = trap.skip.saturating_add(nearby.extra_calls);
        }
        self.arm_trap(
            &self.index.node_set(&call.on),
            trap,
            TrapPurpose::Trigger { index, fired: 0 },
        );
    }

    /// Makes a fault that needs a call wait for the next one, unless one is trapped. Returns true if so.
    pub(super) fn defer_to_next_call(&mut self, fault: &FaultSpec) -> bool {
        let (target, error) = match &fault.action {
            _ if self.calls.trapped.is_some() => return false,
            FaultEffect::Operation(OperationAction::CallHold { target }) => (target, None),
            FaultEffect::Operation(OperationAction::CallError { target, error }) => {
                (target, InjectableError::from_name(error))
            }
            _ => return false,
        };
        let nodes = self
            .resolver()
            .pick_targets(&fault.name, target, |_, _| true)
            .unwrap_or_default();
        let mut trap = CallTrap::default();
        trap.kinds.extend(
            error
                .iter()
                .flat_map(|error| error.calls)
                .map(|name| (*name).to_owned()),
        );
        // Otherwise a periodic fault would pile up traps on a node that makes no such calls.
        let purpose = TrapPurpose::Fault(Box::new(fault.clone()));
        self.disarm_traps(|other| *other == purpose);
        self.arm_trap(&nodes, trap, purpose);
        true
    }

    /// Injects the faults of the traps that have stopped `node`, and lets it continue.
    pub(super) fn handle_trap(&mut self, at: u64, node: usize) {
        let Some(event) = self.calls.stopped.remove(&node) else {
            return;
        };
        if event
            .traps
            .iter()
            .any(|id| matches!(self.calls.armed.get(id), Some((_, TrapPurpose::Sequence))))
        {
            self.heal_sequence_partitions(at);
        }
        self.calls.trapped = Some(event.clone());
        self.calls.injected = false;
        self.victim = Some(node);
        for id in &event.traps {
            self.fire_trap(at, *id, &event);
        }
        if !self.calls.injected && at < self.quiet_from_ns {
            // The stop itself changes the run, so a list of the run's faults must contain it.
            let mut stop = hold(BARE_STOP, TRAP_STOP_NS);
            if let CallPhase::Flush(_) = event.phase {
                stop.action = FaultEffect::Node(NodeAction::Pause {
                    target: one_of("all"),
                });
            }
            self.try_start(at, &stop);
        }
        self.calls.trapped = None;
        self.victim = None;
        let fate = std::mem::take(&mut self.calls.fate);
        self.control
            .operations
            .push(OperationCommand::Release { node, fate });
    }

    fn fire_trap(&mut self, at: u64, id: u64, event: &CallEvent) {
        let Some((trap, purpose)) = self.calls.armed.remove(&id) else {
            return;
        };
        let mut next = OperationCommand::Disarm { id };
        match purpose {
            TrapPurpose::Trigger { index, .. }
                if let FaultTrigger::Call(call) = &self.plan.faults.schedule[index].trigger
                    && !self.roles.selects(self.plan, &call.on, event.node) =>
            {
                // Traps wait on all nodes that could have a role.
                self.calls.armed.insert(id, (trap.clone(), purpose));
                next = OperationCommand::ArmTrap {
                    node: event.node,
                    id,
                    trap,
                };
            }
            TrapPurpose::Trigger { index, fired } => {
                let scheduled = &self.plan.faults.schedule[index];
                let fired = fired + 1;
                self.control.ledger.count_firing(&scheduled.name);
                self.roles.triggered = Some(event.node);
                scheduled
                    .faults
                    .iter()
                    .for_each(|fault| self.start_or_skip(at, fault));
                self.roles.triggered = None;
                if scheduled.follows.is_none()
                    && matches!(&scheduled.trigger, FaultTrigger::Call(call) if fired < call.times)
                {
                    self.calls
                        .armed
                        .insert(id, (trap.clone(), TrapPurpose::Trigger { index, fired }));
                    next = OperationCommand::ArmTrap {
                        node: event.node,
                        id,
                        trap,
                    };
                }
            }
            // A failed unlock would block a correct program forever, so the error waits for a lock.
            TrapPurpose::Fault(fault)
                if event.call.kind == CallKind::Unlock
                    && matches!(
                        fault.action,
                        FaultEffect::Operation(OperationAction::CallError { .. })
                    ) =>
            {
                self.arm_trap(&[event.node], trap, TrapPurpose::Fault(fault));
            }
            TrapPurpose::Fault(fault) => self.start_or_skip(at, &fault),
            TrapPurpose::Probe { attempt, repeats } => {
                if self.inject_probe(at, event, attempt, repeats) {
                    self.arm_trap(
                        &[event.node],
                        trap,
                        TrapPurpose::Probe {
                            attempt,
                            repeats: repeats + 1,
                        },
                    );
                }
            }
            TrapPurpose::Sequence => self.inject_sequence_step(at, event),
            TrapPurpose::Dense(step) => self.on_dense_trap(at, step, event),
        }
        self.control.operations.push(next);
    }

    /// Arms the traps again that had stopped a node when it went down.
    pub(super) fn cancel_trap(&mut self, node: usize) {
        for id in self
            .calls
            .stopped
            .remove(&node)
            .into_iter()
            .flat_map(|event| event.traps)
        {
            if let Some((trap, _)) = self.calls.armed.get(&id).cloned() {
                self.control
                    .operations
                    .push(OperationCommand::ArmTrap { node, id, trap });
            }
        }
    }

    /// Holds the trapped call for `ns` including the stop, but not into the quiet period.
    pub(super) fn hold_trapped_call(&mut self, ns: u64) {
        let left = self.quiet_from_ns.saturating_sub(self.control.now);
        let fate = &mut self.calls.fate;
        fate.hold_ns = fate.hold_ns.max(ns.saturating_sub(TRAP_STOP_NS).min(left));
        self.calls.held_until = self.calls.held_until.max(self.control.now + fate.hold_ns);
    }

    /// Adds the trapped call, if there is one, to the event of a fault that starts.
    pub(super) fn note_trapped_call(&mut self, fault: &mut InjectedFault) {
        if let Some(CallEvent {
            node,
            call,
            phase,
            traits,
            ..
        }) = &self.calls.trapped
        {
            self.calls.injected = true;
            let call = FaultCall {
                node: self.plan.nodes[*node].name.clone(),
                syscall: call.kind.name().to_owned(),
                phase: *phase,
                program: call.program.to_string(),
                file: call.file.as_deref().map(str::to_owned),
                port: call.port,
                site: Some(call.site),
                nth: None,
                elapsed_ns: Some(traits.elapsed_ns).filter(|ns| *ns > 0),
            };
            call.store_in(fault);
        }
    }
}
