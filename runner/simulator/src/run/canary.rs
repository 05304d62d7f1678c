//! Carries out the canary of a plan, behind the back of the controller.

use chaosrun_vmm::world::{
    LinkFault, LinkFaultKind, World, WorldCommand, WorldError, WorldSnapshot,
};

use crate::plan::Plan;
use crate::plan::fault::{Canary, CanaryHarm};

/// Nodes pause for this long before a rollback, so that no frame from their lost future is still in flight.
const DRAIN_NS: u64 = 50_000_000;

/// How far a run has come with its canary.
#[derive(Default)]
pub(super) enum CanaryStage {
    #[default]
    Waiting,
    Saved(WorldSnapshot),
    Draining(WorldSnapshot),
    Done,
}

impl CanaryStage {
    /// The time of the next step, counted from the time that all nodes were ready.
    pub fn next_ns(&self, plan: &Plan) -> Option<u64> {
        let Canary { at_ns, harm, .. } = plan.faults.canary.as_ref()?;
        match (self, harm) {
            (Self::Waiting, CanaryHarm::Rollback { to_ns, .. }) => Some(*to_ns),
            (Self::Saved(_), _) => Some(at_ns.saturating_sub(DRAIN_NS)),
            (Self::Waiting | Self::Draining(_), _) => Some(*at_ns),
            (Self::Done, _) => None,
        }
    }

    /// Takes the steps that are due at `now_ns`.
    pub fn advance(
        &mut self,
        plan: &Plan,
        now_ns: u64,
        world: &mut World,
    ) -> Result<(), WorldError> {
        while let Some(Canary { nodes, harm, .. }) = &plan.faults.canary
            && self.next_ns(plan).is_some_and(|time| time <= now_ns)
        {
            *self = match (std::mem::take(self), harm) {
                (Self::Waiting, CanaryHarm::Rollback { .. }) => Self::Saved(world.snapshot()?),
                (Self::Saved(past), _) => {
                    for &node in nodes {
                        world.command(WorldCommand::Pause { node })?;
                    }
                    Self::Draining(past)
                }
                (Self::Draining(past), CanaryHarm::Rollback { cut_from, .. }) => {
                    nodes
                        .iter()
                        .try_for_each(|node| world.roll_back(*node, &past))?;
                    cut_links(plan, nodes, cut_from, world)?;
                    Self::Done
                }
                (_, CanaryHarm::Outage) => {
                    for &node in nodes {
                        world.command(WorldCommand::Start { node })?;
                        world.command(WorldCommand::Pause { node })?;
                    }
                    Self::Done
                }
                (Self::Done, _) => Self::Done,
            };
        }
        Ok(())
    }
}

fn cut_links(
    plan: &Plan,
    one: &[usize],
    other: &[usize],
    world: &mut World,
) -> Result<(), WorldError> {
    let links =
        (0..plan.networks.len()).flat_map(|network| [(network, one, other), (network, other, one)]);
    // The injector counts its IDs up from zero.
    for (id, (network, from, to)) in (0..=u64::MAX).rev().zip(links) {
        let fault = LinkFault {
            network,
            from: from.to_vec(),
            to: to.to_vec(),
            kind: LinkFaultKind::Down,
        };
        world.command(WorldCommand::ArmLink { id, fault })?;
    }
    Ok(())
}
