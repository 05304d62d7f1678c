//! Fewer and simpler faults that still show what was found.
//!
//! What a search finds has all the faults that were drawn on the way, most of which have nothing to do with
//! it. But to take one away changes when everything behind it happens, so that a failure that needs two
//! faults and luck is gone, too, and each fault seems to be needed. So some of the last faults are tried by
//! themselves, at many moments and with many seeds. From those that show it, more are taken away in parts, as
//! delta debugging does (Zeller and Hildebrandt, 2002), again in many ways. Nothing is believed: each step is
//! a run that has to violate the same property.

use std::collections::BTreeSet;

use chaosrun_vmm::tape::{Stream, Tape};

use super::simpler::simpler;
use super::tries::{Tries, Try};
use super::written::{Difference, Step};
use crate::outcome::time::counted;
use crate::plan::model::Fork;

/// Few faults are some of so many that came last.
const LAST: usize = 10;
/// How many few faults are, and in how many ways they are tried. Most failures need two or three, but these
/// are found sooner among twice as many, of which some are taken away then, than by guessing them.
const FEW: [(usize, usize); 3] = [(0, 4), (1, 32), (6, 64)];
/// In how many ways it is tried to do without some of the faults, and without forks.
const WITHOUT: usize = 16;
/// How many other seeds continue a run from the time of a removed fault.
const RESEEDS: u64 = 8;
/// So many are tried at once.
pub(super) const AT_ONCE: usize = 16;
/// Moments and durations are rounded down to these, in nanoseconds, as long as that does no harm.
const ROUNDINGS: [u64; 3] = [1_000_000, 10_000_000, 100_000_000];
/// The shortest and the longest time between two faults that are moved, in nanoseconds.
const APART_NS: (u64, u64) = (30_000_000, 3_000_000_000);
/// Runs take whole seconds, where they can.
const SECOND_NS: u64 = 1_000_000_000;
/// Seeds are below this, so that people can read them.
const SEEDS: u64 = 1_000;

/// What is left.
#[derive(Debug, Clone, PartialEq)]
pub struct Smallest {
    /// What makes the difference.
    pub difference: Difference,
    /// How many faults there were.
    pub faults_before: usize,
    /// The runs that it took.
    pub tried: Tries,
    /// Whether it was tried to do without each of the faults that are left. Else there was too much to try,
    /// or a try could not be judged.
    pub complete: bool,
}

impl Smallest {
    /// The kinds of the faults that are left.
    #[must_use]
    pub fn kinds(&self) -> BTreeSet<String> {
        let steps = self.difference.faults.iter().flatten();
        steps.map(|step| step.fault.name.clone()).collect()
    }

    /// What the runs have shown, as the rest of a sentence about the failure: `needs 2 of 14 faults…`.
    pub(crate) fn claim(&self) -> String {
        let left = self.difference.faults.as_ref().map_or(0, Vec::len);
        self.claim_about(left, &counted(self.faults_before as u64, "fault", "faults"))
    }

    /// The same for `left` of `all`, which are faults or changed decisions.
    pub(crate) fn claim_about(&self, left: usize, all: &str) -> String {
        let doubt = match &self.tried {
            _ if left == 0 => return format!("needs 0 of {all}: it also fails without any"),
            tried if self.complete => {
                let rest = match tried.out_of_budget {
                    true => "the budget ended the search for other timings",
                    false => "other timings may need fewer",
                };
                return format!(
                    "needs {left} of {all} in this run: removing any one made it stop failing; {rest}"
                );
            }
            tried if tried.inconclusive => "a run with one of them removed was inconclusive",
            _ => "the budget ran out before removing each of them was tried",
        };
        format!("needs at most {left} of {all}: {doubt}")
    }

    /// Runs the final result without each of its faults in turn, or without each changed decision if the
    /// faults are drawn, and drops those that the failure survives. This decides `complete`: the earlier
    /// passes tried removals on schedules that were changed afterwards.
    ///
    /// `shows` also says whether one of the candidates gave no verdict.
    pub(crate) fn confirm<E>(
        &mut self,
        mut shows: impl FnMut(&[Difference]) -> Result<(First, bool), E>,
    ) -> Result<(), E> {
        self.complete = false;
        'smaller: loop {
            self.tried.inconclusive = false;
            for candidates in without_each(&self.difference).chunks(AT_ONCE) {
                let (first, in_doubt) = shows(candidates)?;
                match first {
                    First::Shows(found) => {
                        self.tried.add(Try::Confirm, found + 1);
                        self.difference = candidates[found].clone();
                        continue 'smaller;
                    }
                    First::None => self.tried.add(Try::Confirm, candidates.len()),
                    First::Unknown => {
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

/// Which of several differences is the first one that shows the finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum First {
    /// The one with this number.
    Shows(usize),
    /// None.
    None,
    /// That is not known, since enough was tried.
    Unknown,
}

/// Tells which of several differences is the first one that shows the finding.
pub type Shows<'a, E> = &'a mut dyn FnMut(&[Difference]) -> Result<First, E>;

/// Makes a difference with faults that are written out smaller. None if it does not show the finding itself.
/// `may_move` is whether faults may happen at other moments and the run may be shorter: what is judged long
/// after them can fail only because it was given less time.
///
/// # Errors
/// As `shows`.
pub fn minimize<E>(
    from: Difference,
    may_move: bool,
    shows: Shows<'_, E>,
) -> Result<Option<Smallest>, E> {
    let faults_before = from.faults.as_ref().map_or(0, Vec::len);
    let last_ns = last_ns(from.faults.as_deref().unwrap_or_default());
    let mut search = Attempts {
        behind_ns: from.duration_ns.saturating_sub(last_ns),
        shows,
        may_move,
        draws: Tape::new(0).stream("minimize"),
        tried: Tries::default(),
    };
    if search
        .first(Try::All, std::slice::from_ref(&from))?
        .is_none()
    {
        return Ok(None);
    }
    let few = search.few(&from)?;
    let mut best = search.fewer(few.unwrap_or(from))?;
    let complete = !search.tried.out_of_budget;
    best = search.without_forks(best)?;
    while let Some(plainer) = search.first(Try::Milder, &simpler(&best))? {
        best = plainer;
    }
    best = search.rounder(best)?;
    Ok(Some(Smallest {
        difference: best,
        faults_before,
        tried: search.tried,
        complete,
    }))
}

struct Attempts<'a, E> {
    shows: Shows<'a, E>,
    may_move: bool,
    /// How long it runs behind the last fault.
    behind_ns: u64,
    draws: Stream,
    tried: Tries,
}

impl<E> Attempts<'_, E> {
    /// The first of several that shows the finding.
    fn first(&mut self, what: Try, all: &[Difference]) -> Result<Option<Difference>, E> {
        for some in all.chunks(AT_ONCE) {
            match (self.shows)(some)? {
                First::Shows(found) => {
                    self.tried.add(what, found + 1);
                    return Ok(Some(some[found].clone()));
                }
                First::None => self.tried.add(what, some.len()),
                First::Unknown => {
                    self.tried.out_of_budget = true;
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Few of the last faults that show it in one of many ways.
    fn few(&mut self, from: &Difference) -> Result<Option<Difference>, E> {
        if !self.may_move {
            return Ok(None);
        }
        let steps = from.faults.clone().unwrap_or_default();
        for (count, ways) in FEW {
            if count >= steps.len() {
                break;
            }
            let some = |_| {
                let chosen = self.choose(&steps, count);
                self.vary(from, chosen, true)
            };
            let some: Vec<Difference> = (0..ways).map(some).collect();
            if let Some(found) = self.first(Try::Few, &some)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Some of the last faults, in their order: the later, the likelier.
    fn choose(&mut self, steps: &[Step], count: usize) -> Vec<Step> {
        let mut chosen = steps[steps.len().saturating_sub(LAST)..].to_vec();
        while chosen.len() > count {
            let mut draw = || self.draws.below(chosen.len() as u64) as usize;
            let earlier = draw().min(draw());
            chosen.remove(earlier);
        }
        chosen
    }

    /// The same with these faults at moments of their own. Its seed decides, or another one if it may.
    fn vary(&mut self, of: &Difference, mut steps: Vec<Step>, may_fork: bool) -> Difference {
        let (mut was_ns, mut now_ns) = (0, 0);
        for step in &mut steps {
            let apart_ns = step.at_ns - was_ns;
            was_ns = step.at_ns;
            now_ns += match self.draws.below(2) {
                0 => self.apart(apart_ns),
                _ => apart_ns.min(APART_NS.1),
            };
            step.at_ns = now_ns;
        }
        let duration_ns = (last_ns(&steps) + self.behind_ns).next_multiple_of(SECOND_NS);
        let seed = (may_fork && self.draws.below(2) == 0).then(|| self.draws.below(SEEDS));
        let fork = seed.map(|_| Fork {
            at_ns: 0,
            faults: seed,
            inputs: seed,
            schedule: seed,
            ..Fork::default()
        });
        Difference {
            faults: Some(steps),
            forks: fork.into_iter().collect(),
            duration_ns: duration_ns.min(of.duration_ns),
            ..of.clone()
        }
    }

    /// A time between two faults that were `most_ns` apart, short ones as likely as long ones.
    fn apart(&mut self, most_ns: u64) -> u64 {
        let (least, most) = APART_NS;
        let most = most.min(most_ns).max(least);
        let doublings = (most / least).ilog2();
        let least = least << self.draws.range(0, u64::from(doublings));
        self.draws.range(least, (2 * least).min(most))
    }

    /// Takes faults away until each that is left is needed.
    fn fewer(&mut self, from: Difference) -> Result<Difference, E> {
        let mut best = from;
        let mut parts = 2;
        loop {
            let steps = best.faults.clone().unwrap_or_default();
            if steps.is_empty() {
                return Ok(best);
            }
            parts = parts.min(steps.len());
            let size = steps.len().div_ceil(parts);
            let without = (0..steps.len().div_ceil(size)).map(|part| {
                let left = steps.iter().enumerate();
                let left = left.filter(|(index, _)| index / size != part);
                left.map(|(_, step)| step.clone()).collect()
            });
            let without: Vec<Vec<Step>> = without.collect();
            let mut some = with_faults(&best, without.iter().cloned());
            if steps.len() <= LAST && self.may_move {
                for part in without.iter().cycle().take(WITHOUT * without.len()) {
                    some.push(self.vary(&best, part.clone(), true));
                }
            }
            if steps.len() <= LAST && size == 1 {
                some.extend((1..=RESEEDS).flat_map(|seed| reseeded_without_each(&best, seed)));
            }
            match self.first(Try::Fewer, &some)? {
                Some(smaller) => {
                    best = smaller;
                    parts = parts.saturating_sub(1).max(2);
                }
                None if size == 1 => return Ok(best),
                None => parts *= 2,
            }
        }
    }

    /// The same faults without forks, if there is a way: what has them does the same with each seed.
    fn without_forks(&mut self, from: Difference) -> Result<Difference, E> {
        let steps = from.faults.clone().unwrap_or_default();
        if from.forks.is_empty() || !self.may_move {
            return Ok(from);
        }
        let plain = (0..WITHOUT).map(|_| self.vary(&from, steps.clone(), false));
        let plain: Vec<Difference> = plain.collect();
        Ok(self.first(Try::Unforked, &plain)?.unwrap_or(from))
    }

    /// Rounds moments and durations, as far as that goes.
    fn rounder(&mut self, from: Difference) -> Result<Difference, E> {
        let mut best = from;
        for to in ROUNDINGS {
            let steps = best.faults.iter().flatten();
            let rounded: Vec<Step> = steps.map(|step| step.rounded(to)).collect();
            if rounded == best.faults.as_deref().unwrap_or_default() {
                continue;
            }
            match self.first(Try::Rounder, &with_faults(&best, std::iter::once(rounded)))? {
                Some(simpler) => best = simpler,
                None => break,
            }
        }
        Ok(best)
    }
}

/// The difference without each of its faults, or without each changed decision if the faults are drawn.
fn without_each(of: &Difference) -> Vec<Difference> {
    let without = |index: usize| {
        let mut fewer = of.clone();
        match (&mut fewer.faults, index.checked_sub(of.decisions.len())) {
            (Some(steps), _) => drop(steps.remove(index)),
            (None, None) => drop(fewer.decisions.remove(index)),
            (None, Some(index)) => drop(fewer.redraws.remove(index)),
        }
        fewer
    };
    let decisions = of.decisions.len() + of.redraws.len();
    (0..of.faults.as_ref().map_or(decisions, Vec::len))
        .map(without)
        .collect()
}

/// Like [`without_each`], but `seed` takes over when the removed fault would have begun.
///
/// A fault that comes after the damage can still decide by chance whether a client notices it. These runs
/// repeat everything up to that fault exactly, and give the rest another chance.
fn reseeded_without_each(of: &Difference, seed: u64) -> Vec<Difference> {
    let reseed = |(mut fewer, removed): (Difference, &Step)| {
        fewer.forks.retain(|fork| fork.at_ns < removed.at_ns);
        fewer.forks.push(Fork {
            at_ns: removed.at_ns,
            faults: Some(seed),
            inputs: Some(seed),
            schedule: Some(seed),
            ..Fork::default()
        });
        fewer
    };
    let removed = of.faults.iter().flatten();
    without_each(of)
        .into_iter()
        .zip(removed)
        .map(reseed)
        .collect()
}

/// When the last of some faults begins.
fn last_ns(steps: &[Step]) -> u64 {
    steps.last().map_or(0, |step| step.at_ns)
}

fn with_faults(of: &Difference, faults: impl Iterator<Item = Vec<Step>>) -> Vec<Difference> {
    let with = |faults| Difference {
        faults: Some(faults),
        ..of.clone()
    };
    faults.map(with).collect()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::outcome::event::Fault;
    use crate::plan::model::Redraw;

    fn steps(count: u64) -> Vec<Step> {
        let step = |number: u64| {
            let fault = Fault::new("kill", "node", &[&format!("n{number}")]);
            Step::at(1_234_567_891 * (number + 1), fault)
        };
        (0..count).map(step).collect()
    }

    fn difference(faults: Vec<Step>) -> Difference {
        Difference {
            faults: Some(faults),
            seed: 5,
            forks: vec![Fork {
                at_ns: 7,
                faults: Some(1),
                inputs: None,
                schedule: None,
                ..Fork::default()
            }],
            duration_ns: 60_000_000_000,
            ..Difference::default()
        }
    }

    fn nodes(difference: &Difference) -> Vec<&str> {
        let steps = difference.faults.iter().flatten();
        steps
            .map(|step| step.fault.affected_nodes[0].as_str())
            .collect()
    }

    fn smallest(count: u64, shows: impl Fn(&Difference) -> bool) -> Option<Smallest> {
        smallest_by(count, true, shows)
    }

    fn smallest_by(
        count: u64,
        may_move: bool,
        shows: impl Fn(&Difference) -> bool,
    ) -> Option<Smallest> {
        let mut first = |some: &[Difference]| -> Result<First, Infallible> {
            Ok(some
                .iter()
                .position(&shows)
                .map_or(First::None, First::Shows))
        };
        let Ok(found) = minimize(difference(steps(count)), may_move, &mut first);
        found
    }

    #[test]
    fn what_is_needed_is_left_and_nothing_else() {
        for needed in [&["n3"][..], &["n0", "n17"], &["n2", "n9", "n10"]] {
            let shows = |one: &Difference| needed.iter().all(|node| nodes(one).contains(node));
            let found = smallest(20, shows).expect("it shows with all");
            assert_eq!(nodes(&found.difference), needed);
            assert!(found.complete);
            assert_eq!(found.faults_before, 20);
        }
    }

    #[test]
    fn what_needs_luck_besides_is_found_among_few_faults() {
        // Whatever is changed, only one run in eight shows it, if it has what is needed at all.
        let all = difference(steps(20));
        let is_exact = |luck: &u32| {
            let shows = |one: &Difference| {
                let lucky = blake3::hash(format!("{luck}{one:?}").as_bytes()).as_bytes()[0] < 32;
                let needed = ["n16", "n18"].iter().all(|node| nodes(one).contains(node));
                *one == all || (needed && lucky)
            };
            let found = smallest(20, shows).expect("it shows with all").difference;
            assert!(shows(&found), "what is left shows it");
            nodes(&found) == ["n16", "n18"]
        };
        // One try would pass or fail by how a difference happens to be printed.
        let exact = (0..21).filter(is_exact).count();
        assert!(exact >= 14, "{exact} of 21");
    }

    #[test]
    fn forks_and_exact_moments_stay_where_they_are_needed() {
        let exact = steps(4)[1].at_ns;
        let shows = |one: &Difference| {
            let mut steps = one.faults.iter().flatten();
            steps.any(|step| step.at_ns == exact) && one.forks == difference(Vec::new()).forks
        };
        let found = smallest(4, shows).expect("it shows with all").difference;
        assert_eq!(found, difference(vec![steps(4)[1].clone()]));
    }

    #[test]
    fn moments_are_rounded_where_that_does_no_harm() {
        let found = smallest(3, |one| nodes(one) == ["n0"] || nodes(one).len() == 3);
        let steps = found.and_then(|found| found.difference.faults);
        let at_ns = steps.expect("it shows with all")[0].at_ns;
        assert!(at_ns.is_multiple_of(100_000_000), "{at_ns}");
    }

    #[test]
    fn decisions_targets_and_time_that_are_not_needed_go() {
        let fault = Fault::new("pause", "node", &["a", "b", "c"]).lasting(64 * SECOND_NS);
        let mut from = difference(vec![Step::at(0, fault)]);
        let redraw = |number| Redraw {
            stream: "s".to_owned(),
            number,
            count: 1,
            seed: 1,
        };
        from.redraws = (0..11).map(redraw).collect();
        let needed = [redraw(2), redraw(10)];
        let hits = |Step { fault, .. }: &Step| {
            fault.affected_nodes.contains(&"b".to_owned())
                && fault.max_duration_ns > Some(3 * SECOND_NS)
        };
        let shows = |one: &Difference| {
            needed.iter().all(|it| one.redraws.contains(it))
                && one.faults.iter().flatten().any(hits)
        };
        let Ok(found) = minimize::<Infallible>(from, false, &mut |some| {
            Ok(some
                .iter()
                .position(shows)
                .map_or(First::None, First::Shows))
        });
        let found = found.expect("it shows with all").difference;
        assert_eq!(found.redraws, needed);
        let fault = Fault::new("pause", "node", &["b"]).lasting(4 * SECOND_NS);
        assert_eq!(found.faults, Some(vec![Step::at(0, fault)]));
    }

    #[test]
    fn what_does_not_show_by_itself_is_not_made_smaller() {
        assert_eq!(smallest(3, |_| false), None);
    }

    #[test]
    fn no_fault_is_left_where_none_is_needed() {
        let found = smallest(9, |_| true).expect("it shows with all");
        assert_eq!(found.difference.faults, Some(Vec::new()));
        assert!(
            found
                .tried
                .to_string()
                .contains(" tried: 1 as it was found, 1 with few of the last faults")
        );
    }

    #[test]
    fn what_comes_behind_the_last_fault_takes_as_long_as_it_did() {
        let found = smallest(9, |one| nodes(one).contains(&"n8")).expect("it shows with all");
        let (all, last) = (
            steps(9),
            found.difference.faults.expect("they are written out"),
        );
        let behind = |steps: &[Step], duration_ns| duration_ns - steps[steps.len() - 1].at_ns;
        let was = behind(&all, difference(Vec::new()).duration_ns);
        // Rounding moves faults a little.
        let moved = behind(&last, found.difference.duration_ns) - was;
        assert!(moved < ROUNDINGS[2] + SECOND_NS, "{moved}");
        assert!(found.difference.duration_ns < 55_000_000_000);
    }

    #[test]
    fn what_may_need_its_time_is_given_it() {
        let was_ns = difference(Vec::new()).duration_ns;
        let shows = |one: &Difference| one.duration_ns < was_ns || nodes(one).contains(&"n2");
        let found = smallest_by(9, false, shows).expect("it shows with all");
        assert_eq!(nodes(&found.difference), ["n2"]);
        assert_eq!(found.difference.duration_ns, was_ns);
    }

    #[test]
    fn a_crash_after_the_damage_is_dropped_even_if_it_helped_to_notice_it() {
        let (all, was) = (steps(3), difference(Vec::new()).forks);
        let shows = |one: &Difference| {
            let faults = one.faults.as_deref().unwrap_or_default();
            let (early, late): (Vec<_>, Vec<_>) =
                (one.forks.iter().cloned()).partition(|fork| fork.at_ns < all[2].at_ns);
            let is_damaged = faults.starts_with(&all[..2]) && early == was;
            is_damaged && (faults == all || late.iter().any(|fork| fork.inputs == Some(5)))
        };
        for may_move in [false, true] {
            let found = smallest_by(3, may_move, shows).unwrap();
            assert_eq!(nodes(&found.difference), ["n0", "n1"]);
        }
    }

    #[test]
    fn the_claim_is_only_what_the_final_runs_have_shown() {
        let claim = |shows: &dyn Fn(&[Difference]) -> (First, bool)| {
            let mut smallest = Smallest {
                difference: difference(steps(3)),
                faults_before: 5,
                tried: Tries::default(),
                complete: true,
            };
            let Ok(()) = smallest.confirm::<Infallible>(|some| Ok(shows(some)));
            (smallest.complete, smallest.claim())
        };
        let only_n1 = |some: &[Difference]| {
            let found = some.iter().position(|one| nodes(one).contains(&"n1"));
            (found.map_or(First::None, First::Shows), false)
        };
        for ((complete, claim), expected) in [
            (claim(&only_n1), "needs 1 of 5 faults in this run"),
            (claim(&|_| (First::Shows(0), true)), "needs 0 of 5 faults"),
            (
                claim(&|_| (First::Unknown, false)),
                "needs at most 3 of 5 faults: the budget",
            ),
            (
                claim(&|_| (First::None, true)),
                "needs at most 3 of 5 faults: a run with",
            ),
        ] {
            assert!(claim.starts_with(expected), "{claim}");
            assert_eq!(complete, !expected.contains("at most"), "{claim}");
        }
    }

    #[test]
    fn what_ends_early_does_not_claim_that_all_faults_are_needed() {
        let mut left = 3;
        let mut shows = |some: &[Difference]| -> Result<First, Infallible> {
            left -= 1;
            let all = some.iter().position(|one| nodes(one).len() == 5);
            Ok(match left {
                0 => First::Unknown,
                _ => all.map_or(First::None, First::Shows),
            })
        };
        let Ok(found) = minimize(difference(steps(5)), true, &mut shows);
        let found = found.expect("it shows with all");
        assert_eq!((nodes(&found.difference).len(), found.complete), (5, false));
    }
}
