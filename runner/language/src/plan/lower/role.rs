//! Lowering of what faults refer to at run time: roles, the node that fired a trigger, and other faults.

use std::collections::{BTreeMap, BTreeSet};

use super::fault::triggers;
use super::{Lowerer, clip};
use crate::plan::ModelRule;
use crate::plan::fault::{FOLLOWER_SET, LEADER, LiveSet, RoleEvidence, RoleSpec, TriggerSignal};
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::{Span, Spanned};
use crate::scenario::vocab::FaultKind;

const TRIGGERED: &str = "triggered";

#[derive(Default)]
pub(super) struct LiveSelectors {
    /// Whether selectors may be live, which they may only in `faults`.
    pub are_allowed: bool,
    /// Whether a node fires the trigger whose faults are being lowered.
    pub has_firing_node: bool,
    pub roles: BTreeMap<String, RoleSpec>,
    pub sets: BTreeMap<String, LiveSet>,
    /// The names of faults that `follows` and `heal` use.
    references: Vec<Spanned<String>>,
}

impl Lowerer<'_> {
    pub(super) fn declare_roles(&mut self, body: &ScenarioBlock) {
        for block in body.blocks("role") {
            let Some(name) = &block.name else { continue };
            if self.roles.contains_key(&name.value) {
                let title = format!("nodes already have the fixed role `{}`", clip(&name.value));
                let diag =
                    Diag::error(codes::DUPLICATE_NAME, title).label(name.span, "second meaning");
                self.push(diag.help("rename one of the two"));
            } else if let Some(role) = self.role(block) {
                self.live.roles.insert(name.value.clone(), role);
            }
        }
    }

    fn role(&mut self, block: &ScenarioBlock) -> Option<RoleSpec> {
        let evidence = match block.text("value") {
            Some(name) => {
                self.reject_keys(block, &["console"], "can't be combined with `value`");
                let is = block.text("is")?.to_owned();
                RoleEvidence::Value {
                    name: name.to_owned(),
                    is,
                }
            }
            None => {
                self.reject_keys(block, &["is"], "needs `value`");
                match block.has("console") {
                    true => RoleEvidence::Console {
                        pattern: self.pattern(block, "console")?,
                    },
                    false => RoleEvidence::Traffic,
                }
            }
        };
        let on = self.nodes_of(block, "on")?;
        let on = self.without_workload_node(on, block.span_of("on"))?;
        Some(RoleSpec { on, evidence })
    }

    /// Looks up a role that moves. An undeclared `leader` is inferred from the traffic between the servers.
    pub(super) fn moving_role(&mut self, name: &str, span: Span) -> Option<RoleSpec> {
        if name == LEADER && !self.live.roles.contains_key(name) && !self.roles.contains_key(name) {
            let on = self.without_workload_node("all".to_owned(), span)?;
            let evidence = RoleEvidence::Traffic;
            self.live
                .roles
                .insert(name.to_owned(), RoleSpec { on, evidence });
        }
        self.live.roles.get(name).cloned()
    }

    /// Lowers the `role` of an `after` trigger, and returns it with its label for default fault names.
    pub(super) fn role_signal(&mut self, block: &ScenarioBlock) -> Option<(TriggerSignal, String)> {
        let role = block.spanned_text("role")?;
        self.reject_keys(
            block,
            &["event", "console", "fault"],
            "can't be combined with `role`",
        );
        if self.moving_role(role.value, role.span).is_none() {
            let known = Vec::from_iter(self.live.roles.keys().cloned());
            let known = Vec::from_iter(known.iter().map(String::as_str));
            self.report_undefined("moving role", role.value, role.span, &known, None);
        }
        let name = role.value.to_owned();
        Some((
            TriggerSignal::Role { name },
            format!("@after {}", clip(role.value)),
        ))
    }

    /// Returns the node set of a live selector, or `None` if `word` is another kind of selector.
    pub(super) fn live_set(&mut self, word: &Spanned<String>) -> Option<String> {
        let text = word.value.as_str();
        let role = text.strip_prefix("role:");
        let is_fixed = self.node_index.contains_key(text)
            || self.replicas.contains_key(text)
            || role.is_some_and(|name| self.roles.contains_key(name));
        if is_fixed || !self.live.are_allowed || !self.has(ModelRule::Tolerances) {
            return None;
        }
        let (candidates, live) = match role {
            Some(name) if text == FOLLOWER_SET && !self.live.roles.contains_key(name) => (
                self.moving_role(LEADER, word.span)?.on,
                LiveSet::Others(LEADER.to_owned()),
            ),
            Some(name) => (
                self.moving_role(name, word.span)?.on,
                LiveSet::Holder(name.to_owned()),
            ),
            None if text == TRIGGERED => {
                if !self.live.has_firing_node {
                    let diag = Diag::error(codes::CONFLICTING_KEYS, "no node fires this trigger")
                        .label(word.span, "selects no node");
                    self.push(diag.help("use `triggered` in the faults of `after` or `before`"));
                }
                (
                    self.without_workload_node("all".to_owned(), word.span)?,
                    LiveSet::Triggered,
                )
            }
            None => return None,
        };
        let members = match self.members(&candidates) {
            [] => Vec::from_iter(0..self.nodes.len()),
            members => members.to_vec(),
        };
        self.sets.insert(text.to_owned(), members);
        self.live.sets.insert(text.to_owned(), live);
        Some(text.to_owned())
    }

    /// Reports a live selector that is combined with others, or that stands where the nodes must be fixed.
    /// Returns whether it did.
    pub(super) fn reject_live_set(&mut self, set: &str, span: Span) -> bool {
        if !self.live.sets.contains_key(set) {
            return false;
        }
        let title = format!(
            "`{}` changes during a run, and can't be used here",
            clip(set)
        );
        let diag = Diag::error(codes::CONFLICTING_KEYS, title).label(span, "needs fixed nodes");
        self.push(diag.help("use it by itself, as a fault's target or a trigger's `on`"));
        true
    }

    /// Reads the name of another fault, which [`Self::check_fault_references`] looks up later.
    pub(in crate::plan) fn fault_reference(
        &mut self,
        block: &ScenarioBlock,
        key: &str,
    ) -> Option<String> {
        let name = block.spanned_text(key)?;
        self.live
            .references
            .push(Spanned::new(name.value.to_owned(), name.span));
        Some(name.value.to_owned())
    }

    /// Reads the names from the text, so that a fault with an error is not also reported as unknown.
    pub(super) fn check_fault_references(&mut self, faults: &ScenarioBlock) {
        let mut followed = BTreeMap::new();
        for (_, trigger) in triggers(faults) {
            let blocks = (FaultKind::ALL.iter()).flat_map(|kind| trigger.blocks(kind.name()));
            for name in blocks.filter_map(|fault| fault.text("name")) {
                followed.insert(name, trigger.spanned_text("follows"));
            }
        }
        let known = Vec::from_iter(followed.keys().copied());
        for name in std::mem::take(&mut self.live.references) {
            if !followed.contains_key(&*name.value) {
                self.report_undefined("named fault", &name.value, name.span, &known, None);
            }
        }
        self.reject_circular_steps(followed);
    }

    /// Reports faults that wait for themselves, given what each named fault follows.
    fn reject_circular_steps(&mut self, mut followed: BTreeMap<&str, Option<Spanned<&str>>>) {
        while let Some((first, mut next)) = followed.pop_first() {
            let mut chain = BTreeSet::from([first]);
            while let Some(name) = next {
                if !chain.insert(name.value) {
                    let title = format!("`{}` can never begin", clip(name.value));
                    let diag = Diag::error(codes::CONFLICTING_KEYS, title)
                        .label(name.span, "makes the fault wait for itself");
                    self.push(diag.help("start the steps with a trigger that has no `follows`"));
                }
                next = followed.remove(name.value).flatten();
            }
        }
    }
}
