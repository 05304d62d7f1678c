//! The life cycle of a member: its late join, a clean reboot, and a new address.

use std::net::Ipv4Addr;

use chaosrun_protocol::control::Action as GuestAction;
use chaosrun_protocol::setup::{MOVE_ADDRESSES, START_PROGRAMS, SYNC_DISKS};

use crate::control::NodeControl;
use crate::control::queue::ScheduledEvent;
use crate::{FaultExecutor, RequestSource};
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::NicSpec;

/// A clean reboot advances on such ticks, so that its times do not depend on where windows end.
const TICK_NS: u64 = 10_000_000;
/// The programs of a node that reboots would start again after this long.
const NEVER_NS: u64 = 1 << 60;

/// Whether a node's programs may run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Membership {
    #[default]
    Member,
    Spare,
    /// A spare whose init waits to start its programs.
    WaitingSpare,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CleanReboot {
    Stopping { programs: usize, deadline_ns: u64 },
    Syncing { request: u64 },
    Synced,
}

/// The two addresses between which an interface moves. The second is in the other half of its subnet.
fn both_addresses(plan: &Plan, nic: &NicSpec) -> Option<[String; 2]> {
    let own = nic
        .address
        .parse::<Ipv4Addr>()
        .ok()
        .filter(|it| !it.is_link_local())?;
    let half = 1_u32.checked_shl(31_u32.checked_sub(nic.prefix_len.into())?)?;
    let other = Ipv4Addr::from_bits(own.to_bits() ^ half);
    // The ends of a subnet are its own address, its gateway and its broadcast address.
    let is_reserved = (other.to_bits() & (half | (half - 1))).wrapping_sub(1)
        >= half.saturating_mul(2).saturating_sub(3);
    let other = other.to_string();
    let is_taken = plan
        .nodes
        .iter()
        .flat_map(|node| &node.nics)
        .any(|nic| nic.address == other);
    (!is_reserved && !is_taken).then(|| [nic.address.clone(), other])
}

impl NodeControl<'_> {
    /// Lets a waiting node start its programs, unless it has yet to join.
    pub fn start_programs(&mut self, node: usize) {
        let status = self.nodes.get_mut(node);
        match status.membership {
            Membership::Member => _ = self.run_built_in(node, START_PROGRAMS, Vec::new()),
            _ => status.membership = Membership::WaitingSpare,
        }
    }

    pub(crate) fn join(&mut self, node: usize) {
        let status = self.nodes.get_mut(node);
        let before = std::mem::take(&mut status.membership);
        if before != Membership::Member {
            status.is_ready = Some(false);
        }
        if before == Membership::WaitingSpare {
            self.start_programs(node);
        }
    }

    /// Gives a node that is down its other addresses, and tells the running ones.
    pub(crate) fn move_addresses(&mut self, node: usize) {
        self.nodes.get_mut(node).moves += 1;
        for other in 0..self.plan.nodes.len() {
            if self.nodes.is_up(other) && self.nodes.get_mut(other).accepts_requests {
                self.send_addresses(other);
            }
        }
    }

    /// Tells a node's init the present address of each interface that has ever moved.
    pub(crate) fn send_addresses(&mut self, node: usize) {
        let mut pairs = Vec::new();
        for (moved, status) in self.nodes.all().filter(|(_, status)| status.moves > 0) {
            for [first, second] in self.plan.nodes[moved]
                .nics
                .iter()
                .filter_map(|nic| both_addresses(self.plan, nic))
            {
                pairs.extend(if status.moves % 2 == 1 {
                    [first, second]
                } else {
                    [second, first]
                });
            }
        }
        if !pairs.is_empty() {
            self.run_built_in(node, MOVE_ADDRESSES, pairs);
        }
    }
}

impl<'p> FaultExecutor<'p> {
    pub(crate) fn begin_clean_reboot(&mut self, at: u64, node: usize, grace_ns: u64) {
        let stop = GuestAction::ProcessRestart {
            process: None,
            restart_after_ns: NEVER_NS,
            grace_ns,
            signal: 0,
        };
        self.control.send_to_init(node, stop);
        let status = self.control.nodes.get_mut(node);
        status.expect_restart();
        let reboot = CleanReboot::Stopping {
            programs: self.plan.nodes[node].workloads.len(),
            deadline_ns: at.saturating_add(grace_ns).saturating_add(TICK_NS),
        };
        if status.reboot.replace(reboot).is_none() {
            self.control
                .queue
                .add(at + TICK_NS, ScheduledEvent::RebootTick(node));
        }
    }

    pub(crate) fn on_reboot_tick(
        &mut self,
        at: u64,
        node: usize,
        policy: &mut dyn RequestSource<'p>,
    ) {
        match self.control.nodes.get_mut(node).reboot {
            None => return,
            Some(CleanReboot::Synced) => return self.reset_node(node, policy),
            // The quiet period does not wait for a program that ignores its signal.
            Some(CleanReboot::Stopping {
                programs,
                deadline_ns,
            }) if programs == 0 || at >= deadline_ns.min(self.control.quiet_from_ns) => {
                let request = self.control.run_built_in(node, SYNC_DISKS, Vec::new());
                self.control.nodes.get_mut(node).reboot = Some(CleanReboot::Syncing { request });
            }
            Some(_) => {}
        }
        self.control
            .queue
            .add(at + TICK_NS, ScheduledEvent::RebootTick(node));
    }
}
