//! The stage that runs dense timelines from the root.

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_vmm::tape::Stream;

use super::probes::PROBE_NS;
use super::{SearchStage, StagePlan};
use crate::explore::search::settings::{QUIET_ODDS, round_up};
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::strategy::Strategy;
use crate::explore::tree::ROOT;

const SECOND_NS: u64 = 1_000_000_000;
/// The most time that a timeline with bursts adds to the scenario's faults.
pub(in crate::explore::search) const MAX_EXTENSION_NS: u64 = 32 * SECOND_NS;
/// Each timeline may add this much more than the one before. A history is checked at the end, so a short
/// timeline shows a common bug sooner.
const EXTENSION_STEP_NS: u64 = 8 * SECOND_NS;
/// A stack's faults are seconds apart, and its tests cost as much as three of them.
const STACK_EXTENSION_NS: u64 = 8 * SECOND_NS;
/// One in this many timelines has the workload's full load.
const FULL_LOAD_EVERY: u64 = 12;
/// One in this many keeps the scenario's own environment.
const FIXED_ENVIRONMENT_ODDS: u64 = 3;

pub(super) struct DenseStage;

impl SearchStage for DenseStage {
    fn is_ready(&self, _: &Search) -> bool {
        true
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        let portfolio = &search.portfolio;
        let settings = &search.settings;
        let name = SearchTechnique::Dense.name();
        let planned = search
            .planned
            .iter()
            .filter(|branch| self.owns(branch))
            .count();
        let number = portfolio.stats.get(name).map_or(0, |stats| stats.branches) + planned as u64;
        let mut branch = search.whole_run(name);
        branch.tape = Strategy::Fresh.mutate(&branch.tape, draws);
        let hints = &mut branch.tape.hints;
        hints.dense = true;
        hints.bursts = portfolio.has_workloads && number % FULL_LOAD_EVERY != FULL_LOAD_EVERY - 1;
        hints.vary = portfolio.uses(SearchTechnique::Environment)
            && draws.below(FIXED_ENVIRONMENT_ODDS) != 0;
        if portfolio.short.is_some() {
            let extension_ns = match hints.bursts {
                true => (number + 1)
                    .saturating_mul(EXTENSION_STEP_NS)
                    .min(MAX_EXTENSION_NS),
                false if portfolio.is_stack => STACK_EXTENSION_NS,
                false => 0,
            };
            let load_ns = settings
                .quiet_ns
                .saturating_sub(search.tree.get(ROOT).at_ns);
            hints.quiet_after_ns = Some(load_ns.saturating_add(extension_ns));
            branch.until_ns = branch.until_ns.saturating_add(extension_ns);
        } else if !portfolio.needs_final_reads
            && !portfolio.is_stack
            && draws.below(QUIET_ODDS) != 0
        {
            let until_ns = round_up(settings.quiet_ns.saturating_add(PROBE_NS), settings.grid_ns);
            branch.until_ns = branch.until_ns.min(until_ns);
        }
        branch.into()
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.as_deref() == Some(SearchTechnique::Dense.name())
    }
}
