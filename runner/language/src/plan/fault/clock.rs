//! Faults of clocks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::ClockKind;

/// What a fault of clocks does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum ClockAction {
    /// Clocks are off.
    ClockSkew { target: FaultTarget, by_ns: i64 },
    /// Clocks run wrong.
    ClockDrift { target: FaultTarget, by_ppb: i64 },
    /// Clocks jump.
    ClockJump { target: FaultTarget, by_ns: i64 },
}

impl ClockAction {
    pub(in crate::plan) fn lower(
        kind: ClockKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let target = lower.target(block)?;
        Some(match kind {
            ClockKind::ClockSkew => Self::ClockSkew {
                target,
                by_ns: block.int("by")?,
            },
            ClockKind::ClockDrift => Self::ClockDrift {
                target,
                by_ppb: block.int("by")?,
            },
            ClockKind::ClockJump => Self::ClockJump {
                target,
                by_ns: block.int("by")?,
            },
        })
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> ClockKind {
        match self {
            Self::ClockSkew { .. } => ClockKind::ClockSkew,
            Self::ClockDrift { .. } => ClockKind::ClockDrift,
            Self::ClockJump { .. } => ClockKind::ClockJump,
        }
    }

    /// The nodes that it hits.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::ClockSkew { target, .. }
            | Self::ClockDrift { target, .. }
            | Self::ClockJump { target, .. } => target,
        }
    }

    /// What it hits.
    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }
}
