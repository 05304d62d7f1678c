//! Properties in a plan: the conditions that checkers verify during a run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::history::HistoryCheck;
use super::model::ConsolePattern;
use super::workload::RecoveryGoal;

/// A named condition that must hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Property")]
pub struct PropertySpec {
    /// A unique, stable name, which reports use as the name of the test case.
    pub name: String,
    /// The condition to check.
    pub check: PropertyCheck,
}

/// What a property observes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Subject")]
pub enum PropertySubject {
    /// An SDK assertion.
    Assertion {
        /// The assertion's message.
        message: String,
    },
    /// The consoles of a node set.
    Console {
        /// The pattern to match.
        pattern: ConsolePattern,
        /// The name of the node set.
        on: String,
    },
}

/// The point from which a liveness deadline counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Since")]
pub enum DeadlineStart {
    /// When all nodes are ready.
    Start,
    /// When the quiet period begins.
    Quiet,
    /// When the last fault ends.
    LastFault,
}

/// The sequential specification against which a history is checked for linearizability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum HistoryModel {
    /// A register with read and write.
    Register,
    /// A register with read, write and compare-and-set.
    CasRegister,
    /// A set with add, remove and contains.
    Set,
    /// A queue with enqueue and dequeue.
    Queue,
    /// A key-value store with get, put, delete and compare-and-set on each key.
    Kv,
    /// A lock with acquire and release.
    Mutex,
}

/// The isolation level that a history of transactions must satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ConsistencyLevel {
    /// No dirty reads.
    ReadCommitted,
    /// Each transaction reads from one consistent snapshot.
    SnapshotIsolation,
    /// The transactions are equivalent to some serial order.
    Serializable,
    /// The transactions are equivalent to a serial order that respects real time.
    StrictSerializable,
    /// No dirty writes.
    ReadUncommitted,
    /// Serializable except for predicate reads.
    RepeatableRead,
    /// Read committed, and each client's transactions take effect in order.
    StrongSessionReadCommitted,
    /// Snapshot isolation, and each client's transactions take effect in order.
    StrongSessionSnapshotIsolation,
    /// Serializable, and each client's transactions take effect in order.
    StrongSessionSerializable,
    /// Read committed, and writes respect real time.
    StrongReadCommitted,
    /// Snapshot isolation, and snapshots respect real time.
    StrongSnapshotIsolation,
}

/// The condition of a property. `on` names a node set, and `_ns` fields are virtual nanoseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
#[schemars(rename = "Check")]
pub enum PropertyCheck {
    /// Checks SDK assertions: those in `only` (all if it is empty), minus those in `except`.
    Assertions {
        only: Vec<String>,
        except: Vec<String>,
    },
    /// The subject holds every time it is evaluated.
    Always { subject: PropertySubject },
    /// The subject never occurs.
    Never { subject: PropertySubject },
    /// The subject holds at least once across all runs.
    Sometimes { subject: PropertySubject },
    /// The subject holds before the deadline.
    Eventually {
        subject: PropertySubject,
        within_ns: u64,
        after: DeadlineStart,
    },
    /// The assertion is reached at least once across all runs.
    Reachable { message: String },
    /// Programs exit with one of the given codes.
    Exit {
        on: String,
        process: Option<String>,
        codes: Vec<u32>,
        required: bool,
    },
    /// No kernel or program panics or crashes.
    NoPanic { on: String },
    /// No node hangs.
    NoHang { on: String, within_ns: u64 },
    /// A published value increases before the deadline.
    Progress {
        value: String,
        on: String,
        within_ns: u64,
        after: DeadlineStart,
    },
    /// A published value becomes equal on all nodes before the deadline.
    Converge {
        value: String,
        on: String,
        within_ns: u64,
        after: DeadlineStart,
    },
    /// At most one node publishes `value` for each value of `per`, such as one leader per term.
    Unique {
        value: String,
        on: String,
        per: Option<String>,
    },
    /// A published value never decreases.
    Monotonic {
        value: String,
        on: String,
        strict: bool,
        across_restarts: bool,
    },
    /// A history is linearizable.
    Linearizable {
        history: String,
        model: HistoryModel,
    },
    /// A history of list-append transactions satisfies the isolation level.
    AppendList {
        history: String,
        level: ConsistencyLevel,
    },
    /// A history satisfies a model.
    History {
        history: String,
        check: HistoryCheck,
    },
    /// A workload reaches a goal in the quiet period.
    Recovery {
        workload: String,
        goal: RecoveryGoal,
    },
    /// While a majority of a workload's servers is healthy, a write succeeds at least this often.
    Available { workload: String, within_ns: u64 },
    /// The store that a workload drives on `node` recovers from each fault with all that it has promised.
    /// The run ends with a workload that `is_finite`.
    Store {
        workload: String,
        node: String,
        is_finite: bool,
    },
    /// Every guest with a readiness probe is ready at the end of the run.
    ServicesRecover,
    /// No process dumps core, is killed for lack of memory, or prints a sanitizer report.
    NoCrash,
    /// A checker that the program using the library has registered.
    Custom { checker: String },
}

impl PropertyCheck {
    /// The name of the history that this checks, if it checks one.
    #[must_use]
    pub fn history(&self) -> Option<&str> {
        match self {
            Self::Linearizable { history, .. }
            | Self::AppendList { history, .. }
            | Self::History { history, .. } => Some(history),
            _ => None,
        }
    }
}

impl super::Plan {
    /// Whether the run ends as soon as the workload that drives a store has finished.
    #[must_use]
    pub fn ends_with_workload(&self) -> bool {
        let mut checks = self.properties.iter().map(|property| &property.check);
        checks.any(|check| {
            matches!(
                check,
                PropertyCheck::Store {
                    is_finite: true,
                    ..
                }
            )
        })
    }
}
