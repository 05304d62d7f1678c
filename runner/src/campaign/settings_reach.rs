//! Decides `sometimes` and `reachable` over all combinations of a scenario's settings, which share its seeds.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use chaosrun_checkers::property::{CheckResult, ReachabilityTally};
use chaosrun_outcome::outcome::Verdict;

/// What the earlier combinations have reached, and what they have left open.
#[derive(Default)]
pub(super) struct SettingsReach(Mutex<(ReachabilityTally, BTreeMap<String, CheckResult>)>);

/// One combination's part in that.
#[derive(Clone, Copy)]
pub(super) struct SettingsShare<'a> {
    pub reach: &'a SettingsReach,
    /// The last combination decides what the others have left open.
    pub is_last: bool,
}

impl SettingsShare<'_> {
    /// Resolves the results of this combination's `runs`, whose own tally is `own`.
    pub fn resolve(self, own: &ReachabilityTally, runs: &mut [&mut Vec<CheckResult>]) {
        let (tally, open) = &mut *self.reach.0.lock().unwrap_or_else(PoisonError::into_inner);
        tally.merge(own);
        if self.is_last
            && let Some(first) = runs.first_mut()
        {
            // Only another combination's programs may have declared an assertion.
            first
                .iter()
                .for_each(|result| _ = open.remove(&result.identity()));
            first.extend(std::mem::take(open).into_values());
        }
        for results in runs {
            tally.resolve(results);
            let unreached = results
                .iter()
                .filter(|it| it.unreached && it.verdict != Verdict::Pass);
            open.extend(unreached.map(|result| (result.identity(), result.clone())));
        }
    }
}
