//! Clock faults in a plan: skew, drift and jumps.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::ClockKind;

/// The effect of a clock fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum ClockAction {
    /// Offsets clocks by a fixed amount.
    ClockSkew { target: FaultTarget, by_ns: i64 },
    /// Makes clocks run fast or slow.
    ClockDrift { target: FaultTarget, by_ppb: i64 },
    /// Steps clocks forward or back.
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

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> ClockKind {
        match self {
            Self::ClockSkew { .. } => ClockKind::ClockSkew,
            Self::ClockDrift { .. } => ClockKind::ClockDrift,
            Self::ClockJump { .. } => ClockKind::ClockJump,
        }
    }

    /// The affected nodes.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::ClockSkew { target, .. }
            | Self::ClockDrift { target, .. }
            | Self::ClockJump { target, .. } => target,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }
}
