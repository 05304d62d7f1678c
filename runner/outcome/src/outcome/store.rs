//! The steps that the driver of a store reports with the event `chaosrun.store`.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;

/// Keys, each with the length and hash of its value as `LENGTH:HASH`, or without one if it is absent.
pub type StoreValues = BTreeMap<String, Option<String>>;

/// A step that the driver of a store reports.
#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum StoreStep {
    /// An attempt begins: the adapter or a command is started.
    Start {
        /// The adapter or command.
        what: String,
    },
    /// The adapter has opened the store. The account reads what it `supports`.
    Opened,
    /// A write of one or more keys is about to be sent.
    Write {
        /// The number of the write.
        id: u64,
        /// The new value of each key.
        changes: StoreValues,
    },
    /// The store has answered that the write took effect, or that it never will.
    Acknowledged {
        /// The number of the write.
        id: u64,
        /// Whether it took effect.
        is_applied: bool,
    },
    /// Keys were read.
    Read {
        /// The value of each key.
        values: StoreValues,
    },
    /// The attempt has had an error.
    Failed {
        /// The error's message.
        error: String,
        /// What the program printed.
        output: String,
        /// Whether the file system refuses writes.
        is_unwritable: bool,
    },
    /// All data has been read, or the check has passed.
    Verified,
    /// The driver cannot go on, through no fault of the store.
    GaveUp {
        /// The cause.
        reason: String,
    },
    /// A finite workload has ended.
    Done,
}

/// Describes a value that is given as `LENGTH:HASH`.
pub fn describe_value(value: Option<&str>) -> String {
    match value.map(|value| value.split_once(':').unwrap_or((value, ""))) {
        None => "no value".to_owned(),
        Some((length, hash)) => format!("{length} bytes (#{hash:.6})"),
    }
}

impl fmt::Display for StoreStep {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |values: &StoreValues| {
            let entries = values
                .iter()
                .map(|(key, value)| format!("{key} = {}", describe_value(value.as_deref())));
            Vec::from_iter(entries).join(", ")
        };
        match self {
            Self::Start { what } => write!(out, "{what} starts"),
            Self::Write { id, changes } => write!(out, "request {id} writes {}", list(changes)),
            Self::Acknowledged {
                id,
                is_applied: true,
            } => write!(out, "request {id} is acknowledged"),
            Self::Acknowledged { id, .. } => write!(out, "request {id} is refused"),
            Self::Read { values } => write!(out, "read {}", list(values)),
            Self::Failed { error, .. } | Self::GaveUp { reason: error } => out.write_str(error),
            Self::Opened => out.write_str("the store is open"),
            Self::Verified => out.write_str("the store has been checked"),
            Self::Done => out.write_str("the workload has ended"),
        }
    }
}
