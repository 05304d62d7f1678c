//! Resolution of fault targets: networks, frame filters, partition sides, disks and processes. The
//! fault families in `plan::fault` call these helpers.

use chaosrun_chance::Chance;
use std::collections::BTreeMap;

use super::enums::choice;
use super::{Lowerer, clip};
use crate::plan::fault::{DiskOpFilter, FrameFilter, NodePick, PartitionLayout, PartitionShape};
use crate::plan::workload::SYSTEM_NODES;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};
use crate::scenario::suggest::{did_you_mean, one_of};

impl Lowerer<'_> {
    /// Checks that at least one node of `set` runs the guest `name`.
    pub(in crate::plan) fn process(&mut self, name: &str, span: Span, set: &str) -> Option<String> {
        let runs = self
            .members(set)
            .iter()
            .any(|i| self.nodes[*i].guests.iter().any(|g| g == name));
        if runs {
            return Some(name.to_owned());
        }
        let known: Vec<String> = self.guests.keys().cloned().collect();
        if let Some((_, defined)) = self.guests.get(name) {
            let defined = *defined;
            self.push(
                Diag::error(
                    codes::EMPTY_SELECTOR,
                    format!("none of the selected nodes runs the guest `{}`", clip(name)),
                )
                .label(span, "matches no process")
                .label(defined, "guest defined here")
                .help("select nodes that run this guest"),
            );
        } else {
            let known: Vec<&str> = known.iter().map(String::as_str).collect();
            let defined = self.guests.values().map(|(_, s)| *s).min();
            self.report_undefined("guest", name, span, &known, defined);
        }
        None
    }

    /// Reads the `command` key, and queues its placeholders for checking on the nodes of `guest`,
    /// or on all nodes.
    pub(in crate::plan) fn command(
        &mut self,
        block: &ScenarioBlock,
        guest: Option<&str>,
    ) -> Option<Vec<String>> {
        let since = self.pending_texts.len();
        self.defer_texts(block, &["command"], &[]);
        if let Some(guest) = guest {
            self.set_pending_guest(since, guest);
        }
        let words = block.texts("command").into_iter().map(|word| word.value);
        let words: Vec<String> = words.collect();
        (!words.is_empty()).then_some(words)
    }

    /// Resolves the `network` key, which defaults to all networks.
    pub(in crate::plan) fn affected_networks(
        &mut self,
        block: &ScenarioBlock,
    ) -> Option<Vec<String>> {
        let Some(name) = block.spanned_text("network") else {
            if self.networks.is_empty() {
                self.push(
                    Diag::error(codes::EMPTY_SELECTOR, "the scenario has no networks")
                        .label(block.span, "this fault needs a network")
                        .help("define one with `network \"lan\"`, and add it to the nodes"),
                );
                return None;
            }
            return Some(self.networks.keys().cloned().collect());
        };
        if self.networks.contains_key(name.value) {
            return Some(vec![name.value.to_owned()]);
        }
        // `partition "n1"` is a common mistake.
        if self.node_index.contains_key(name.value) {
            self.push(
                Diag::error(
                    codes::UNDEFINED_NAME,
                    format!("`{}` is a node, not a network", clip(name.value)),
                )
                .label(name.span, "expected a network")
                .help(format!(
                    "the first argument is the network; select nodes with a key, e.g. \
                     `partition isolate=\"{0}\"` or `latency from=\"{0}\"`",
                    clip(name.value)
                )),
            );
            return None;
        }
        self.undefined_network(name.value, name.span);
        None
    }

    pub(in crate::plan) fn frames(&mut self, block: &ScenarioBlock) -> Option<FrameFilter> {
        let networks = self.affected_networks(block)?;
        let (from, to) = (self.target_of(block, "from")?, self.target_of(block, "to")?);
        if let [network] = networks.as_slice() {
            for (key, set) in [("from", &from.from), ("to", &to.from)] {
                self.check_connected(set, network, block.span_of(key))?;
            }
        }
        Some(FrameFilter { networks, from, to })
    }

    /// Reads how a partition divides the nodes.
    pub(in crate::plan) fn split(&mut self, block: &ScenarioBlock) -> Option<PartitionLayout> {
        let written: Vec<&str> = ["side", "groups", "isolate", "shape"]
            .into_iter()
            .filter(|k| block.has(k))
            .collect();
        // A workload reaches both sides by default, so that it can observe a stale server.
        let among = match block.has("among") || self.members(SYSTEM_NODES).len() < 2 {
            true => self.fixed_set(&block.texts("among"), block.span_of("among"))?,
            false => SYSTEM_NODES.to_owned(),
        };
        if self.reject_live_set(&among, block.span_of("among")) {
            return None;
        }
        match written.as_slice() {
            ["shape"] => self.partial(block, among),
            ["side", "shape"] if block.text("shape") == Some("ring") && !block.has("among") => {
                self.ring(block)
            }
            ["side"] if block.has("among") => {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        "a partition can't have both `side` and `among`",
                    )
                    .label(block.span_of("among"), "this key")
                    .label(block.span_of("side"), "conflicts with this key")
                    .help("remove `among`; nodes that are on no side already reach every side"),
                );
                None
            }
            ["side"] => Some(PartitionLayout::Sides {
                sides: self.sides(block)?,
            }),
            ["groups"] => {
                let count = block.unsigned("groups")?;
                let nodes = self.members(&among).len();
                if count > nodes as u64 {
                    self.push(
                        Diag::error(
                            codes::TOO_FEW_NODES,
                            format!("can't split {nodes} nodes into {count} groups"),
                        )
                        .label(block.span_of("groups"), "too many groups")
                        .help("each group needs at least one node"),
                    );
                    return None;
                }
                Some(PartitionLayout::Groups { count, among })
            }
            ["isolate"] => self.isolation(block, among),
            [one, other, ..] => {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        format!("a partition can't have both `{one}` and `{other}`"),
                    )
                    .label(block.span_of(other), "this key")
                    .label(block.span_of(one), "conflicts with this key")
                    .help("remove one of them"),
                );
                None
            }
            _ => {
                self.push(
                    Diag::error(
                        codes::MISSING_KEY,
                        "the partition does not specify which nodes to separate",
                    )
                    .label(block.span, "missing `side`, `groups` or `isolate`")
                    .help(
                        "e.g. `partition \"lan\" { side \"n1\"; side \"n2\" \"n3\" }` or \
                             `partition isolate=\"any\"`",
                    ),
                );
                None
            }
        }
    }

    fn isolation(&mut self, block: &ScenarioBlock, mut among: String) -> Option<PartitionLayout> {
        let target = self.target_of(block, "isolate")?;
        if among == SYSTEM_NODES {
            // The workload takes part if it is isolated itself, or is all that remains for the other side.
            let isolated = self.members(&target.from);
            let system = self.members(SYSTEM_NODES);
            let is_fixed = !self.live.sets.contains_key(&target.from);
            if isolated.last() > system.last()
                || is_fixed && target.pick == NodePick::All && isolated == system
            {
                "all".clone_into(&mut among);
            }
        }
        Some(PartitionLayout::Isolate { target, among })
    }

    fn ring(&mut self, block: &ScenarioBlock) -> Option<PartitionLayout> {
        let sides = self.sides(block)?;
        if !self.check_shape(block, PartitionShape::Ring, sides.len()) {
            return None;
        }
        Some(PartitionLayout::Ring { sides })
    }

    fn partial(&mut self, block: &ScenarioBlock, among: String) -> Option<PartitionLayout> {
        let shape = choice(block, "shape")?;
        if !self.check_shape(block, shape, self.members(&among).len()) {
            return None;
        }
        Some(PartitionLayout::Partial { shape, among })
    }

    fn check_shape(&mut self, block: &ScenarioBlock, shape: PartitionShape, nodes: usize) -> bool {
        let least = shape.least_nodes();
        if nodes >= least {
            return true;
        }
        let diag = Diag::error(
            codes::TOO_FEW_NODES,
            format!("this shape needs {least} nodes, not {nodes}"),
        )
        .label(block.span_of("shape"), "too few nodes");
        self.push(diag.help("add nodes, or use `shape=\"link\"`"));
        false
    }

    fn sides(&mut self, block: &ScenarioBlock) -> Option<Vec<String>> {
        let blocks: Vec<_> = block.blocks("side").cloned().collect();
        let mut seen: BTreeMap<usize, Span> = BTreeMap::new();
        let mut sides = Vec::new();
        for side in &blocks {
            let span = side.span_of("node");
            let words: Vec<Spanned<String>> = side.texts("node");
            let set = self.fixed_set(&words, span)?;
            let mut members = self.members(&set).to_vec();
            // The run takes the nodes of a live side out of the others.
            members.retain(|_| !self.live.sets.contains_key(&set));
            for member in members {
                if let Some(first) = seen.insert(member, span) {
                    let name = self.nodes[member].name.clone();
                    self.push(
                        Diag::error(
                            codes::OVERLAPPING_SIDES,
                            format!("node `{name}` is on two sides of the partition"),
                        )
                        .label(span, "on this side")
                        .label(first, "and on this one")
                        .help("remove the node from one of the sides"),
                    );
                    return None;
                }
            }
            sides.push(set);
        }
        if sides.len() < 2 {
            self.push(
                Diag::error(codes::MISSING_KEY, "a partition needs at least two sides")
                    .label(block.span, "only one side")
                    .help("add another side, e.g. `side \"n2\" \"n3\"`"),
            );
            return None;
        }
        Some(sides)
    }

    pub(in crate::plan) fn disk_ops(&mut self, block: &ScenarioBlock) -> Option<DiskOpFilter> {
        let target = self.target(block)?;
        let disk = block.spanned_text("disk");
        let has = |i: &usize| match disk {
            Some(name) => self.nodes[*i].disks.iter().any(|d| d == name.value),
            None => !self.nodes[*i].disks.is_empty(),
        };
        if !self.members(&target.from).iter().any(has) {
            let known: Vec<String> = self
                .nodes
                .iter()
                .flat_map(|n| n.disks.iter().cloned())
                .collect::<std::collections::BTreeSet<_>>()
                .into_iter()
                .collect();
            let known = || known.iter().map(String::as_str);
            let (what, span) = match disk {
                Some(name) => (
                    format!(
                        "none of the selected nodes has a disk named `{}`",
                        clip(name.value)
                    ),
                    name.span,
                ),
                None => (
                    "none of the selected nodes has a disk".to_owned(),
                    block.span,
                ),
            };
            let node = self
                .members(&target.from)
                .first()
                .map(|i| self.nodes[*i].span);
            let help = match disk.and_then(|d| did_you_mean(d.value, known())) {
                Some(help) => help,
                None if known().next().is_some() => format!("expected {}", one_of(known())),
                None => "add a disk to the node, e.g. `disk \"data\" size=\"16MiB\"`".into(),
            };
            self.push(
                Diag::error(codes::NO_SUCH_DISK, what)
                    .label(span, "matches no disk")
                    .label_opt(node, "a selected node")
                    .help(help),
            );
            return None;
        }
        Some(DiskOpFilter {
            target,
            disk: disk.map(|d| d.value.to_owned()),
            chance: block.ratio("chance").unwrap_or(Chance::ALWAYS),
            times: block.unsigned("times"),
            offset_bytes: block.amount("offset").unwrap_or(0),
            length_bytes: block.amount("length"),
        })
    }
}
