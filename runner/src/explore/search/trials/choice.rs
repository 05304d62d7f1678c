//! The steps of the next trial: the entries that have had the least for their weight.

use std::collections::BTreeMap;

use chaosrun_language::plan::model::MAX_TRIAL_STEPS;
use chaosrun_policies::trials::weights::{
    CROWDS, MAINTENANCE_STEPS, MAX_SKIPS, MINOR_TURN_ODDS, PASSING_ODDS, RECURRING_STEPS,
    SEQUEL_HALF_LIFE, SINGLE_EIGHTHS, START_DIVISOR, SURGE_EIGHTHS, TAIL_ODDS, WAITING_SIXTHS,
    YIELD,
};
use chaosrun_policies::trials::{TrialAim, TrialFault, TrialStep};
use chaosrun_vmm::tape::Stream;

use super::costs::UNIT;
use super::list::key_of;
use super::{KnownMoment, TrialTable};
use crate::explore::islands::mix;
use crate::explore::tree::TreeNodeId;

/// The fixed-point value of one try, and of a certain chance.
const ONE: u64 = 256;
/// A moment is routine if it comes in one of this many intervals without faults.
const ROUTINE_ODDS: u32 = 4;
/// A moment is part of a system's own work if it needs no fault in more than one of this many trials.
const OWN_WORK_ODDS: u32 = 6;
/// A moment is seldom up to this [frequency](TrialTable::frequency_of).
const SELDOM: u64 = 3 * ONE / 2;
/// An island takes the entries of another only if they are this many times better than its own.
const FOREIGN_FACTOR: u64 = 64;

/// The interruptions that compete for one share of a trial.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StepPool {
    Once,
    Recurring,
    Maintenance,
}

impl StepPool {
    const fn of(step: TrialStep) -> Self {
        match step {
            _ if step.recurs() => Self::Recurring,
            _ if step.is_maintenance() => Self::Maintenance,
            _ => Self::Once,
        }
    }
}

/// An entry that a trial may take.
#[derive(Clone, Copy)]
struct Offer {
    step: TrialStep,
    /// Lower is better.
    rank: u64,
    /// What it is expected to cost, in [units](UNIT) times [`ONE`].
    cost: u64,
    /// The intervals of a trial in which its moment comes.
    frequency: u64,
    /// Whether that moment is [the system's own work](TrialTable::is_own_work).
    is_own_work: bool,
}

impl Offer {
    /// Draws how far into its trial the step comes, up to [`ONE`].
    fn draw_place(&self, has_tail: bool, draws: &mut Stream) -> u64 {
        let fault = self.step.fault;
        let leads_to_crash = fault.is_crash() || fault == TrialFault::ERROR;
        let place = draws.below(if has_tail && leads_to_crash {
            ONE / 2
        } else {
            ONE
        });
        match fault {
            TrialFault::EndOfCrashes => ONE / 2 + 1,
            _ if self.step.recurs() => 0,
            // Then little else is replayed with it.
            _ if fault.surge_writes().is_some() => 1,
            // A moment that comes once must find its step waiting.
            _ if self.step.is_rare => place * self.frequency / (self.frequency + 2),
            _ => 1 + place,
        }
    }
}

/// Ranks entries for one trial.
struct Ranking<'a, C> {
    table: &'a TrialTable,
    cost_of: C,
    /// How often each entry is in the trials that have not finished.
    pending: BTreeMap<u64, u64>,
    salt: u64,
}

impl<C: Fn(TrialFault) -> u64> Ranking<'_, C> {
    /// How often an entry has been tried, or is expected to be. `chance` is that of its moment to come in a
    /// trial.
    fn tries(&self, step: TrialStep, chance: u64) -> u64 {
        let key = key_of(step);
        let pending = self.pending.get(&key).copied().unwrap_or(0);
        u64::from(self.table.list.tries(key)) * ONE + pending * chance
    }

    /// An untried entry counts as tried `least` times. The less that is, the sooner it comes.
    fn offer(&self, step: TrialStep, weight: u64, chance: u64, least: u64) -> Offer {
        let (key, cost) = (key_of(step), (self.cost_of)(step.fault));
        let is_foreign = (self.table.island).is_some_and(|(own, count)| key % count != own);
        let factors = [
            self.tries(step, chance) + least,
            // Luck changes a rank by up to a factor of two.
            ONE + (mix(self.salt, key) >> 56),
            if is_foreign { FOREIGN_FACTOR } else { 1 },
        ];
        Offer {
            step,
            rank: factors.into_iter().fold(cost, u64::saturating_mul) / weight.max(1),
            cost: cost * chance,
            frequency: 0,
            is_own_work: false,
        }
    }

    /// The interruptions that take no turn, in a trial with this many `turns` and `waits` among them.
    fn waiting_interruptions(&self, turns: u64, waits: u64, draws: &mut Stream) -> Vec<Offer> {
        let [mut once, mut recurring] =
            [StepPool::Once, StepPool::Recurring].map(|it| self.interruptions(it));
        once.retain(|it| it.step.is_rare && draws.below(PASSING_ODDS) != 0);
        let mut offers = Vec::new();
        if 2 * waits > turns {
            // Each wait gets one. With more, those at the first steps of the work would always abort it.
            for pool in [&mut once, &mut recurring] {
                offers.extend(pool.extract_if(.., |it| it.is_own_work));
            }
            offers.sort_by_key(|it| it.rank);
            offers.truncate(waits as usize);
        }
        let faults = turns + waits - 2 * offers.len() as u64;
        let [routine_count, rare_count] = RECURRING_STEPS[draws.below(4) as usize];
        let (rare, routine) = recurring.into_iter().partition(|it| it.step.is_rare);
        offers.extend(best_for(once, faults.max(turns / 2)));
        offers.extend(best_for(routine, routine_count));
        offers.extend(best_for(rare, rare_count * faults / (turns + waits)));
        offers.extend(best_for(
            self.interruptions(StepPool::Maintenance),
            MAINTENANCE_STEPS,
        ));
        offers
    }

    /// The single faults that recur, or the others.
    fn singles(&self, recurs: bool) -> Vec<Offer> {
        let yields = self.table.yields();
        let singles = self
            .table
            .singles()
            .filter(|(step, _)| step.recurs() == recurs);
        let offers = singles.map(|(step, weight)| {
            let moments = yields.get(&step.fault.into()).copied().unwrap_or(0);
            let factor = YIELD.0 + moments.min(YIELD.1);
            // Each comes once before most come again. Surges grow instead.
            let least = step.fault.surge_writes().map_or(ONE / 16, |_| ONE / 8);
            self.offer(step, weight * ONE * factor / YIELD.0, ONE, least)
        });
        offers.collect()
    }

    /// The best interruptions of each moment in a pool.
    fn interruptions(&self, pool: StepPool) -> Vec<Offer> {
        let crowd_of = |it: &KnownMoment| {
            let is_routine = self.table.is_routine(it);
            (it.moment.node, it.moment.kind, is_routine, it.is_in_start)
        };
        let (moments, mut crowds) = (self.table.moments.values(), BTreeMap::new());
        for known in moments.clone() {
            *crowds.entry(crowd_of(known)).or_default() += 1;
        }
        moments
            .flat_map(|it| self.interruptions_of(it, crowds[&crowd_of(it)], pool))
            .collect()
    }

    /// The best interruptions of a moment, which is one of a `crowd` of its kind.
    fn interruptions_of(&self, known: &KnownMoment, crowd: u64, pool: StepPool) -> Vec<Offer> {
        let table = self.table;
        let is_rare = !table.is_routine(known);
        let chance = match is_rare {
            true => table.chance_of(known),
            false => ONE,
        };
        let steps = table.interruptions(known);
        let steps = Vec::from_iter(steps.filter(|(step, _)| StepPool::of(*step) == pool));
        let tries: u64 = steps
            .iter()
            .map(|(step, _)| self.tries(*step, chance))
            .sum();
        let most = CROWDS[usize::from(is_rare)];
        // Rows differ in length, so the mean is rounded up from a quarter on.
        let row = known.occurrences.saturating_mul(4) / known.rows.max(1);
        let max_skip = (row.saturating_sub(1) / 4).min(MAX_SKIPS[usize::from(is_rare)]) as u8;
        let offers = steps.into_iter().map(|(mut step, weight)| {
            let divisor = if known.is_in_start { START_DIVISOR } else { 1 };
            let weight = weight * ONE * most / crowd.max(most) / divisor;
            (step.is_rare, step.max_skip) = (is_rare, max_skip);
            self.offer(step, weight, chance, ONE / 4)
        });
        let mut offers = Vec::from_iter(offers);
        offers.sort_by_key(|it| it.rank);
        // A workload runs two actions on a server at once.
        offers.truncate(if pool == StepPool::Maintenance { 2 } else { 1 });
        let frequency = table.frequency_of(known);
        // Each moment gets one fault before most get another. The faults that are aimed elsewhere, or not at
        // all, often land near a frequent moment too.
        let factors = [3 * ONE + tries, (ONE * (ONE / 4 + frequency)).isqrt()];
        let weighed = |best: Offer| Offer {
            rank: factors
                .into_iter()
                .fold(best.rank / ONE, u64::saturating_mul),
            frequency: frequency / ONE,
            is_own_work: table.is_own_work(known),
            ..best
        };
        offers.into_iter().map(weighed).collect()
    }
}

/// The best offers whose costs add up to about that many ordinary faults.
fn best_for(mut offers: Vec<Offer>, faults: u64) -> Vec<Offer> {
    offers.sort_by_key(|it| it.rank);
    let mut left = faults * UNIT * ONE;
    let is_affordable = |it: &Offer| {
        // One costly step must not crowd out the rest.
        let rest = left.saturating_sub(it.cost.min(2 * UNIT * ONE));
        std::mem::replace(&mut left, rest) > 0
    };
    offers.into_iter().take_while(is_affordable).collect()
}

impl TrialTable {
    fn is_routine(&self, known: &KnownMoment) -> bool {
        let intervals = (self.finished.calm_intervals).saturating_sub(known.before.calm_intervals);
        known.seen.calm_intervals > intervals / ROUTINE_ODDS
    }

    /// Whether a moment is a step of work that the system does now and then by itself, such as a checkpoint.
    fn is_own_work(&self, known: &KnownMoment) -> bool {
        known.uncaused > known.seen.trials / OWN_WORK_ODDS && !self.is_routine(known)
    }

    /// The trials that have finished since a moment first came.
    fn trials_since(&self, known: &KnownMoment) -> u64 {
        self.finished
            .trials
            .saturating_sub(known.before.trials)
            .max(1)
            .into()
    }

    /// The chance that a moment comes in a trial.
    fn chance_of(&self, known: &KnownMoment) -> u64 {
        (ONE * u64::from(known.seen.trials) / (self.trials_since(known) + 1)).clamp(1, ONE)
    }

    /// The intervals of a trial in which a moment comes, in [fixed point](ONE).
    fn frequency_of(&self, known: &KnownMoment) -> u64 {
        ONE * known.intervals.min(1 << 32) / self.trials_since(known)
    }

    /// How many seldom moments with untried interruptions each class of faults has led to.
    fn yields(&self) -> BTreeMap<u32, u64> {
        let mut yields = BTreeMap::new();
        for known in self.moments.values() {
            let mut steps = self.interruptions(known);
            if let Some(cause) = known.cause
                && self.frequency_of(known) <= SELDOM
                && steps.any(|(step, _)| self.list.tries(key_of(step)) == 0)
            {
                *yields.entry(cause.into()).or_default() += 1;
            }
        }
        yields
    }

    /// The share of the untried interruptions that are of the system's own work, in [fixed point](ONE).
    /// Faults keep a system from that work, so about as many trials mostly wait for it.
    fn own_work_share(&self) -> u64 {
        let (mut own, mut all) = (0, 1);
        for known in self.moments.values() {
            let steps = self.interruptions(known);
            let untried = steps.filter(|(step, _)| self.list.tries(key_of(*step)) == 0);
            let weight: u64 = untried.map(|(_, weight)| weight).sum();
            all += weight;
            own += weight * u64::from(self.is_own_work(known));
        }
        ONE * own / all
    }

    /// Takes a turn at the end of a surge whose reaction has untried interruptions, if there is one. Returns
    /// that state with the cost of its replay.
    pub fn take_prefix(&mut self) -> Option<(TreeNodeId, u64)> {
        let yields = self.yields();
        self.prefixes.take(|class| yields.contains_key(&class))
    }

    /// Chooses the steps of a trial with about this many `turns`. The `pending` steps are those of the trials
    /// that have not finished. A trial that `follows_surge` has none of its own.
    pub fn choose<'a>(
        &self,
        turns: u64,
        follows_surge: bool,
        pending: impl Iterator<Item = &'a [u32; 4]>,
        draws: &mut Stream,
    ) -> Vec<[u32; 4]> {
        let mut ranking = Ranking {
            table: self,
            cost_of: self.costs.relative(),
            pending: BTreeMap::new(),
            salt: draws.any(),
        };
        for step in pending.flat_map(|it| TrialStep::try_from(*it)) {
            *ranking.pending.entry(key_of(step)).or_default() += 1;
        }
        let share =
            (self.own_work_share()).clamp(ONE * WAITING_SIXTHS.0 / 6, ONE * WAITING_SIXTHS.1 / 6);
        let few = (turns + draws.below(MINOR_TURN_ODDS)) / MINOR_TURN_ODDS;
        let waits = if draws.below(ONE) < share {
            turns - few
        } else {
            few
        };
        let (all_turns, turns) = (turns, turns - waits);
        let mut routine = ranking.interruptions(StepPool::Once);
        routine.retain(|it| !it.step.is_rare);
        let mut offers = best_for(routine, turns * (8 - SINGLE_EIGHTHS) / 8);

        let mut recurring_singles = ranking.singles(true);
        recurring_singles.retain(|_| draws.below(2) == 0);
        let (surges, singles): (Vec<_>, Vec<_>) = ranking
            .singles(false)
            .into_iter()
            .partition(|it| it.step.fault.surge_writes().is_some());
        offers.extend(best_for(
            singles,
            turns.saturating_sub(offers.len() as u64).max(turns.min(1)),
        ));
        let surge = surges.into_iter().min_by_key(|it| it.rank);
        let surge = surge.filter(|_| !follows_surge);
        offers.extend(
            surge.filter(|it| draws.below(it.cost) < all_turns * UNIT * ONE * SURGE_EIGHTHS / 8),
        );

        offers.extend(recurring_singles);
        offers.extend(ranking.waiting_interruptions(all_turns, waits, draws));
        let has_tail = draws.below(TAIL_ODDS) == 0;
        let markers = std::iter::repeat_n(TrialFault::Wait, waits as usize)
            .chain(has_tail.then_some(TrialFault::EndOfCrashes));
        offers.extend(markers.map(|fault| Offer {
            step: TrialStep::new(fault, self.groups[0].nodes[0], TrialAim::Leader),
            rank: 0,
            cost: 0,
            frequency: 0,
            is_own_work: false,
        }));
        offers.truncate(MAX_TRIAL_STEPS);
        offers.sort_by_cached_key(|it| it.draw_place(has_tail, draws));
        let steps = offers.into_iter().map(|Offer { step, .. }| {
            let count = self.costs.count(step.fault);
            let is_alone = draws.below(count + SEQUEL_HALF_LIFE) < count;
            TrialStep { is_alone, ..step }.into()
        });
        steps.collect()
    }
}
