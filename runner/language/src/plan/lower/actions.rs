//! Lowering of declared actions, of their occurrences in triggers, and of the generator that draws them.

use std::collections::BTreeMap;

use super::fault::FaultWindow;
use super::{Lowerer, clip};
use crate::plan::fault::{
    ActionMethod, ActionSpec, ActionUse, FaultGenerator, FaultTarget, NodePick,
};
use crate::plan::model::EventRate;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::vocab::{ActionKind, FaultKind};

const ACTION: FaultKind = FaultKind::Action(ActionKind::Action);
const DEFAULT_RATE: EventRate = EventRate {
    count: 4,
    per_ns: 1_000_000_000,
};

impl Lowerer<'_> {
    pub(super) fn declare_action(&mut self, name: String, action: ActionSpec, span: Span) {
        if let Some((_, first)) = self.declared_actions.insert(name.clone(), (action, span)) {
            self.duplicate_name("action", &name, span, first);
        }
    }

    pub(super) fn action_specs(&self) -> BTreeMap<String, ActionSpec> {
        let all = self.declared_actions.iter();
        all.map(|(name, (action, _))| (name.clone(), action.clone()))
            .collect()
    }

    /// Lowers the `action` blocks of the scenario.
    pub(super) fn command_actions(&mut self, body: &ScenarioBlock) {
        for block in body.blocks("action") {
            if let Some((name, action)) = block.name.as_ref().zip(self.command_action(block)) {
                self.note_optional(block, &format!("action {}", name.value));
                self.declare_action(name.value.clone(), action, name.span);
            }
        }
    }

    fn command_action(&mut self, block: &ScenarioBlock) -> Option<ActionSpec> {
        let on = self.nodes_of(block, "on")?;
        let on = self.without_workload_node(on, block.span_of("on"))?;
        let guest = match block.spanned_text("guest") {
            Some(name) => Some(self.process(name.value, name.span, &on)?),
            None => None,
        };
        let command = self.command(block, guest.as_deref())?;
        Some(ActionSpec {
            on,
            is_rare: block.bool("rare"),
            method: ActionMethod::Command { guest, command },
        })
    }

    pub(in crate::plan) fn action_use(&mut self, block: &ScenarioBlock) -> Option<ActionUse> {
        let id = block.spanned_text("id")?;
        let mut target = self.target(block)?;
        let Some((action, declared)) = self.declared_actions.get(id.value).cloned() else {
            let known = Vec::from_iter(self.declared_actions.keys().cloned());
            self.report_undefined(
                "action",
                id.value,
                id.span,
                &Vec::from_iter(known.iter().map(|it| &**it)),
                None,
            );
            return None;
        };
        let possible = self.members(&action.on);
        if !self
            .members(&target.from)
            .iter()
            .any(|node| possible.contains(node))
        {
            let title = format!(
                "the action `{}` runs on none of the selected nodes",
                clip(id.value)
            );
            let diag =
                Diag::error(codes::EMPTY_SELECTOR, title).label(block.span, "matches no node");
            self.push(
                diag.label(declared, "declared here")
                    .help("select a node of its `on`"),
            );
            return None;
        }
        if target.pick == NodePick::All
            && !["target", "tag", "role"].iter().any(|key| block.has(key))
        {
            target.pick = NodePick::Any { count: 1 };
        }
        let choice = block.unsigned("choice").map(|choice| choice as u32);
        Some(ActionUse::Action {
            target,
            id: id.value.to_owned(),
            choice,
        })
    }

    /// Reports a generator that draws actions although there are none.
    pub(super) fn require_actions(&mut self, kinds: &[FaultKind], span: Span) {
        if kinds.contains(&ACTION) && self.declared_actions.is_empty() {
            let diag = Diag::error(codes::EMPTY_SELECTOR, "the scenario has no actions")
                .label(span, "draws actions");
            self.push(diag.help("declare an `action`, or add `maintenance=#true` to a workload"));
        }
    }

    /// The generator of the actions, unless one of `others` draws them.
    pub(super) fn action_generator(
        &mut self,
        faults: &ScenarioBlock,
        others: &[FaultGenerator],
        window: &FaultWindow,
    ) -> Option<FaultGenerator> {
        let declared = self.declared_actions.values().next()?.1;
        if !faults.bool("random-actions")
            || others
                .iter()
                .any(|generator| generator.kinds.contains(&ACTION))
        {
            return None;
        }
        let mut name = "actions".to_owned();
        while others.iter().any(|generator| generator.name == name) {
            name.push('\'');
        }
        self.origins
            .faults
            .insert(name.clone(), self.location(declared));
        let from = self.without_workload_node("all".to_owned(), declared)?;
        Some(FaultGenerator {
            name,
            rate: DEFAULT_RATE,
            kinds: vec![ACTION],
            target: FaultTarget {
                from,
                pick: NodePick::All,
            },
            start_ns: 0,
            until_ns: window.quiet_from_ns,
            duration: (0, 0).into(),
            is_open_ended: false,
            sizes: None,
        })
    }
}
