//! Network faults in a plan: partitions, delays, packet loss, corruption and flapping links.

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::vocab::NetworkKind;

/// The frames that a network fault affects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Frames")]
pub struct FrameFilter {
    /// The affected networks, sorted by name.
    pub networks: Vec<String>,
    /// The sending nodes.
    pub from: FaultTarget,
    /// The receiving nodes.
    pub to: FaultTarget,
}

/// How a partition divides the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Split")]
pub enum PartitionLayout {
    /// Into explicit sides.
    Sides {
        /// The name of each side's node set, in the order written.
        sides: Vec<String>,
    },
    /// Into random, non-empty groups.
    Groups {
        /// The number of groups.
        count: u64,
        /// The name of the node set to divide. Nodes outside it still reach every group.
        #[serde(default = "all_nodes")]
        among: String,
    },
    /// By isolating each target node from all others.
    Isolate {
        /// The nodes to isolate.
        target: FaultTarget,
        /// The name of the node set that they are cut off from. Nodes outside it still reach them.
        #[serde(default = "all_nodes")]
        among: String,
    },
    /// Into a shape with random nodes.
    Partial {
        /// The shape.
        shape: PartitionShape,
        /// The name of the node set that takes it.
        among: String,
    },
    /// Into explicit sides, each of which reaches only the one before and the one after it.
    Ring {
        /// The name of each side's node set, in the order written.
        sides: Vec<String>,
    },
}

/// A partial partition, in which some nodes still reach both ends of a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionShape {
    /// Two nodes lose each other.
    Link,
    /// There are two sides, and one node that reaches both.
    Bridge,
    /// Each node reaches only its two neighbors.
    Ring,
    /// One node can send, but receives nothing.
    Inbound,
}

impl PartitionShape {
    /// All shapes.
    pub const ALL: [Self; 4] = [Self::Link, Self::Bridge, Self::Ring, Self::Inbound];

    /// The fewest nodes that can have this shape.
    #[must_use]
    pub const fn least_nodes(self) -> usize {
        match self {
            Self::Link | Self::Inbound => 2,
            Self::Bridge => 3,
            Self::Ring => 4,
        }
    }
}

/// The name of the set of all nodes.
fn all_nodes() -> String {
    "all".to_owned()
}

/// The effect of a network fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum NetworkAction {
    /// Partitions networks. With `one_way`, only frames from the first side or from the isolated
    /// nodes are dropped.
    Partition {
        networks: Vec<String>,
        split: PartitionLayout,
        one_way: bool,
    },
    /// Ends all faults on the networks, or only those called `fault`.
    Heal {
        networks: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fault: Option<String>,
    },
    /// Adds a fixed delay, and optional jitter, to frames.
    Latency {
        frames: FrameFilter,
        by_ns: u64,
        jitter_ns: u64,
        #[serde(default = "crate::plan::compat::overtake")]
        overtake: bool,
    },
    /// Adds a random delay to frames.
    Jitter {
        frames: FrameFilter,
        by_ns: u64,
        #[serde(default = "crate::plan::compat::overtake")]
        overtake: bool,
    },
    /// Limits the bandwidth.
    Bandwidth {
        frames: FrameFilter,
        bandwidth_bps: u64,
    },
    /// Drops frames.
    Loss { frames: FrameFilter, chance: Chance },
    /// Flips a bit in frames.
    Corrupt { frames: FrameFilter, chance: Chance },
    /// Holds frames back so that later ones overtake them.
    Reorder {
        frames: FrameFilter,
        chance: Chance,
        window_ns: u64,
    },
    /// Delivers frames twice.
    Duplicate { frames: FrameFilter, chance: Chance },
    /// Takes links down and up repeatedly.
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
            NetworkKind::Heal if block.has("fault") => {
                lower.reject_keys(block, &["network"], "can't be combined with `fault`");
                Self::Heal {
                    networks: Vec::new(),
                    fault: lower.fault_reference(block, "fault"),
                }
            }
            NetworkKind::Heal => Self::Heal {
                networks: lower.affected_networks(block)?,
                fault: None,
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

    /// The fault kind.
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

    pub(super) fn scope(&self) -> FaultScope<'_> {
        FaultScope::Networks(match self {
            Self::Partition { networks, .. } | Self::Heal { networks, .. } => networks,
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

    /// The nodes that a partition isolates, if their number is known before the run.
    pub(in crate::plan) const fn unavailable_nodes(&self) -> Option<&FaultTarget> {
        match self {
            Self::Partition {
                split: PartitionLayout::Isolate { target, .. },
                ..
            } => Some(target),
            Self::Partition {
                split:
                    PartitionLayout::Sides { .. }
                    | PartitionLayout::Groups { .. }
                    | PartitionLayout::Partial { .. }
                    | PartitionLayout::Ring { .. },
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
