//! Observations: the events of a run as checkers see them.
//!
//! The run derives observations from the simulated cluster's events, in virtual-time order, and
//! checkers see nothing else. Verdicts are therefore a pure function of the observations, and
//! recorded observations can be checked again.

use serde_json::Value;

use super::json::ExactJson;
use crate::outcome::cause::ProgramEnd;

/// One event of a run, with its time and source.
#[derive(Debug, Clone, PartialEq)]
pub struct Observation<'a> {
    /// The sequence number in the event stream, by which evidence refers to it.
    pub seq: u64,
    /// Virtual time in nanoseconds. It never decreases between observations.
    pub time_ns: u64,
    /// The node, unless the observation is cluster-wide.
    pub node: Option<&'a str>,
    /// The guest pid of the sender, if a guest process sent it.
    pub pid: Option<u32>,
    /// The type and payload.
    pub kind: ObservationKind,
}

impl<'a> Observation<'a> {
    /// Creates an observation on a node, with no sending process.
    #[must_use]
    pub const fn of_node(seq: u64, time_ns: u64, node: &'a str, kind: ObservationKind) -> Self {
        Self {
            seq,
            time_ns,
            node: Some(node),
            pid: None,
            kind,
        }
    }

    /// Creates a cluster-wide observation.
    #[must_use]
    pub const fn of_world(seq: u64, time_ns: u64, kind: ObservationKind) -> Self {
        Self {
            seq,
            time_ns,
            node: None,
            pid: None,
            kind,
        }
    }
}

/// The type and payload of an observation.
#[derive(Debug, Clone, PartialEq)]
pub enum ObservationKind {
    /// Raw console output. A chunk can start or end in the middle of a line.
    Console(Vec<u8>),
    /// A guest declared an assertion, which it may never reach.
    Catalog(AssertionSite),
    /// A guest evaluated an assertion.
    Assert(AssertionHit),
    /// A guest reported that its setup is complete.
    Setup {
        /// Arbitrary JSON attached by the guest.
        details: Value,
    },
    /// A guest sent a custom event.
    Event {
        /// The event name that the guest chose.
        name: String,
        /// Arbitrary JSON attached by the guest.
        details: Value,
    },
    /// A guest published a value.
    Publish {
        /// The value's name.
        key: String,
        /// The new value.
        value: PublishedValue,
    },
    /// A client recorded the invocation or completion of an operation.
    History(HistoryStep),
    /// A guest reached a fault point in its own code.
    FaultPoint {
        /// The fault point's name.
        name: String,
        /// Whether the fault point fired.
        taken: bool,
    },
    /// A status report from a node's init.
    Init(InitObservation),
    /// A node changed its state.
    Node(NodeChange),
    /// The run entered a phase.
    Phase(RunPhase),
    /// A fault began. An instantaneous fault, such as a kill, ends at the same time.
    FaultBegan {
        /// An id that is unique within the run.
        id: u64,
        /// The fault's family, such as `network`, `node`, `disk`, `clock`, `process` or `memory`. `disk`
        /// covers all damage to files and I/O errors, and a disk that is only slow has the class `disk-slow`.
        class: String,
        /// The affected nodes; empty means all.
        nodes: Vec<String>,
    },
    /// A fault ended.
    FaultEnded {
        /// The id from `FaultBegan`.
        id: u64,
    },
    /// A guest sent a malformed SDK message.
    BadMessage {
        /// The decoding error.
        why: String,
    },
}

/// The requirement that an SDK assertion expresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AssertionKind {
    /// Reached at least once, and true every time.
    Always,
    /// True every time it is reached, which may be never.
    AlwaysOrUnreachable,
    /// True at least once.
    Sometimes,
    /// Reached at least once.
    Reachable,
    /// Never reached.
    Unreachable,
}

/// An assertion in a guest program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssertionSite {
    /// The name of the property; sites with the same message and kind are one property.
    pub message: String,
    /// The assertion's requirement.
    pub kind: AssertionKind,
    /// The location in the guest's source, if known.
    pub location: Option<SourceLocation>,
}

/// A location in a guest's source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceLocation {
    /// The source file's path.
    pub file: String,
    /// The line number, starting at 1.
    pub line: u32,
    /// The column, starting at 1; 0 if unknown.
    pub column: u32,
    /// The enclosing function or module; empty if unknown.
    pub function: String,
}

/// An evaluation of an assertion.
#[derive(Debug, Clone, PartialEq)]
pub struct AssertionHit {
    /// The assertion that was evaluated.
    pub site: AssertionSite,
    /// The condition's value. Always true for `Reachable` and false for `Unreachable`.
    pub condition: bool,
    /// Arbitrary JSON attached by the guest.
    pub details: Value,
}

/// A value that a guest published through the SDK.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum PublishedValue {
    /// An integer, wide enough for the SDK's `i64` and `u64`.
    Number(i128),
    /// A string.
    Text(String),
}

impl std::fmt::Display for PublishedValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Text(text) => write!(f, "\"{}\"", text.escape_debug()),
        }
    }
}

/// The invocation or completion of a client operation.
#[derive(Debug, Clone, PartialEq)]
pub struct HistoryStep {
    /// The history's name.
    pub history: String,
    /// The client's id on its node. A client has at most one pending operation.
    pub process: u64,
    /// Whether this is an invocation, or which kind of completion.
    pub step: HistoryStepKind,
    /// The operation's name, such as `read`, `write`, `cas` or `txn`.
    pub f: String,
    /// The key operated on; `None` if there is only one object.
    pub key: Option<String>,
    /// The argument of an invocation, or the result of a completion.
    pub value: ExactJson,
}

impl HistoryStep {
    /// Whether the operation that this step invokes may change data.
    #[must_use]
    pub fn is_write(&self) -> bool {
        let is_read = |micro_op: &ExactJson| match micro_op {
            ExactJson::Array(parts) => {
                matches!(parts.first(), Some(ExactJson::String(name)) if name == "r")
            }
            _ => false,
        };
        match (self.f.as_str(), &self.value) {
            ("read" | "final-read" | "poll" | "drain", _) => false,
            ("txn", ExactJson::Array(micro_ops)) => !micro_ops.iter().all(is_read),
            _ => true,
        }
    }
}

/// The type of a history record, as in Jepsen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryStepKind {
    /// The client started the operation.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect.
    Fail,
    /// The outcome is unknown: the operation may have taken effect, or may do so later.
    Info,
}

/// A status report from a node's init process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InitObservation {
    /// Init reached the named boot stage.
    Stage(String),
    /// Init started a supervised program.
    Started {
        /// The program's guest name in the scenario.
        process: String,
        /// The guest pid.
        pid: u32,
    },
    /// A supervised program exited.
    Ended {
        /// The program's guest name in the scenario.
        process: String,
        /// The guest pid.
        pid: u32,
        /// The exit code or signal.
        status: ProcessExitStatus,
        /// Whether an injected fault stopped the program.
        by_fault: bool,
    },
    /// A program could not be started.
    NotStarted {
        /// The program's guest name in the scenario.
        process: String,
        /// The error.
        reason: String,
    },
    /// Init hit a non-fatal error and continues.
    Error(String),
    /// All supervised programs have exited, and none will be restarted.
    AllEnded,
    /// Like `AllEnded`, and no other process is left either.
    NothingLeft,
    /// A command from the host finished.
    Command {
        /// The command's id.
        id: u64,
        /// The error, if the command failed.
        failure: Option<String>,
    },
}

/// The exit status of a guest program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessExitStatus {
    /// The program exited with this code.
    Code(i32),
    /// The program was killed by this signal.
    Signal(i32),
}

impl std::fmt::Display for ProcessExitStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

/// A change in a node's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeChange {
    /// The node was powered on for the first time.
    Booting,
    /// The node met its readiness condition.
    Ready,
    /// A fault killed the node or cut its power.
    Crashed,
    /// The node was powered on again.
    Restarted,
    /// A fault paused the node.
    Paused,
    /// The node resumed after a pause.
    Resumed,
    /// The machine detected a kernel panic, independently of console output.
    Panicked {
        /// A description of the panic.
        detail: String,
    },
    /// The node powered itself off.
    Exited,
    /// The node reset itself, as in a reboot, and is about to start again.
    Reset,
    /// The node is halted with nothing scheduled to wake it, or spins with interrupts disabled.
    Stuck {
        /// The kind of hang.
        kind: StuckKind,
    },
    /// The node is making progress again.
    Unstuck,
    /// A vCPU raised an exception while delivering a double fault.
    TripleFault,
    /// The guest used a feature that chaosrun does not implement.
    Unimplemented {
        /// A description of the feature.
        feature: String,
    },
}

/// The way in which a node is stuck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StuckKind {
    /// All vCPUs are halted, and no interrupt can wake them.
    HaltedForever,
    /// A vCPU keeps running with interrupts disabled.
    InterruptsOff {
        /// The vCPU's index.
        vcpu: u32,
        /// The instruction pointer when the hang was detected.
        rip: u64,
    },
}

/// The phases of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunPhase {
    /// All nodes are ready, and scenario time starts at zero.
    Ready,
    /// The quiet period begins, and all faults are healed.
    Quiet,
    /// The run is over.
    End,
}

impl From<ProcessExitStatus> for ProgramEnd {
    fn from(status: ProcessExitStatus) -> Self {
        match status {
            ProcessExitStatus::Code(code) => Self::Code(code),
            ProcessExitStatus::Signal(signal) => Self::Signal(signal),
        }
    }
}
