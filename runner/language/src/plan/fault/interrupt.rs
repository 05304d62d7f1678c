//! Interrupt faults in a plan: spurious IRQs, NMIs, and spurious or late timer interrupts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::{DurationRange, EventRate};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::InterruptKind;

/// The effect of an interrupt fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum InterruptAction {
    /// Raises a spurious interrupt.
    Irq { target: FaultTarget, line: u32 },
    /// Raises a non-maskable interrupt.
    Nmi { target: FaultTarget, vcpu: u32 },
    /// Raises spurious timer interrupts.
    SpuriousTimer {
        target: FaultTarget,
        rate: EventRate,
    },
    /// Delays timer interrupts.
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

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> InterruptKind {
        match self {
            Self::Irq { .. } => InterruptKind::Irq,
            Self::Nmi { .. } => InterruptKind::Nmi,
            Self::SpuriousTimer { .. } => InterruptKind::SpuriousTimer,
            Self::DelayedTimer { .. } => InterruptKind::DelayedTimer,
        }
    }

    /// The affected nodes.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::Irq { target, .. }
            | Self::Nmi { target, .. }
            | Self::SpuriousTimer { target, .. }
            | Self::DelayedTimer { target, .. } => target,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }
}
