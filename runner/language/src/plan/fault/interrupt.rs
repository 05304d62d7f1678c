//! Faults of interrupts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::{DurationRange, EventRate};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::InterruptKind;

/// What a fault of interrupts does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum InterruptAction {
    /// A stray interrupt.
    Irq { target: FaultTarget, line: u32 },
    /// A non-maskable interrupt.
    Nmi { target: FaultTarget, vcpu: u32 },
    /// Stray timer interrupts.
    SpuriousTimer {
        target: FaultTarget,
        rate: EventRate,
    },
    /// Late timer interrupts.
    DelayedTimer {
        target: FaultTarget,
        by: DurationRange,
    },
}

impl InterruptAction {
    pub(in crate::plan) fn lower(
        kind: InterruptKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let target = lower.target(block)?;
        let small = |key: &str| block.unsigned(key).and_then(|n| u32::try_from(n).ok());
        Some(match kind {
            InterruptKind::Irq => Self::Irq {
                target,
                line: small("line")?,
            },
            InterruptKind::Nmi => Self::Nmi {
                target,
                vcpu: small("vcpu")?,
            },
            InterruptKind::SpuriousTimer => {
                let rate = block.rate("rate")?;
                Self::SpuriousTimer {
                    target,
                    rate: EventRate {
                        count: rate.count,
                        per_ns: rate.per_ns,
                    },
                }
            }
            InterruptKind::DelayedTimer => Self::DelayedTimer {
                target,
                by: block.range("by")?.into(),
            },
        })
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> InterruptKind {
        match self {
            Self::Irq { .. } => InterruptKind::Irq,
            Self::Nmi { .. } => InterruptKind::Nmi,
            Self::SpuriousTimer { .. } => InterruptKind::SpuriousTimer,
            Self::DelayedTimer { .. } => InterruptKind::DelayedTimer,
        }
    }

    /// The nodes that it hits.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::Irq { target, .. }
            | Self::Nmi { target, .. }
            | Self::SpuriousTimer { target, .. }
            | Self::DelayedTimer { target, .. } => target,
        }
    }

    /// What it hits.
    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }
}
