//! Operation faults in a plan, which hit one system call, connection or file.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::ModelRule;
use crate::plan::lower::Lowerer;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::OperationFaultKind;

/// An error that `call-error` can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InjectableError {
    /// The name in `errno.h`.
    pub name: &'static str,
    /// The number on x86-64 Linux.
    pub number: u16,
    /// The kinds of call whose manual pages list it.
    pub calls: &'static [&'static str],
}

impl InjectableError {
    /// All errors.
    pub const ALL: [Self; 7] = [
        Self::new(
            "EIO",
            5,
            &["fsync", "fdatasync", "write", "unlink", "truncate"],
        ),
        Self::new("ENOSPC", 28, &["fsync", "fdatasync", "write", "rename"]),
        Self::new("ENOLCK", 37, &["lock"]),
        Self::new("EINTR", 4, &["send", "receive", "accept"]),
        Self::new("ENOBUFS", 105, &["send"]),
        Self::new("ECONNREFUSED", 111, &["connect"]),
        Self::new("EMFILE", 24, &["accept"]),
    ];

    /// Not an error number, but a transfer of about half of the data.
    pub const SHORT: Self = Self::new("short", 0, &["write"]);

    /// Not one error, but a disk that stays full.
    pub const FULL: Self = Self::new("full", 0, &["write", "truncate", "create"]);

    const fn new(name: &'static str, number: u16, calls: &'static [&'static str]) -> Self {
        Self {
            name,
            number,
            calls,
        }
    }

    /// The errors that `random` and a search may choose. Linux returns `EINTR` only from a blocking call of a
    /// program that handles signals, so others need not expect it.
    pub fn drawable(model: u32) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |error| {
            !ModelRule::NoRandomInterruptions.applies_to(model) || error.name != "EINTR"
        })
    }

    /// Looks up an error by name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::SHORT, Self::FULL])
            .find(|error| error.name == name)
    }

    /// The kinds of call into which a trigger may inject it. Nothing draws those beyond [`Self::calls`].
    pub(in crate::plan) fn triggered_calls(self, model: u32) -> Vec<&'static str> {
        let further: &[&str] = match (self.name, ModelRule::PageErrors.applies_to(model)) {
            ("EIO", false) | ("short", true) => &["read"],
            ("EIO", true) => &["read", "sync", "rename", "create", "open", "metadata"],
            ("ENOSPC", true) => &["truncate", "create"],
            ("EMFILE", true) => &["create", "open"],
            _ => &[],
        };
        [self.calls, further].concat()
    }
}

/// The TCP connections that a fault may hit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionFilter {
    /// The senders.
    pub target: FaultTarget,
    /// The name of the node set of the receivers.
    pub to: String,
    /// A port that one of the two ends must have.
    pub port: Option<u16>,
}

/// The effect of an operation fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum OperationAction {
    /// Puts one thread to sleep at a system call.
    CallHold { target: FaultTarget },
    /// Fails one system call.
    CallError { target: FaultTarget, error: String },
    /// Delays one direction of a connection.
    ConnectionDelay {
        connection: ConnectionFilter,
        by_ns: u64,
    },
    /// Blocks one direction of a connection.
    ConnectionStall { connection: ConnectionFilter },
    /// Delivers the data of one direction of a connection when the fault ends.
    ConnectionHold { connection: ConnectionFilter },
    /// Resets a connection.
    ConnectionReset { connection: ConnectionFilter },
    /// Delivers each message in two parts.
    ConnectionSplit {
        connection: ConnectionFilter,
        at: Option<u16>,
    },
    /// Answers HTTP requests with an error.
    HttpError {
        connection: ConnectionFilter,
        status: u16,
        handled: bool,
        times: u64,
    },
    /// Fails a transaction with a conflict.
    SqlError {
        connection: ConnectionFilter,
        deadlock: bool,
    },
    /// Inverts bytes of a file.
    FileCorrupt {
        target: FaultTarget,
        path: String,
        offset_bytes: u64,
        bytes: u64,
    },
    /// Removes the end of a file.
    FileTruncate {
        target: FaultTarget,
        path: String,
        by_bytes: u64,
    },
}

impl OperationAction {
    pub(in crate::plan) fn lower(
        kind: OperationFaultKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let target = lower.target(block)?;
        let mut connection = || {
            Some(ConnectionFilter {
                target: target.clone(),
                to: lower.nodes_of(block, "to")?,
                port: block.unsigned("port").map(|port| port as u16),
            })
        };
        Some(match kind {
            OperationFaultKind::CallHold => Self::CallHold { target },
            OperationFaultKind::CallError => Self::CallError {
                target,
                error: block.text("error")?.to_owned(),
            },
            OperationFaultKind::ConnectionDelay => Self::ConnectionDelay {
                connection: connection()?,
                by_ns: block.amount("by")?,
            },
            OperationFaultKind::ConnectionStall => Self::ConnectionStall {
                connection: connection()?,
            },
            OperationFaultKind::ConnectionHold => Self::ConnectionHold {
                connection: connection()?,
            },
            OperationFaultKind::ConnectionReset => Self::ConnectionReset {
                connection: connection()?,
            },
            OperationFaultKind::ConnectionSplit => Self::ConnectionSplit {
                connection: connection()?,
                at: block.unsigned("at").map(|at| at as u16),
            },
            OperationFaultKind::HttpError => Self::HttpError {
                connection: connection()?,
                status: block.unsigned("status")? as u16,
                handled: block.bool("handled"),
                times: block.unsigned("times")?,
            },
            OperationFaultKind::SqlError => Self::SqlError {
                connection: connection()?,
                deadlock: block.bool("deadlock"),
            },
            OperationFaultKind::FileCorrupt => Self::FileCorrupt {
                target,
                path: lower.glob(block, "path", &["/"])?,
                offset_bytes: block.amount("offset")?,
                bytes: block.unsigned("bytes")?,
            },
            OperationFaultKind::FileTruncate => Self::FileTruncate {
                target,
                path: lower.glob(block, "path", &["/"])?,
                by_bytes: block.amount("by")?,
            },
        })
    }

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> OperationFaultKind {
        match self {
            Self::CallHold { .. } => OperationFaultKind::CallHold,
            Self::CallError { .. } => OperationFaultKind::CallError,
            Self::ConnectionDelay { .. } => OperationFaultKind::ConnectionDelay,
            Self::ConnectionStall { .. } => OperationFaultKind::ConnectionStall,
            Self::ConnectionHold { .. } => OperationFaultKind::ConnectionHold,
            Self::ConnectionReset { .. } => OperationFaultKind::ConnectionReset,
            Self::ConnectionSplit { .. } => OperationFaultKind::ConnectionSplit,
            Self::HttpError { .. } => OperationFaultKind::HttpError,
            Self::SqlError { .. } => OperationFaultKind::SqlError,
            Self::FileCorrupt { .. } => OperationFaultKind::FileCorrupt,
            Self::FileTruncate { .. } => OperationFaultKind::FileTruncate,
        }
    }

    /// The affected nodes.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::CallHold { target }
            | Self::CallError { target, .. }
            | Self::FileCorrupt { target, .. }
            | Self::FileTruncate { target, .. } => target,
            Self::ConnectionDelay { connection, .. }
            | Self::ConnectionStall { connection }
            | Self::ConnectionHold { connection }
            | Self::ConnectionSplit { connection, .. }
            | Self::HttpError { connection, .. }
            | Self::SqlError { connection, .. }
            | Self::ConnectionReset { connection } => &connection.target,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_older_models_draw_eintr() {
        let draws_eintr =
            |model| InjectableError::drawable(model).any(|error| error.name == "EINTR");
        assert_eq!([1, 2, 3].map(draws_eintr), [true, true, false]);
    }
}
