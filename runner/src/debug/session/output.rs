//! The result type of debugger commands.

use serde::Serialize;
use serde_json::Value;

/// The result of a debugger command, as text and as JSON.
#[derive(Debug, Clone, Default)]
pub struct DebugOutput {
    /// The text for a terminal.
    pub text: String,
    /// The same information as JSON. Times are nanoseconds since power-on; addresses and registers
    /// are hexadecimal strings.
    pub data: Value,
}

impl DebugOutput {
    pub(super) fn new(text: impl Into<String>, data: impl Serialize) -> Self {
        Self {
            text: text.into(),
            // Serializing these plain values cannot fail.
            data: serde_json::to_value(data).unwrap_or_default(),
        }
    }
}
