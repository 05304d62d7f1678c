//! Excerpts of client histories, which reports show as counterexamples.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A linearizability counterexample: a subset of a history's operations, with their original
/// timestamps, that has no valid order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "HistoryPart")]
pub struct HistoryExcerpt {
    /// The operations, sorted by invocation time.
    pub operations: Vec<HistoryOperation>,
    /// True if the operations have no valid order from any initial value. If false, the
    /// counterexample relies on the object starting empty, or on no other operation having written
    /// the observed value.
    #[serde(rename = "whatever_before")]
    pub any_initial_value: bool,
    /// Whether removing any one operation (for a queue, any one value) makes the rest linearizable.
    pub minimal: bool,
}

/// A transaction in a dependency cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CycleStep {
    /// The transaction.
    pub transaction: HistoryOperation,
    /// Why it precedes the next transaction. The last one precedes the first.
    pub dependency: String,
}

/// A client operation in a counterexample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryOperation {
    /// The node that the client ran on.
    pub node: String,
    /// The client's id on that node.
    pub process: u64,
    /// The operation's name, such as `read`.
    pub f: String,
    /// The key operated on, if the client recorded one.
    pub key: Option<String>,
    /// The argument as JSON, truncated to 200 bytes.
    pub argument: String,
    /// The result as JSON, truncated to 200 bytes; null unless the operation succeeded.
    pub result: Option<String>,
    /// The invocation time, in nanoseconds of virtual time.
    pub invoked_ns: u64,
    /// The completion time; null if the outcome is unknown.
    pub returned_ns: Option<u64>,
    /// The server that answered, if the client has said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
}
