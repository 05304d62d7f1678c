//! Parsing of list-append transactions from recorded client operations.

use std::collections::BTreeMap;

use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;

#[doc(hidden)]
pub use crate::compat::property_append_list_txn::*;

/// A step of a transaction. Keys and values are ids from a [`JsonInterner`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MicroOp {
    /// Appends a value to a list.
    Append {
        /// The list's key.
        key: u32,
        /// The appended value.
        value: u32,
    },
    /// Reads a list.
    Read {
        /// The list's key.
        key: u32,
        /// The contents that were read, if known.
        list: Option<Vec<u32>>,
    },
}

/// A parsed list-append transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListTransaction {
    /// The index of the operation in the history.
    pub op: usize,
    /// Whether the transaction committed, aborted or has an unknown outcome.
    pub outcome: OperationOutcome,
    /// The steps in order.
    pub micros: Vec<MicroOp>,
    /// The invocation time, in nanoseconds of virtual time.
    pub begin_ns: u64,
    /// The completion time, if the outcome is known.
    pub end_ns: Option<u64>,
}

impl ListTransaction {
    /// The appends as (key, value), in order.
    pub fn appends(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        self.micros.iter().filter_map(|micro| match micro {
            MicroOp::Append { key, value } => Some((*key, *value)),
            MicroOp::Read { .. } => None,
        })
    }

    /// The reads with a known result as (key, list), in order.
    pub fn reads(&self) -> impl Iterator<Item = (u32, &[u32])> {
        self.micros.iter().filter_map(|micro| match micro {
            MicroOp::Read {
                key,
                list: Some(list),
            } => Some((*key, list.as_slice())),
            _ => None,
        })
    }
}

/// Maps keys and values, which may be any JSON, to small integer ids.
#[derive(Debug, Clone, Default)]
pub struct JsonInterner {
    numbers: BTreeMap<ExactJson, u32>,
    texts: Vec<String>,
}

impl JsonInterner {
    fn intern(&mut self, value: &ExactJson) -> u32 {
        if let Some(number) = self.numbers.get(value) {
            return *number;
        }
        let next = self.texts.len() as u32;
        self.numbers.insert(value.clone(), next);
        self.texts.push(match value {
            ExactJson::String(text) => text.clone(),
            other => other.to_string(),
        });
        next
    }

    /// The display text of an id.
    #[must_use]
    pub fn text(&self, number: u32) -> &str {
        self.texts.get(number as usize).map_or("?", String::as_str)
    }

    /// Formats a list, showing only its last 12 values.
    #[must_use]
    pub fn list(&self, list: &[u32]) -> String {
        let from = list.len().saturating_sub(12);
        let texts: Vec<&str> = list[from..].iter().map(|value| self.text(*value)).collect();
        let dots = if from > 0 { "…, " } else { "" };
        format!("[{dots}{}]", texts.join(", "))
    }
}

/// Parses `operation`, which has index `op` in its history, as a transaction.
///
/// # Errors
/// Returns the reason if the operation's value is not a valid list of steps.
pub fn parse(
    op: usize,
    operation: &ClientOperation,
    names: &mut JsonInterner,
) -> Result<ListTransaction, String> {
    let malformed = |why: &str| format!("{why}: {}", operation.line());
    let steps = match operation.outcome {
        OperationOutcome::Ok if !operation.result.is_null() => &operation.result,
        _ => &operation.argument,
    };
    let ExactJson::Array(steps) = steps else {
        return Err(malformed("a transaction's value must be a list of steps"));
    };
    let mut micros = Vec::with_capacity(steps.len());
    for step in steps {
        let step = step.as_array();
        let Some([ExactJson::String(f), key, value]) = step else {
            return Err(malformed(
                "each step of a transaction must be [\"append\" or \"r\", key, value]",
            ));
        };
        let key = names.intern(key);
        micros.push(match (f.as_str(), value) {
            ("append", ExactJson::Null) => {
                return Err(malformed("a transaction cannot append null"));
            }
            ("append", value) => MicroOp::Append {
                key,
                value: names.intern(value),
            },
            ("r" | "read", ExactJson::Array(list)) => MicroOp::Read {
                key,
                list: Some(list.iter().map(|value| names.intern(value)).collect()),
            },
            ("r" | "read", ExactJson::Null)
                if operation.outcome == OperationOutcome::Ok && operation.result.is_null() =>
            {
                return Err(malformed(
                    "the `ok` record of a transaction must contain the lists that it read",
                ));
            }
            // A read of a list that has no appends may return null.
            ("r" | "read", ExactJson::Null) => MicroOp::Read {
                key,
                list: (operation.outcome == OperationOutcome::Ok).then(Vec::new),
            },
            _ => {
                return Err(malformed(
                    "a step must be an append, or a read that returns a list",
                ));
            }
        });
    }
    Ok(ListTransaction {
        op,
        outcome: operation.outcome,
        micros,
        begin_ns: operation.invoked.time_ns,
        end_ns: operation.returned.map(|end| end.time_ns),
    })
}
