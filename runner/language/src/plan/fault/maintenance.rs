//! Actions in a plan: the commands and requests that a correct system must tolerate, and their occurrences.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};

/// An action that the scenario or one of its workloads declares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActionSpec {
    /// The name of the set of nodes that it can be aimed at.
    pub on: String,
    /// Whether generators skip three of its four occurrences.
    pub is_rare: bool,
    /// How it is performed.
    pub method: ActionMethod,
}

/// How an action is performed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ActionMethod {
    /// The node runs a command.
    Command {
        /// The guest whose user, environment and working directory it gets; the node's first if absent.
        guest: Option<String>,
        /// The program and its arguments, with placeholders unexpanded.
        command: Vec<String>,
    },
    /// A workload sends requests to the node's server.
    Request {
        /// The workload's name.
        workload: String,
        /// The name by which its client knows the action.
        request: String,
    },
}

/// One occurrence of an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum ActionUse {
    /// Starts an action.
    Action {
        target: FaultTarget,
        id: String,
        choice: Option<u32>,
    },
}

impl ActionUse {
    pub(super) const fn scope(&self) -> FaultScope<'_> {
        let Self::Action { target, .. } = self;
        FaultScope::Nodes(target)
    }
}
