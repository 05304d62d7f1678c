//! Reports about a program's input that did not become a message. The host does not pass such a run.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The details of the event [`InputStatus::EVENT`]. `source` names the program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum InputStatus {
    /// Lines were dropped.
    Unreadable {
        /// The program.
        source: String,
        /// How many.
        count: u64,
        /// What is wrong with the first.
        reason: String,
    },
    /// The program has written part of a new JSON object, and init waits for the rest.
    Partial {
        /// The program.
        source: String,
    },
    /// init no longer waits for the rest of an object.
    Complete {
        /// The program.
        source: String,
    },
}

impl InputStatus {
    /// The name of the event.
    pub const EVENT: &str = "chaosrun_input";
}

#[cfg(feature = "std")]
impl From<InputStatus> for crate::Message {
    fn from(status: InputStatus) -> Self {
        Self::Event {
            name: InputStatus::EVENT.into(),
            details: serde_json::to_string(&status).unwrap_or_default(),
        }
    }
}
