//! The weights of a stack's trials. Each entry gets one try before most get another, so they mainly say which
//! come first.

use chaosrun_language::scenario::vocab::{Family, FaultKind};
use chaosrun_vmm::trace::CallPhase::{self, Before};

use super::StackFault as S;
use crate::trials::{MomentKind, TrialFault as F};

/// The turns of a trial, apart from its long faults. They cost about twice as much as its check.
pub const TURNS: usize = 12;
/// The first trial has these faults at requests, each so often. A class goes to another pair of services each
/// time, so most pairs get each of three effects: a request that is not made, is overtaken, or is repeated.
pub const OPENING: [(F, usize); 5] = [
    (F::KILL, 3),
    (F::Stack(S::LostRequest), 3),
    (F::Stack(S::LateRequest), 3),
    (F::Stack(S::FailedReply), 1),
    (F::Stack(S::LostReply), 1),
];
/// Other faults fill it up to this many turns, if the stack need not survive some of those.
pub const OPENING_TURNS: usize = 8;
/// The most steps that lie in wait for rare requests, such as those of a start or of a recovery.
pub const RARE_STEPS: usize = 2;
/// A request is rare if it comes in fewer intervals of a trial.
pub const ROUTINE_INTERVALS: u64 = 6;
/// The most moments of one kind and service that get faults, apart from requests with a name. A database has
/// hundreds of calls on its disk, and is not what a stack tests.
pub const MAX_UNNAMED_MOMENTS: usize = 6;
/// The shortest of the long outages, in seconds. It outlasts the common limits of half a minute.
pub const SHORTEST_OUTAGE_S: u32 = 45;
/// A longer outage may cost this many instructions, which is about ten CPU seconds.
pub const OUTAGE_INSTRUCTIONS: u64 = 3_000_000_000;
/// That allowance doubles with each so many trials.
pub const TRIALS_PER_DOUBLING: u32 = 12;

/// A report lists a request that was repeated this often without a delay.
pub const MANY_RETRIES: u32 = 50;

/// The weight of a fault by itself.
pub const fn single(fault: F) -> u64 {
    match fault {
        F::Stack(S::SplitMessages) => 16,
        F::RESTART | F::NODE_KILL | F::POWER_LOSS => 6,
        F::LongKill | F::Isolate | F::Upgrade | F::Action(_) => 4,
        F::KILL | F::PAUSE | F::Stack(S::ClockStep) => 3,
        F::Kind(FaultKind::Operation(_)) => 0,
        F::Kind(kind) if !matches!(kind.family(), Family::Action) => 2,
        _ => 0,
    }
}

/// The faults at requests. The first three are only for HTTP, and the last is only for SQL.
pub const AT_REQUESTS: [(F, CallPhase, u64); 13] = [
    (F::Stack(S::FailedReply), Before, 12),
    (F::Stack(S::Rejection), Before, 6),
    (F::Stack(S::Overload), Before, 6),
    // Work is half done between two requests.
    (F::KILL, Before, 24),
    // A retry overtakes a handler that has read but not yet written.
    (F::Stack(S::LateRequest), Before, 24),
    (F::Stack(S::LostReply), Before, 12),
    (F::Stack(S::BriefStop), Before, 12),
    (F::Stack(S::LostRequest), Before, 8),
    (F::Stack(S::LateReply), Before, 8),
    (F::KillPeer, Before, 4),
    (F::PAUSE, Before, 4),
    (F::Stack(S::LongPause), Before, 4),
    (F::Stack(S::Conflict), Before, 12),
];

/// The faults that interrupt a moment, each with its point in a call and its weight.
pub const fn interruptions(kind: MomentKind) -> &'static [(F, CallPhase, u64)] {
    match kind {
        MomentKind::HttpRequest => AT_REQUESTS.split_at(12).0,
        MomentKind::SqlRequest => AT_REQUESTS.split_at(3).1,
        MomentKind::Request | MomentKind::Message => AT_REQUESTS.split_at(12).0.split_at(3).1,
        MomentKind::Lookup => &[(F::Stack(S::SlowLookup), Before, 4)],
        MomentKind::Write | MomentKind::Replace => &[(F::KILL, Before, 4)],
        MomentKind::Sync => &[(F::NODE_KILL, Before, 2), (F::POWER_LOSS, Before, 2)],
        MomentKind::Send
        | MomentKind::Reply
        | MomentKind::Receive
        | MomentKind::Flush
        | MomentKind::Line => &[],
    }
}

/// Whether a fault at a request keeps that from being made, so that the sender's work stays half done.
pub fn aborts(fault: F) -> bool {
    matches!(fault, F::KILL | F::Stack(S::LostRequest))
}

/// Whether programs stop and start again, which can also repair what an earlier fault has broken.
pub fn restarts(fault: F) -> bool {
    fault.is_crash() || matches!(fault, F::RESTART | F::Stack(S::BriefStop))
}
