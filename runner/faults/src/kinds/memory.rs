//! Memory faults, which the node's init applies by allocating guest memory.

use chaosrun_protocol::control::Action as GuestAction;

use super::DrawContext;
use crate::executor::effect::ResolvedEffect;
use crate::resolver::{FaultResolver, FaultTraits, PreparedFault, TargetRequirement};
use chaosrun_language::plan::fault::MemoryAction;
use chaosrun_language::scenario::vocab::MemoryKind;

/// Draws the parameters of a memory fault.
pub(super) fn draw(kind: MemoryKind, draw: &mut DrawContext<'_>) -> MemoryAction {
    match kind {
        MemoryKind::MemoryPressure => MemoryAction::MemoryPressure {
            target: draw.target.clone(),
            take_bytes: draw.range(draw.memory_bytes / 8, draw.memory_bytes / 2),
        },
    }
}

impl FaultResolver<'_> {
    pub(super) fn prepare_memory(
        &mut self,
        name: &str,
        action: &MemoryAction,
    ) -> Option<PreparedFault> {
        let traits = FaultTraits {
            needs: TargetRequirement::Init,
            impairs: false,
            lasts: true,
        };
        let (request, detail) = match action {
            MemoryAction::MemoryPressure { take_bytes, .. } => (
                GuestAction::MemoryTake { bytes: *take_bytes },
                ("take", format!("{take_bytes}B").into()),
            ),
        };
        let mut prepared = self.prepare_on_nodes(name, action.target(), traits, |_, node| {
            let action = request.clone();
            ResolvedEffect::Guest { node, action }
        })?;
        prepared.details = vec![detail];
        Some(prepared)
    }
}
