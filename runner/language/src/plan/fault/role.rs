//! Roles that move between nodes, and the node sets that follow them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::plan::model::ConsolePattern;

/// The role that is inferred from traffic unless the scenario declares it.
pub const LEADER: &str = "leader";
/// The selector of the nodes that could have that role, but do not.
pub const FOLLOWER_SET: &str = "role:follower";

/// A role that at most one node has at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoleSpec {
    /// The name of the set of the nodes that can have it.
    pub on: String,
    /// What shows that a node has taken it.
    pub evidence: RoleEvidence,
}

/// What shows that a node has taken a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum RoleEvidence {
    /// It prints a line.
    Console {
        /// The pattern to match.
        pattern: ConsolePattern,
    },
    /// It publishes a value.
    Value {
        /// The value's name.
        name: String,
        /// The value, as text.
        is: String,
    },
    /// It sends more to the other servers than any of them does.
    Traffic,
}

/// The members of a node set that count at a given moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LiveSet {
    /// The node that has this role.
    Holder(String),
    /// All but the node that has this role. It is empty while no node does.
    Others(String),
    /// The node that has fired the fault's trigger.
    Triggered,
}
