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
use crate::plan::model::Fork;

/// Few faults are some of so many that came last.
const LAST: usize = 10;
/// How many few faults are, and in how many ways they are tried. Most failures need two or three, but these
/// are found sooner among twice as many, of which some are taken away then, than by guessing them.
const FEW: [(usize, usize); 3] = [(0, 4), (1, 32), (6, 64)];
/// In how many ways it is tried to do without some of the faults, and without forks.
const WITHOUT: usize = 16;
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
        enough: false,
    };
    if search
        .first(Try::All, std::slice::from_ref(&from))?
        .is_none()
    {
        return Ok(None);
    }
    let few = search.few(&from)?;
    let mut best = search.fewer(few.unwrap_or(from))?;
    let complete = !search.enough;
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
    enough: bool,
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
                    self.enough = true;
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
            let without = (0..parts).map(|part| {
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
            match self.first(Try::Fewer, &some)? {
                Some(smaller) => {
                    best = smaller;
                    parts = parts.saturating_sub(1).max(2);
                }
                None if parts == steps.len() => return Ok(best),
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
