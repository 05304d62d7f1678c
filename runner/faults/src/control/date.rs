//! Faults of the guests' real-time clocks: skews and jumps.
//!
//! The VMM stores each node's total clock offset, even while the node is down, booting or paused.
//! Init sets the guest's clock from that offset before it starts the first program. Afterwards it
//! is notified of each change and reads the total again, so a missed or repeated notification does
//! no harm.

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_vmm::world::WorldCommand;

use crate::control::NodeControl;
use crate::control::nodes::ActiveSkew;
use crate::executor::init_requests::RequestPurpose;

impl NodeControl<'_> {
    /// Starts a clock skew.
    pub(crate) fn begin_skew(&mut self, id: u64, node: usize, by_ns: i64) {
        let skew = ActiveSkew {
            by_ns,
            applied: false,
        };
        self.nodes.get_mut(node).skews.insert(id, skew);
        self.update_date(id, node, RequestPurpose::Begin);
    }

    /// Ends a clock skew.
    pub(crate) fn end_skew(&mut self, id: u64, node: usize) {
        let Some(skew) = self.nodes.get_mut(node).skews.remove(&id) else {
            return;
        };
        if !skew.applied && !self.has_pending_begin(id, node) {
            self.mark_ineffective(
                id,
                node,
                "the node ran no programs while the fault was active",
            );
        }
        self.update_date(id, node, RequestPurpose::End);
    }

    /// Steps the clock permanently.
    pub(crate) fn jump_date(&mut self, id: u64, node: usize, by_ns: i64) {
        let status = self.nodes.get_mut(node);
        status.jumped_ns = status.jumped_ns.saturating_add(by_ns);
        status.unconfirmed_jumps.insert(id);
        self.update_date(id, node, RequestPurpose::Jump { by_ns });
    }

    /// Cancels a skew or jump whose resulting date the guest kernel rejected.
    pub(crate) fn revert_date_change(&mut self, id: u64, node: usize, purpose: RequestPurpose) {
        let status = self.nodes.get_mut(node);
        let had = match purpose {
            RequestPurpose::Begin => status.skews.remove(&id).is_some(),
            RequestPurpose::Jump { by_ns } => {
                status.jumped_ns = status.jumped_ns.saturating_sub(by_ns);
                status.unconfirmed_jumps.remove(&id)
            }
            RequestPurpose::End => false,
        };
        if had {
            // The guest's clock did not change, so restore the world's offset to match it.
            let moved_ns = status.date_offset_ns();
            self.command_world(WorldCommand::SetDateOffset { node, moved_ns });
        }
    }

    fn update_date(&mut self, id: u64, node: usize, purpose: RequestPurpose) {
        let up = self.nodes.is_up(node);
        let status = self.nodes.get_mut(node);
        let (moved_ns, listens) = (status.date_offset_ns(), status.accepts_requests);
        // A booting node may have set its clock already, and must be notified later.
        status.date_is_stale |= up && !listens;
        self.command_world(WorldCommand::SetDateOffset { node, moved_ns });
        if up && listens {
            self.send_fault_request(id, node, purpose, GuestAction::ClockFollow {});
        }
    }
}
