//! Memory faults in a plan: memory pressure.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::MemoryKind;

/// The effect of a memory fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum MemoryAction {
    /// Takes memory away from the guest.
    MemoryPressure {
        target: FaultTarget,
        take_bytes: u64,
    },
}

impl MemoryAction {
    pub(in crate::plan) fn lower(
        kind: MemoryKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let target = lower.target(block)?;
        Some(match kind {
            MemoryKind::MemoryPressure => Self::MemoryPressure {
                target,
                take_bytes: block.amount("take")?,
            },
        })
    }

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> MemoryKind {
        match self {
            Self::MemoryPressure { .. } => MemoryKind::MemoryPressure,
        }
    }

    /// The affected nodes.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::MemoryPressure { target, .. } => target,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }
}
