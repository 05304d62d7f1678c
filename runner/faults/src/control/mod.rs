//! What the executor and the test driver share: the state of the nodes, the commands for them, and the clock.

pub(crate) mod date;
pub(crate) mod ledger;
pub(crate) mod nodes;
pub(crate) mod queue;
pub(crate) mod wrecks;

use std::collections::BTreeMap;

use chaosrun_protocol::control::{Action, Command as GuestCommand, RESEED_LINE};
use chaosrun_vmm::world::{OperationCommand, WorldCommand};

use crate::FaultAction;
use crate::control::ledger::FaultLedger;
use crate::control::nodes::NodeFaultStates;
use crate::control::queue::FaultQueue;
use crate::executor::init_requests::{InitFault, PendingRequest};
use crate::resolver::plan_index::PlanIndex;
use chaosrun_language::plan::{ModelRule, Plan};

/// The state that faults have put the nodes in, and the commands that are on their way to them.
#[derive(Debug, Clone)]
pub struct NodeControl<'p> {
    pub(crate) plan: &'p Plan,
    pub(crate) index: PlanIndex<'p>,
    /// The time of the event being handled.
    pub(crate) now: u64,
    pub(crate) nodes: NodeFaultStates,
    pub(crate) queue: FaultQueue,
    /// The start of the quiet period, which a fork can move.
    pub(crate) quiet_from_ns: u64,
    /// Whether the run may end as soon as everything is decided.
    pub(crate) is_short: bool,
    /// When a fault last started or ended.
    pub(crate) last_fault: Option<u64>,
    /// The count of triggers and faults.
    pub ledger: FaultLedger,
    pub(crate) actions: Vec<FaultAction>,
    pub(crate) operations: Vec<OperationCommand>,
    pub(crate) next_id: u64,
    host_ids: u64,
    /// Unanswered requests to init, by request ID.
    pub(crate) pending_requests: BTreeMap<u64, PendingRequest>,
    /// The faults that depend on init, by fault ID.
    pub(crate) init_faults: BTreeMap<u64, InitFault>,
    /// A message for each fault that could not be undone.
    pub(crate) unhealed: Vec<String>,
}

impl<'p> NodeControl<'p> {
    pub(crate) fn new(plan: &'p Plan, index: PlanIndex<'p>) -> Self {
        Self {
            plan,
            index,
            now: 0,
            nodes: NodeFaultStates::new(plan),
            queue: FaultQueue::default(),
            quiet_from_ns: plan.faults.quiet_from_ns,
            is_short: false,
            last_fault: None,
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

    pub(crate) fn move_quiet_period(&mut self, start_ns: u64) {
        self.queue.move_quiet_period(self.quiet_from_ns, start_ns);
        self.quiet_from_ns = start_ns;
    }

    /// Makes a node's `getrandom` and `/dev/urandom` follow the current tape instead of the boot seed.
    pub(crate) fn reseed_kernel(&mut self, node: usize) {
        if self.nodes.accepts_requests(node) {
            let bytes = RESEED_LINE.into();
            self.command_world(WorldCommand::Control { node, bytes });
        } else {
            self.nodes.get_mut(node).needs_reseed = true;
        }
    }

    /// Has a node's init run one of its built-in programs, and returns the request's ID.
    pub(crate) fn run_built_in(&mut self, node: usize, program: &str, args: Vec<String>) -> u64 {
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

    pub(crate) fn command_world(&mut self, command: WorldCommand) {
        self.actions.push(FaultAction::World(command));
    }

    /// An ID for something that no guest may notice, such as a trap or a skipped fault. Requests to init
    /// carry an ordinary ID, whose length changes the guest's timing.
    pub(crate) fn fresh_host_id(&mut self) -> u64 {
        if !self.plan.has(ModelRule::SeparateHostIds) {
            return self.fresh_id();
        }
        self.host_ids += 1;
        1 << 48 | self.host_ids
    }

    pub(crate) fn fresh_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    /// Sends an action to a node's init, and returns the request's ID.
    pub(crate) fn send_to_init(&mut self, node: usize, action: Action) -> u64 {
        let id = self.fresh_id();
        let bytes = GuestCommand { id, action }.to_line().into_bytes();
        self.command_world(WorldCommand::Control { node, bytes });
        id
    }
}
