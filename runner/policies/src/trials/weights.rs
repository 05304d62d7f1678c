//! All weights of trials. A weight is a share of instructions, so a class that costs more gets fewer tries.

use chaosrun_language::scenario::vocab::{Family, FaultKind, NodeKind, ProcessKind};
use chaosrun_vmm::tape::Stream;
use chaosrun_vmm::trace::CallPhase::{self, After, Before, Flush};

use super::{MS, MomentKind, TrialFault as F};

/// The weight of a fault by itself, at a role.
pub const fn single(fault: F) -> u64 {
    match fault {
        F::Wait | F::EndOfCrashes | F::Heal | F::Stack(_) => 0,
        F::LateMessage | F::IsolatePeer | F::KillPeer | F::PausePeer => 0,
        F::Isolate | F::Split | F::Action(_) | F::Upgrade | F::NODE_KILL => 24,
        // The volleys during a wait already send as many writes as the smallest overload.
        F::Overload(0) => 0,
        F::Lag(0) => 8,
        F::Lag(_) | F::Overload(_) => 16,
        F::KILL | F::LongKill | F::CutLink | F::PAUSE => 12,
        F::POWER_LOSS | F::Blackout | F::Mute | F::Deafen => 8,
        F::LongestKill => 12,
        F::LongestIsolation => 6,
        F::RESTART
        | F::Kind(FaultKind::Process(ProcessKind::Join) | FaultKind::Node(NodeKind::Restart)) => 8,
        F::Kind(kind) => match kind.family() {
            // These need a call.
            Family::Operation => 0,
            Family::Clock => 12,
            Family::Disk => 4,
            _ => 2,
        },
    }
}

/// The faults that interrupt a moment, each with its point in a call and its weight.
pub const fn interruptions(kind: MomentKind) -> &'static [(F, CallPhase, u64)] {
    match kind {
        MomentKind::Send => &[
            (F::Isolate, Before, 4),
            (F::CutLink, Before, 6),
            (F::RESET, Before, 6),
            (F::LateMessage, Before, 10),
            (F::HOLD, Before, 2),
            (F::KILL, Before, 3),
            (F::LongKill, Before, 3),
            (F::KillPeer, Before, 3),
            (F::PausePeer, Before, 2),
            (F::Isolate, After, 5),
            (F::PAUSE, After, 3),
            (F::POWER_LOSS, After, 2),
            (F::Blackout, After, 1),
        ],
        MomentKind::Reply => &[
            (F::Isolate, After, 3),
            (F::LongKill, After, 2),
            (F::POWER_LOSS, After, 3),
            (F::Blackout, After, 3),
            (F::NODE_KILL, After, 2),
        ],
        MomentKind::Receive => &[(F::PAUSE, After, 2), (F::HOLD, After, 1)],
        MomentKind::Write => &[
            (F::KILL, Before, 4),
            (F::HOLD, Before, 2),
            (F::ERROR, Before, 3),
            (F::IsolatePeer, Before, 2),
        ],
        MomentKind::Sync => &[
            (F::KILL, Before, 5),
            (F::LongKill, Before, 3),
            (F::POWER_LOSS, Before, 2),
            (F::HOLD, Before, 8),
            (F::ERROR, Before, 6),
            (F::PAUSE, After, 5),
            (F::PausePeer, Before, 2),
            (F::KILL, After, 2),
        ],
        MomentKind::Flush => &[(F::POWER_LOSS, Flush(1), 2)],
        MomentKind::Replace => &[
            (F::KILL, Before, 5),
            (F::POWER_LOSS, After, 2),
            (F::HOLD, Before, 2),
            (F::ERROR, Before, 2),
        ],
        MomentKind::Line => &[
            (F::KILL, After, 5),
            (F::LongKill, After, 3),
            (F::POWER_LOSS, After, 2),
            (F::Isolate, After, 4),
            (F::CutLink, After, 2),
            (F::PAUSE, After, 2),
            (F::IsolatePeer, After, 3),
            (F::KillPeer, After, 2),
            (F::Heal, After, 1),
        ],
        MomentKind::Request
        | MomentKind::HttpRequest
        | MomentKind::SqlRequest
        | MomentKind::Message
        | MomentKind::Lookup => &[],
    }
}

/// How many actions a trial expects to start inside the work on a file. They take no server out, so they come
/// on top of its other steps.
pub const MAINTENANCE_STEPS: u64 = 3;
/// One in this many faults at a peer does not take the one with which the node has last exchanged a message.
pub(super) const OTHER_PEER_ODDS: u64 = 3;
/// The range of the time for which a recurring step rests, at a routine moment and at a rare one.
pub(super) const RECURRENCE_GAPS_NS: [(u64, u64); 2] =
    [(250 * MS, 3_000 * MS), (250 * MS, 12_000 * MS)];
/// It rests at least this many times as long as its fault has lasted.
pub(super) const RECURRENCE_REST_FACTOR: u64 = 3;
/// One in this many recurring faults may get a sequel.
pub(super) const RECURRING_SEQUEL_ODDS: u64 = 3;
/// The recurring steps of a trial, at routine moments and at rare ones. Each trial draws one of these.
pub const RECURRING_STEPS: [[u64; 2]; 4] = [[0, 3], [2, 6], [3, 10], [5, 15]];
/// The further trials that start at the end of a long surge.
pub const PREFIX_TRIALS: u32 = 3;
/// One trial in this many has its crashes in its first half, because a restart can repair what another fault
/// has broken.
pub const TAIL_ODDS: u64 = 2;
/// The most calls that a trap lets pass, at a routine site and at a rare one.
pub const MAX_SKIPS: [u64; 2] = [2, 7];
/// One in this many rare moments is left alone, so that trials also get to the later ones of a reaction.
pub const PASSING_ODDS: u64 = 3;
/// The most routine and the most rare moments of one kind that get their full weight. Any more share that
/// total, because one `send` in a program's source can make half of its sites.
pub const CROWDS: [u64; 2] = [2, 12];
/// A single fault gains its weight again for each so many seldom moments with untried interruptions that it
/// has led to, up to the second number of those.
pub const YIELD: (u64, u64) = (4, 16);
/// The range of the turns of a trial. A short one is judged before later faults can repair its damage, and a
/// long one builds up a history.
pub const TURNS: (u64, u64) = (2, 16);
/// One trial in this many has a varied environment.
pub const VARIED_ODDS: u64 = 3;
/// Half of the steps of a class stay alone once it has struck this often, and ever more of them later.
pub const SEQUEL_HALF_LIFE: u64 = 24;
/// A moment of a server's start has only crashes and errors, with their weights divided by this. Any other
/// fault would merely make the restart longer.
pub const START_DIVISOR: u64 = 3;
/// The least and the most trials that mostly wait, in sixths.
pub const WAITING_SIXTHS: (u64, u64) = (1, 3);
/// Those have a fault in one of this many turns, and the others have as few waits.
pub const MINOR_TURN_ODDS: u64 = 8;
/// The share of a trial's turns that go to single faults, in eighths.
pub const SINGLE_EIGHTHS: u64 = 2;
/// What its surges may cost besides, in eighths of its turns.
pub const SURGE_EIGHTHS: u64 = 6;

/// The fault that follows another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sequel {
    None,
    /// This class at the same node.
    Same(F),
    /// This class at another server.
    Other(F),
    /// This class at all other replicas.
    Peers(F),
    /// The same class again, at the same node or at another replica.
    Again,
    Onwards,
    /// Any action at another server.
    Action,
}

/// When a sequel begins, relative to the fault before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SequelTime {
    During,
    /// Just before that fault ends.
    Last,
    /// Soon after its end, or after its node is back.
    After,
    /// Soon after the next write from then on.
    AfterWrite,
}

/// The sequels of a fault, which may have stalled or failed a call on a file, and which the search may want
/// alone.
pub(super) const fn sequels(
    fault: F,
    is_at_file: bool,
    is_alone: bool,
) -> &'static [(Sequel, u64)] {
    use Sequel::{Action, Again, None, Onwards, Other, Peers, Same};
    match fault {
        // Only a power loss shows whether data has become durable.
        _ if is_at_file => &[
            (None, 4),
            (Same(F::POWER_LOSS), 5),
            (Same(F::Blackout), 2),
            (Same(F::KILL), 1),
        ],
        F::Wait => &[(None, 1), (Action, 2)],
        // Most servers keep the writes for a slow member only in memory. If only its peers crash, its own
        // clients see it catch up.
        F::Lag(_) => &[(None, 4), (Peers(F::KILL), 3), (Same(F::Blackout), 1)],
        // A message does harm once its sender has moved on.
        F::LateMessage => &[
            (None, 4),
            (Same(F::KILL), 3),
            (Same(F::Isolate), 2),
            (Same(F::PAUSE), 1),
        ],
        F::Upgrade | F::RESTART => &[
            (None, 2),
            (Onwards, 3),
            (Other(F::Isolate), 1),
            (Same(F::KILL), 1),
        ],
        _ if is_alone => &[],
        _ => &[
            (None, 24),
            (Again, 4),
            (Onwards, 2),
            (Same(F::KILL), 6),
            (Same(F::POWER_LOSS), 3),
            (Same(F::Blackout), 1),
            (Same(F::CutLink), 1),
            (Other(F::Isolate), 3),
            (Other(F::KILL), 4),
            (Other(F::LongKill), 1),
            (Other(F::PAUSE), 1),
            (Other(F::NODE_KILL), 4),
            (Action, 4),
        ],
    }
}

pub(super) const fn sequel_times(fault: F) -> &'static [(SequelTime, u64)] {
    use SequelTime::{After, AfterWrite, During, Last};
    match fault {
        F::HOLD | F::ERROR => &[(Last, 3), (After, 1)],
        F::LateMessage => &[(During, 1)],
        F::Lag(_) | F::Overload(_) => &[(After, 1)],
        F::Wait => &[(During, 1), (Last, 1)],
        _ => &[(During, 2), (Last, 1), (After, 2), (AfterWrite, 2)],
    }
}

/// The weight of one action among those of a sequel, or of a moment.
pub const fn action(is_rare: bool) -> u64 {
    if is_rare { 1 } else { 4 }
}

/// Draws one of the `options` by its weight.
pub(super) fn draw<T: Copy>(options: &[(T, u64)], stream: &mut Stream) -> Option<T> {
    let mut left = stream.below(options.iter().map(|(_, weight)| weight).sum::<u64>().max(1));
    options
        .iter()
        .find_map(|(option, weight)| match left.checked_sub(*weight) {
            Some(rest) => {
                left = rest;
                None
            }
            None => Some(*option),
        })
}
