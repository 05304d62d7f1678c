//! What a line of the prompt leads to.

use serde::Serialize;
use serde_json::Value;

/// The same for people and for programs.
#[derive(Debug, Clone, Default)]
pub struct DebugOutput {
    /// Lines of text.
    pub text: String,
    /// What they say, as JSON. Times are nanoseconds since power-on, addresses and registers hexadecimal
    /// digits.
    pub data: Value,
}

impl DebugOutput {
    pub(super) fn new(text: impl Into<String>, data: impl Serialize) -> Self {
        Self {
            text: text.into(),
            // What is told has names and numbers only.
            data: serde_json::to_value(data).unwrap_or_default(),
        }
    }
}
