//! The scheduler, which divides a search among its stages.
//!
//! The next branch belongs to the stage that will then have been charged the least for its weight. Costs are
//! guest instructions, because host time would make the search nondeterministic.

use std::collections::VecDeque;
use std::io;

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_simulator::validation::{require, require_plausible};
use chaosrun_vmm::tape::Tape;
use serde::{Deserialize, Serialize};

use super::stages::{SeedStage, StageId, StagePlan};
use super::{PlannedBranch, Search};

/// Restoring, hashing and judging a branch take about as long as this many instructions.
const BRANCH_OVERHEAD: u64 = 5_000_000;
/// A first guess at how many probes cost as much as a whole run.
const PROBES_PER_RUN: u64 = 8;
/// The limit on the extra branches that a stage is charged for trying an option again.
const MAX_PASS_PENALTY: u64 = 3;

/// The fixed-point value of a novelty rate of 100%.
const RATE_SCALE: u64 = 1 << 16;
/// The approximate number of branches over which a novelty rate is averaged.
const RATE_WINDOW: u64 = 16;
/// A stage whose every branch finds something new gets this many further shares.
const NOVELTY_BONUS: u64 = 3;
/// Trials find more than other stages at first. After this many instructions, about a CPU minute, they are
/// charged this many times their cost, because dense timelines have sequences of faults that they lack.
const TRIALS_HEAD_START: u64 = 16_000_000_000;
const LATE_TRIAL_FACTOR: u64 = 6;

/// What a branch gave in return for its cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BranchYield {
    /// A failure with a new signature. It halves all that the stage has been charged.
    NewFailure,
    /// A new site, state, assertion outcome or best value of a goal.
    Novelty,
    Nothing,
    /// A known failure. The branch costs double.
    KnownFailure,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StageAccount {
    stage: StageId,
    weight: u64,
    branches: u64,
    cost: u64,
    /// The cost after rewards and penalties.
    charged: u64,
    /// The recent share of branches with novelty, scaled by [`RATE_SCALE`].
    novelty_rate: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StageScheduler {
    accounts: Vec<StageAccount>,
    /// The virtual time of all branches.
    virtual_ns: u64,
}

impl StageScheduler {
    /// Opens an account for each stage with its weight.
    pub fn open(&mut self, stages: impl IntoIterator<Item = (StageId, u64)>) {
        self.accounts
            .extend(stages.into_iter().map(|(stage, weight)| StageAccount {
                stage,
                weight,
                branches: 0,
                cost: 0,
                charged: 0,
                novelty_rate: 0,
            }));
        self.merge_accounts();
    }

    /// Leaves one account for each stage. A release's checkpoint can have one for a retired stage, which now
    /// stands for its equivalent.
    pub fn merge_accounts(&mut self) {
        for account in std::mem::take(&mut self.accounts) {
            match (self.accounts.iter_mut()).find(|it| it.stage == account.stage) {
                Some(first) => first.weight = first.weight.saturating_add(account.weight),
                None => self.accounts.push(account),
            }
        }
    }

    pub const fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// The cost of all branches so far.
    pub fn cost(&self) -> u64 {
        self.total(|it| it.cost)
    }

    fn total(&self, part: fn(&StageAccount) -> u64) -> u64 {
        self.accounts.iter().map(part).fold(0, u64::saturating_add)
    }

    /// The mean cost of a stage's branches, or a guess from all branches if it has none yet.
    fn expected_cost(&self, account: &StageAccount) -> u64 {
        let overall = || {
            let divisor = if matches!(account.stage, StageId::Probes(_)) {
                PROBES_PER_RUN
            } else {
                1
            };
            self.total(|it| it.cost)
                .checked_div(self.total(|it| it.branches) * divisor)
        };
        account
            .cost
            .checked_div(account.branches)
            .or_else(overall)
            .unwrap_or(BRANCH_OVERHEAD)
    }

    /// The next stage among those that are ready. The `planned` branches count at their expected cost.
    pub fn next(
        &self,
        planned: &VecDeque<PlannedBranch>,
        is_ready: impl Fn(StageId) -> bool,
    ) -> Option<StageId> {
        let ready = self
            .accounts
            .iter()
            .filter(|account| is_ready(account.stage));
        let due = ready.min_by_key(|account| {
            let pending = planned
                .iter()
                .filter(|branch| account.stage.stage().owns(branch))
                .count();
            let expected = u128::from(self.expected_cost(account)) * (pending as u128 + 1);
            ((u128::from(account.charged) + expected) << 16) / u128::from(account.weight)
        });
        due.map(|account| account.stage)
    }

    fn index_of(&self, branch: &PlannedBranch) -> Option<usize> {
        self.accounts
            .iter()
            .position(|account| account.stage.stage().owns(branch))
    }

    /// Charges what is known before a branch runs.
    pub fn charge_plan(&mut self, plan: &StagePlan) {
        let Some(index) = self.index_of(&plan.branch) else {
            return;
        };
        let replay = u128::from(plan.replay_ns) * u128::from(self.total(|it| it.cost));
        let replay = u64::try_from(replay / u128::from(self.virtual_ns.max(1))).unwrap_or(u64::MAX);
        let expected = self.expected_cost(&self.accounts[index]);
        let penalty = expected.saturating_mul(plan.passes.min(MAX_PASS_PENALTY));
        let charged = &mut self.accounts[index].charged;
        *charged = [replay, plan.replayed, penalty]
            .into_iter()
            .fold(*charged, u64::saturating_add);
    }

    /// Charges a branch that executed `instructions` in `length_ns`.
    pub fn charge_result(
        &mut self,
        branch: &PlannedBranch,
        (instructions, length_ns): (u64, u64),
        gain: BranchYield,
    ) {
        let Some(index) = self.index_of(branch) else {
            return;
        };
        let account = &mut self.accounts[index];
        let cost = instructions.saturating_add(BRANCH_OVERHEAD);
        self.virtual_ns = self.virtual_ns.saturating_add(length_ns);
        account.branches += 1;
        account.cost = account.cost.saturating_add(cost);
        let news = if gain == BranchYield::Novelty {
            RATE_SCALE
        } else {
            0
        };
        account.novelty_rate = (account.novelty_rate * (RATE_WINDOW - 1) + news) / RATE_WINDOW;
        let price = match account.stage == StageId::Trials && account.cost > TRIALS_HEAD_START {
            true => cost.saturating_mul(LATE_TRIAL_FACTOR),
            false => cost / (RATE_SCALE + NOVELTY_BONUS * account.novelty_rate) * RATE_SCALE,
        };
        account.charged = match gain {
            BranchYield::NewFailure => account.charged / 2,
            BranchYield::Novelty | BranchYield::Nothing => account.charged.saturating_add(price),
            BranchYield::KnownFailure => account.charged.saturating_add(price.saturating_mul(2)),
        };
    }

    /// Checks a deserialized scheduler.
    pub fn validate(&self) -> io::Result<()> {
        require(
            self.accounts.iter().all(|it| it.weight > 0),
            "a stage has a weight of zero",
        )?;
        require(
            self.accounts.iter().all(|it| it.novelty_rate <= RATE_SCALE),
            "a rate of discoveries is out of range",
        )?;
        require_plausible(
            "branches of a stage",
            self.accounts.iter().map(|it| it.branches),
        )
    }
}

impl Search {
    /// Plans the next branch: one of the scenario's own seeds, or else one of the stage that is due.
    pub(super) fn plan(&mut self) {
        // A release's checkpoint has only the weights of techniques.
        if self.scheduler.is_empty() {
            self.scheduler
                .open(self.portfolio.stages(&self.settings.strategies));
        }
        let mut draws = Tape::new(self.settings.seed).resume(&self.draws);
        let starts_dense = self
            .portfolio
            .starts_dense(self.branches + self.planned.len() as u64);
        // The report runs a single seed in any case, so that waits for the turn of plain seeds.
        let has_trials = self.portfolio.uses(SearchTechnique::Trials);
        let is_waiting = starts_dense || has_trials && self.portfolio.own_seeds.len() == 1;
        let mut plan = match self.portfolio.own_seeds.pop_front_if(|_| !is_waiting) {
            None if has_trials && self.scheduler.cost() == 0 => {
                StageId::Trials.stage().plan(self, &mut draws)
            }
            None if starts_dense => StageId::Dense.stage().plan(self, &mut draws),
            Some(seed) => SeedStage::own_run(self, seed).into(),
            None => {
                let due = self
                    .scheduler
                    .next(&self.planned, |id| id.stage().is_ready(self));
                due.unwrap_or(StageId::Seeds(SeedStage::Plain))
                    .stage()
                    .plan(self, &mut draws)
            }
        };
        self.scheduler.charge_plan(&plan);
        plan.branch.survives_failures = self.portfolio.survives_failures;
        if plan.branch.tape.hints.dense {
            // Its edges show that the search still finds something new.
            plan.branch.observed_edges = Some(Vec::new());
        } else if plan.branch.own_start.is_none() {
            plan.branch.observed_edges = self.portfolio.edges_to_observe(&mut draws);
        }
        self.planned.push_back(plan.branch);
        self.draws = draws.state().clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explore::checkpoint::tests::checkpoint;

    const STAGES: [StageId; 2] = [
        StageId::Seeds(SeedStage::Plain),
        StageId::Seeds(SeedStage::Sequences),
    ];

    /// The share of 1,000 branches that the first of two stages gets, in percent.
    fn share(weights: [u64; 2], costs: [u64; 2], gains: [BranchYield; 2]) -> u64 {
        let mut search = checkpoint().search.unwrap();
        let mut draws = Tape::new(1).stream("draws");
        let mut scheduler = StageScheduler::default();
        scheduler.open(STAGES.into_iter().zip(weights));
        let mut planned = VecDeque::new();
        while scheduler.total(|it| it.branches) < 1_000 {
            let due = scheduler.next(&planned, |_| true).unwrap();
            planned.push_back(due.stage().plan(&mut search, &mut draws).branch);
            if planned.len() == 8 {
                let branch = planned.pop_front().unwrap();
                let index = scheduler.index_of(&branch).unwrap();
                scheduler.charge_result(
                    &branch,
                    ((costs[index] - 1) * BRANCH_OVERHEAD, 1),
                    gains[index],
                );
            }
        }
        (scheduler.accounts[0].branches + 5) / 10
    }

    #[test]
    fn a_retired_stage_of_a_release_gives_its_weight_to_its_equivalent() {
        let stages = r#"[
            ["dense", 4], ["lag", 1], [{"probes": "transitions"}, 2], [{"probes": "call-sites"}, 1]
        ]"#;
        let mut scheduler = StageScheduler::default();
        scheduler.open(serde_json::from_str::<Vec<(StageId, u64)>>(stages).unwrap());
        let weights = scheduler.accounts.iter().map(|it| it.weight);
        assert_eq!(Vec::from_iter(weights), [5, 3]);
    }

    #[test]
    fn dense_timelines_get_more_once_trials_have_had_their_head_start() {
        let mut search = checkpoint().search.unwrap();
        let mut draws = Tape::new(1).stream("draws");
        let [trial, dense] =
            [SearchTechnique::Trials, SearchTechnique::Dense].map(|it| PlannedBranch {
                technique: Some(it.name().to_owned()),
                ..STAGES[0].stage().plan(&mut search, &mut draws).branch
            });
        let mut scheduler = StageScheduler::default();
        scheduler.open([(StageId::Trials, 1_536), (StageId::Dense, 96)]);
        let mut dense_among = |branches| {
            let is_dense = |_: &u32| {
                let is_dense = scheduler.next(&VecDeque::new(), |_| true) == Some(StageId::Dense);
                let branch = if is_dense { &dense } else { &trial };
                scheduler.charge_result(branch, (TRIALS_HEAD_START / 100, 1), BranchYield::Nothing);
                is_dense
            };
            (0..branches).filter(is_dense).count()
        };
        let (early, late) = (dense_among(100), dense_among(1_000));
        assert!(early <= 6 && (250..300).contains(&late), "{early} {late}");
    }

    #[test]
    fn stages_share_instructions_by_weight_and_yield() {
        use BranchYield::{KnownFailure, Nothing, Novelty};
        for (actual, expected) in [
            (share([3, 1], [1, 1], [Nothing, Nothing]), 75),
            (share([1, 1], [9, 1], [Nothing, Nothing]), 10),
            (share([1, 1], [1, 1], [Novelty, Nothing]), 79),
            (share([1, 1], [1, 1], [KnownFailure, Nothing]), 33),
        ] {
            assert!(
                actual.abs_diff(expected) <= 1,
                "{actual} instead of {expected}"
            );
        }
    }
}
