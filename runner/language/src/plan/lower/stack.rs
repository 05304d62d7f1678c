//! Lowering of the keys that relate nodes to each other: host names, start order and upgrades.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::enums::choice;
use super::{Lowerer, clip};
use crate::plan::ModelRule;
use crate::plan::container::{ExtraHost, NodeDependency, StartCondition};
use crate::plan::model::{GuestSource, NodeSpec, ProcessSpec};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Spanned;

impl Lowerer<'_> {
    /// The valid host names under `key`, which may have at most `max_length` characters.
    pub(super) fn host_names(
        &mut self,
        block: &ScenarioBlock,
        key: &str,
        max_length: usize,
    ) -> Vec<String> {
        let (valid, invalid): (Vec<_>, Vec<_>) = block.texts(key).into_iter().partition(|name| {
            (1..=max_length).contains(&name.value.len())
                && name
                    .value
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        });
        for name in invalid {
            let diag = Diag::error(
                codes::BAD_VALUE,
                format!("`{}` is not a host name", clip(&name.value)),
            );
            let help = format!("use at most {max_length} letters, digits, `-`, `_` and `.`");
            self.push(diag.label(name.span, "invalid name").help(help));
        }
        valid.into_iter().map(|name| name.value).collect()
    }

    pub(super) fn extra_hosts(&mut self, node: &ScenarioBlock) -> Vec<ExtraHost> {
        let hosts = node.blocks("host").filter_map(|host| {
            Some(ExtraHost {
                name: self.host_names(host, "hostname", 253).pop()?,
                target: host.text("target")?.to_owned(),
            })
        });
        hosts.collect()
    }

    fn check_host_targets(&mut self, node: &ScenarioBlock) {
        for target in node
            .blocks("host")
            .filter_map(|host| host.spanned_text("target"))
        {
            if target.value.parse::<Ipv4Addr>().is_err()
                && !self.node_index.contains_key(target.value)
            {
                let title = format!(
                    "`{}` is neither an IPv4 address nor a node",
                    clip(target.value)
                );
                let diag =
                    Diag::error(codes::BAD_ADDRESS, title).label(target.span, "invalid target");
                self.push(diag.help("e.g. `host \"db.example\" \"10.1.0.2\"`"));
            }
        }
    }

    pub(super) fn sysctls(&mut self, node: &ScenarioBlock) -> BTreeMap<String, String> {
        let all = node.map("sysctl");
        for (name, _) in &all {
            let is_word = |part: &str| {
                !part.is_empty()
                    && part
                        .chars()
                        .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
            };
            if !name.value.split(['.', '/']).all(is_word) {
                let title = format!("`{}` is not a kernel parameter", clip(&name.value));
                let diag = Diag::error(codes::BAD_VALUE, title).label(name.span, "invalid name");
                self.push(diag.help("e.g. `sysctl net.core.somaxconn=1024`"));
            }
        }
        all.into_iter()
            .map(|(name, value)| (name.value, value))
            .collect()
    }

    /// Resolves the `depends-on` blocks, once all nodes are known.
    pub(super) fn dependencies(&mut self, nodes: &mut [NodeSpec]) {
        let mut spans = BTreeMap::new();
        for (index, block) in self.node_blocks.clone().iter().enumerate() {
            self.check_host_targets(block);
            for dependency in block.blocks("depends-on") {
                let Some(name) = dependency.spanned_text("node") else {
                    continue;
                };
                let one = self.node_index.get(name.value).map(|other| vec![*other]);
                let Some(others) = one.or_else(|| self.replicas.get(name.value).cloned()) else {
                    let known = Vec::from_iter(nodes.iter().map(|node| node.name.as_str()));
                    return self.report_undefined("node", name.value, name.span, &known, None);
                };
                for other in others {
                    spans.insert((other, index), name.span);
                    nodes[index].depends_on.push(NodeDependency {
                        node: self.nodes[other].name.clone(),
                        condition: choice(dependency, "condition")
                            .unwrap_or(StartCondition::Started),
                        delay_ns: dependency.amount("delay").unwrap_or(0),
                    });
                }
            }
        }
        // Start the nodes in topological order. The edges that remain are in or behind a cycle.
        let mut awaited = vec![0; nodes.len()];
        spans.keys().for_each(|(_, waiter)| awaited[*waiter] += 1);
        let mut free = Vec::from_iter((0..nodes.len()).filter(|node| awaited[*node] == 0));
        while let Some(node) = free.pop() {
            for ((_, waiter), _) in spans.extract_if((node, 0)..(node + 1, 0), |_, _| true) {
                awaited[waiter] -= 1;
                free.extend((awaited[waiter] == 0).then_some(waiter));
            }
        }
        if !spans.is_empty() {
            let diag = Diag::error(
                codes::MISSING_SOURCE,
                "nodes depend on each other in a cycle",
            );
            let spans = BTreeSet::from_iter(spans.into_values()).into_iter().take(8);
            let diag = spans.fold(diag, |diag, span| diag.label(span, "never satisfied"));
            self.push(diag.help("remove one of these dependencies"));
        }
    }

    /// Prepares the nodes of `set` to boot `guest` in place of their first guest.
    pub(in crate::plan) fn upgrade(&mut self, guest: Spanned<&str>, set: &str) -> Option<String> {
        self.used.insert(("guest", guest.value.to_owned()));
        let Some((new, _)) = self.guests.get(guest.value).cloned() else {
            let known = Vec::from_iter(self.guests.keys().cloned());
            let known = Vec::from_iter(known.iter().map(String::as_str));
            self.report_undefined("guest", guest.value, guest.span, &known, None);
            return None;
        };
        for index in self.members(set).to_vec() {
            let node = &self.nodes[index];
            if node
                .guests
                .first()
                .is_some_and(|first| first == guest.value)
            {
                continue;
            }
            let sources = || node.guests.iter().map(|name| &self.guests[name].0.program);
            let is_image = |it: &GuestSource| {
                self.has(ModelRule::Sidecars) && matches!(it, GuestSource::Image { .. })
            };
            let problem = if node.guests.is_empty() {
                Some("it has no guest to replace")
            } else if sources()
                .chain([&new.program])
                .any(|it| matches!(it, GuestSource::Initrd { .. }))
            {
                Some("an initrd has its own init")
            } else if new.program.is_root_filesystem()
                && sources()
                    .skip(1)
                    .any(|it| it.is_root_filesystem() && !(is_image(it) && is_image(&new.program)))
            {
                Some("another of its guests also has a root file system")
            } else if new.tests.is_some() != self.guests[&node.guests[0]].0.tests.is_some() {
                Some("only one of the two guests has test commands")
            } else {
                None
            };
            if let Some(problem) = problem {
                let title = format!(
                    "node `{}` can't restart with another guest: {problem}",
                    node.name
                );
                let diag =
                    Diag::error(codes::CONFLICTING_KEYS, title).label(guest.span, "this guest");
                self.push(diag.help("`guest` replaces the first guest of each target"));
                return None;
            }
            let block = &self.node_blocks[index];
            let guest_use = block.blocks("guest").next()?;
            let process = super::cluster::process_spec(guest.value, &new, block, guest_use);
            self.upgrades
                .insert((index, guest.value.to_owned()), process);
        }
        Some(guest.value.to_owned())
    }

    /// Adds the guests of `restart` faults and `preload` blocks to their nodes.
    pub(super) fn add_upgrades(&mut self, body: &ScenarioBlock, nodes: &mut [NodeSpec]) {
        for block in body.blocks("preload") {
            if let (Some(guest), Some(target)) = (block.spanned_text("guest"), self.target(block)) {
                self.upgrade(guest, &target.from);
            }
        }
        let upgrades: BTreeMap<_, ProcessSpec> = std::mem::take(&mut self.upgrades);
        upgrades
            .into_iter()
            .for_each(|((node, _), process)| nodes[node].upgrades.push(process));
    }
}
