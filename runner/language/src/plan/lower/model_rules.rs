//! The machine model of a scenario: its rules, and the check of the vocabulary's `since` column.

use super::Lowerer;
use crate::plan::ModelRule;
use crate::scenario::block::{BlockField, FieldValue, ScenarioBlock};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::vocab::KeyDef;

/// Whether a field only spells out its key's default.
fn is_default(field: &BlockField) -> bool {
    match &field.value.value {
        FieldValue::Bool(flag) => field.key.default.parse() == Ok(*flag),
        FieldValue::Text(text) => field.key.default == text,
        _ => false,
    }
}

impl Lowerer<'_> {
    /// Whether the scenario's machine model has a rule.
    pub(in crate::plan) const fn has(&self, rule: ModelRule) -> bool {
        rule.applies_to(self.model)
    }

    /// Reports each key and value that needs a later machine model. Nodes are checked together with their
    /// templates, so a template that no node uses may have such keys.
    pub(super) fn check_model(&mut self, body: &ScenarioBlock) {
        let nodes = self.node_blocks.clone();
        let others = (body.fields.iter()).filter(|it| !["node", "template"].contains(&it.key.name));
        for field in others.chain(nodes.iter().flat_map(|node| &node.fields)) {
            self.check_field(field);
        }
    }

    fn check_field(&mut self, field: &BlockField) {
        let key = field.key;
        if key.since > self.model && !is_default(field) {
            return self.refuse(key.name, key.since, field.key_span);
        }
        match &field.value.value {
            FieldValue::Block(inner) => inner.fields.iter().for_each(|it| self.check_field(it)),
            FieldValue::Text(text) => self.check_value(key, text, field.value.span),
            FieldValue::Texts(list) => list
                .iter()
                .for_each(|it| self.check_value(key, &it.value, it.span)),
            FieldValue::Map(pairs) => pairs
                .iter()
                .for_each(|(it, _)| self.check_value(key, &it.value, it.span)),
            _ => {}
        }
    }

    /// Reports a value of `key` that needs a later machine model.
    pub(super) fn check_value(&mut self, key: &KeyDef, value: &str, span: Span) {
        for &(name, since) in key.values_since {
            if name == value.trim() && since > self.model {
                self.refuse(name, since, span);
            }
        }
    }

    fn refuse(&mut self, name: &str, since: u32, span: Span) {
        let model = self.model;
        let diag = Diag::error(
            codes::CONFLICTING_KEYS,
            format!("`{name}` needs machine model {since}"),
        )
        .label(span, format!("not in model {model}"))
        .help(format!("remove `model {model}`"));
        self.push(diag);
    }
}
