//! The fault minimizer: finds fewer and simpler faults that still reproduce a failure.
//!
//! A finding contains every fault that was drawn on its path, and most are irrelevant. Removing one
//! shifts the timing of everything after it, though, so a failure that needs two faults and lucky
//! timing disappears, and every fault appears necessary. The minimizer therefore first runs samples
//! of the last faults alone, with many timings and seeds. It then removes chunks from a failing
//! sample by delta debugging (Zeller and Hildebrandt, 2002), again with varied timing. Nothing is
//! inferred: a step is accepted only if a run violates the same property.

use std::collections::BTreeSet;

use chaosrun_vmm::tape::{Stream, Tape};

use super::minimize_stats::{MinimizePass, MinimizeStats};
use super::reproducer::{Reproducer, ScheduledFault};
use super::shrink::shrink;
use crate::outcome::time::counted;
use crate::plan::model::ForkSpec;

#[doc(hidden)]
pub use crate::compat::explore_minimize::*;

/// Samples are drawn from this many of the last faults. Removals are retimed only with at most this
/// many faults left.
const SAMPLE_WINDOW: usize = 10;
/// Pairs of sample size and number of attempts. Most failures need two or three faults, but it is
/// faster to hit them in a sample of six and reduce that than to guess them.
const SAMPLES: [(usize, usize); 3] = [(0, 4), (1, 32), (6, 64)];
/// The number of retimed attempts for each removal of faults, and for the removal of forks.
const RETIMINGS: usize = 16;
/// The number of other seeds that continue a run from the time of a removed fault.
const RESEEDS: u64 = 8;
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

/// The result of minimization.
#[derive(Debug, Clone, PartialEq)]
pub struct Minimized {
    /// The smallest reproducer found.
    pub difference: Reproducer,
    /// The number of faults before minimization.
    pub faults_before: usize,
    /// The number of runs of each pass.
    pub tried: MinimizeStats,
    /// Whether removing each remaining fault was tried and stopped the failure. False if the budget
    /// ran out or a run was inconclusive.
    pub complete: bool,
}

impl Minimized {
    /// The kinds of the remaining faults.
    #[must_use]
    pub fn fault_kinds(&self) -> BTreeSet<String> {
        let faults = self.difference.faults.iter().flatten();
        faults
            .map(|scheduled| scheduled.fault.name.clone())
            .collect()
    }

    /// What the runs established, as a predicate whose subject is the failure:
    /// `needs 2 of 14 faults…`.
    pub(crate) fn claim(&self) -> String {
        let left = self.difference.faults.as_ref().map_or(0, Vec::len);
        self.claim_about(left, &counted(self.faults_before as u64, "fault", "faults"))
    }

    /// Like [`Self::claim`], for `left` of `all`, which counts either faults or changed decisions.
    pub(crate) fn claim_about(&self, left: usize, all: &str) -> String {
        let caveat = match &self.tried {
            _ if left == 0 => {
                return format!(
                    "needs 0 of {all}: the failure also occurs with all of them removed"
                );
            }
            tried if self.complete => {
                let rest = match tried.out_of_budget {
                    true => "the minimizer ran out of budget while trying other start times",
                    false => "with other start times, fewer may be enough",
                };
                return format!(
                    "needs {left} of {all} in this run: the failure disappears if any remaining one is \
                     removed; {rest}"
                );
            }
            tried if tried.inconclusive => {
                "a run with one of them removed was inconclusive, so fewer may be enough"
            }
            _ => "the minimizer ran out of budget before it had tried removing each one",
        };
        format!("needs at most {left} of {all}: {caveat}")
    }

    /// Runs the final result without each of its faults in turn, or without each changed decision
    /// if the faults are random, and drops those that the failure survives. This decides
    /// `complete`: the earlier passes tried removals on schedules that were changed afterwards.
    ///
    /// The tester also returns whether one of the candidates gave no verdict.
    pub(crate) fn confirm<E>(
        &mut self,
        mut reproduces: impl FnMut(&[Reproducer]) -> Result<(BatchOutcome, bool), E>,
    ) -> Result<(), E> {
        self.complete = false;
        'smaller: loop {
            self.tried.inconclusive = false;
            for candidates in without_each(&self.difference).chunks(BATCH_SIZE) {
                let (first, in_doubt) = reproduces(candidates)?;
                match first {
                    BatchOutcome::Shows(found) => {
                        self.tried.add(MinimizePass::Confirm, found + 1);
                        self.difference = candidates[found].clone();
                        continue 'smaller;
                    }
                    BatchOutcome::None => self.tried.add(MinimizePass::Confirm, candidates.len()),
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
    Shows(usize),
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
/// checked long after the faults, which could fail merely because it was given less time.
///
/// # Errors
/// Returns the tester's error.
pub fn minimize<E>(
    from: Reproducer,
    may_move: bool,
    reproduces: CandidateTester<'_, E>,
) -> Result<Option<Minimized>, E> {
    let faults_before = from.faults.as_ref().map_or(0, Vec::len);
    let last_ns = last_ns(from.faults.as_deref().unwrap_or_default());
    let mut minimizer = Minimizer {
        tail_ns: from.duration_ns.saturating_sub(last_ns),
        test: reproduces,
        may_move,
        draws: Tape::new(0).stream("minimize"),
        stats: MinimizeStats::default(),
    };
    if minimizer
        .first_failing(MinimizePass::Original, std::slice::from_ref(&from))?
        .is_none()
    {
        return Ok(None);
    }
    let sample = minimizer.sample_last_faults(&from)?;
    let mut best = minimizer.remove_faults(sample.unwrap_or(from))?;
    let complete = !minimizer.stats.out_of_budget;
    best = minimizer.remove_forks(best)?;
    while let Some(simpler) = minimizer.first_failing(MinimizePass::Shrink, &shrink(&best))? {
        best = simpler;
    }
    best = minimizer.round_times(best)?;
    Ok(Some(Minimized {
        difference: best,
        faults_before,
        tried: minimizer.stats,
        complete,
    }))
}

struct Minimizer<'a, E> {
    test: CandidateTester<'a, E>,
    may_move: bool,
    /// How long the run continues after the last fault, in nanoseconds.
    tail_ns: u64,
    draws: Stream,
    stats: MinimizeStats,
}

impl<E> Minimizer<'_, E> {
    /// Returns the first candidate that reproduces the failure, and counts the runs for `pass`.
    fn first_failing(
        &mut self,
        pass: MinimizePass,
        all: &[Reproducer],
    ) -> Result<Option<Reproducer>, E> {
        for batch in all.chunks(BATCH_SIZE) {
            match (self.test)(batch)? {
                BatchOutcome::Shows(found) => {
                    self.stats.add(pass, found + 1);
                    return Ok(Some(batch[found].clone()));
                }
                BatchOutcome::None => self.stats.add(pass, batch.len()),
                BatchOutcome::Unknown => {
                    self.stats.out_of_budget = true;
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Tries small samples of the last faults with varied timing, and returns the first that
    /// reproduces the failure.
    fn sample_last_faults(&mut self, from: &Reproducer) -> Result<Option<Reproducer>, E> {
        if !self.may_move {
            return Ok(None);
        }
        let faults = from.faults.clone().unwrap_or_default();
        for (count, attempts) in SAMPLES {
            if count >= faults.len() {
                break;
            }
            let candidate = |_| {
                let chosen = self.choose_faults(&faults, count);
                self.retime(from, chosen, true)
            };
            let batch: Vec<Reproducer> = (0..attempts).map(candidate).collect();
            if let Some(found) = self.first_failing(MinimizePass::Sample, &batch)? {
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
        let (mut original_ns, mut now_ns) = (0, 0);
        for scheduled in &mut faults {
            let gap_ns = scheduled.at_ns - original_ns;
            original_ns = scheduled.at_ns;
            now_ns += match self.draws.below(2) {
                0 => self.draw_gap(gap_ns),
                _ => gap_ns.min(GAP_RANGE_NS.1),
            };
            scheduled.at_ns = now_ns;
        }
        let duration_ns = (last_ns(&faults) + self.tail_ns).next_multiple_of(SECOND_NS);
        let seed = (may_fork && self.draws.below(2) == 0).then(|| self.draws.below(SEED_LIMIT));
        let fork = seed.map(|_| ForkSpec {
            at_ns: 0,
            faults: seed,
            inputs: seed,
            schedule: seed,
            ..ForkSpec::default()
        });
        Reproducer {
            faults: Some(faults),
            forks: fork.into_iter().collect(),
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
            if faults.len() <= SAMPLE_WINDOW && self.may_move {
                for part in without.iter().cycle().take(RETIMINGS * without.len()) {
                    batch.push(self.retime(&best, part.clone(), true));
                }
            }
            if faults.len() <= SAMPLE_WINDOW && size == 1 {
                batch.extend((1..=RESEEDS).flat_map(|seed| reseeded_without_each(&best, seed)));
            }
            match self.first_failing(MinimizePass::Remove, &batch)? {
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
        Ok(self
            .first_failing(MinimizePass::RemoveForks, &plain)?
            .unwrap_or(from))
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
            match self.first_failing(
                MinimizePass::Round,
                &with_faults(&best, std::iter::once(rounded)),
            )? {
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

/// Like [`without_each`], but `seed` takes over when the removed fault would have begun.
///
/// A fault that comes after the damage can still decide by chance whether a client notices it. These runs
/// repeat everything up to that fault exactly, and give the rest another chance.
fn reseeded_without_each(base: &Reproducer, seed: u64) -> Vec<Reproducer> {
    let reseed = |(mut fewer, removed): (Reproducer, &ScheduledFault)| {
        fewer.forks.retain(|fork| fork.at_ns < removed.at_ns);
        fewer.forks.push(ForkSpec {
            at_ns: removed.at_ns,
            faults: Some(seed),
            inputs: Some(seed),
            schedule: Some(seed),
            ..ForkSpec::default()
        });
        fewer
    };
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
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::outcome::event::InjectedFault;
    use crate::plan::model::RedrawSpec;

    fn faults(count: u64) -> Vec<ScheduledFault> {
        let scheduled = |number: u64| {
            let fault = InjectedFault::new("kill", "node", &[&format!("n{number}")]);
            ScheduledFault::at(1_234_567_891 * (number + 1), fault)
        };
        (0..count).map(scheduled).collect()
    }

    fn reproducer(faults: Vec<ScheduledFault>) -> Reproducer {
        Reproducer {
            faults: Some(faults),
            seed: 5,
            forks: vec![ForkSpec {
                at_ns: 7,
                faults: Some(1),
                inputs: None,
                schedule: None,
                ..ForkSpec::default()
            }],
            duration_ns: 60_000_000_000,
            ..Reproducer::default()
        }
    }

    fn nodes(reproducer: &Reproducer) -> Vec<&str> {
        let faults = reproducer.faults.iter().flatten();
        faults
            .map(|scheduled| scheduled.fault.affected_nodes[0].as_str())
            .collect()
    }

    fn minimized(count: u64, reproduces: impl Fn(&Reproducer) -> bool) -> Option<Minimized> {
        minimized_with(count, true, reproduces)
    }

    fn minimized_with(
        count: u64,
        may_move: bool,
        reproduces: impl Fn(&Reproducer) -> bool,
    ) -> Option<Minimized> {
        let mut first = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
            Ok(batch
                .iter()
                .position(&reproduces)
                .map_or(BatchOutcome::None, BatchOutcome::Shows))
        };
        let Ok(found) = minimize(reproducer(faults(count)), may_move, &mut first);
        found
    }

    #[test]
    fn exactly_the_required_faults_remain() {
        for needed in [&["n3"][..], &["n0", "n17"], &["n2", "n9", "n10"]] {
            let reproduces = |one: &Reproducer| needed.iter().all(|node| nodes(one).contains(node));
            let found = minimized(20, reproduces).expect("the original reproduces");
            assert_eq!(nodes(&found.difference), needed);
            assert!(found.complete);
            assert_eq!(found.faults_before, 20);
        }
    }

    #[test]
    fn a_timing_dependent_failure_is_minimized_by_sampling() {
        // Any change makes the outcome random: one run in eight fails, provided it has the required
        // faults.
        let all = reproducer(faults(20));
        let is_exact = |luck: &u32| {
            let reproduces = |one: &Reproducer| {
                let lucky = blake3::hash(format!("{luck}{one:?}").as_bytes()).as_bytes()[0] < 32;
                let needed = ["n16", "n18"].iter().all(|node| nodes(one).contains(node));
                *one == all || (needed && lucky)
            };
            let found = minimized(20, reproduces)
                .expect("the original reproduces")
                .difference;
            assert!(reproduces(&found), "the result reproduces");
            nodes(&found) == ["n16", "n18"]
        };
        // A single attempt would depend on the `Debug` output of a reproducer.
        let exact = (0..21).filter(is_exact).count();
        assert!(exact >= 14, "{exact} of 21");
    }

    #[test]
    fn required_forks_and_exact_times_remain() {
        let exact = faults(4)[1].at_ns;
        let reproduces = |one: &Reproducer| {
            let mut faults = one.faults.iter().flatten();
            faults.any(|scheduled| scheduled.at_ns == exact)
                && one.forks == reproducer(Vec::new()).forks
        };
        let found = minimized(4, reproduces)
            .expect("the original reproduces")
            .difference;
        assert_eq!(found, reproducer(vec![faults(4)[1].clone()]));
    }

    #[test]
    fn times_are_rounded_if_the_failure_survives() {
        let found = minimized(3, |one| nodes(one) == ["n0"] || nodes(one).len() == 3);
        let faults = found.and_then(|found| found.difference.faults);
        let at_ns = faults.expect("the original reproduces")[0].at_ns;
        assert!(at_ns.is_multiple_of(100_000_000), "{at_ns}");
    }

    #[test]
    fn unneeded_redraws_targets_and_duration_are_removed() {
        let fault = InjectedFault::new("pause", "node", &["a", "b", "c"]).lasting(64 * SECOND_NS);
        let mut from = reproducer(vec![ScheduledFault::at(0, fault)]);
        let redraw = |number| RedrawSpec {
            stream: "s".to_owned(),
            number,
            count: 1,
            seed: 1,
        };
        from.redraws = (0..11).map(redraw).collect();
        let needed = [redraw(2), redraw(10)];
        let hits = |ScheduledFault { fault, .. }: &ScheduledFault| {
            fault.affected_nodes.contains(&"b".to_owned())
                && fault.max_duration_ns > Some(3 * SECOND_NS)
        };
        let reproduces = |one: &Reproducer| {
            needed.iter().all(|it| one.redraws.contains(it))
                && one.faults.iter().flatten().any(hits)
        };
        let Ok(found) = minimize::<Infallible>(from, false, &mut |batch| {
            Ok(batch
                .iter()
                .position(reproduces)
                .map_or(BatchOutcome::None, BatchOutcome::Shows))
        });
        let found = found.expect("the original reproduces").difference;
        assert_eq!(found.redraws, needed);
        let fault = InjectedFault::new("pause", "node", &["b"]).lasting(4 * SECOND_NS);
        assert_eq!(found.faults, Some(vec![ScheduledFault::at(0, fault)]));
    }

    #[test]
    fn an_input_that_does_not_fail_is_not_minimized() {
        assert_eq!(minimized(3, |_| false), None);
    }

    #[test]
    fn no_fault_is_left_where_none_is_needed() {
        let found = minimized(9, |_| true).expect("the original reproduces");
        assert_eq!(found.difference.faults, Some(Vec::new()));
        assert!(
            found
                .tried
                .to_string()
                .contains(" tried: 1 unchanged, 1 sampling the last faults")
        );
    }

    #[test]
    fn the_time_after_the_last_fault_is_preserved() {
        let found =
            minimized(9, |one| nodes(one).contains(&"n8")).expect("the original reproduces");
        let (all, last) = (
            faults(9),
            found.difference.faults.expect("the faults are explicit"),
        );
        let tail =
            |faults: &[ScheduledFault], duration_ns| duration_ns - faults[faults.len() - 1].at_ns;
        let was = tail(&all, reproducer(Vec::new()).duration_ns);
        // Rounding moves faults slightly.
        let moved = tail(&last, found.difference.duration_ns) - was;
        assert!(moved < ROUNDINGS[2] + SECOND_NS, "{moved}");
        assert!(found.difference.duration_ns < 55_000_000_000);
    }

    #[test]
    fn the_run_is_not_shortened_if_faults_may_not_move() {
        let original_ns = reproducer(Vec::new()).duration_ns;
        let reproduces =
            |one: &Reproducer| one.duration_ns < original_ns || nodes(one).contains(&"n2");
        let found = minimized_with(9, false, reproduces).expect("the original reproduces");
        assert_eq!(nodes(&found.difference), ["n2"]);
        assert_eq!(found.difference.duration_ns, original_ns);
    }

    #[test]
    fn a_crash_after_the_damage_is_dropped_even_if_it_helped_detection() {
        let (all, was) = (faults(3), reproducer(Vec::new()).forks);
        let reproduces = |one: &Reproducer| {
            let faults = one.faults.as_deref().unwrap_or_default();
            let (early, late): (Vec<_>, Vec<_>) =
                (one.forks.iter().cloned()).partition(|fork| fork.at_ns < all[2].at_ns);
            let is_damaged = faults.starts_with(&all[..2]) && early == was;
            is_damaged && (faults == all || late.iter().any(|fork| fork.inputs == Some(5)))
        };
        for may_move in [false, true] {
            let found = minimized_with(3, may_move, reproduces).unwrap();
            assert_eq!(nodes(&found.difference), ["n0", "n1"]);
        }
    }

    #[test]
    fn the_claim_is_only_what_the_final_runs_have_shown() {
        let claim = |reproduces: &dyn Fn(&[Reproducer]) -> (BatchOutcome, bool)| {
            let mut minimized = Minimized {
                difference: reproducer(faults(3)),
                faults_before: 5,
                tried: MinimizeStats::default(),
                complete: true,
            };
            let Ok(()) = minimized.confirm::<Infallible>(|batch| Ok(reproduces(batch)));
            (minimized.complete, minimized.claim())
        };
        let only_n1 = |batch: &[Reproducer]| {
            let found = batch.iter().position(|one| nodes(one).contains(&"n1"));
            (found.map_or(BatchOutcome::None, BatchOutcome::Shows), false)
        };
        for ((complete, claim), expected) in [
            (claim(&only_n1), "needs 1 of 5 faults in this run"),
            (
                claim(&|_| (BatchOutcome::Shows(0), true)),
                "needs 0 of 5 faults",
            ),
            (
                claim(&|_| (BatchOutcome::Unknown, false)),
                "needs at most 3 of 5 faults: the minimizer ran out of budget",
            ),
            (
                claim(&|_| (BatchOutcome::None, true)),
                "needs at most 3 of 5 faults: a run with",
            ),
        ] {
            assert!(claim.starts_with(expected), "{claim}");
            assert_eq!(complete, !expected.contains("at most"), "{claim}");
        }
    }

    #[test]
    fn an_exhausted_budget_leaves_the_result_incomplete() {
        let mut left = 3;
        let mut reproduces = |batch: &[Reproducer]| -> Result<BatchOutcome, Infallible> {
            left -= 1;
            let all = batch.iter().position(|one| nodes(one).len() == 5);
            Ok(match left {
                0 => BatchOutcome::Unknown,
                _ => all.map_or(BatchOutcome::None, BatchOutcome::Shows),
            })
        };
        let Ok(found) = minimize(reproducer(faults(5)), true, &mut reproduces);
        let found = found.expect("the original reproduces");
        assert_eq!((nodes(&found.difference).len(), found.complete), (5, false));
    }
}
