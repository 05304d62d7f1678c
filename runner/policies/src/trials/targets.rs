//! The nodes that the steps and sequels of a trial hit.

use chaosrun_faults::peer_of;
use chaosrun_language::plan::Plan;

use super::weights::OTHER_PEER_ODDS;
use super::{STREAM, TrialAim, TrialFault, TrialPolicy, TrialStep};
use crate::PolicyContext;

/// The servers that run the same programs as `node`, and itself.
pub fn replicas_of(plan: &Plan, node: usize) -> impl Iterator<Item = usize> {
    let guests = |node: usize| plan.nodes[node].workloads.iter().map(|it| &it.guest);
    (0..plan.nodes.len()).filter(move |it| plan.is_server(*it) && guests(*it).eq(guests(node)))
}

impl TrialStep {
    /// The replicas that it may hit.
    pub(super) fn targets(self, plan: &Plan) -> Vec<usize> {
        let replicas = replicas_of(plan, self.node);
        replicas
            .filter(|node| self.fault.is_permitted(plan, *node))
            .collect()
    }
}

impl TrialPolicy {
    /// Draws a server that a class may hit, and with which `node` is working. Mostly that is the one with
    /// which it has last exchanged a message.
    pub(super) fn draw_peer(
        &self,
        fault: TrialFault,
        node: usize,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Option<usize> {
        let trapped = cx.executor.trapped_call().filter(|call| call.node == node);
        let last = (self.recorder.last_peers.get(&node).copied())
            .filter(|_| cx.schedule.random.stream(STREAM).below(OTHER_PEER_ODDS) != 0);
        let peer = trapped.and_then(|call| peer_of(cx.plan, call)).or(last);
        peer.filter(|peer| *peer != node && fault.is_permitted(cx.plan, *peer))
            .or_else(|| cx.draw_other(fault, node))
    }
}

impl PolicyContext<'_, '_> {
    pub(super) fn draw_node(&mut self, nodes: &[usize]) -> Option<usize> {
        let drawn = self.stream(STREAM).below(nodes.len() as u64);
        nodes.get(drawn as usize).copied()
    }

    fn leader_among(&self, nodes: &[usize]) -> Option<usize> {
        let mut holders = self.schedule.roles.holders().into_iter();
        holders.find(|node| nodes.contains(node))
    }

    /// Draws a server besides `node` that a class may hit. The leader gets half of the draws.
    pub(super) fn draw_other(&mut self, fault: TrialFault, node: usize) -> Option<usize> {
        let is_peer = |it: &usize| *it != node && fault.is_permitted(self.plan, *it);
        let peers = Vec::from_iter((0..self.plan.nodes.len()).filter(is_peer));
        let leader = self.leader_among(&peers);
        let leader = leader.filter(|_| self.stream(STREAM).below(2) == 0);
        leader.or_else(|| self.draw_node(&peers))
    }

    /// Draws a node with the role that a single fault aims at, or any replica while none leads.
    pub(super) fn draw_in_role(&mut self, step: TrialStep) -> Option<usize> {
        let mut nodes = step.targets(self.plan);
        if let TrialAim::Replica(only) = step.aim {
            nodes.retain(|node| *node == only);
        }
        if let Some(leader) = self.leader_among(&nodes).filter(|_| nodes.len() > 1) {
            nodes.retain(|node| (*node == leader) == (step.aim == TrialAim::Leader));
        }
        self.draw_node(&nodes)
    }
}
