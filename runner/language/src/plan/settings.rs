//! The values that a plan has of the settings that seeds draw.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Plan;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::settings::{alternatives, label};

/// One combination of the values of `setting` blocks. The plan's texts already contain them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrawnSettings {
    /// The values of the settings that have several, by name.
    pub drawn: BTreeMap<String, String>,
    /// Those of the settings that have only one.
    pub fixed: BTreeMap<String, String>,
}

impl DrawnSettings {
    pub(super) fn of(body: &ScenarioBlock) -> Self {
        let mut settings = Self::default();
        for (name, mut values) in alternatives(body) {
            let part = if values.len() > 1 {
                &mut settings.drawn
            } else {
                &mut settings.fixed
            };
            part.insert(name, values.swap_remove(0));
        }
        settings
    }

    /// Whether `other` has the same values for those of the drawn settings that it knows.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let theirs = |name| other.drawn.get(name).or(other.fixed.get(name));
        self.drawn
            .iter()
            .all(|(name, value)| theirs(name).is_none_or(|theirs| theirs == value))
    }
}

impl Plan {
    /// The name of the matrix variant, without the drawn settings.
    #[must_use]
    pub fn matrix_variant(&self) -> &str {
        match self
            .variant
            .strip_suffix(&label(self.settings.drawn.iter()))
        {
            Some(rest) if !self.settings.drawn.is_empty() => rest.strip_suffix(',').unwrap_or(rest),
            _ => &self.variant,
        }
    }

    /// Whether both plans are the same scenario, apart from the settings that they have drawn.
    pub fn shares_seeds_with(&self, other: &Self) -> bool {
        !self.settings.drawn.is_empty()
            && (&self.name, self.matrix_variant()) == (&other.name, other.matrix_variant())
    }
}
