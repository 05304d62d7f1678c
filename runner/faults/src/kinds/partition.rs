//! Partitions: their sides, and the links that they cut.

use chaosrun_vmm::tape::Stream;
use chaosrun_vmm::world::{LinkFault, LinkFaultKind};

use crate::resolver::{FaultResolver, PreparedFault};
use crate::{one_of, peer_of};
use chaosrun_language::plan::fault::{PartitionLayout, PartitionShape};

/// One in this many drawn partitions of three or more nodes is partial.
const PARTIAL_ODDS: u64 = 4;

/// Sometimes draws a partial partition of the set `among`, which has `count` nodes.
pub fn draw_partial_layout(
    stream: &mut Stream,
    among: &str,
    count: usize,
) -> Option<PartitionLayout> {
    if count < 3 || stream.below(PARTIAL_ODDS) != 0 {
        return None;
    }
    let shapes = Vec::from_iter(
        PartitionShape::ALL
            .into_iter()
            .filter(|it| it.least_nodes() <= count),
    );
    let shape = shapes[stream.below(shapes.len() as u64) as usize];
    Some(PartitionLayout::Partial {
        shape,
        among: among.to_owned(),
    })
}

impl FaultResolver<'_> {
    /// Draws the sides of a partial partition. The victim, if there is one, loses a link: that of its
    /// trapped call, if it is on a connection.
    fn draw_shape(
        &mut self,
        name: &str,
        shape: PartitionShape,
        among: &str,
    ) -> Option<Vec<Vec<usize>>> {
        let mut order =
            self.pick_targets(name, &one_of(among), |this, node| this.nodes.is_up(node))?;
        let mut left = self.members(among);
        let stream = self.random.stream(name);
        left.retain(|node| *node != order[0]);
        while !left.is_empty() {
            order.push(left.remove(stream.below(left.len() as u64) as usize));
        }
        let peer = (self.trapped.filter(|call| call.node == order[0]))
            .and_then(|call| peer_of(self.plan, call));
        if let Some(place) = order[1..].iter().position(|node| Some(*node) == peer)
            && shape == PartitionShape::Link
        {
            order.swap(1, 1 + place);
        }
        let last = order.len() - 1;
        let mut sides = match shape {
            _ if order.len() < shape.least_nodes() => return None,
            PartitionShape::Link if stream.below(2) == 0 => vec![vec![order[1]], vec![order[0]]],
            PartitionShape::Link => vec![vec![order[0]], vec![order[1]]],
            PartitionShape::Bridge => {
                vec![order[..last / 2].to_vec(), order[last / 2..last].to_vec()]
            }
            PartitionShape::Ring => order.iter().map(|node| vec![*node]).collect(),
            PartitionShape::Inbound => vec![order[1..].to_vec(), vec![order[0]]],
        };
        sides.iter_mut().for_each(|side| side.sort_unstable());
        Some(sides)
    }

    /// Resolves explicit sides. A node that a live selector puts on one side leaves the others.
    fn explicit_sides(&self, sets: &[String]) -> Option<Vec<Vec<usize>>> {
        let mut sides = vec![Vec::new(); sets.len()];
        let mut taken = Vec::new();
        for is_live in [true, false] {
            for (side, set) in sides.iter_mut().zip(sets) {
                if self.plan.faults.live_sets.contains_key(set) == is_live {
                    side.extend(
                        self.members(set)
                            .into_iter()
                            .filter(|node| !taken.contains(node)),
                    );
                    taken.extend(side.iter().copied());
                }
            }
        }
        sides.iter().all(|side| !side.is_empty()).then_some(sides)
    }

    /// Resolves the sides of a partition. With `isolate`, the last side holds the remaining nodes.
    fn draw_sides(
        &mut self,
        name: &str,
        networks: &[usize],
        split: &PartitionLayout,
    ) -> Option<Vec<Vec<usize>>> {
        let mut members: Vec<usize> = networks
            .iter()
            .flat_map(|n| self.index.members(*n))
            .collect();
        members.sort_unstable();
        members.dedup();
        if let PartitionLayout::Groups { among, .. } | PartitionLayout::Isolate { among, .. } =
            split
        {
            let among = self.index.node_set(among);
            members.retain(|node| among.contains(node) && !self.spares(*node));
        }
        Some(match split {
            PartitionLayout::Sides { sides } | PartitionLayout::Ring { sides } => {
                self.explicit_sides(sides)?
            }
            PartitionLayout::Partial { shape, among } => self.draw_shape(name, *shape, among)?,
            PartitionLayout::Groups { count, .. } => self.draw_groups(
                name,
                &members,
                usize::try_from(*count).unwrap_or(usize::MAX),
            ),
            PartitionLayout::Isolate { target, .. } => {
                let off = self.pick_targets(name, target, |this, node| this.nodes.is_up(node))?;
                let rest = members
                    .iter()
                    .copied()
                    .filter(|node| !off.contains(node))
                    .collect();
                // The isolated nodes are also cut off from each other.
                let mut sides: Vec<Vec<usize>> = off.into_iter().map(|node| vec![node]).collect();
                sides.push(rest);
                sides
            }
        })
    }

    pub(super) fn prepare_partition(
        &mut self,
        name: &str,
        networks: &[String],
        split: &PartitionLayout,
        one_way: bool,
    ) -> Option<PreparedFault> {
        let network_detail = self.network_detail(networks);
        let networks = self.index.networks(networks);
        let sides = self.draw_sides(name, &networks, split)?;
        let isolates = matches!(split, PartitionLayout::Isolate { .. });
        let shape = match split {
            PartitionLayout::Partial { shape, .. } => Some(*shape),
            PartitionLayout::Ring { .. } => Some(PartitionShape::Ring),
            _ => None,
        };
        let is_ring = shape == Some(PartitionShape::Ring);
        let one_way = !is_ring && (one_way || shape == Some(PartitionShape::Inbound));
        let mut prepared = PreparedFault::default();
        for network in networks {
            for (i, from) in sides.iter().enumerate() {
                for (j, to) in sides.iter().enumerate() {
                    // A one-way partition drops what the first side sends or, with `isolate`, what
                    // each isolated node sends.
                    let sends = if isolates {
                        i + 1 < sides.len()
                    } else {
                        i == 0
                    };
                    let are_neighbors = is_ring && [1, sides.len() - 1].contains(&i.abs_diff(j));
                    if i == j
                        || are_neighbors
                        || from.is_empty()
                        || to.is_empty()
                        || (one_way && !sends)
                    {
                        continue;
                    }
                    let fault = LinkFault {
                        network,
                        from: from.clone(),
                        to: to.clone(),
                        kind: LinkFaultKind::Down,
                    };
                    prepared.effects.push(fault.into());
                }
            }
        }
        if prepared.effects.is_empty() {
            return None;
        }
        let largest = (0..sides.len()).max_by_key(|i| (sides[*i].len(), *i))?;
        let cut_off = sides.iter().enumerate().filter(|(i, _)| *i != largest);
        prepared.cost.nodes = cut_off.flat_map(|(_, side)| side.iter().copied()).collect();
        prepared.targets = sides.iter().flatten().copied().collect();
        let names = |side: &Vec<usize>| -> Vec<&str> {
            side.iter()
                .map(|node| self.plan.nodes[*node].name.as_str())
                .collect()
        };
        let side_names: Vec<Vec<&str>> = sides.iter().map(names).collect();
        prepared.cost.lasts = true;
        prepared.details = vec![("sides", side_names.into()), ("one_way", one_way.into())];
        prepared.details.extend(network_detail);
        prepared
            .details
            .extend(is_ring.then(|| ("shape", "ring".into())));
        Some(prepared)
    }
}
