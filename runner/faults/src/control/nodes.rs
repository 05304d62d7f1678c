//! Per-node state of the active faults, which lets overlapping faults combine and end
//! independently.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::control::Action as GuestAction;

use crate::executor::membership::{CleanReboot, Membership};
use chaosrun_language::plan::Plan;

/// The combined effect of the active faults on one node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeFaultState {
    /// Whether a fault has killed the node.
    pub down: bool,
    /// The name of the last fault that has done so.
    pub killed_by: Option<String>,
    /// The programs that were killed without `restart-after` and are still down, each with its fault's name.
    pub killed_programs: BTreeMap<String, String>,
    /// Whether the node stopped by itself. Most faults skip it until it starts again.
    pub ended: bool,
    /// How often the node has been restarted.
    pub boot: u64,
    /// The guest that the last upgrade has chosen.
    pub guest: Option<String>,
    /// The IDs of the faults that pause the node.
    pub pauses: BTreeSet<u64>,
    /// The remaining fraction of the node's speed, by fault ID.
    pub throttles: BTreeMap<u64, (u64, u64)>,
    /// Clock drift in parts per billion, by fault ID.
    pub drifts: BTreeMap<u64, i64>,
    /// Timer delay in nanoseconds, by fault ID.
    pub delays: BTreeMap<u64, u64>,
    /// The boot in which init last reported that it had mounted the disks.
    pub mounted: Option<u64>,
    /// The mounted disks that are full, as pairs of fault ID and disk index.
    pub full: BTreeSet<(u64, usize)>,
    /// The unanswered requests to fill disks, by ID, each with the faults that it applies.
    pub fill_requests: BTreeMap<u64, Vec<u64>>,
    /// The file faults that wait for the next boot, as pairs of fault ID and request.
    pub file_damage: Vec<(u64, GuestAction)>,
    /// Skews of the real-time clock, by fault ID.
    pub skews: BTreeMap<u64, ActiveSkew>,
    /// The permanent offset of the real-time clock that jumps have added up to.
    pub jumped_ns: i64,
    /// The IDs of the clock jumps that the guest is not known to have applied.
    pub unconfirmed_jumps: BTreeSet<u64>,
    /// Whether the node's init accepts requests.
    pub accepts_requests: bool,
    /// Whether a program has become ready since the last crash; `None` if none ever has.
    pub is_ready: Option<bool>,
    /// How often faults have ended one of its programs.
    pub stops: u64,
    /// When it will have had enough time after its last restart to get its data back from its peers.
    pub caught_up_ns: u64,
    /// Whether a fault changed the date during this boot, before init accepted requests.
    pub date_is_stale: bool,
    /// Whether the guest kernel must be reseeded once init accepts requests.
    pub needs_reseed: bool,
    /// Whether a fault may have made one of its file systems unusable.
    pub has_suspect_disk: bool,
    /// The ID of the unanswered request to check those file systems.
    pub disk_check: Option<u64>,
    /// The power loss that waits for its `write-back`.
    pub power_loss: Option<crate::executor::write_back::PendingPowerLoss>,
    /// Whether a fault may have changed the contents of one of its disks.
    pub has_damaged_disk: bool,
    /// Whether it has found a file system damaged since then, during this boot.
    pub is_wrecked: bool,
    /// When its last memory or I/O fault ended.
    pub starved_ns: Option<u64>,
    /// The services that gave up after such a fault and are still down.
    pub casualties: BTreeSet<String>,
    /// Those that were restarted in the quiet period.
    pub revived: BTreeSet<String>,
    pub membership: Membership,
    pub reboot: Option<CleanReboot>,
    /// How often it has changed its addresses.
    pub moves: u64,
    pub moves_at_next_boot: bool,
}

/// An active skew of a node's real-time clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ActiveSkew {
    pub by_ns: i64,
    /// Whether the guest has applied the skew.
    pub applied: bool,
}

impl NodeFaultState {
    /// The fraction of its speed that the node has under all active throttles.
    pub fn speed(&self) -> (u64, u64) {
        // Throttles are upper limits, so the lowest one applies; they do not multiply.
        let slowest = |a: (u64, u64), b: (u64, u64)| {
            let (left, right) = (
                u128::from(a.0) * u128::from(b.1),
                u128::from(b.0) * u128::from(a.1),
            );
            if left <= right { a } else { b }
        };
        self.throttles.values().copied().fold((1, 1), slowest)
    }

    /// The total offset of the real-time clock, from jumps and active skews.
    pub fn date_offset_ns(&self) -> i64 {
        let skews = self.skews.values().map(|skew| skew.by_ns);
        skews.fold(self.jumped_ns, i64::saturating_add)
    }

    pub fn is_kept_down_by(&self, fault: &str) -> bool {
        self.down && self.killed_by.as_deref() == Some(fault)
    }

    pub fn expect_restart(&mut self) {
        self.is_ready = self.is_ready.map(|_| false);
    }

    /// Resets the state that belongs to one boot.
    pub fn end_incarnation(&mut self) {
        self.accepts_requests = false;
        self.expect_restart();
        self.date_is_stale = false;
        self.needs_reseed = false;
        self.disk_check = None;
        self.fill_requests.clear();
        self.power_loss = None;
        self.reboot = None;
        if self.membership == Membership::WaitingSpare {
            self.membership = Membership::Spare;
        }
        self.casualties.clear();
        self.killed_programs.clear();
        self.is_wrecked = false;
    }

    /// Whether no fault affects the node any more, apart from permanent clock jumps.
    pub fn is_healed(&self) -> bool {
        !self.down
            && self.pauses.is_empty()
            && self.throttles.is_empty()
            && self.drifts.is_empty()
            && self.delays.is_empty()
            && self.full.is_empty()
            && self.skews.is_empty()
            && self.date_offset_ns() == self.jumped_ns
    }

    /// The longest active timer delay, in nanoseconds.
    pub fn delay(&self) -> u64 {
        self.delays.values().copied().max().unwrap_or(0)
    }
}

/// The fault state of all nodes, in the order of the plan.
#[derive(Debug, Clone)]
pub struct NodeFaultStates {
    all: Vec<NodeFaultState>,
    drift: Vec<i64>,
}

impl NodeFaultStates {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            all: plan
                .nodes
                .iter()
                .map(|node| NodeFaultState {
                    membership: if node.is_spare {
                        Membership::Spare
                    } else {
                        Membership::Member
                    },
                    ..NodeFaultState::default()
                })
                .collect(),
            drift: plan.nodes.iter().map(|node| node.clock.drift_ppb).collect(),
        }
    }

    pub(crate) fn get_mut(&mut self, node: usize) -> &mut NodeFaultState {
        &mut self.all[node]
    }

    /// Whether the node is powered on.
    pub fn is_up(&self, node: usize) -> bool {
        !self.all[node].down && !self.all[node].ended
    }

    /// How often faults have ended one of the node's programs.
    pub fn stops(&self, node: usize) -> u64 {
        self.all[node].stops
    }

    pub(crate) fn is_down(&self, node: usize) -> bool {
        self.all[node].down
    }

    /// Whether the node has stopped by itself.
    pub fn has_exited(&self, node: usize) -> bool {
        self.all[node].ended && !self.all[node].down
    }

    /// Whether any node's clock is skewed.
    pub fn has_skews(&self) -> bool {
        self.all.iter().any(|status| !status.skews.is_empty())
    }

    /// Whether the node is a spare that has not joined.
    pub fn awaits_join(&self, node: usize) -> bool {
        self.all[node].membership != Membership::Member
    }

    pub(crate) fn has_suspect_disk(&self, node: usize) -> bool {
        self.all[node].has_suspect_disk
    }

    /// Whether a fault has killed a program, and left it down.
    pub(crate) fn is_killed(&self, node: usize, program: &str) -> bool {
        self.all[node].killed_programs.contains_key(program)
    }

    pub(crate) fn is_drifting(&self, node: usize) -> bool {
        !self.all[node].drifts.is_empty()
    }

    /// The guest that the node's last upgrade or rollback has chosen.
    pub fn guest(&self, node: usize) -> Option<&String> {
        self.all[node].guest.as_ref()
    }

    /// Whether a fault has paused the whole node.
    pub fn is_paused(&self, node: usize) -> bool {
        !self.all[node].pauses.is_empty()
    }

    /// Whether the node's init can handle a request now.
    pub fn accepts_requests(&self, node: usize) -> bool {
        self.is_up(node) && self.all[node].accepts_requests && !self.is_paused(node)
    }

    /// Whether the node's programs are running and, if they report that, ready.
    pub fn is_serving(&self, node: usize) -> bool {
        self.accepts_requests(node) && self.all[node].is_ready != Some(false)
    }

    /// Whether the node has restarted, and has yet to mount its disks. A crash would test nothing, and a
    /// pause would make it execute a boot that is otherwise replayed from the cache.
    pub fn is_booting(&self, node: usize) -> bool {
        let state = &self.all[node];
        state.mounted.is_some_and(|boot| boot != state.boot)
    }

    pub(crate) fn mark_exited(&mut self, node: usize) {
        self.all[node].ended = true;
    }

    /// The first node that a fault still affects.
    pub(crate) fn first_unhealed(&self) -> Option<(usize, &NodeFaultState)> {
        let mut all = self.all.iter().enumerate();
        all.find(|(_, status)| !status.is_healed())
    }

    /// Each node's index and fault state.
    pub(crate) fn all(&self) -> impl Iterator<Item = (usize, &NodeFaultState)> {
        self.all.iter().enumerate()
    }

    /// Marks a node that stopped by itself as started again. Returns `false` if it had not stopped,
    /// or if a fault keeps it down.
    pub(crate) fn mark_rebooted(&mut self, node: usize) -> bool {
        let status = &mut self.all[node];
        let starts = status.ended && !status.down;
        if starts {
            status.ended = false;
            status.boot += 1;
        }
        starts
    }

    pub(crate) fn is_down_since(&self, node: usize, boot: u64) -> bool {
        self.all[node].down && self.all[node].boot == boot
    }

    /// The nodes that faults have killed.
    pub fn down(&self) -> BTreeSet<usize> {
        (0..self.all.len())
            .filter(|node| self.all[*node].down)
            .collect()
    }

    /// A node's clock drift in parts per billion: the configured drift plus that of all active
    /// faults.
    pub fn drift(&self, node: usize) -> i64 {
        self.all[node]
            .drifts
            .values()
            .fold(self.drift[node], |sum, ppb| sum.saturating_add(*ppb))
    }
}
