//! The stages of the corpus, which fork a snapshot with a mutated tape.
//!
//! Short branches work well where every step shows something new, as in a maze. Bugs in clusters often take
//! seconds without any novelty, and need runs that continue regardless. So each strategy has a stage of
//! either kind.

use chaosrun_vmm::tape::{Stream, Tape};
use serde::{Deserialize, Serialize};

use super::{SearchStage, StagePlan};
use crate::explore::search::settings::{QUIET_ODDS, round_up};
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::strategy::Strategy;
use crate::explore::tree::{ROOT, TreeNodeId};

/// A long run's branch is this many times as long as a short branch. A few runs that get far quickly find
/// more than many that advance side by side.
const LONG_BRANCH_FACTOR: u64 = 4;
/// After each of its branches, a long ambush run continues with probability 1 in this. Its crashes are spent
/// by then.
const AMBUSH_CONTINUE_ODDS: u64 = 4;

/// A run that continues over several rounds whether or not it finds anything new. Many bugs take
/// longer than one branch to develop and show no novelty meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::explore::search) struct LongRun {
    /// The tree node that it has reached.
    pub at: TreeNodeId,
    /// The strategy that started it.
    #[serde(rename = "arm")]
    pub strategy: Strategy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::explore::search) struct ForkStage {
    pub strategy: Strategy,
    pub is_long: bool,
}

impl SearchStage for ForkStage {
    fn is_ready(&self, search: &Search) -> bool {
        self.strategy != Strategy::Decisions || search.recent.branches().next().is_some()
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        if let Some(branch) = self.continued(search, draws) {
            return branch.into();
        }
        let number = search.branches + search.planned.len() as u64;
        let long_run = self.is_long.then_some(number);
        let branch = match self.strategy {
            Strategy::Fresh => {
                let tape = &search.tree.get(ROOT).tape;
                // The very first branch is the scenario's own run, with its seed unchanged.
                let tape = match number == 0 && search.portfolio.sites.island() == 0 {
                    true => tape.clone(),
                    false => Strategy::Fresh.mutate(tape, draws),
                };
                search.branch(ROOT, tape, Strategy::Fresh, long_run)
            }
            Strategy::Decisions => PlannedBranch {
                long_run,
                ..search
                    .recent
                    .draw_mutant(draws)
                    .expect("the stage is ready")
            },
            strategy => search.mutated_branch(strategy, long_run, draws),
        };
        branch.into()
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.is_none()
            && branch.strategy == self.strategy
            && branch.long_run.is_some() == self.is_long
    }
}

impl ForkStage {
    /// The next branch of this stage's oldest long run, unless none is waiting or it ends here.
    fn continued(self, search: &mut Search, draws: &mut Stream) -> Option<PlannedBranch> {
        let is_own = |_: &u64, run: &mut LongRun| self.is_long && run.strategy == self.strategy;
        let (number, LongRun { at, strategy }) = search.long_runs.extract_if(.., is_own).next()?;
        let node = search.tree.get(at);
        let is_quiet = |at_ns| at_ns > search.settings.quiet_ns;
        let entered_quiet = is_quiet(node.at_ns) && !is_quiet(search.tree.get(node.parent).at_ns);
        let odds = match strategy {
            Strategy::Fresh => 1,
            Strategy::Ambushes => AMBUSH_CONTINUE_ODDS,
            _ if entered_quiet => QUIET_ODDS,
            _ => 1,
        };
        (draws.below(odds) == 0)
            .then(|| search.branch(at, node.tape.clone(), strategy, Some(number)))
    }
}

impl Search {
    /// Draws a snapshot, and mutates its tape.
    fn mutated_branch(
        &mut self,
        strategy: Strategy,
        long_run: Option<u64>,
        draws: &mut Stream,
    ) -> PlannedBranch {
        let pct_pass = (strategy == Strategy::Pct)
            .then(|| self.recent.draw_pct_pass(draws))
            .flatten();
        let preferred = match strategy {
            Strategy::Pct => pct_pass.map(|(from, _)| from),
            Strategy::Ambushes => self.recent.draw_crash_candidate(draws),
            Strategy::Storms if long_run.is_some() && draws.below(4) != 0 => {
                Some(self.healthy_start())
            }
            _ => None,
        };
        let from =
            preferred.unwrap_or_else(|| self.corpus.choose(&self.tree, &self.settings, draws));
        let mut tape = self.tree.get(from).tape.clone();
        if from == ROOT && strategy == Strategy::Storms {
            // Otherwise every storm from the root would meet the same cluster, for example with the
            // same first leader.
            tape = Strategy::Fresh.mutate(&tape, draws);
        }
        let mut tape = strategy.mutate(&tape, draws);
        if strategy == Strategy::Pct {
            tape.hints.steps = Some(pct_pass.map_or(0, |(_, steps)| steps));
        }
        self.branch(from, tape, strategy, long_run)
    }

    /// An early tree node of a fresh run. Corpus entries descend from few timelines and were
    /// selected for being unusual, but many bugs need a cluster that is healthy when the storm
    /// begins.
    fn healthy_start(&self) -> TreeNodeId {
        let half_ns = self.tree.get(ROOT).at_ns.midpoint(self.settings.quiet_ns);
        let fresh = self
            .planned
            .iter()
            .filter(|branch| branch.strategy == Strategy::Fresh);
        fresh
            .map(|branch| branch.from)
            .filter(|at| self.tree.get(*at).depth < self.settings.depth)
            .find(|at| self.tree.get(*at).at_ns < half_ns)
            .unwrap_or(ROOT)
    }

    fn branch(
        &self,
        from: TreeNodeId,
        tape: Tape,
        strategy: Strategy,
        long_run: Option<u64>,
    ) -> PlannedBranch {
        let factor = match (strategy, long_run) {
            (Strategy::Ambushes, _) => LONG_BRANCH_FACTOR / 2,
            (_, Some(_)) => LONG_BRANCH_FACTOR,
            (_, None) => 1,
        };
        let busy_ns = self.portfolio.busy_stretch_ns;
        let length_ns = factor.saturating_mul(busy_ns.unwrap_or(self.settings.min_branch_ns));
        let until = self.tree.get(from).at_ns.saturating_add(length_ns);
        // A short branch is only continued with another tape, so it may end off the grid.
        let until = match busy_ns.is_some() && long_run.is_none() {
            true => until,
            false => round_up(until, self.settings.grid_ns),
        };
        PlannedBranch {
            from,
            tape,
            until_ns: until.min(self.settings.end_ns),
            strategy,
            long_run,
            technique: None,
            probes: 0,
            site: None,
            survives_failures: false,
            observed_edges: None,
            own_start: None,
            is_extra: false,
        }
    }
}
