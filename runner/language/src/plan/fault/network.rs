//! Faults of networks.

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::NetworkKind;

/// Which frames a network fault touches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Frames")]
pub struct FrameFilter {
    /// The networks, sorted.
    pub networks: Vec<String>,
    /// The senders.
    pub from: FaultTarget,
    /// The receivers.
    pub to: FaultTarget,
}

/// How a network is cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Split")]
pub enum PartitionLayout {
    /// Between these node sets.
    Sides {
        /// The sides, in order.
        sides: Vec<String>,
    },
    /// Between so many drawn groups, each with at least one member.
    Groups {
        /// How many.
        count: u64,
        /// Of which node set; all others reach every group.
        #[serde(default = "everybody")]
        among: String,
    },
    /// Each of these off from all others.
    Isolate {
        /// Who.
        target: FaultTarget,
        /// From whom: a node set. Who is not in it still reaches them.
        #[serde(default = "everybody")]
        among: String,
    },
}

/// The node set of all nodes.
fn everybody() -> String {
    "all".to_owned()
}

/// What a fault of networks does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum NetworkAction {
    /// Cuts networks. One-way: only frames from the first side (or the isolated) to the others.
    Partition {
        networks: Vec<String>,
        split: PartitionLayout,
        one_way: bool,
    },
    /// Ends network faults.
    Heal { networks: Vec<String> },
    /// Frames travel longer.
    Latency {
        frames: FrameFilter,
        by_ns: u64,
        jitter_ns: u64,
        #[serde(default = "crate::plan::compat::overtake")]
        overtake: bool,
    },
    /// Frames travel longer by a drawn time.
    Jitter {
        frames: FrameFilter,
        by_ns: u64,
        #[serde(default = "crate::plan::compat::overtake")]
        overtake: bool,
    },
    /// A network gets slow.
    Bandwidth {
        frames: FrameFilter,
        bandwidth_bps: u64,
    },
    /// Frames get lost.
    Loss { frames: FrameFilter, chance: Chance },
    /// Frames are damaged.
    Corrupt { frames: FrameFilter, chance: Chance },
    /// Frames are overtaken.
    Reorder {
        frames: FrameFilter,
        chance: Chance,
        window_ns: u64,
    },
    /// Frames arrive twice.
    Duplicate { frames: FrameFilter, chance: Chance },
    /// Links go down and up.
    Flap {
        frames: FrameFilter,
        down: DurationRange,
        up: DurationRange,
    },
}

impl NetworkAction {
    pub(in crate::plan) fn lower(
        kind: NetworkKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let chance = || block.ratio("chance");
        Some(match kind {
            NetworkKind::Partition => Self::Partition {
                networks: lower.affected_networks(block)?,
                split: lower.split(block)?,
                one_way: block.bool("one-way"),
            },
            NetworkKind::Heal => Self::Heal {
                networks: lower.affected_networks(block)?,
            },
            NetworkKind::Latency => Self::Latency {
                frames: lower.frames(block)?,
                by_ns: block.amount("by")?,
                jitter_ns: block.amount("jitter")?,
                overtake: block.bool("overtake"),
            },
            NetworkKind::Jitter => Self::Jitter {
                frames: lower.frames(block)?,
                by_ns: block.amount("by")?,
                overtake: block.bool("overtake"),
            },
            NetworkKind::Bandwidth => Self::Bandwidth {
                frames: lower.frames(block)?,
                bandwidth_bps: block.amount("rate")?,
            },
            NetworkKind::Loss => Self::Loss {
                frames: lower.frames(block)?,
                chance: chance()?,
            },
            NetworkKind::Corrupt => Self::Corrupt {
                frames: lower.frames(block)?,
                chance: chance()?,
            },
            NetworkKind::Reorder => Self::Reorder {
                frames: lower.frames(block)?,
                chance: chance()?,
                window_ns: block.amount("window")?,
            },
            NetworkKind::Duplicate => Self::Duplicate {
                frames: lower.frames(block)?,
                chance: chance()?,
            },
            NetworkKind::Flap => Self::Flap {
                frames: lower.frames(block)?,
                down: block.range("down")?.into(),
                up: block.range("up")?.into(),
            },
        })
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> NetworkKind {
        match self {
            Self::Partition { .. } => NetworkKind::Partition,
            Self::Heal { .. } => NetworkKind::Heal,
            Self::Latency { .. } => NetworkKind::Latency,
            Self::Jitter { .. } => NetworkKind::Jitter,
            Self::Bandwidth { .. } => NetworkKind::Bandwidth,
            Self::Loss { .. } => NetworkKind::Loss,
            Self::Corrupt { .. } => NetworkKind::Corrupt,
            Self::Reorder { .. } => NetworkKind::Reorder,
            Self::Duplicate { .. } => NetworkKind::Duplicate,
            Self::Flap { .. } => NetworkKind::Flap,
        }
    }

    /// What it hits.
    pub(super) fn scope(&self) -> FaultScope<'_> {
        FaultScope::Networks(match self {
            Self::Partition { networks, .. } | Self::Heal { networks } => networks,
            Self::Latency { frames, .. }
            | Self::Jitter { frames, .. }
            | Self::Bandwidth { frames, .. }
            | Self::Loss { frames, .. }
            | Self::Corrupt { frames, .. }
            | Self::Reorder { frames, .. }
            | Self::Duplicate { frames, .. }
            | Self::Flap { frames, .. } => &frames.networks,
        })
    }

    /// The nodes that a network loses, if the plan tells how many.
    pub(in crate::plan) const fn unavailable_nodes(&self) -> Option<&FaultTarget> {
        match self {
            Self::Partition {
                split: PartitionLayout::Isolate { target, .. },
                ..
            } => Some(target),
            Self::Partition {
                split: PartitionLayout::Sides { .. } | PartitionLayout::Groups { .. },
                ..
            }
            | Self::Heal { .. }
            | Self::Latency { .. }
            | Self::Jitter { .. }
            | Self::Bandwidth { .. }
            | Self::Loss { .. }
            | Self::Corrupt { .. }
            | Self::Reorder { .. }
            | Self::Duplicate { .. }
            | Self::Flap { .. } => None,
        }
    }
}
