//! Faults of processes: of programs inside a machine.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::ProcessKind;

/// What a fault of processes does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum ProcessAction {
    /// A process is killed; all of the node without a name.
    ProcessKill {
        target: FaultTarget,
        process: Option<String>,
        restart_after: Option<DurationRange>,
    },
    /// A process is stopped, and later continued.
    ProcessPause {
        target: FaultTarget,
        process: Option<String>,
    },
    /// A process is killed and started anew.
    ProcessRestart {
        target: FaultTarget,
        process: Option<String>,
        #[serde(default)]
        grace_ns: u64,
        /// Without the SIG before it.
        #[serde(default = "crate::plan::compat::signal")]
        signal: String,
    },
    /// A command is run.
    Exec {
        target: FaultTarget,
        /// Whose user, environment and directory it has; of the node's first one without a name.
        process: Option<String>,
        /// The program and its arguments, as they were written.
        command: Vec<String>,
        may_fail: bool,
    },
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
            ProcessKind::ProcessPause => Self::ProcessPause { target, process },
            ProcessKind::ProcessRestart => Self::ProcessRestart {
                target,
                process,
                grace_ns: block.amount("grace").unwrap_or(0),
                signal: block.text("signal").unwrap_or("TERM").to_owned(),
            },
            ProcessKind::Exec => Self::Exec {
                command: lower.command(block, process.as_deref())?,
                may_fail: block.bool("may-fail"),
                target,
                process,
            },
        })
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> ProcessKind {
        match self {
            Self::ProcessKill { .. } => ProcessKind::ProcessKill,
            Self::ProcessPause { .. } => ProcessKind::ProcessPause,
            Self::ProcessRestart { .. } => ProcessKind::ProcessRestart,
            Self::Exec { .. } => ProcessKind::Exec,
        }
    }

    /// The nodes that it hits.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::ProcessKill { target, .. }
            | Self::ProcessPause { target, .. }
            | Self::ProcessRestart { target, .. }
            | Self::Exec { target, .. } => target,
        }
    }

    /// The process that it hits; all of the nodes without a name.
    #[must_use]
    pub const fn process(&self) -> Option<&String> {
        match self {
            Self::ProcessKill { process, .. }
            | Self::ProcessPause { process, .. }
            | Self::ProcessRestart { process, .. }
            | Self::Exec { process, .. } => process.as_ref(),
        }
    }

    /// What it hits.
    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }

    /// When what it stops starts again by itself, if the plan says so.
    #[must_use]
    pub const fn restart_after(&self) -> Option<&DurationRange> {
        match self {
            Self::ProcessKill { restart_after, .. } => restart_after.as_ref(),
            Self::ProcessPause { .. } | Self::ProcessRestart { .. } | Self::Exec { .. } => None,
        }
    }
}
