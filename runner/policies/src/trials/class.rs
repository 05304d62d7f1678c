//! The classes of faults that trials have, and which of them a plan allows.

use chaosrun_faults::is_crash;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::fault::FaultGenerator;
use chaosrun_language::scenario::vocab::{
    ClockKind, DiskKind, Family, FaultKind, NetworkKind, NodeKind, OperationFaultKind, ProcessKind,
};
use serde::{Deserialize, Serialize};

use crate::released::{allows_lag, suits_dense_timelines};

use super::StackFault;

const PARTITION: FaultKind = FaultKind::Network(NetworkKind::Partition);
/// The writes of successively longer surges.
pub(super) const SURGE_WRITES: [u64; 4] = [64, 256, 1_024, 4_096];

/// A class of faults. A trial draws what the class leaves open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "u32", try_from = "u32")]
pub enum TrialFault {
    /// No fault, but time for the system's own work.
    Wait,
    /// No fault, but the point from which a trial has no further crash.
    EndOfCrashes,
    /// The end of the faults that are active.
    Heal,
    /// A partition between the node and all other servers.
    Isolate,
    /// The same, only for what the node sends.
    Mute,
    /// The same, only for what it receives.
    Deafen,
    /// A partition between the node and one other server.
    CutLink,
    /// A partition of the servers into two sides.
    Split,
    /// An isolation that lasts as long as any may.
    LongestIsolation,
    /// An isolation of the node's main peer.
    IsolatePeer,
    /// A kill that keeps the node's programs down until the others have noticed.
    LongKill,
    /// The same for as long as any may.
    LongestKill,
    /// A kill of the programs of the node's main peer, which restart at once.
    KillPeer,
    /// A pause of that peer, so that it takes the node's answer late.
    PausePeer,
    /// A power loss of all servers.
    Blackout,
    /// A message that arrives only after its sender has been replaced.
    LateMessage,
    /// A restart with the other version.
    Upgrade,
    /// An isolation under full load. Each level lasts for more writes.
    Lag(u8),
    /// A slow CPU under full load, with the same levels.
    Overload(u8),
    /// The action with this index.
    Action(u8),
    /// A fault of this kind.
    Kind(FaultKind),
    /// A fault that only the trials of a stack have.
    Stack(StackFault),
}

impl TrialFault {
    /// A kill of the programs, which restart at once.
    pub const KILL: Self = Self::Kind(FaultKind::Process(ProcessKind::ProcessKill));
    /// A power loss, after which the node boots at once.
    pub const POWER_LOSS: Self = Self::Kind(FaultKind::Node(NodeKind::PowerLoss));
    /// Under a promise, this also replaces the node's disks.
    pub const NODE_KILL: Self = Self::Kind(FaultKind::Node(NodeKind::Kill));
    /// A pause of the node.
    pub const PAUSE: Self = Self::Kind(FaultKind::Node(NodeKind::Pause));
    /// A pause of its programs, whose kernel goes on accepting connections and data.
    pub const PROCESS_PAUSE: Self = Self::Kind(FaultKind::Process(ProcessKind::ProcessPause));
    /// A slow CPU.
    pub const THROTTLE: Self = Self::Kind(FaultKind::Node(NodeKind::Throttle));
    /// A hold of the calling thread.
    pub const HOLD: Self = Self::Kind(FaultKind::Operation(OperationFaultKind::CallHold));
    /// An error of the call.
    pub const ERROR: Self = Self::Kind(FaultKind::Operation(OperationFaultKind::CallError));
    /// A reset of the connection.
    pub const RESET: Self = Self::Kind(FaultKind::Operation(OperationFaultKind::ConnectionReset));

    /// A graceful restart of the programs.
    pub const RESTART: Self = Self::Kind(FaultKind::Process(ProcessKind::ProcessRestart));

    const SHAPES: [Self; 17] = [
        Self::Heal,
        Self::Isolate,
        Self::Mute,
        Self::Deafen,
        Self::CutLink,
        Self::LongestIsolation,
        Self::IsolatePeer,
        Self::LongKill,
        Self::LongestKill,
        Self::KillPeer,
        Self::Blackout,
        Self::LateMessage,
        Self::Upgrade,
        Self::Wait,
        Self::EndOfCrashes,
        Self::Split,
        Self::PausePeer,
    ];

    /// All classes. A tape stores a class as its position here.
    fn all() -> impl Iterator<Item = Self> {
        let surges =
            (0..SURGE_WRITES.len() as u8).flat_map(|it| [Self::Lag(it), Self::Overload(it)]);
        let kinds = FaultKind::ALL.iter().copied().map(Self::Kind);
        let actions = (0..=u8::MAX).map(Self::Action);
        Self::SHAPES
            .into_iter()
            .chain(surges)
            .chain(kinds)
            .chain(actions)
            .chain(StackFault::ALL.map(Self::Stack))
    }

    /// The classes that a plan allows at a node.
    pub fn permitted(plan: &Plan, node: usize) -> Vec<Self> {
        Self::all()
            .filter(|it| it.is_permitted(plan, node))
            .collect()
    }

    pub(super) fn is_permitted(self, plan: &Plan, node: usize) -> bool {
        matches!(self, Self::Wait | Self::Heal) || self.generator(plan, node).is_some()
    }

    pub(super) const fn is_process_kill(self) -> bool {
        matches!(
            self,
            Self::KILL | Self::LongKill | Self::LongestKill | Self::KillPeer
        )
    }

    /// Whether it affects only one connection, call or date, and takes no server out.
    pub(super) const fn is_local(self) -> bool {
        matches!(
            self,
            Self::RESET
                | Self::LateMessage
                | Self::HOLD
                | Self::Kind(FaultKind::Clock(
                    ClockKind::ClockSkew | ClockKind::ClockJump
                ))
        )
    }

    /// Whether programs stop and start again.
    pub fn is_crash(self) -> bool {
        match self {
            Self::Kind(kind) => is_crash(kind),
            Self::Blackout | Self::Upgrade => true,
            _ => self.is_process_kill(),
        }
    }

    /// The number of writes for which it lasts under full load.
    pub const fn surge_writes(self) -> Option<u64> {
        match self {
            Self::Lag(level) | Self::Overload(level) => Some(SURGE_WRITES[level as usize]),
            _ => None,
        }
    }

    /// The `random` or `tolerates` block that allows this fault at a node throughout a run, or a stronger
    /// form of it, and that block's kind.
    pub(super) fn generator(
        self,
        plan: &Plan,
        node: usize,
    ) -> Option<(&FaultGenerator, FaultKind)> {
        let name = &plan.nodes.get(node)?.name;
        let has_node = |set: &String| plan.node_sets.get(set).is_some_and(|it| it.contains(name));
        if let Self::Stack(fault) = self {
            let implying = fault.implied_by(plan, node).iter();
            return implying.copied().find_map(|it| it.generator(plan, node));
        }
        let mut generators = plan.faults.random.iter().filter(|it| {
            has_node(&it.target.from)
                && it.start_ns == 0
                && it.until_ns >= plan.faults.quiet_from_ns
        });
        generators.find_map(|generator| {
            let mut kinds = generator.kinds.iter().copied();
            let is_upgrade = generator
                .sizes
                .as_ref()
                .is_some_and(|it| it.upgrade.is_some());
            let kind = kinds.find(|kind| match self {
                _ if plan.is_spared_from(node, *kind) => false,
                Self::Action(index) => {
                    let action = plan.faults.actions.values().nth(index.into());
                    kind.family() == Family::Action && action.is_some_and(|it| has_node(&it.on))
                }
                _ if is_upgrade => self == Self::Upgrade,
                _ => {
                    suits_dense_timelines(plan, *kind) && self.is_allowed_by(*kind, generator, plan)
                }
            });
            Some((generator, kind?))
        })
    }

    fn is_allowed_by(self, kind: FaultKind, generator: &FaultGenerator, plan: &Plan) -> bool {
        let targets = plan
            .node_sets
            .get(&generator.target.from)
            .map_or(0, Vec::len);
        match self {
            Self::Wait | Self::EndOfCrashes | Self::Heal | Self::Upgrade | Self::Action(_) => false,
            Self::Isolate
            | Self::IsolatePeer
            | Self::LongestIsolation
            | Self::Mute
            | Self::LateMessage => kind == PARTITION && targets > 1,
            Self::Deafen | Self::CutLink => kind == PARTITION && targets > 2,
            Self::Split => kind == PARTITION && targets > 3,
            Self::Lag(_) => kind == PARTITION && generator.is_open_ended && allows_lag(plan),
            Self::Overload(_) => {
                kind == FaultKind::Node(NodeKind::Throttle) && generator.is_open_ended
            }
            Self::LongKill | Self::LongestKill => Self::Kind(kind) == Self::KILL,
            Self::KillPeer => Self::Kind(kind) == Self::KILL && targets > 1,
            Self::PausePeer => Self::Kind(kind) == Self::PAUSE && targets > 1,
            Self::Blackout => {
                Self::Kind(kind) == Self::POWER_LOSS
                    && generator.target.pick == chaosrun_language::plan::fault::NodePick::All
                    && plan
                        .faults
                        .budget
                        .nodes
                        .is_none_or(|most| most >= targets as u64)
            }
            Self::Kind(PARTITION) => false,
            Self::Kind(own) if own == kind => true,
            Self::HOLD => matches!(
                kind,
                FaultKind::Node(NodeKind::Pause) | FaultKind::Process(ProcessKind::ProcessPause)
            ),
            Self::RESET => kind == PARTITION,
            Self::ERROR => matches!(
                kind,
                FaultKind::Disk(DiskKind::DiskWriteError | DiskKind::DiskFull)
            ),
            Self::Kind(_) | Self::Stack(_) => false,
        }
    }

    /// The name in reports, given the names of the plan's actions.
    pub fn name(self, actions: &[String]) -> String {
        let name = match self {
            Self::Wait | Self::EndOfCrashes => "no fault",
            Self::Heal => "heal",
            Self::Isolate => "isolation",
            Self::Mute => "outbound partition",
            Self::Deafen => "inbound partition",
            Self::CutLink => "cut link",
            Self::Split => "split",
            Self::LongestIsolation => "longest isolation",
            Self::IsolatePeer => "isolation of a peer",
            Self::LongestKill => "longest process-kill",
            Self::KillPeer => "process-kill of a peer",
            Self::PausePeer => "pause of a peer",
            Self::LongKill => "long process-kill",
            Self::Blackout => "power-loss of all",
            Self::LateMessage => "late message",
            Self::Upgrade => "upgrade",
            Self::Lag(level) => {
                return format!("lag of {} writes", SURGE_WRITES[usize::from(level)]);
            }
            Self::Overload(level) => {
                return format!("overload of {} writes", SURGE_WRITES[usize::from(level)]);
            }
            Self::Action(index) => actions.get(usize::from(index)).map_or("action", |it| it),
            Self::Kind(kind) => kind.name(),
            Self::Stack(fault) => fault.name(),
        };
        name.to_owned()
    }
}

impl From<TrialFault> for u32 {
    fn from(fault: TrialFault) -> Self {
        TrialFault::all().take_while(|it| *it != fault).count() as u32
    }
}

impl TryFrom<u32> for TrialFault {
    type Error = &'static str;

    fn try_from(number: u32) -> Result<Self, Self::Error> {
        Self::all()
            .nth(number as usize)
            .ok_or("an unknown class of faults")
    }
}
