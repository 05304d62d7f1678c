//! The count of what an exhaustive search has judged, and what it has left.

use std::collections::BTreeMap;

use chaosrun_outcome::outcome::summary::ExhaustiveSummary;

use super::MAX_SITES;
use crate::explore::search::Search;

impl Search {
    /// Returns `None` unless the scenario has `exhaustive` faults.
    pub fn exhaustive_summary(&self) -> Option<ExhaustiveSummary> {
        let mut summary = self
            .portfolio
            .is_exhaustive
            .then(ExhaustiveSummary::default)?;
        let mut done = BTreeMap::new();
        for (key, site) in &self.portfolio.sites.sites {
            let planned = self
                .planned
                .iter()
                .filter(|branch| branch.site == Some(*key))
                .count();
            let visit = &site.visit;
            let judged = u64::from(site.attempts).saturating_sub(planned as u64);
            let judged = judged.min(visit.probes);
            let crashes =
                judged.min(visit.probes - visit.context.map_or(0, |context| context.errors));
            summary.crash_states += crashes;
            summary.errors += judged - crashes;
            summary.left += visit.probes - judged;
            *done.entry(visit.event.call.site).or_insert(true) &= judged == visit.probes;
        }
        summary.sites = done.len() as u64;
        summary.sites_done = done.values().filter(|is_done| **is_done).count() as u64;
        Some(summary)
    }

    /// Whether an exhaustive search has run its own seeds, and judged every fault at their sites.
    pub fn is_exhausted(&self) -> bool {
        let has_own_seeds = self.islands.is_none() && !self.portfolio.own_seeds.is_empty();
        self.portfolio.is_exhaustive
            && self.branches > 0
            && !has_own_seeds
            && self.planned.iter().all(|branch| branch.is_extra)
            && self
                .exhaustive_summary()
                .is_some_and(|summary| summary.left == 0)
    }

    /// Whether there may be sites that it had no room for.
    pub fn has_too_many_sites(&self) -> bool {
        self.portfolio.sites.sites.len()
            >= MAX_SITES.min(chaosrun_simulator::run::call_sites::MAX_SITES)
    }
}
