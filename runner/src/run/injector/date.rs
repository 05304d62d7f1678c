//! Faults of the date.
//!
//! How far faults have moved a node's date is a fact of the world, also while the node is down, boots or
//! stands still. Its init sets the guest's clock by it before the first program starts. While programs run
//! it is told each time that there is a change, and asks how far the date is moved; so it does not matter
//! which change it hears of, or whether it had heard already.

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_vmm::world::WorldCommand;

use super::FaultInjector;
use super::init_requests::RequestPurpose;
use super::nodes::ActiveSkew;

impl FaultInjector<'_> {
    /// A skew begins.
    pub(super) fn begin_skew(&mut self, id: u64, node: usize, by_ns: i64) {
        let skew = ActiveSkew {
            by_ns,
            applied: false,
        };
        self.nodes.get_mut(node).skews.insert(id, skew);
        self.update_date(id, node, RequestPurpose::Begin);
    }

    /// A skew ends.
    pub(super) fn end_skew(&mut self, id: u64, node: usize) {
        let Some(skew) = self.nodes.get_mut(node).skews.remove(&id) else {
            return;
        };
        if !skew.applied && !self.has_pending_begin(id, node) {
            self.mark_ineffective(id, node, "the node did not run programs while it lasted");
        }
        self.update_date(id, node, RequestPurpose::End);
    }

    /// The date jumps, for good.
    pub(super) fn jump_date(&mut self, id: u64, node: usize, by_ns: i64) {
        let status = self.nodes.get_mut(node);
        status.jumped_ns = status.jumped_ns.saturating_add(by_ns);
        status.unconfirmed_jumps.insert(id);
        self.update_date(id, node, RequestPurpose::Jump { by_ns });
    }

    /// A node's kernel did not want the date that a skew or a jump gives it: then there is none.
    pub(super) fn revert_date_change(&mut self, id: u64, node: usize, purpose: RequestPurpose) {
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
            // What the guest's clock shows is what it would be without.
            let moved_ns = status.date_offset_ns();
            self.command_world(WorldCommand::MoveWall { node, moved_ns });
        }
    }

    fn update_date(&mut self, id: u64, node: usize, purpose: RequestPurpose) {
        let up = self.nodes.is_up(node);
        let status = self.nodes.get_mut(node);
        let (moved_ns, listens) = (status.date_offset_ns(), status.accepts_requests);
        // One that boots may have set its clock already.
        status.date_is_stale |= up && !listens;
        self.command_world(WorldCommand::MoveWall { node, moved_ns });
        if up && listens {
            self.send_fault_request(id, node, purpose, GuestAction::ClockFollow {});
        }
    }
}
