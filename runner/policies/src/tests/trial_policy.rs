//! The policy of CONTRIBUTING.md's recipe. It needs only this crate's public interface.

use chaosrun_language::scenario::vocab::{FaultKind, NodeKind};

use crate::{FaultPolicy, GuestOutput, PolicyContext, PolicyEvent, Timers};

/// Pauses a node shortly after rare activity, if a `random` block allows that.
#[derive(Clone, Default)]
pub struct PauseAtReactions {
    /// The node that each timer is for.
    timers: Timers<usize>,
}

const PAUSE: FaultKind = FaultKind::Node(NodeKind::Pause);

impl FaultPolicy for PauseAtReactions {
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>) {
        match event {
            PolicyEvent::Guest { node, output } => {
                if matches!(
                    output,
                    GuestOutput::Activity {
                        rare_class: Some(_),
                        ..
                    }
                ) {
                    let delay_ns = cx.stream("pause at reactions").below(5_000_000);
                    self.timers.set(cx.now + delay_ns, node, cx.executor);
                }
            }
            PolicyEvent::Timer(id) => {
                let mut blocks = cx.plan.faults.random.iter();
                if let Some(node) = self.timers.take(id, cx.executor)
                    && let Some(block) = blocks.find(|block| block.kinds.contains(&PAUSE))
                    && let Some(pause) = cx.draw_fault(block, PAUSE)
                {
                    cx.try_start_on(node, &pause);
                }
            }
            _ => {}
        }
    }
}
