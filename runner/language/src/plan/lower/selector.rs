//! Node selectors: resolution of names, tags, roles and words such as `any` into named node sets.

use std::collections::{BTreeMap, BTreeSet};

use super::{Lowerer, clip};
use crate::plan::ModelRule;
use crate::plan::fault::{FaultTarget, NodePick};
use crate::plan::guest::GuestSpec;
use crate::plan::workload::SYSTEM_NODES;
use crate::scenario::block::{FieldValue, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};

/// A set name that is longer than this is replaced by its hash.
const MAX_SET_NAME: usize = 120;

/// The word after `maelstrom-client` in a guest's command.
pub(super) fn maelstrom_workload(guest: &GuestSpec) -> Option<&str> {
    let arguments = guest.command.iter().chain(&guest.args);
    let mut words = arguments.flat_map(|word| word.split_whitespace());
    words.find(|word| *word == "maelstrom-client")?;
    Some(words.next().unwrap_or_default())
}

impl Lowerer<'_> {
    /// Returns every node set with the names of its members.
    pub(super) fn named_sets(&self) -> BTreeMap<String, Vec<String>> {
        self.sets
            .iter()
            .map(|(name, members)| {
                (
                    name.clone(),
                    members
                        .iter()
                        .map(|i| self.nodes[*i].name.clone())
                        .collect(),
                )
            })
            .collect()
    }

    /// The node indices of a set.
    pub(super) fn members(&self, set: &str) -> &[usize] {
        self.sets.get(set).map_or(&[], Vec::as_slice)
    }

    /// Registers a node set unless it exists already, and returns its name.
    pub(super) fn intern_set(
        &mut self,
        label: String,
        members: impl FnOnce() -> Vec<usize>,
    ) -> String {
        let name = if label.len() > MAX_SET_NAME {
            format!("set:{}", &blake3::hash(label.as_bytes()).to_hex()[..16])
        } else {
            label
        };
        if !self.sets.contains_key(&name) {
            let members = members();
            self.sets.insert(name.clone(), members);
        }
        name
    }

    /// Resolves the selectors under `key` to a fixed node set. Random selectors are an error.
    pub(in crate::plan) fn nodes_of(&mut self, block: &ScenarioBlock, key: &str) -> Option<String> {
        let words = block.texts(key);
        let (set, pick) = self.resolve_selectors(&words, block.span_of(key))?;
        if pick.is_some() {
            self.push(
                Diag::error(
                    codes::NOT_ONE_OF,
                    format!("`{key}` can't select random nodes"),
                )
                .label(block.span_of(key), "needs fixed nodes")
                .help("write names, `tag:NAME`, `role:NAME` or `all`"),
            );
            return None;
        }
        Some(set)
    }

    /// Resolves a target that is given by a single key, such as `from`, `to` or `isolate`.
    pub(super) fn target_of(&mut self, block: &ScenarioBlock, key: &str) -> Option<FaultTarget> {
        let words = block.texts(key);
        let span = block.span_of(key);
        let (mut from, pick) = self.resolve_selectors(&words, span)?;
        if key == "target" || pick.is_some() && from == "all" {
            from = self.without_workload_node(from, span)?;
        }
        let pick = pick.unwrap_or(NodePick::All);
        if !self.check_pick_size(&from, pick, span) {
            return None;
        }
        Some(FaultTarget { from, pick })
    }

    /// Resolves a fault's target from its `target`, `tag`, `role`, `any`, `minority` and `majority`
    /// keys.
    pub(in crate::plan) fn target(&mut self, block: &ScenarioBlock) -> Option<FaultTarget> {
        let span = if block.has("target") {
            block.span_of("target")
        } else {
            block.span
        };
        let (mut from, mut pick) = self.resolve_selectors(&block.texts("target"), span)?;
        for (key, prefix) in [("tag", "tag:"), ("role", "role:")] {
            if !block.has(key) {
                continue;
            }
            let words: Vec<Spanned<String>> = block
                .texts(key)
                .into_iter()
                .map(|w| Spanned::new(format!("{prefix}{}", w.value), w.span))
                .collect();
            let (narrowed, _) = self.resolve_selectors(&words, block.span_of(key))?;
            if from != "all"
                && (self.reject_live_set(&from, span)
                    || self.reject_live_set(&narrowed, block.span_of(key)))
            {
                return None;
            }
            from = self.intersect(&from, &narrowed);
        }
        for (key, found) in [
            (
                "any",
                block.unsigned("any").map(|count| NodePick::Any { count }),
            ),
            (
                "minority",
                block.bool("minority").then_some(NodePick::Minority),
            ),
            (
                "majority",
                block.bool("majority").then_some(NodePick::Majority),
            ),
        ] {
            let Some(found) = found else { continue };
            if pick.replace(found).is_some_and(|p| p != found) {
                self.push(
                    Diag::error(
                        codes::CONFLICTING_KEYS,
                        "the fault specifies its number of nodes twice",
                    )
                    .label(block.span_of(key), "conflicts with another selector")
                    .help("use only one of `any`, `minority` and `majority`"),
                );
                return None;
            }
        }
        if self.members(&from).is_empty() {
            self.report_empty_selector(span, &from);
            return None;
        }
        let from = self.without_workload_node(from, span)?;
        let pick = pick.unwrap_or(NodePick::All);
        let span = ["any", "minority", "majority"]
            .into_iter()
            .find(|k| block.has(k))
            .map_or(span, |k| block.span_of(k));
        if !self.check_pick_size(&from, pick, span) {
            return None;
        }
        Some(FaultTarget { from, pick })
    }

    /// Narrows `all` to the system under test, and rejects a set that names the workload's node.
    pub(super) fn without_workload_node(&mut self, set: String, span: Span) -> Option<String> {
        let Some(system) = self.sets.get(SYSTEM_NODES) else {
            return Some(
                match set == "all" && self.has(ModelRule::SparedMaelstromClients) {
                    true => self.without_maelstrom_clients(set),
                    false => set,
                },
            );
        };
        if set == "all" {
            return Some(SYSTEM_NODES.to_owned());
        }
        // The workload's node comes last.
        if self.members(&set).contains(&system.len()) {
            let diag = Diag::error(
                codes::CONFLICTING_KEYS,
                "this fault can't target the workload's node",
            )
            .label(span, "includes `workload`");
            self.push(diag.help("target the servers, or cut the workload off with a `partition`"));
            return None;
        }
        Some(set)
    }

    /// Narrows a set to the nodes without test commands, if it has any.
    pub(super) fn without_test_nodes(&mut self, set: String) -> String {
        let members = self.members_without(&set, |guest| guest.tests.is_some());
        match members.is_empty() {
            true => set,
            false => self.intern_set(format!("{set} without tests"), || members),
        }
    }

    /// Like a workload, Maelstrom's clients would reuse their values after a restart, and its services
    /// would lose their data.
    fn without_maelstrom_clients(&mut self, set: String) -> String {
        let members = self.members_without(&set, |guest| maelstrom_workload(guest).is_some());
        match members.is_empty() || members.len() == self.members(&set).len() {
            true => set,
            false => self.intern_set(format!("{set} but Maelstrom's clients"), || members),
        }
    }

    /// The nodes of a set that run no guest for which `is_spared` holds.
    fn members_without(&self, set: &str, is_spared: impl Fn(&GuestSpec) -> bool) -> Vec<usize> {
        let mut members = self.members(set).to_vec();
        members.retain(|node| {
            let mut guests = self.nodes[*node]
                .guests
                .iter()
                .filter_map(|name| self.guests.get(name));
            !guests.any(|(guest, _)| is_spared(guest))
        });
        members
    }

    fn intersect(&mut self, a: &str, b: &str) -> String {
        if a == "all" {
            return b.to_owned();
        }
        let wanted: BTreeSet<usize> = self.members(b).iter().copied().collect();
        let members: Vec<usize> = self
            .members(a)
            .iter()
            .copied()
            .filter(|i| wanted.contains(i))
            .collect();
        self.intern_set(format!("{a}&{b}"), || members)
    }

    fn report_empty_selector(&mut self, span: Span, set: &str) {
        // A scenario without nodes has been reported already.
        if !self.nodes.is_empty() {
            self.push(
                Diag::error(
                    codes::EMPTY_SELECTOR,
                    format!("the selector `{}` matches no node", clip(set)),
                )
                .label(span, "matches no node")
                .help("a node must match `target`, `tag` and `role` together"),
            );
        }
    }

    /// Checks that a set is large enough for `pick`, and reports an error otherwise.
    fn check_pick_size(&mut self, set: &str, pick: NodePick, span: Span) -> bool {
        let have = self.members(set).len() as u64;
        let (need, what) = match pick {
            NodePick::All => return true,
            NodePick::Any { count } => (count, format!("{count} nodes")),
            NodePick::Minority => (3, "a minority".to_owned()),
            NodePick::Majority => (1, "a majority".to_owned()),
        };
        if have >= need {
            return true;
        }
        if !self.nodes.is_empty() {
            let help = match pick {
                NodePick::Minority => {
                    "a minority is at least one node and fewer than half, so it needs three \
                     or more nodes"
                        .to_owned()
                }
                _ => format!("choose at most {have}"),
            };
            self.push(
                Diag::error(
                    codes::TOO_FEW_NODES,
                    format!("can't choose {what} from `{}`, which has {have}", clip(set)),
                )
                .label(span, "not enough nodes")
                .help(help),
            );
        }
        false
    }

    /// Resolves selectors to a node set, and to a random pick from it if they ask for one.
    fn resolve_selectors(
        &mut self,
        words: &[Spanned<String>],
        span: Span,
    ) -> Option<(String, Option<NodePick>)> {
        // Fast path for the most common case, a single node name.
        if let [one] = words
            && let Some(&index) = self.node_index.get(&one.value)
        {
            return Some((self.intern_set(one.value.clone(), || vec![index]), None));
        }
        let mut pick = None;
        let mut members: BTreeSet<usize> = BTreeSet::new();
        let mut labels: Vec<String> = Vec::new();
        let mut good = true;
        let mut live = None;
        for word in words {
            match word.value.as_str() {
                "all" => {}
                "any" => pick = Some(NodePick::Any { count: 1 }),
                "minority" => pick = Some(NodePick::Minority),
                "majority" => pick = Some(NodePick::Majority),
                _ if let Some(set) = self.live_set(word) => {
                    labels.push(set.clone());
                    live = Some(set);
                }
                _ => {
                    match self.resolve_selector(word) {
                        Some(found) => members.extend(found),
                        None => good = false,
                    }
                    labels.push(word.value.clone());
                }
            }
        }
        if !good {
            return None;
        }
        if let Some(set) = live {
            if labels.len() > 1 && self.reject_live_set(&set, span) {
                return None;
            }
            return Some((set, pick));
        }
        if labels.is_empty() {
            return Some(("all".into(), pick));
        }
        labels.sort();
        labels.dedup();
        if members.is_empty() {
            self.report_empty_selector(span, &labels.join("+"));
            return None;
        }
        Some((
            self.intern_set(labels.join("+"), || members.into_iter().collect()),
            pick,
        ))
    }

    /// Resolves one selector to node indices. Reports an error and returns `None` if it is
    /// undefined.
    fn resolve_selector(&mut self, word: &Spanned<String>) -> Option<Vec<usize>> {
        let text = word.value.as_str();
        if let Some(&index) = self.node_index.get(text) {
            return Some(vec![index]);
        }
        if let Some(nodes) = self.replicas.get(text) {
            return Some(nodes.clone());
        }
        for (prefix, what) in [("tag:", "tag"), ("role:", "role")] {
            let Some(name) = text.strip_prefix(prefix) else {
                continue;
            };
            let map = if what == "tag" {
                &self.tags
            } else {
                &self.roles
            };
            if let Some(nodes) = map.get(name) {
                return Some(nodes.clone());
            }
            let known: Vec<String> = map.keys().cloned().collect();
            let known: Vec<&str> = known.iter().map(String::as_str).collect();
            let defined = self
                .nodes
                .iter()
                .find(|n| !(if what == "tag" { &n.tags } else { &n.roles }).is_empty())
                .map(|n| n.span);
            self.report_undefined(what, name, word.span, &known, defined);
            return None;
        }
        let tagged = self
            .tags
            .contains_key(text)
            .then(|| format!("`{text}` is a tag: write `tag:{text}`"));
        let role = self
            .roles
            .contains_key(text)
            .then(|| format!("`{text}` is a role: write `role:{text}`"));
        if let Some(help) = tagged.or(role) {
            self.push(
                Diag::error(
                    codes::UNDEFINED_NAME,
                    format!("unknown node `{}`", clip(text)),
                )
                .label(word.span, "not a node")
                .help(help),
            );
            return None;
        }
        if self.nodes.is_empty() {
            return None;
        }
        self.report_undefined_node(text, word.span);
        None
    }

    pub(super) fn report_undefined_node(&mut self, name: &str, span: Span) {
        let known = Vec::from_iter(self.nodes.iter().take(200).map(|node| node.name.clone()));
        let known = Vec::from_iter(known.iter().map(String::as_str));
        let defined = self.nodes.first().map(|node| node.span);
        self.report_undefined("node", name, span, &known, defined);
    }

    /// Reads a node count, where `minority` means the largest number below half of all nodes.
    pub(super) fn count(&self, block: &ScenarioBlock, key: &str) -> Option<u64> {
        match block.field(key).map(|f| &f.value.value) {
            Some(FieldValue::Count(Some(n))) => Some(*n),
            Some(FieldValue::Count(None)) => {
                let nodes = self
                    .sets
                    .get(SYSTEM_NODES)
                    .map_or(self.nodes.len(), Vec::len);
                Some((nodes as u64).saturating_sub(1) / 2)
            }
            _ => None,
        }
    }
}

impl Lowerer<'_> {
    /// Resolves selectors to a fixed node set. Random selectors are an error.
    pub(super) fn fixed_set(&mut self, words: &[Spanned<String>], span: Span) -> Option<String> {
        let (set, pick) = self.resolve_selectors(words, span)?;
        if pick.is_some() {
            self.push(
                Diag::error(codes::NOT_ONE_OF, "random nodes can't be selected here")
                    .label(span, "needs fixed nodes")
                    .help("write names, `tag:NAME`, `role:NAME` or `all`"),
            );
            return None;
        }
        Some(set)
    }
}

#[cfg(test)]
mod tests {

    use crate::plan::sample_plan;

    #[test]
    fn the_name_of_replicas_selects_all_of_them_unless_a_node_has_it() {
        let selected = |nodes: &str| {
            let text = format!(
                r#"scenario "cast" schema=1 {{
                    {nodes}
                    faults {{ at "1s" {{ kill "n" }} }}
                }}"#
            );
            sample_plan(&text).node_sets["n"].clone()
        };
        assert_eq!(selected(r#"node "n" replicas=2; node "m""#), ["n1", "n2"]);
        assert_eq!(selected(r#"node "n" replicas=2; node "n""#), ["n"]);
    }
}
