//! Network faults: partitions, and latency, loss, corruption and other degradation of links.

use chaosrun_chance::Chance;
use chaosrun_vmm::world::{LinkFault, LinkFaultKind, WorldCommand};
use serde::{Deserialize, Serialize};

use super::{DrawContext, MS, draw_partial_layout};
use crate::control::NodeControl;
use crate::executor::effect::{ResolvedEffect, UndoStep};
use crate::resolver::details::{FaultDetail, range, ratio};
use crate::resolver::{FaultResolver, PreparedFault};
use crate::{FaultExecutor, RequestSource};
use chaosrun_language::plan::ModelRule;
use chaosrun_language::plan::fault::{FrameFilter, NetworkAction, PartitionLayout};
use chaosrun_language::plan::model::DurationRange;
use chaosrun_language::plan::workload::SYSTEM_NODES;
use chaosrun_language::scenario::units::duration;
use chaosrun_language::scenario::vocab::NetworkKind;

/// The effect of a fault on networks.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NetworkEffect {
    Link(LinkFault),
    Heal {
        networks: Vec<usize>,
    },
    /// Ends the active faults with this name.
    EndFault(String),
}

/// The undo step of a network fault: the ID of the link fault to disarm, and its network.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NetworkUndo {
    id: u64,
    network: usize,
}

/// Draws the parameters of a network fault.
pub(super) fn draw(kind: NetworkKind, draw: &mut DrawContext<'_>) -> Option<NetworkAction> {
    let mut to = draw.all.clone();
    if to.from == SYSTEM_NODES {
        // A workload is never a target, but its links are.
        "all".clone_into(&mut to.from);
    }
    let frames = FrameFilter {
        networks: draw.networks.clone(),
        from: draw.target.clone(),
        to,
    };
    Some(match kind {
        NetworkKind::Partition => {
            // In half of the cases, nodes outside the target set, such as clients, can reach both
            // sides.
            let among = match draw.stream.below(2) {
                0 => "all".to_owned(),
                _ => draw.among.clone(),
            };
            let partial = ModelRule::DistributedFaults
                .applies_to(draw.model)
                .then(|| draw_partial_layout(draw.stream, &draw.among, draw.among_count));
            let split = match draw.stream.below(3) {
                _ if let Some(Some(partial)) = partial => partial,
                0 => PartitionLayout::Groups { count: 2, among },
                _ => PartitionLayout::Isolate {
                    target: frames.from,
                    among,
                },
            };
            NetworkAction::Partition {
                networks: frames.networks,
                split,
                one_way: draw.stream.below(4) == 0,
            }
        }
        NetworkKind::Heal => return None,
        NetworkKind::Latency => NetworkAction::Latency {
            frames,
            by_ns: draw.range(5 * MS, 500 * MS),
            jitter_ns: draw.range(0, 50 * MS),
            overtake: false,
        },
        NetworkKind::Jitter => NetworkAction::Jitter {
            frames,
            by_ns: draw.range(2 * MS, 100 * MS),
            overtake: false,
        },
        NetworkKind::Bandwidth => NetworkAction::Bandwidth {
            frames,
            bandwidth_bps: draw.range(64_000, 10_000_000),
        },
        NetworkKind::Loss => NetworkAction::Loss {
            frames,
            chance: draw.percent(5, 60),
        },
        NetworkKind::Corrupt => NetworkAction::Corrupt {
            frames,
            chance: draw.percent(1, 20),
        },
        NetworkKind::Reorder => NetworkAction::Reorder {
            frames,
            chance: draw.percent(5, 50),
            window_ns: draw.range(MS, 50 * MS),
        },
        NetworkKind::Duplicate => NetworkAction::Duplicate {
            frames,
            chance: draw.percent(5, 50),
        },
        NetworkKind::Flap => {
            let down = draw.range(20 * MS, 500 * MS);
            let up = draw.range(50 * MS, 1000 * MS);
            NetworkAction::Flap {
                frames,
                down: DurationRange::from((down / 2, down)),
                up: DurationRange::from((up / 2, up)),
            }
        }
    })
}

/// Returns the link-level fault and the parameters for its event, or `None` for `partition` and
/// `heal`.
fn link_fault(action: &NetworkAction) -> Option<(LinkFaultKind, Vec<FaultDetail>)> {
    let by = |ns: u64| ("by", duration(ns).into());
    let hits = |chance: Chance| ("chance", ratio(chance).into());
    Some(match *action {
        NetworkAction::Partition { .. } | NetworkAction::Heal { .. } => return None,
        NetworkAction::Latency {
            by_ns,
            jitter_ns,
            overtake,
            ..
        } => {
            let kind = LinkFaultKind::Latency {
                by_ns,
                jitter_ns,
                overtake,
            };
            let jitter = ("jitter", duration(jitter_ns).into());
            (kind, vec![by(by_ns), jitter, ("overtake", overtake.into())])
        }
        NetworkAction::Jitter {
            by_ns, overtake, ..
        } => {
            let kind = LinkFaultKind::Jitter { by_ns, overtake };
            (kind, vec![by(by_ns), ("overtake", overtake.into())])
        }
        NetworkAction::Bandwidth {
            bandwidth_bps: bps, ..
        } => {
            let rate = ("rate", format!("{bps}bit").into());
            (LinkFaultKind::Bandwidth { bps }, vec![rate])
        }
        NetworkAction::Loss { chance, .. } => (LinkFaultKind::Loss { chance }, vec![hits(chance)]),
        NetworkAction::Corrupt { chance, .. } => {
            (LinkFaultKind::Corrupt { chance }, vec![hits(chance)])
        }
        NetworkAction::Reorder {
            chance, window_ns, ..
        } => {
            let kind = LinkFaultKind::Reorder { chance, window_ns };
            let window = ("window", duration(window_ns).into());
            (kind, vec![hits(chance), window])
        }
        NetworkAction::Duplicate { chance, .. } => {
            (LinkFaultKind::Duplicate { chance }, vec![hits(chance)])
        }
        NetworkAction::Flap { down, up, .. } => {
            let kind = LinkFaultKind::Flap {
                down: (down.min_ns, down.max_ns),
                up: (up.min_ns, up.max_ns),
            };
            let details = vec![("down", range(&down).into()), ("up", range(&up).into())];
            (kind, details)
        }
    })
}

impl FaultResolver<'_> {
    pub(super) fn prepare_network(
        &mut self,
        name: &str,
        action: &NetworkAction,
    ) -> Option<PreparedFault> {
        match action {
            NetworkAction::Partition {
                networks,
                split,
                one_way,
            } => self.prepare_partition(name, networks, split, *one_way),
            NetworkAction::Heal {
                fault: Some(name), ..
            } => Some(PreparedFault {
                effects: vec![ResolvedEffect::Network(NetworkEffect::EndFault(
                    name.clone(),
                ))],
                details: vec![("fault", name.as_str().into())],
                ..PreparedFault::default()
            }),
            NetworkAction::Heal { networks, .. } => {
                let detail = if self.plan.has(ModelRule::NamedHealEvents) {
                    self.network_detail(networks)
                } else {
                    None
                };
                let networks = self.index.networks(networks);
                let effects = vec![ResolvedEffect::Network(NetworkEffect::Heal { networks })];
                Some(PreparedFault {
                    effects,
                    details: Vec::from_iter(detail),
                    ..PreparedFault::default()
                })
            }
            NetworkAction::Latency { frames, .. }
            | NetworkAction::Jitter { frames, .. }
            | NetworkAction::Bandwidth { frames, .. }
            | NetworkAction::Loss { frames, .. }
            | NetworkAction::Corrupt { frames, .. }
            | NetworkAction::Reorder { frames, .. }
            | NetworkAction::Duplicate { frames, .. }
            | NetworkAction::Flap { frames, .. } => self.prepare_link_fault(name, frames, action),
        }
    }

    fn prepare_link_fault(
        &mut self,
        name: &str,
        frames: &FrameFilter,
        action: &NetworkAction,
    ) -> Option<PreparedFault> {
        let (kind, mut details) = link_fault(action)?;
        let from = self.pick_targets(name, &frames.from, |_, _| true)?;
        let to = self.pick_targets(name, &frames.to, |_, _| true)?;
        details.extend(self.network_detail(&frames.networks));
        if to.len() < self.plan.selectable_nodes().len() {
            let names: Vec<&str> = to
                .iter()
                .map(|node| self.plan.nodes[*node].name.as_str())
                .collect();
            details.push(("to", names.join(",").into()));
        }
        let mut prepared = PreparedFault::default();
        for network in self.index.networks(&frames.networks) {
            let fault = LinkFault {
                network,
                from: from.clone(),
                to: to.clone(),
                kind,
            };
            prepared.effects.push(fault.into());
        }
        prepared.targets = from.into_iter().collect();
        prepared.cost.lasts = true;
        prepared.details = details;
        Some(prepared)
    }

    /// The `network` parameter for the event, if the fault affects just one of several networks.
    pub(super) fn network_detail(&self, networks: &[String]) -> Option<FaultDetail> {
        let [one] = networks else {
            return None;
        };
        (self.plan.selectable_networks().len() > 1).then(|| ("network", one.as_str().into()))
    }
}

impl<'p> FaultExecutor<'p> {
    pub(crate) fn perform_on_network(
        &mut self,
        effect: NetworkEffect,
        policy: &mut dyn RequestSource<'p>,
    ) -> Option<UndoStep> {
        match effect {
            NetworkEffect::Link(fault) => {
                let id = self.control.fresh_id();
                let network = fault.network;
                self.control
                    .command_world(WorldCommand::ArmLink { id, fault });
                Some(UndoStep::Network(NetworkUndo { id, network }))
            }
            NetworkEffect::EndFault(name) => {
                self.heal_by_name(&name, policy);
                None
            }
            NetworkEffect::Heal { networks } => {
                self.heal(&networks, policy);
                None
            }
        }
    }

    fn heal(&mut self, networks: &[usize], policy: &mut dyn RequestSource<'p>) {
        let on = |undo: &UndoStep| matches!(undo, UndoStep::Network(of) if networks.contains(&of.network));
        let hit: Vec<u64> = self
            .active
            .iter()
            .filter(|(_, active)| active.undo.iter().any(on))
            .map(|(id, _)| *id)
            .collect();
        for id in hit {
            let Some(active) = self.active.get_mut(&id) else {
                continue;
            };
            let (healed, left): (Vec<UndoStep>, Vec<UndoStep>) =
                active.undo.drain(..).partition(on);
            active.undo = left;
            for undo in healed {
                self.control.undo(id, undo);
            }
            self.discard_undo(id, |_| false, policy);
        }
    }
}

impl NodeControl<'_> {
    pub(crate) fn undo_on_network(&mut self, undo: NetworkUndo) {
        self.command_world(WorldCommand::DisarmLink { id: undo.id });
    }
}

impl From<LinkFault> for ResolvedEffect {
    fn from(fault: LinkFault) -> Self {
        Self::Network(NetworkEffect::Link(fault))
    }
}
