//! Node faults in a plan: killing, restarting, pausing and throttling whole machines.

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FaultScope, FaultTarget};
use crate::plan::lower::Lowerer;
use crate::plan::model::DurationRange;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::vocab::NodeKind;

/// The unflushed pages that survive a power loss. Pages are numbered from one, by disk and offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CrashState {
    /// All pages.
    All,
    /// This many pages, which may be zero.
    First(u64),
    /// All pages except the one with this number.
    AllBut(u64),
    /// The pages at the ones of a pattern that repeats.
    Pattern {
        /// The pattern. Its lowest bit stands for the first page.
        bits: u32,
        /// The number of bits after which it repeats, from 1 to 32.
        length: u8,
    },
    /// All pages, but each lacks the middle one of its changed sectors if it has three or more.
    Holes,
}

impl CrashState {
    fn parse_pattern(digits: &str) -> Option<Self> {
        let lowest_last = String::from_iter(digits.chars().rev());
        let is_binary = digits.len() <= 32 && digits.bytes().all(|digit| b"01".contains(&digit));
        if !is_binary {
            return None;
        }
        Some(Self::Pattern {
            bits: u32::from_str_radix(&lowest_last, 2).ok()?,
            length: digits.len() as u8,
        })
    }

    fn lower(lower: &mut Lowerer<'_>, block: &ScenarioBlock, key: &str) -> Option<Self> {
        let state = match Vec::from_iter(block.text(key)?.split_whitespace())[..] {
            ["none"] => Some(Self::First(0)),
            ["all"] => Some(Self::All),
            ["holes"] if key == "keep" => Some(Self::Holes),
            ["first", count] => count.parse().ok().map(Self::First),
            ["all", "but", page] => page.parse().ok().filter(|page| *page > 0).map(Self::AllBut),
            ["pattern", digits] => Self::parse_pattern(digits),
            _ => None,
        };
        if state.is_none() {
            lower.push(
                Diag::error(codes::NOT_ONE_OF, format!("`{key}` is not a crash state"))
                    .label(block.span_of(key), "not an allowed value")
                    .help(
                        "write `none`, `all`, `first N` or `all but N`, with N counted from 1, or \
                         `pattern` and up to 32 zeros and ones",
                    ),
            );
        }
        state
    }
}

impl std::fmt::Display for CrashState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Holes => f.write_str("holes"),
            Self::First(0) => f.write_str("none"),
            Self::First(count) => write!(f, "first {count}"),
            Self::AllBut(page) => write!(f, "all but {page}"),
            Self::Pattern { bits, length } => {
                let digit = |place| if bits >> place & 1 == 1 { '1' } else { '0' };
                let digits = String::from_iter((0..(*length).clamp(1, 32)).map(digit));
                write!(f, "pattern {digits}")
            }
        }
    }
}

/// The effect of a node fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "the fields repeat the documented keys of the language"
)]
pub enum NodeAction {
    /// Stops nodes immediately. They restart after `restart_after`, or when the quiet period
    /// begins.
    Kill {
        target: FaultTarget,
        restart_after: Option<DurationRange>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        new_disks: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        new_address: bool,
    },
    /// Starts stopped nodes and resets running ones. `guest` replaces their first guest from then on.
    Restart {
        target: FaultTarget,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        guest: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        grace_ns: Option<u64>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        new_address: bool,
    },
    /// Freezes nodes.
    Pause { target: FaultTarget },
    /// Resumes paused nodes.
    Resume { target: FaultTarget },
    /// Cuts the power of nodes. `torn` is the fraction of unflushed writes that are partly
    /// persisted.
    PowerLoss {
        target: FaultTarget,
        restart_after: Option<DurationRange>,
        torn: Chance,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keep: Option<CrashState>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        write_back: Option<CrashState>,
    },
    /// Slows nodes to the fraction `to` of their speed.
    Throttle { target: FaultTarget, to: Chance },
}

impl NodeAction {
    pub(in crate::plan) fn lower(
        kind: NodeKind,
        lower: &mut Lowerer<'_>,
        block: &ScenarioBlock,
    ) -> Option<Self> {
        let target = lower.target(block)?;
        let restart_after = block.range("restart-after").map(DurationRange::from);
        Some(match kind {
            NodeKind::Kill => Self::Kill {
                target,
                restart_after,
                new_disks: block.bool("new-disks"),
                new_address: lower.new_address(block),
            },
            NodeKind::Restart => Self::Restart {
                new_address: lower.new_address(block),
                grace_ns: block.amount("grace"),
                guest: match block.spanned_text("guest") {
                    Some(guest) => Some(lower.upgrade(guest, &target.from)?),
                    None => None,
                },
                target,
            },
            NodeKind::Pause => Self::Pause { target },
            NodeKind::Resume => Self::Resume { target },
            NodeKind::PowerLoss => Self::PowerLoss {
                target,
                restart_after,
                torn: match block.has("keep") && !block.has("torn") {
                    true => Chance::NEVER,
                    false => block.ratio("torn")?,
                },
                keep: CrashState::lower(lower, block, "keep"),
                write_back: CrashState::lower(lower, block, "write-back"),
            },
            NodeKind::Throttle => {
                let to = block.ratio("to")?;
                if !to.is_possible() {
                    lower.push(
                        Diag::error(
                            codes::OUT_OF_RANGE,
                            "`throttle` can't reduce the speed to zero",
                        )
                        .label(block.span_of("to"), "must be above 0%")
                        .help("use `pause` to stop a node completely"),
                    );
                    return None;
                }
                Self::Throttle { target, to }
            }
        })
    }

    /// The fault kind.
    #[must_use]
    pub const fn kind(&self) -> NodeKind {
        match self {
            Self::Kill { .. } => NodeKind::Kill,
            Self::Restart { .. } => NodeKind::Restart,
            Self::Pause { .. } => NodeKind::Pause,
            Self::Resume { .. } => NodeKind::Resume,
            Self::PowerLoss { .. } => NodeKind::PowerLoss,
            Self::Throttle { .. } => NodeKind::Throttle,
        }
    }

    /// The affected nodes.
    #[must_use]
    pub const fn target(&self) -> &FaultTarget {
        match self {
            Self::Kill { target, .. }
            | Self::Restart { target, .. }
            | Self::Pause { target }
            | Self::Resume { target }
            | Self::PowerLoss { target, .. }
            | Self::Throttle { target, .. } => target,
        }
    }

    pub(super) const fn scope(&self) -> FaultScope<'_> {
        FaultScope::Nodes(self.target())
    }

    /// The nodes that the fault makes unavailable, for checking the budget before the run.
    pub(in crate::plan) const fn unavailable_nodes(&self) -> Option<&FaultTarget> {
        match self {
            Self::Kill { target, .. } | Self::Pause { target } | Self::PowerLoss { target, .. } => {
                Some(target)
            }
            Self::Restart { .. } | Self::Resume { .. } | Self::Throttle { .. } => None,
        }
    }

    /// The delay after which the stopped nodes restart, if the plan sets one.
    #[must_use]
    pub const fn restart_after(&self) -> Option<&DurationRange> {
        match self {
            Self::Kill { restart_after, .. } | Self::PowerLoss { restart_after, .. } => {
                restart_after.as_ref()
            }
            Self::Restart { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Throttle { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_prints_as_it_was_written_and_has_up_to_32_binary_digits() {
        for digits in ["0", "1", "0010", &"01".repeat(16)] {
            let state = CrashState::parse_pattern(digits).unwrap();
            assert_eq!(state.to_string(), format!("pattern {digits}"));
        }
        for digits in ["", "2", "1+", "0x1", "é", &"0".repeat(33)] {
            assert_eq!(CrashState::parse_pattern(digits), None, "{digits}");
        }
    }
}
