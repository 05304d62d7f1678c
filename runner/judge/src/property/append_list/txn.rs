//! Transactions of appends and reads, as clients record them.

use std::collections::BTreeMap;

use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;

/// A step of a transaction. Keys and values are numbers that [`JsonInterner`] gives them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MicroOp {
    /// Appends a value to a list.
    Append {
        /// The list.
        key: u32,
        /// The value.
        value: u32,
    },
    /// Reads a list.
    Read {
        /// The list.
        key: u32,
        /// What was in it, if that is known.
        list: Option<Vec<u32>>,
    },
}

/// A transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListTransaction {
    /// Which operation of the history it is.
    pub op: usize,
    /// How it ended.
    pub outcome: OperationOutcome,
    /// Its steps, in order.
    pub micros: Vec<MicroOp>,
    /// When it began, in nanoseconds of world time.
    pub begin_ns: u64,
    /// When it ended, if it was done.
    pub end_ns: Option<u64>,
}

impl ListTransaction {
    /// What it appended to a list, in order.
    pub fn appends(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        self.micros.iter().filter_map(|micro| match micro {
            MicroOp::Append { key, value } => Some((*key, *value)),
            MicroOp::Read { .. } => None,
        })
    }

    /// What it read, in order, as far as that is known.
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

/// Numbers for keys and values, which may be any JSON.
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

    /// The name of a number.
    #[must_use]
    pub fn text(&self, number: u32) -> &str {
        self.texts.get(number as usize).map_or("?", String::as_str)
    }

    /// A list's text, of which only the end is shown if it is long.
    #[must_use]
    pub fn list(&self, list: &[u32]) -> String {
        let from = list.len().saturating_sub(12);
        let texts: Vec<&str> = list[from..].iter().map(|value| self.text(*value)).collect();
        let dots = if from > 0 { "…, " } else { "" };
        format!("[{dots}{}]", texts.join(", "))
    }
}

/// The transaction that an operation is.
///
/// # Errors
/// If it is none, with the reason.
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
        return Err(malformed("a transaction has to be a list of steps"));
    };
    let mut micros = Vec::with_capacity(steps.len());
    for step in steps {
        let step = step.as_array();
        let Some([ExactJson::String(f), key, value]) = step else {
            return Err(malformed(
                "a step has to be [\"append\" or \"r\", key, value]",
            ));
        };
        let key = names.intern(key);
        micros.push(match (f.as_str(), value) {
            ("append", ExactJson::Null) => return Err(malformed("null cannot be appended")),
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
                    "a transaction that reads has to end with what it read",
                ));
            }
            // A list that was never appended to may be null.
            ("r" | "read", ExactJson::Null) => MicroOp::Read {
                key,
                list: (operation.outcome == OperationOutcome::Ok).then(Vec::new),
            },
            _ => {
                return Err(malformed(
                    "a step is neither an append nor a read of a list",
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
