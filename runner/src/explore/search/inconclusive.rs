//! Counts of the branches that were not fully checked, which keep a search from being reported as a
//! pass.

use std::collections::BTreeMap;

use chaosrun_simulator::executor::BranchSummary;
use serde::{Deserialize, Serialize};

use super::branch::Witness;

/// The maximum number of properties counted. Guests choose assertion names, so their number must be
/// bounded.
const MAX_PROPERTIES: usize = 20;

/// The branches that were not fully checked, and the properties that stayed inconclusive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InconclusiveBranches {
    /// The number of branches for which a plain run would have reported an error: see
    /// [`BranchSummary::unchecked_reason`].
    #[serde(rename = "unjudged")]
    pub unchecked: u64,
    /// The first such branch, and its error.
    pub first: Option<(Witness, String)>,
    /// The number of branches that reached the end of the run.
    pub ends: u64,
    /// For each property, the number of those branches in which it was inconclusive.
    pub undecided: BTreeMap<String, u64>,
}

impl InconclusiveBranches {
    /// Counts a branch. `witness` describes its timeline and is called only when needed.
    pub(super) fn record(&mut self, summary: &BranchSummary, witness: impl FnOnce() -> Witness) {
        if let Some(reason) = &summary.unchecked_reason {
            self.unchecked += 1;
            self.first
                .get_or_insert_with(|| (witness(), reason.clone()));
        }
        self.ends += u64::from(summary.complete);
        for property in &summary.undecided {
            self.count_undecided(property, 1);
        }
    }

    /// Adds the counts of another search. `relocate` converts its witness and is called only when needed.
    pub(super) fn merge(&mut self, other: Self, relocate: impl FnOnce(Witness) -> Witness) {
        let Self {
            unchecked,
            first,
            ends,
            undecided,
        } = other;
        self.unchecked += unchecked;
        self.ends += ends;
        if self.first.is_none() {
            self.first = first.map(|(witness, reason)| (relocate(witness), reason));
        }
        for (property, count) in undecided {
            self.count_undecided(&property, count);
        }
    }

    fn count_undecided(&mut self, property: &str, count: u64) {
        if self.undecided.len() < MAX_PROPERTIES || self.undecided.contains_key(property) {
            *self.undecided.entry(property.to_owned()).or_default() += count;
        }
    }
}
