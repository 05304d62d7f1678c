//! What branches left open, which must not pass for having held.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BranchSummary, Witness};

/// The most properties that are counted. Guests name their assertions themselves.
const MAX_PROPERTIES: usize = 20;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InconclusiveBranches {
    /// In how many branches a run would have reported an error: see [`BranchSummary::unjudged`].
    pub unjudged: u64,
    /// The first of them, and its error.
    pub first: Option<(Witness, String)>,
    /// How many branches came to the end of their runs.
    pub ends: u64,
    /// In how many of those a property could not be decided, by its name.
    pub undecided: BTreeMap<String, u64>,
}

impl InconclusiveBranches {
    /// Counts a branch, to which `witness` tells the way.
    pub(super) fn record(&mut self, summary: &BranchSummary, witness: impl FnOnce() -> Witness) {
        if let Some(why) = &summary.unjudged {
            self.unjudged += 1;
            self.first.get_or_insert_with(|| (witness(), why.clone()));
        }
        self.ends += u64::from(summary.complete);
        for property in &summary.undecided {
            if self.undecided.len() < MAX_PROPERTIES || self.undecided.contains_key(property) {
                *self.undecided.entry(property.clone()).or_default() += 1;
            }
        }
    }
}
