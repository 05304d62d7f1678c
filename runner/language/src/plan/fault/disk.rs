//! Disk faults in a plan: I/O errors, corruption, lost flushes, full and slow disks.

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::DiskKind;

/// The disk operations that a disk fault affects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DiskOps")]
pub struct DiskOpFilter {
    /// The affected nodes.
    pub target: FaultTarget,
    /// The affected disk; all disks if absent.
    pub disk: Option<String>,
    /// The probability that an operation is affected.
    pub chance: Chance,
    /// The maximum number of affected operations.
    pub times: Option<u64>,
    /// The start of the affected byte range.
    pub offset_bytes: u64,
    /// The length of the affected byte range; up to the end of the disk if absent.
    pub length_bytes: Option<u64>,
}

/// The effect of a disk fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum DiskAction {
    /// Reads fail with an I/O error.
    DiskReadError { disks: DiskOpFilter },
    /// Writes fail with an I/O error.
    DiskWriteError { disks: DiskOpFilter },
    /// A write that a crash interrupts is only partly persisted.
    TornWrite { disks: DiskOpFilter },
    /// Writes go to the wrong offset.
    MisdirectedWrite { disks: DiskOpFilter },
    /// Flips bits on the disk.
    BitFlip { disks: DiskOpFilter, bits: u64 },
    /// Flushes report success without persisting anything.
    LostFlush { disks: DiskOpFilter },
    /// The disk runs out of space.
    DiskFull { disks: DiskOpFilter },
    /// Adds latency to operations.
    DiskSlow {
        disks: DiskOpFilter,
        by: DurationRange,
    },
}

impl DiskAction {
    pub(in crate::plan) fn lower(
        kind: DiskKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let disks = lower.disk_ops(block)?;
        Some(match kind {
            DiskKind::DiskReadError => Self::DiskReadError { disks },
            DiskKind::DiskWriteError => Self::DiskWriteError { disks },
            DiskKind::TornWrite => Self::TornWrite { disks },
            DiskKind::MisdirectedWrite => Self::MisdirectedWrite { disks },
            DiskKind::BitFlip => Self::BitFlip {
                disks,
                bits: block.unsigned("bits")?,
            },
            DiskKind::LostFlush => Self::LostFlush { disks },
            DiskKind::DiskFull => Self::DiskFull { disks },
            DiskKind::DiskSlow => Self::DiskSlow {
                disks,
                by: block.range("by")?.into(),
            },
        })
    }

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> DiskKind {
        match self {
            Self::DiskReadError { .. } => DiskKind::DiskReadError,
            Self::DiskWriteError { .. } => DiskKind::DiskWriteError,
            Self::TornWrite { .. } => DiskKind::TornWrite,
            Self::MisdirectedWrite { .. } => DiskKind::MisdirectedWrite,
            Self::BitFlip { .. } => DiskKind::BitFlip,
            Self::LostFlush { .. } => DiskKind::LostFlush,
            Self::DiskFull { .. } => DiskKind::DiskFull,
            Self::DiskSlow { .. } => DiskKind::DiskSlow,
        }
    }

    /// The affected operations.
    #[must_use]
    pub const fn ops(&self) -> &DiskOpFilter {
        match self {
            Self::DiskReadError { disks }
            | Self::DiskWriteError { disks }
            | Self::TornWrite { disks }
            | Self::MisdirectedWrite { disks }
            | Self::BitFlip { disks, .. }
            | Self::LostFlush { disks }
            | Self::DiskFull { disks }
            | Self::DiskSlow { disks, .. } => disks,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(&self.ops().target)
    }
}
