//! Process faults in a plan: killing, pausing and restarting programs inside a node, and running
//! commands there.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::ProcessKind;

/// The effect of a process fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum ProcessAction {
    /// Kills a process, or all of the node's guest processes if none is named.
    ProcessKill {
        target: FaultTarget,
        process: Option<String>,
        restart_after: Option<DurationRange>,
    },
    /// Stops a process with SIGSTOP and continues it later.
    ProcessPause {
        target: FaultTarget,
        process: Option<String>,
    },
    /// Kills a process and starts it again.
    ProcessRestart {
        target: FaultTarget,
        process: Option<String>,
        #[serde(default)]
        grace_ns: u64,
        /// The name of the signal, without the `SIG` prefix, or `auto` for the program's stop signal.
        #[serde(default = "crate::plan::compat::signal")]
        signal: String,
    },
    /// Runs a command.
    Exec {
        target: FaultTarget,
        /// The guest whose user, environment and working directory the command gets; the node's
        /// first guest if absent.
        process: Option<String>,
        /// The program and its arguments, with placeholders unexpanded.
        command: Vec<String>,
        may_fail: bool,
    },
    /// Starts the programs of spare nodes.
    Join { target: FaultTarget },
}

impl ProcessAction {
    pub(in crate::plan) fn lower(
        kind: ProcessKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let target = lower.target(block)?;
        let key = match kind {
            ProcessKind::Exec => "guest",
            _ => "process",
        };
        let process = match block.spanned_text(key) {
            Some(name) => Some(lower.process(name.value, name.span, &target.from)?),
            None => None,
        };
        Some(match kind {
            ProcessKind::ProcessKill => Self::ProcessKill {
                target,
                process,
                restart_after: block.range("restart-after").map(DurationRange::from),
            },
            ProcessKind::Join => {
                if !lower.check_spares(&target.from, block.span) {
                    return None;
                }
                Self::Join { target }
            }
            ProcessKind::ProcessPause => Self::ProcessPause { target, process },
            ProcessKind::ProcessRestart => Self::ProcessRestart {
                target,
                process,
                grace_ns: block.amount("grace").unwrap_or(0),
                signal: block
                    .text("signal")
                    .filter(|name| *name != "auto" || lower.has_containers())
                    .unwrap_or("TERM")
                    .to_owned(),
            },
            ProcessKind::Exec => Self::Exec {
                command: lower.command(block, process.as_deref())?,
                may_fail: block.bool("may-fail"),
                target,
                process,
            },
        })
    }

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> ProcessKind {
        match self {
            Self::ProcessKill { .. } => ProcessKind::ProcessKill,
            Self::ProcessPause { .. } => ProcessKind::ProcessPause,
            Self::ProcessRestart { .. } => ProcessKind::ProcessRestart,
            Self::Exec { .. } => ProcessKind::Exec,
            Self::Join { .. } => ProcessKind::Join,
        }
    }

    /// The affected nodes.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::ProcessKill { target, .. }
            | Self::ProcessPause { target, .. }
            | Self::ProcessRestart { target, .. }
            | Self::Join { target }
            | Self::Exec { target, .. } => target,
        }
    }

    /// The affected process, or `None` if the fault names none.
    #[must_use]
    pub const fn process(&self) -> Option<&String> {
        match self {
            Self::ProcessKill { process, .. }
            | Self::ProcessPause { process, .. }
            | Self::ProcessRestart { process, .. }
            | Self::Exec { process, .. } => process.as_ref(),
            Self::Join { .. } => None,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }

    /// The delay after which the killed process restarts, if the plan sets one.
    #[must_use]
    pub const fn restart_after(&self) -> Option<&DurationRange> {
        match self {
            Self::ProcessKill { restart_after, .. } => restart_after.as_ref(),
            Self::ProcessPause { .. }
            | Self::ProcessRestart { .. }
            | Self::Join { .. }
            | Self::Exec { .. } => None,
        }
    }
}
