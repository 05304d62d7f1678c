//! Reports about JSON lines from a program that init could not turn into messages. A run with such
//! lost input cannot pass.

use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The details of the event [`InputStatus::EVENT`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum InputStatus {
    /// Lines were dropped.
    Unreadable {
        /// The name of the program.
        source: String,
        /// The number of dropped lines.
        count: u64,
        /// The reason why the first of them was dropped.
        reason: String,
    },
    /// The program has written part of a new JSON object, and init waits for the rest.
    Partial {
        /// The name of the program.
        source: String,
    },
    /// Init is no longer waiting for the rest of an object.
    Complete {
        /// The name of the program.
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
