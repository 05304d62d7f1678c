//! What a search asks of a trial: one fault, and where it is aimed.

use chaosrun_vmm::trace::CallPhase;
use serde::{Deserialize, Serialize};

use super::TrialFault;

const PHASES: [CallPhase; 3] = [CallPhase::Before, CallPhase::After, CallPhase::Flush(1)];

/// Which of a node's replicas a step hits, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrialAim {
    /// The one that has a role or sends most, at any time.
    Leader,
    /// Another one, at any time.
    Follower,
    /// One that makes a call at this site.
    Call(u32, CallPhase),
    /// One that has just printed a line with this template.
    Line(u32),
    /// Any service of a stack, at a request that the trial chooses among those that it has seen.
    Request,
    /// Any, at any time. The fault also hits this other node.
    Peer(usize),
    /// Any, at any time. The fault lasts this many seconds.
    Lasting(u32),
    /// This one, at any time.
    Replica(usize),
}

/// A fault of a trial. Its turn comes when the system has reacted to the steps before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "[u32; 4]", try_from = "[u32; 4]")]
pub struct TrialStep {
    /// Its class.
    pub fault: TrialFault,
    /// The first of the replicas that it may hit.
    pub node: usize,
    /// Its aim.
    pub aim: TrialAim,
    /// Whether its moment is too rare to wait for. The next step then has its turn at once, and this one
    /// strikes whenever its moment comes.
    pub is_rare: bool,
    /// Whether it gets a sequel only if it shows nothing without one.
    pub is_alone: bool,
    /// The most calls that it lets pass. One site often serves several messages or phases in a row.
    pub max_skip: u8,
}

impl TrialStep {
    /// A step that waits for its aim, and may get any sequel.
    pub const fn new(fault: TrialFault, node: usize, aim: TrialAim) -> Self {
        Self {
            fault,
            node,
            aim,
            is_rare: false,
            is_alone: false,
            max_skip: 0,
        }
    }

    /// Whether it waits for a system call.
    pub const fn is_at_call(self) -> bool {
        matches!(self.aim, TrialAim::Call(..))
    }

    /// Whether it strikes again and again, beside the turns.
    pub const fn recurs(self) -> bool {
        self.fault.is_local() || self.is_at_call() && matches!(self.fault, TrialFault::CutLink)
    }

    /// Whether it runs an action while a call is stalled, beside whatever else goes on.
    pub const fn is_maintenance(self) -> bool {
        matches!(self.fault, TrialFault::Action(_)) && self.is_at_call()
    }

    /// Whether the next step waits for it.
    pub const fn takes_turn(self) -> bool {
        !self.is_rare && !self.recurs() && !self.is_maintenance()
    }
}

/// The form in which a tape and a scenario store a step.
impl From<TrialStep> for [u32; 4] {
    fn from(step: TrialStep) -> Self {
        let (aim, id) = match step.aim {
            TrialAim::Leader => (0, 0),
            TrialAim::Follower => (1, 0),
            TrialAim::Line(template) => (2, template),
            TrialAim::Call(site, CallPhase::Before) => (3, site),
            TrialAim::Call(site, CallPhase::After) => (4, site),
            TrialAim::Call(site, CallPhase::Flush(_)) => (5, site),
            TrialAim::Request => (6, 0),
            TrialAim::Peer(node) => (7, node as u32),
            TrialAim::Lasting(seconds) => (8, seconds),
            TrialAim::Replica(node) => (9, node as u32),
        };
        let aim = 4 * aim + 2 * u32::from(step.is_alone) + u32::from(step.is_rare);
        let aim = aim | u32::from(step.max_skip) << 8;
        [step.fault.into(), step.node as u32, aim, id]
    }
}

impl TryFrom<[u32; 4]> for TrialStep {
    type Error = &'static str;

    fn try_from([fault, node, aim, id]: [u32; 4]) -> Result<Self, Self::Error> {
        Ok(Self {
            fault: fault.try_into()?,
            node: node as usize,
            is_rare: aim & 1 != 0,
            is_alone: aim & 2 != 0,
            max_skip: u8::try_from(aim >> 8).or(Err("too many calls to skip"))?,
            aim: match usize::from(aim as u8) / 4 {
                0 => TrialAim::Leader,
                1 => TrialAim::Follower,
                2 => TrialAim::Line(id),
                6 => TrialAim::Request,
                7 => TrialAim::Peer(id as usize),
                8 => TrialAim::Lasting(id),
                9 => TrialAim::Replica(id as usize),
                phase => TrialAim::Call(id, *PHASES.get(phase - 3).ok_or("an unknown aim")?),
            },
        })
    }
}
