//! The part of the injector that acts on nodes. It draws and schedules nothing: it turns resolved effects
//! into commands, and tracks what they did.

use std::collections::BTreeMap;

use chaosrun_protocol::control::{Action, Command as GuestCommand};
use chaosrun_vmm::world::{OperationCommand, WorldCommand};

use super::FaultAction;
use super::init_requests::{InitFault, PendingRequest};
use super::ledger::FaultLedger;
use super::nodes::NodeFaultStates;
use super::plan_index::PlanIndex;
use crate::plan::ModelRule;
use crate::plan::Plan;

/// The state that faults have put the nodes in, and the commands that are on their way to them.
#[derive(Debug, Clone)]
pub(crate) struct NodeControl<'p> {
    pub(super) plan: &'p Plan,
    pub(super) index: PlanIndex<'p>,
    /// The time of the event being handled.
    pub(super) now: u64,
    pub(super) nodes: NodeFaultStates,
    pub ledger: FaultLedger,
    pub(super) actions: Vec<FaultAction>,
    pub(super) operations: Vec<OperationCommand>,
    pub(super) next_id: u64,
    host_ids: u64,
    /// Unanswered requests to init, by request ID.
    pub(super) pending_requests: BTreeMap<u64, PendingRequest>,
    /// The faults that depend on init, by fault ID.
    pub(super) init_faults: BTreeMap<u64, InitFault>,
    /// A message for each fault that could not be undone.
    pub(super) unhealed: Vec<String>,
}

impl<'p> NodeControl<'p> {
    pub(super) fn new(plan: &'p Plan, index: PlanIndex<'p>) -> Self {
        Self {
            plan,
            index,
            now: 0,
            nodes: NodeFaultStates::new(plan),
            ledger: FaultLedger::default(),
            actions: Vec::new(),
            operations: Vec::new(),
            next_id: 1,
            host_ids: 0,
            pending_requests: BTreeMap::new(),
            init_faults: BTreeMap::new(),
            unhealed: Vec::new(),
        }
    }

    /// Has a node's init run one of its built-in programs, and returns the request's ID.
    pub(super) fn run_built_in(&mut self, node: usize, program: &str, args: Vec<String>) -> u64 {
        let process = String::new();
        let program = program.to_owned();
        self.send_to_init(
            node,
            Action::Run {
                process,
                program,
                args,
                like: None,
            },
        )
    }

    pub(super) fn command_world(&mut self, command: WorldCommand) {
        self.actions.push(FaultAction::World(command));
    }

    /// An ID for something that no guest may notice, such as a trap or a skipped fault. Requests to init
    /// carry an ordinary ID, whose length changes the guest's timing.
    pub(super) fn fresh_host_id(&mut self) -> u64 {
        if !self.plan.has(ModelRule::SeparateHostIds) {
            return self.fresh_id();
        }
        self.host_ids += 1;
        1 << 48 | self.host_ids
    }

    pub(super) fn fresh_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    /// Sends an action to a node's init, and returns the request's ID.
    pub(super) fn send_to_init(&mut self, node: usize, action: Action) -> u64 {
        let id = self.fresh_id();
        let bytes = GuestCommand { id, action }.to_line().into_bytes();
        self.command_world(WorldCommand::Control { node, bytes });
        id
    }
}
