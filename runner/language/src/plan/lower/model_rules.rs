//! Errors for features that a scenario's machine model lacks.

use super::Lowerer;
use crate::plan::ModelRule;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;

impl Lowerer<'_> {
    /// Whether the scenario's machine model has a rule.
    pub(in crate::plan) const fn has(&self, rule: ModelRule) -> bool {
        rule.applies_to(self.model)
    }

    /// Reports `feature` and returns `false` if the machine model lacks its rule.
    pub(in crate::plan) fn require(&mut self, rule: ModelRule, feature: &str, span: Span) -> bool {
        if self.has(rule) {
            return true;
        }
        let needed = rule.since();
        let model = self.model;
        let diag = Diag::error(
            codes::CONFLICTING_KEYS,
            format!("`{feature}` needs machine model {needed}"),
        )
        .label(span, format!("not in model {model}"))
        .help(format!("remove `model {model}`"));
        self.push(diag);
        false
    }

    /// Reports each of `keys` that the block has, if the machine model lacks their rule.
    pub(in crate::plan) fn require_for_keys(
        &mut self,
        rule: ModelRule,
        block: &ScenarioBlock,
        keys: &[&str],
    ) {
        for key in keys.iter().filter(|key| block.has(key)) {
            self.require(rule, key, block.span_of(key));
        }
    }
}
