//! The fault minimizer: finds fewer and simpler faults that still reproduce a failure.
//!
//! A finding contains every fault that was drawn on its path, and most are irrelevant. Removing one
//! shifts the timing of everything after it, though, so a failure that needs two faults and lucky
//! timing disappears, and every fault appears necessary. The minimizer therefore first runs samples
//! of the last faults alone, with many timings and seeds. It then removes chunks from a failing
//! sample by delta debugging (Zeller and Hildebrandt, 2002), again with varied timing. Nothing is
//! inferred: a step is accepted only if a run violates the same property.

mod frugal;
mod likely;
mod spans;

use std::collections::BTreeSet;

use chaosrun_faults::FaultCall;
use chaosrun_language::plan::model::ForkSpec;
use chaosrun_outcome::outcome::time::counted;
use chaosrun_policies::released::ENVIRONMENT;
use chaosrun_vmm::tape::{Stream, Tape};

use super::reproducer::{Reproducer, ScheduledFault, has_source};
use super::shrink::{plainer_triggers, shrink, with_roles};

pub use self::frugal::{minimize_frugally, single_fault_candidates};
pub use self::likely::likely_candidates;
pub use self::spans::DenseLayout;

/// Samples are drawn from this many of the last faults. Removals are retimed only with at most this
/// many faults left.
const SAMPLE_WINDOW: usize = 10;
/// The number of last faults that are first tried unchanged.
const SUFFIX: usize = 4;
/// Pairs of sample size and number of attempts. Most failures need two or three faults, but it is
/// faster to hit them in a sample of six and reduce that than to guess them.
const SAMPLES: [(usize, usize); 3] = [(0, 4), (1, 32), (6, 64)];
/// The number of retimed attempts for each removal of faults, and for the removal of forks.
const RETIMINGS: usize = 16;
/// The number of other seeds that continue a run from the time of a removed fault.
const RESEEDS: u64 = 8;
/// The number of other seeds for a run without all occurrences of an action.
const KIND_RESEEDS: u64 = 2;
/// The number of candidates that are handed to the tester together.
pub(super) const BATCH_SIZE: usize = 16;
/// The successive granularities to which times are rounded down while the failure survives, in
/// nanoseconds.
const ROUNDINGS: [u64; 3] = [1_000_000, 10_000_000, 100_000_000];
/// The shortest and the longest gap between two retimed faults, in nanoseconds.
const GAP_RANGE_NS: (u64, u64) = (30_000_000, 3_000_000_000);
/// The duration of a retimed run is rounded up to whole seconds.
const SECOND_NS: u64 = 1_000_000_000;
/// The exclusive upper bound of generated seeds, which keeps them readable in scenarios.
const SEED_LIMIT: u64 = 1_000;

/// The runs of a minimization, and what kept it from finishing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MinimizeStats {
    pub runs: usize,
    /// Whether the budget ended one of the passes.
    pub out_of_budget: bool,
    /// Whether a run without one of the remaining faults gave no verdict.
    pub inconclusive: bool,
}

/// The result of minimization.
#[derive(Debug, Clone, PartialEq)]
pub struct Minimized {
    /// The smallest reproducer found.
    pub difference: Reproducer,
    /// The number of faults before minimization.
    pub faults_before: usize,
    /// The runs that it took.
    pub tried: MinimizeStats,
    /// Whether removing each remaining fault was tried and stopped the failure. False if the budget
    /// ran out or a run was inconclusive.
    pub complete: bool,
}

/// Whether a scenario's header has the [claim](Minimized::claim) of a complete minimization. Recordings of
/// every release have that header, and no other sign of it.
pub fn claims_minimality(scenario: &str) -> bool {
    let header = scenario.lines().map_while(|line| line.strip_prefix("//"));
    header
        .filter_map(|line| line.strip_prefix(" It needs "))
        .any(|rest| rest.starts_with(char::is_numeric))
}

impl Minimized {
    /// The kinds of the remaining faults.
    #[must_use]
    pub fn fault_kinds(&self) -> BTreeSet<String> {
        let faults = self.difference.faults.iter().flatten();
        faults
            .map(|scheduled| scheduled.fault.specific_kind())
            .collect()
    }

    /// Whether a remaining fault waits for a call at this site of a signature.
    pub fn needs_site(&self, site: &str) -> bool {
        let mut faults = self.difference.faults.iter().flatten();
        faults.any(|scheduled| {
            FaultCall::of(&scheduled.fault).is_some_and(|call| call.place() == site)
        })
    }

    /// What the runs established, as a predicate whose subject is the failure:
    /// `needs 2 of 14 faults…`.
    pub fn claim(&self) -> String {
        let left = self.difference.faults.as_ref().map_or(0, Vec::len);
        self.claim_about(left, &counted(self.faults_before as u64, "fault", "faults"))
    }

    /// Like [`Self::claim`], for `left` of `all`, which counts either faults or changed decisions.
    pub fn claim_about(&self, left: usize, all: &str) -> String {
        let caveat = match &self.tried {
            _ if left == 0 => {
                return format!(
                    "needs 0 of {all}: the failure also occurs with all of them removed"
                );
            }
            // The run without the fault may have been the one that precedes a search.
            _ if self.complete && left == 1 && self.tried.runs == 0 => {
                return format!("needs 1 of {all}: the tests have passed without faults");
            }
            tried if self.complete => {
                let rest = match tried.out_of_budget {
                    _ if left == 1 => "",
                    true => "; the minimizer ran out of budget while trying other start times",
                    false => "; with other start times, fewer may be enough",
                };
                return format!(
                    "needs {left} of {all} in this run: the failure disappears if any remaining one is \
                     removed{rest}"
                );
            }
            tried if tried.inconclusive => {
                "a run with one of them removed was inconclusive, so fewer may be enough"
            }
            _ => "the minimizer ran out of budget or time before it had tried removing each one",
        };
        format!("needs at most {left} of {all}: {caveat}")
    }

    /// Runs the final result without each of its faults in turn, or without each changed decision
    /// if the faults are random, and drops those that the failure survives. This decides
    /// `complete`: the earlier passes tried removals on schedules that were changed afterwards.
    ///
    /// The tester also returns whether one of the candidates gave no verdict.
    pub fn confirm<E>(
        &mut self,
        mut reproduces: impl FnMut(&[Reproducer]) -> Result<(BatchOutcome, bool), E>,
    ) -> Result<(), E> {
        self.complete = false;
        'smaller: loop {
            self.tried.inconclusive = false;
            for candidates in without_each(&self.difference).chunks(BATCH_SIZE) {
                let (first, in_doubt) = reproduces(candidates)?;
                match first {
                    BatchOutcome::Reproduces(found) => {
                        self.tried.runs += found + 1;
                        self.difference = candidates[found].clone();
                        continue 'smaller;
                    }
                    BatchOutcome::None => self.tried.runs += candidates.len(),
                    BatchOutcome::Unknown => {
                        self.tried.out_of_budget = true;
                        return Ok(());
                    }
                }
                self.tried.inconclusive |= in_doubt;
            }
            self.complete = !self.tried.inconclusive;
            return Ok(());
        }
    }
}

/// The outcome of testing a batch of candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The candidate with this index is the first that reproduces the failure.
    Reproduces(usize),
    /// No candidate reproduces the failure.
    None,
    /// The batch was not run because the budget is spent.
    Unknown,
}

/// A function that runs a batch of candidates and returns the first that reproduces the failure.
pub type CandidateTester<'a, E> = &'a mut dyn FnMut(&[Reproducer]) -> Result<BatchOutcome, E>;

/// Minimizes a reproducer with explicit faults. Returns `None` if `from` itself does not reproduce
/// the failure.
///
/// `may_move` allows retiming the faults and shortening the run. Pass false for a property that is
/// checked long after the faults, which could fail merely because it was given less time. A timeline
/// that has a `dense` layout first loses whole spans of its time.
///
/// # Errors
/// Returns the tester's error.
pub fn minimize<E>(
    from: Reproducer,
    may_move: bool,
    dense: Option<&DenseLayout>,
    reproduces: CandidateTester<'_, E>,
) -> Result<Option<Minimized>, E> {
    let faults_before = from.faults.as_ref().map_or(0, Vec::len);
    let mut minimizer = Minimizer::new(&from, may_move, reproduces);
    if minimizer
        .first_failing(std::slice::from_ref(&from))?
        .is_none()
    {
        return Ok(None);
    }
    let from = match dense {
        Some(layout) => minimizer.remove_spans(from, layout)?,
        None => from,
    };
    let from = minimizer.remove_whole_actions(from)?;
    let actions = from
        .faults
        .iter()
        .flatten()
        .filter_map(|it| it.fault.action_name());
    let sample = match minimizer.keep_last_faults(&from)? {
        // The last faults would be nothing but actions.
        None if actions.count() > SAMPLE_WINDOW => None,
        None => minimizer.sample_last_faults(&from)?,
        last => last,
    };
    minimizer
        .finish(sample.unwrap_or(from), faults_before)
        .map(Some)
}

/// Runs the last passes of [`minimize`] on a short reproducer that is known to fail.
///
/// # Errors
/// Returns the tester's error.
pub fn simplify<E>(
    from: Reproducer,
    faults_before: usize,
    may_move: bool,
    reproduces: CandidateTester<'_, E>,
) -> Result<Minimized, E> {
    Minimizer::new(&from, may_move, reproduces).finish(from, faults_before)
}

struct Minimizer<'a, E> {
    test: CandidateTester<'a, E>,
    may_move: bool,
    /// The number of other seeds with which each removal of one fault is tried.
    reseeds: u64,
    /// How long the run continues after the last fault, in nanoseconds.
    tail_ns: u64,
    draws: Stream,
    stats: MinimizeStats,
}

impl<'a, E> Minimizer<'a, E> {
    fn new(from: &Reproducer, may_move: bool, test: CandidateTester<'a, E>) -> Self {
        let last_ns = last_ns(from.faults.as_deref().unwrap_or_default());
        Self {
            test,
            may_move,
            reseeds: RESEEDS,
            tail_ns: from.duration_ns.saturating_sub(last_ns),
            draws: Tape::new(0).stream("minimize"),
            stats: MinimizeStats::default(),
        }
    }

    /// Returns the first candidate that reproduces the failure.
    fn first_failing(&mut self, all: &[Reproducer]) -> Result<Option<Reproducer>, E> {
        for batch in all.chunks(BATCH_SIZE) {
            match (self.test)(batch)? {
                BatchOutcome::Reproduces(found) => {
                    self.stats.runs += found + 1;
                    return Ok(Some(batch[found].clone()));
                }
                BatchOutcome::None => self.stats.runs += batch.len(),
                BatchOutcome::Unknown => {
                    self.stats.out_of_budget = true;
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Removes what faults it can, and simplifies the rest.
    fn finish(mut self, from: Reproducer, faults_before: usize) -> Result<Minimized, E> {
        let mut best = self.remove_faults(from)?;
        let complete = !self.stats.out_of_budget;
        best = self.remove_forks(best)?;
        while let Some(simpler) = self.first_failing(&shrink(&best))? {
            best = simpler;
        }
        best = self.round_times(best)?;
        for index in 0..best.faults.as_ref().map_or(0, Vec::len) {
            best = self
                .first_failing(&plainer_triggers(&best, index))?
                .unwrap_or(best);
        }
        let each = (0..best.faults.as_ref().map_or(0, Vec::len)).map(Some);
        for only in [None].into_iter().chain(each) {
            best = self
                .first_failing(&with_roles(&best, only))?
                .unwrap_or(best);
        }
        Ok(Minimized {
            difference: best,
            faults_before,
            tried: self.stats,
            complete,
        })
    }

    /// Runs have dozens of actions. So this tries without all of them, without all other faults, and then
    /// without all occurrences of each.
    fn remove_whole_actions(&mut self, from: Reproducer) -> Result<Reproducer, E> {
        let name = |it: &ScheduledFault| it.fault.action_name().map(str::to_owned);
        let names = BTreeSet::from_iter(from.faults.iter().flatten().filter_map(name));
        if names.is_empty() {
            return Ok(from);
        }
        let all = Vec::from_iter(names.into_iter().map(Some));
        let each = all.iter().map(|name| vec![name.clone()]);
        let mut best = from;
        for removed in [all.clone(), vec![None]].into_iter().chain(each) {
            let mut faults = best.faults.clone().unwrap_or_default();
            if faults
                .extract_if(.., |it| removed.contains(&name(it)))
                .count()
                > 0
            {
                let mut batch = with_faults(&best, [faults].into_iter());
                batch.extend(Vec::from_iter(
                    (1..=KIND_RESEEDS).map(|seed| reseeded(batch[0].clone(), 0, seed)),
                ));
                best = self.first_failing(&batch)?.unwrap_or(best);
            }
        }
        Ok(best)
    }

    /// Tries the last few faults alone and at their own times, which suffices for most failures at a call.
    fn keep_last_faults(&mut self, from: &Reproducer) -> Result<Option<Reproducer>, E> {
        let faults = from.faults.as_deref().unwrap_or_default();
        let suffix = if faults.len() > SUFFIX {
            faults.last_chunk::<SUFFIX>()
        } else {
            None
        };
        self.first_failing(&with_faults(from, suffix.iter().map(|last| last.to_vec())))
    }

    /// Tries small samples of the last faults with varied timing, and returns the first that
    /// reproduces the failure.
    fn sample_last_faults(&mut self, from: &Reproducer) -> Result<Option<Reproducer>, E> {
        if !self.may_move {
            return Ok(None);
        }
        // The environment is old but still active, so every sample gets it.
        let (environment, faults): (Vec<_>, Vec<_>) = from
            .faults
            .iter()
            .flatten()
            .cloned()
            .partition(|it| has_source(&it.fault, ENVIRONMENT));
        for (count, attempts) in SAMPLES {
            if count >= faults.len() {
                break;
            }
            let candidate = |_| {
                let chosen = self.choose_faults(&faults, count);
                self.retime(from, [environment.clone(), chosen].concat(), true)
            };
            let batch: Vec<Reproducer> = (0..attempts).map(candidate).collect();
            if let Some(found) = self.first_failing(&batch)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Draws `count` of the last faults, preserving their order. Later faults are more likely.
    fn choose_faults(&mut self, faults: &[ScheduledFault], count: usize) -> Vec<ScheduledFault> {
        let mut chosen = faults[faults.len().saturating_sub(SAMPLE_WINDOW)..].to_vec();
        while chosen.len() > count {
            let mut draw = || self.draws.below(chosen.len() as u64) as usize;
            let earlier = draw().min(draw());
            chosen.remove(earlier);
        }
        chosen
    }

    /// Returns `base` with `faults` as its faults, at newly drawn times. If `may_fork` is set, half
    /// of the results also get new seeds.
    fn retime(
        &mut self,
        base: &Reproducer,
        mut faults: Vec<ScheduledFault>,
        may_fork: bool,
    ) -> Reproducer {
        let mut original_ns = 0;
        let mut now_ns = 0;
        for scheduled in &mut faults {
            let gap_ns = scheduled.at_ns.saturating_sub(original_ns);
            original_ns = scheduled.at_ns;
            now_ns += match self.draws.below(2) {
                0 => self.draw_gap(gap_ns),
                _ => gap_ns.min(GAP_RANGE_NS.1),
            };
            scheduled.at_ns = now_ns;
        }
        let duration_ns = (last_ns(&faults) + self.tail_ns).next_multiple_of(SECOND_NS);
        let seed = (may_fork && self.draws.below(2) == 0).then(|| self.draws.below(SEED_LIMIT));
        let fork = ForkSpec {
            faults: seed,
            inputs: seed,
            schedule: seed,
            bursts: if may_fork { base.bursts() } else { None },
            ..ForkSpec::default()
        };
        Reproducer {
            faults: Some(faults),
            forks: Vec::from_iter((fork != ForkSpec::default()).then_some(fork)),
            duration_ns: duration_ns.min(base.duration_ns),
            ..base.clone()
        }
    }

    /// Draws a log-uniform gap for two faults that were originally `original_ns` apart.
    fn draw_gap(&mut self, original_ns: u64) -> u64 {
        let (min_ns, max_ns) = GAP_RANGE_NS;
        let max_ns = max_ns.min(original_ns).max(min_ns);
        let doublings = (max_ns / min_ns).ilog2();
        let min_ns = min_ns << self.draws.range(0, u64::from(doublings));
        self.draws.range(min_ns, (2 * min_ns).min(max_ns))
    }

    /// Delta debugging: removes chunks of faults until no single fault can be removed.
    fn remove_faults(&mut self, from: Reproducer) -> Result<Reproducer, E> {
        let mut best = from;
        let mut parts = 2;
        loop {
            let faults = best.faults.clone().unwrap_or_default();
            if faults.is_empty() {
                return Ok(best);
            }
            parts = parts.min(faults.len());
            let size = faults.len().div_ceil(parts);
            let without = (0..faults.len().div_ceil(size)).map(|part| {
                let left = faults.iter().enumerate();
                let left = left.filter(|(index, _)| index / size != part);
                left.map(|(_, scheduled)| scheduled.clone()).collect()
            });
            let without: Vec<Vec<ScheduledFault>> = without.collect();
            let mut batch = with_faults(&best, without.iter().cloned());
            // Without the only fault, nothing is left to retime.
            if (2..=SAMPLE_WINDOW).contains(&faults.len()) && self.may_move {
                for part in without.iter().cycle().take(RETIMINGS * without.len()) {
                    batch.push(self.retime(&best, part.clone(), true));
                }
            }
            if faults.len() <= SAMPLE_WINDOW && size == 1 {
                batch
                    .extend((1..=self.reseeds).flat_map(|seed| reseeded_without_each(&best, seed)));
            }
            match self.first_failing(&batch)? {
                Some(smaller) => {
                    best = smaller;
                    parts = parts.saturating_sub(1).max(2);
                }
                None if size == 1 => return Ok(best),
                None => parts *= 2,
            }
        }
    }

    /// Looks for a timing that fails without forks. Forks fix the seeds, so a scenario with them
    /// does the same for every `--seed`.
    fn remove_forks(&mut self, from: Reproducer) -> Result<Reproducer, E> {
        let faults = from.faults.clone().unwrap_or_default();
        if from.forks.is_empty() || !self.may_move {
            return Ok(from);
        }
        let plain = (0..RETIMINGS).map(|_| self.retime(&from, faults.clone(), false));
        let plain: Vec<Reproducer> = plain.collect();
        Ok(self.first_failing(&plain)?.unwrap_or(from))
    }

    /// Rounds times and durations ever more coarsely while the failure survives.
    fn round_times(&mut self, from: Reproducer) -> Result<Reproducer, E> {
        let mut best = from;
        for to in ROUNDINGS {
            let faults = best.faults.iter().flatten();
            let rounded: Vec<ScheduledFault> =
                faults.map(|scheduled| scheduled.rounded(to)).collect();
            if rounded == best.faults.as_deref().unwrap_or_default() {
                continue;
            }
            match self.first_failing(&with_faults(&best, std::iter::once(rounded)))? {
                Some(simpler) => best = simpler,
                None => break,
            }
        }
        Ok(best)
    }
}

/// One candidate for each fault of `base`, without that fault. If the faults are random, one for
/// each changed decision instead.
fn without_each(base: &Reproducer) -> Vec<Reproducer> {
    let without = |index: usize| {
        let mut fewer = base.clone();
        match (&mut fewer.faults, index.checked_sub(base.decisions.len())) {
            (Some(faults), _) => drop(faults.remove(index)),
            (None, None) => drop(fewer.decisions.remove(index)),
            (None, Some(index)) => drop(fewer.redraws.remove(index)),
        }
        fewer
    };
    let decisions = base.decisions.len() + base.redraws.len();
    (0..base.faults.as_ref().map_or(decisions, Vec::len))
        .map(without)
        .collect()
}

/// Lets `seed` take over at `at_ns`.
fn reseeded(mut run: Reproducer, at_ns: u64, seed: u64) -> Reproducer {
    let bursts = if at_ns == 0 { run.bursts() } else { None };
    run.forks.retain(|fork| fork.at_ns < at_ns);
    run.forks.push(ForkSpec {
        at_ns,
        bursts,
        faults: Some(seed),
        inputs: Some(seed),
        schedule: Some(seed),
        ..ForkSpec::default()
    });
    run
}

/// Like [`without_each`], but `seed` takes over when the removed fault would have begun.
///
/// A fault that comes after the damage can still decide by chance whether a client notices it. These runs
/// repeat everything up to that fault exactly, and give the rest another chance.
fn reseeded_without_each(base: &Reproducer, seed: u64) -> Vec<Reproducer> {
    let reseed =
        |(fewer, removed): (Reproducer, &ScheduledFault)| reseeded(fewer, removed.at_ns, seed);
    let removed = base.faults.iter().flatten();
    without_each(base)
        .into_iter()
        .zip(removed)
        .map(reseed)
        .collect()
}

/// The start time of the last fault, or zero if there is none.
fn last_ns(faults: &[ScheduledFault]) -> u64 {
    faults.last().map_or(0, |scheduled| scheduled.at_ns)
}

fn with_faults(
    base: &Reproducer,
    faults: impl Iterator<Item = Vec<ScheduledFault>>,
) -> Vec<Reproducer> {
    let with = |faults| Reproducer {
        faults: Some(faults),
        ..base.clone()
    };
    faults.map(with).collect()
}

#[cfg(test)]
mod tests;
