//! Checks of a search that was read from a checkpoint or received from another host.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use chaosrun_simulator::run::MAX_OVERTIME_NS;
use chaosrun_simulator::validation::{require, require_plausible};

use super::{InconclusiveBranches, PropertyViolations, RoundStats, Search};
use crate::explore::strategy::StrategySummary;
use crate::explore::tree::ROOT;

impl Search {
    /// Checks everything that planning and admitting branches relies on.
    pub(crate) fn validate(&self) -> io::Result<()> {
        let settings = &self.settings;
        require(
            (1..=65_536).contains(&settings.branches),
            "the size of a round is out of range",
        )?;
        require(settings.grid_ns > 0, "the interval of snapshots is zero")?;
        self.tree.validate(
            settings
                .end_ns
                .saturating_add(self.portfolio.max_extension_ns() + MAX_OVERTIME_NS),
        )?;
        let mut nodes = self
            .in_use()
            .into_iter()
            .chain(self.witnesses().map(|witness| witness.from));
        require(
            nodes.all(|node| node < self.tree.count()),
            "the search refers to an unknown snapshot",
        )?;
        for branch in self.planned.iter().chain(self.recent.branches()) {
            let extension_ns =
                u64::from(branch.tape.hints.dense) * self.portfolio.max_extension_ns();
            let times =
                self.tree.get(branch.from).at_ns..=settings.end_ns.saturating_add(extension_ns);
            require(
                times.contains(&branch.until_ns),
                "a branch ends before its start or after the run",
            )?;
        }
        require_plausible("branches", [self.branches])?;
        require_plausible("random draws", [self.draws.next])?;
        let strategies = self.strategy_stats().map(|(_, stats)| stats);
        validate_counts(
            self.all_rounds(),
            strategies,
            &self.found,
            &self.inconclusive,
        )?;
        // The combined search of islands plans no branches of its own.
        match self.islands {
            Some(progress) => progress.validate()?,
            None => {
                require(!self.planned.is_empty(), "the search has no planned branch")?;
                self.portfolio.sites.validate_timelines()?;
            }
        }
        self.portfolio.trials.validate()?;
        self.scheduler.validate()?;
        self.failures.validate()?;
        self.corpus.validate()?;
        self.recent.validate()?;
        self.portfolio.validate(settings.end_ns)
    }

    /// The times at which the search can have snapshots.
    pub(crate) fn time_span(&self) -> RangeInclusive<u64> {
        self.tree.get(ROOT).at_ns..=self.settings.end_ns
    }
}

/// Checks the statistics that a search and the report of an epoch have in common.
pub(super) fn validate_counts<'a>(
    rounds: impl Iterator<Item = &'a RoundStats>,
    strategies: impl Iterator<Item = &'a StrategySummary>,
    found: &BTreeMap<String, PropertyViolations>,
    gaps: &InconclusiveBranches,
) -> io::Result<()> {
    let rounds = rounds.flat_map(|it| {
        [
            it.new_cells,
            it.new_outcomes,
            it.new_edges,
            it.novel_branches,
            it.failed,
        ]
    });
    let strategies = strategies.flat_map(|it| [it.branches, it.new, it.failed]);
    let failed = found.values().map(|found| found.branches);
    let unchecked = gaps
        .undecided
        .values()
        .copied()
        .chain([gaps.unchecked, gaps.ends]);
    require_plausible(
        "results of branches",
        rounds.chain(strategies).chain(failed).chain(unchecked),
    )
}
