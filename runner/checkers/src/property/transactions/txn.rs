//! Parsing of transactions from recorded client operations.
//!
//! Register transactions use the same types as list transactions: a write is an append, and a read returns
//! a list of at most one value.

use std::collections::BTreeMap;

use crate::outcome::text::short_line;
use crate::property::history::{ClientOperation, OperationOutcome, abbreviate};
use crate::property::json::ExactJson;

/// The type of the objects that transactions operate on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TxnModel {
    List,
    Register,
}

impl TxnModel {
    pub(super) fn pick<T>(self, for_list: T, for_register: T) -> T {
        match self {
            Self::List => for_list,
            Self::Register => for_register,
        }
    }

    pub(super) fn wrote(self) -> &'static str {
        self.pick("appended", "wrote")
    }
}

/// The transactions of a history, with what is needed to order and describe them.
#[derive(Clone, Copy)]
pub(super) struct ParsedHistory<'a> {
    pub model: TxnModel,
    pub txns: &'a [ListTransaction],
    pub names: &'a JsonInterner,
    /// The id of each transaction's session.
    pub sessions: &'a [usize],
}

impl<'a> ParsedHistory<'a> {
    /// The acknowledged transactions, with their indices.
    pub fn committed(self) -> impl Iterator<Item = (usize, &'a ListTransaction)> {
        let txns = self.txns.iter().enumerate();
        txns.filter(|(_, txn)| txn.outcome == OperationOutcome::Ok)
    }

    /// Formats the result of a read.
    pub fn read_text(self, list: &[u32]) -> String {
        match (self.model, list) {
            (TxnModel::List, _) => self.names.list(list),
            (TxnModel::Register, []) => "null".to_owned(),
            (TxnModel::Register, [value, ..]) => self.names.text(*value).to_owned(),
        }
    }
}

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
    /// The values that reads of each list have returned, with their ids.
    lists: BTreeMap<u32, Vec<(ExactJson, u32)>>,
}

impl JsonInterner {
    fn intern(&mut self, value: &ExactJson) -> u32 {
        if let Some(number) = self.numbers.get(value) {
            return *number;
        }
        let next = self.texts.len() as u32;
        self.numbers.insert(value.clone(), next);
        self.texts.push(match value {
            ExactJson::String(text) => short_line(text),
            other => abbreviate(other),
        });
        next
    }

    /// Interns a read of the list `key`. Reads mostly repeat earlier ones, and comparing with those is much
    /// cheaper than a lookup for each value.
    fn intern_list(&mut self, key: u32, list: &[ExactJson]) -> Vec<u32> {
        let mut known = std::mem::take(self.lists.entry(key).or_default());
        for (at, value) in list.iter().enumerate() {
            if known.get(at).is_none_or(|(same, _)| same != value) {
                known.truncate(at);
                known.push((value.clone(), self.intern(value)));
            }
        }
        let ids = known[..list.len()].iter().map(|(_, id)| *id).collect();
        self.lists.insert(key, known);
        ids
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

/// Parses `operation`, which has index `op` in its history, as a list-append transaction.
///
/// # Errors
/// Returns the reason if the operation's value is not a valid list of steps.
pub fn parse(
    op: usize,
    operation: &ClientOperation,
    names: &mut JsonInterner,
) -> Result<ListTransaction, String> {
    parse_as(TxnModel::List, op, operation, names)
}

pub(crate) fn parse_as(
    model: TxnModel,
    op: usize,
    operation: &ClientOperation,
    names: &mut JsonInterner,
) -> Result<ListTransaction, String> {
    let is_ok = operation.outcome == OperationOutcome::Ok;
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
            return Err(malformed(&format!(
                "each step of a transaction must be [\"{}\" or \"r\", key, value]",
                model.pick("append", "w")
            )));
        };
        let key = names.intern(key);
        let list = match (model, f.as_str(), value) {
            (_, "append" | "w" | "write", ExactJson::Null) => {
                let write = model.pick("append", "write");
                return Err(malformed(&format!("a transaction cannot {write} null")));
            }
            (TxnModel::List, "append", value) | (TxnModel::Register, "w" | "write", value) => {
                let value = names.intern(value);
                micros.push(MicroOp::Append { key, value });
                continue;
            }
            (_, "r" | "read", ExactJson::Null) if is_ok && operation.result.is_null() => {
                return Err(malformed(&format!(
                    "the `ok` record of a transaction must contain the {} that it read",
                    model.pick("lists", "values")
                )));
            }
            // A key that was never written reads as null.
            (_, "r" | "read", ExactJson::Null) => is_ok.then(Vec::new),
            (TxnModel::List, "r" | "read", ExactJson::Array(list)) => {
                Some(names.intern_list(key, list))
            }
            (TxnModel::Register, "r" | "read", value) => Some(vec![names.intern(value)]),
            _ => {
                return Err(malformed(model.pick(
                    "a step must be an append, or a read that returns a list",
                    "a step must be a write (`w`) or a read (`r`)",
                )));
            }
        };
        micros.push(MicroOp::Read { key, list });
    }
    Ok(ListTransaction {
        op,
        outcome: operation.outcome,
        micros,
        begin_ns: operation.invoked.time_ns,
        end_ns: operation.returned.map(|end| end.time_ns),
    })
}
