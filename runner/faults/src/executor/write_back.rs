//! Power losses with `write-back`, which wait until the node's init has written some dirty pages.

use chaosrun_protocol::setup::WRITE_BACK;

use crate::control::queue::ScheduledEvent;
use crate::kinds::NodeEffect;
use crate::{FaultExecutor, RequestSource};
use chaosrun_language::plan::fault::CrashState;

/// The power fails after this long even if init has not finished.
const WRITE_BACK_NS: u64 = 1_000_000_000;

/// A power loss that waits for the reply to a request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PendingPowerLoss {
    fault: u64,
    request: u64,
    effect: NodeEffect,
}

impl<'p> FaultExecutor<'p> {
    pub(crate) fn begin_write_back(
        &mut self,
        at: u64,
        fault: u64,
        node: usize,
        pages: CrashState,
        effect: NodeEffect,
        policy: &mut dyn RequestSource<'p>,
    ) {
        if !self.control.nodes.accepts_requests(node) {
            self.perform_on_node(at, fault, effect, policy);
            return;
        }
        if self
            .calls
            .trapped
            .as_ref()
            .is_some_and(|call| call.node == node)
        {
            self.hold_trapped_call(2 * WRITE_BACK_NS);
        }
        let request = self
            .control
            .run_built_in(node, WRITE_BACK, vec![pages.to_string()]);
        self.control.nodes.get_mut(node).power_loss = Some(PendingPowerLoss {
            fault,
            request,
            effect,
        });
        // A fault must not outlast the start of the quiet period.
        let latest = at
            .saturating_add(WRITE_BACK_NS)
            .min(self.control.quiet_from_ns.saturating_sub(1))
            .max(at);
        self.control
            .queue
            .add(latest, ScheduledEvent::CutPower { node, request });
    }

    pub(crate) fn on_write_back_reply(&mut self, now: u64, node: usize, request: u64) {
        if self
            .control
            .nodes
            .get_mut(node)
            .power_loss
            .as_ref()
            .is_some_and(|pending| pending.request == request)
        {
            self.control
                .queue
                .add(now, ScheduledEvent::CutPower { node, request });
        }
    }

    pub(crate) fn cut_power(
        &mut self,
        at: u64,
        node: usize,
        request: u64,
        policy: &mut dyn RequestSource<'p>,
    ) {
        if let Some(pending) = self
            .control
            .nodes
            .get_mut(node)
            .power_loss
            .take_if(|pending| pending.request == request)
        {
            self.perform_on_node(at, pending.fault, pending.effect, policy);
        }
    }

    /// Whether no node is down, or about to be.
    pub fn is_settled(&self) -> bool {
        self.calls.stopped.is_empty()
            && self
                .control
                .nodes
                .all()
                .all(|(_, status)| status.power_loss.is_none() && !status.down)
    }
}
