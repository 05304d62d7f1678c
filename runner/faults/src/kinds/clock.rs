//! Clock faults: skew, drift and jumps.

use chaosrun_vmm::world::WorldCommand;
use serde::{Deserialize, Serialize};

use super::{DrawContext, MS};
use crate::control::NodeControl;
use crate::executor::effect::{ResolvedEffect, UndoStep};
use crate::log_uniform_over;
use crate::resolver::details::{FaultDetail, signed};
use crate::resolver::{FaultResolver, FaultTraits, PreparedFault, TargetRequirement};
use chaosrun_language::plan::fault::ClockAction;
use chaosrun_language::scenario::vocab::ClockKind;

/// The largest random step that is never undone.
const MAX_JUMP_NS: u64 = 10_000 * MS;
/// Ninety days.
const MAX_VARIED_JUMP_MS: u64 = 90 * 86_400_000;

/// The effect of a fault on a node's clock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClockEffect {
    Drift { node: usize, ppb: i64 },
    Skew { node: usize, by_ns: i64 },
    Jump { node: usize, by_ns: i64 },
}

/// The undo step of a clock fault.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ClockUndo {
    Drift { node: usize },
    Skew { node: usize },
}

/// Draws the parameters of a clock fault.
pub(super) fn draw(kind: ClockKind, draw: &mut DrawContext<'_>) -> ClockAction {
    let target = draw.target.clone();
    let sizes = draw.sizes;
    // Half of the promised faults are as large as they may be.
    let mut up_to = |most: u64| match draw.stream.below(2) {
        0 => draw.signed(most, most),
        _ => draw.signed(most.div_ceil(8), most),
    };
    match kind {
        ClockKind::ClockSkew if let Some(sizes) = sizes => ClockAction::ClockSkew {
            target,
            by_ns: up_to(sizes.skew_ns),
        },
        ClockKind::ClockDrift if let Some(sizes) = sizes => ClockAction::ClockDrift {
            target,
            by_ppb: up_to(sizes.drift_ppb),
        },
        ClockKind::ClockSkew => ClockAction::ClockSkew {
            target,
            by_ns: draw.signed(20 * MS, 5_000 * MS),
        },
        ClockKind::ClockDrift => ClockAction::ClockDrift {
            target,
            by_ppb: draw.signed(50_000, 20_000_000),
        },
        ClockKind::ClockJump if draw.varies => {
            let by_ns = log_uniform_over(draw.stream, 1, MAX_VARIED_JUMP_MS) * MS;
            let is_large = by_ns > MAX_JUMP_NS;
            let by_ns = draw.signed(by_ns, by_ns);
            // Signatures and leases rightly fail while a clock is far off, so it must be reset before
            // liveness is checked.
            if is_large {
                ClockAction::ClockSkew { target, by_ns }
            } else {
                ClockAction::ClockJump { target, by_ns }
            }
        }
        ClockKind::ClockJump => ClockAction::ClockJump {
            target,
            by_ns: draw.signed(10 * MS, MAX_JUMP_NS),
        },
    }
}

/// The fault's parameter, for its event.
fn detail(action: &ClockAction) -> FaultDetail {
    let by = match action {
        ClockAction::ClockSkew { by_ns, .. } | ClockAction::ClockJump { by_ns, .. } => {
            signed(*by_ns)
        }
        ClockAction::ClockDrift { by_ppb, .. } => format!("{by_ppb}ppb"),
    };
    ("by", by.into())
}

impl FaultResolver<'_> {
    pub(super) fn prepare_clock(
        &mut self,
        name: &str,
        action: &ClockAction,
    ) -> Option<PreparedFault> {
        let mut scheduled = self
            .plan
            .faults
            .schedule
            .iter()
            .flat_map(|block| &block.faults);
        // Two drifts could add up to more than the promise.
        let is_limited = matches!(action, ClockAction::ClockDrift { .. })
            && self.index.has_promises()
            && !scheduled.any(|fault| fault.name == name);
        let traits = FaultTraits {
            // A node's clock keeps running while the node is down.
            needs: if is_limited {
                TargetRequirement::SteadyClock
            } else {
                TargetRequirement::Nothing
            },
            impairs: false,
            lasts: match action {
                ClockAction::ClockSkew { .. } | ClockAction::ClockDrift { .. } => true,
                ClockAction::ClockJump { .. } => false,
            },
        };
        let mut prepared = self.prepare_on_nodes(name, action.target(), traits, |_, node| {
            ResolvedEffect::Clock(match *action {
                ClockAction::ClockSkew { by_ns, .. } => ClockEffect::Skew { node, by_ns },
                ClockAction::ClockDrift { by_ppb, .. } => ClockEffect::Drift { node, ppb: by_ppb },
                ClockAction::ClockJump { by_ns, .. } => ClockEffect::Jump { node, by_ns },
            })
        })?;
        prepared.details = vec![detail(action)];
        Some(prepared)
    }
}

impl NodeControl<'_> {
    pub(crate) fn perform_on_clock(&mut self, id: u64, effect: ClockEffect) -> Option<UndoStep> {
        match effect {
            ClockEffect::Drift { node, ppb } => {
                self.nodes.get_mut(node).drifts.insert(id, ppb);
                self.apply_drift(node);
                Some(UndoStep::Clock(ClockUndo::Drift { node }))
            }
            ClockEffect::Skew { node, by_ns } => {
                self.begin_skew(id, node, by_ns);
                Some(UndoStep::Clock(ClockUndo::Skew { node }))
            }
            ClockEffect::Jump { node, by_ns } => {
                self.jump_date(id, node, by_ns);
                None
            }
        }
    }

    pub(crate) fn undo_on_clock(&mut self, id: u64, undo: ClockUndo) {
        match undo {
            ClockUndo::Drift { node } => {
                self.nodes.get_mut(node).drifts.remove(&id);
                self.apply_drift(node);
            }
            ClockUndo::Skew { node } => self.end_skew(id, node),
        }
    }

    fn apply_drift(&mut self, node: usize) {
        let ppb = self.nodes.drift(node);
        self.command_world(WorldCommand::Drift { node, ppb });
    }
}
