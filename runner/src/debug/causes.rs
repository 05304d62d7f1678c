//! When a failure became likely: from moments on the way to it, the run goes on many times by other
//! decisions, and it is counted how often it fails all the same.
//!
//! A step of that curve is where something was decided. There more moments are looked at.

use std::collections::BTreeMap;
use std::fmt::Write;

use chaosrun_vmm::tape::Tape;

use super::root_cause::{self, RootCause, SearchWindow};
use crate::explore::ground::{Asked, ClusterSpec, ExecutorError, StopCheck, begin, each, go};
use crate::explore::strategy::Strategy;
use crate::outcome::event::RunEvent;
use crate::outcome::time::seconds_millis;
use crate::run::{BranchRunner, BranchSnapshot, RunEndReason};

/// How many moments there are at first.
const INITIAL_POINTS: u64 = 8;
/// How many more are looked at, where the curve is steepest.
const REFINEMENTS: usize = 6;
/// A run that is to fail again may go on for so much longer than the recorded one, in nanoseconds.
const EXTRA_TIME_NS: u64 = 2_000_000_000;
/// The columns of a bar.
const BAR_WIDTH: u64 = 20;

/// What is asked.
#[derive(Debug, Clone, Copy)]
pub struct CauseQuery<'a> {
    /// The property.
    pub property: &'a str,
    /// When it was violated, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// How many runs go on from each moment.
    pub runs: u64,
    /// The seed of their decisions.
    pub seed: u64,
}

/// What came of going on from a moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CurvePoint {
    /// The moment, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// How many runs violated the property.
    pub failed: u64,
    /// How many there were, without the following.
    pub runs: u64,
    /// How many were [not judged in full](crate::run::BranchOutcome::unjudged), and so may have violated it unseen.
    pub unjudged: u64,
}

impl CurvePoint {
    /// Of a thousand runs that were judged, how many failed.
    fn failures_per_mille(&self) -> u64 {
        self.failed * 1000 / self.runs.max(1)
    }

    /// Counts a run, of which this is known.
    fn add(&mut self, failed: Option<bool>) {
        self.failed += u64::from(failed == Some(true));
        self.runs += u64::from(failed.is_some());
        self.unjudged += u64::from(failed.is_none());
    }

    /// Between which chances the true one is, with 95 % confidence (Wilson, 1927).
    #[must_use]
    pub fn interval(&self) -> (f64, f64) {
        if self.runs == 0 {
            return (0.0, 1.0);
        }
        let (runs, z) = (self.runs as f64, 1.96f64);
        let chance = self.failed as f64 / runs;
        let middle = chance + z * z / (2.0 * runs);
        let width = z * (chance * (1.0 - chance) / runs + z * z / (4.0 * runs * runs)).sqrt();
        let scale = 1.0 + z * z / runs;
        let low = ((middle - width) / scale).clamp(0.0, 1.0);
        (low, ((middle + width) / scale).clamp(0.0, 1.0))
    }
}

/// What came of a question.
#[derive(Debug)]
pub struct FailureCurve {
    /// Its points, in the order of time.
    pub points: Vec<CurvePoint>,
    /// Up to when runs went on, in nanoseconds of virtual time since power-on.
    pub until_ns: u64,
    /// Which single decisions it needs, where it rises. None if it does not rise much anywhere, or nobody
    /// waited for that.
    pub decisive: Option<RootCause>,
}

/// The curve. How the run ended, if its nodes are never ready.
///
/// # Errors
/// If a world failed, or `stop` said so.
pub fn failure_curve(
    source: ClusterSpec<'_>,
    jobs: usize,
    query: CauseQuery<'_>,
    stop: StopCheck<'_>,
) -> Result<Result<FailureCurve, RunEndReason>, ExecutorError> {
    let (mut walkers, root) = match begin(source, jobs, stop)? {
        Ok(begun) => begun,
        Err(end) => return Ok(Err(end)),
    };
    let grid = source.plan.run.hash_every_ns.max(1);
    let (from, to) = (root.at_ns(), query.at_ns.max(root.at_ns()));
    let longer = to + (to - from) / 4 + EXTRA_TIME_NS;
    let mut asked = CurveSampler {
        question: query,
        grid,
        until_ns: longer.next_multiple_of(grid).min(walkers[0].end_ns()),
        moments: [(from, root)].into(),
        points: BTreeMap::new(),
        draws: Tape::new(query.seed).stream("causes"),
    };
    let spread = (0..INITIAL_POINTS).map(|number| from + (to - from) * number / INITIAL_POINTS);
    let mut times = vec![from];
    times.extend(
        spread
            .map(|at| at.next_multiple_of(grid))
            .filter(|at| *at < to),
    );
    times.push((to - 1) / grid * grid);
    times.retain(|at| *at >= from);
    times.sort_unstable();
    times.dedup();
    asked.look(&mut walkers, &times, stop)?;
    for _ in 0..REFINEMENTS {
        let Some(between) = asked.steepest() else {
            break;
        };
        asked.look(&mut walkers, &[between], stop)?;
    }
    // The curve is there, even if nobody wants to wait for more.
    let decisive = match asked.decisive(&mut walkers, stop) {
        Err(ExecutorError::Stopped(_)) => None,
        found => found?,
    };
    Ok(Ok(FailureCurve {
        decisive,
        points: asked.points.into_values().collect(),
        until_ns: asked.until_ns,
    }))
}

struct CurveSampler<'a, 'q> {
    question: CauseQuery<'q>,
    /// Every run of the plan pauses at multiples of this.
    grid: u64,
    until_ns: u64,
    moments: BTreeMap<u64, BranchSnapshot<'a>>,
    points: BTreeMap<u64, CurvePoint>,
    draws: chaosrun_vmm::tape::Stream,
}

impl<'a> CurveSampler<'a, '_> {
    /// Goes on from moments of the recorded run.
    fn look(
        &mut self,
        walkers: &mut [BranchRunner<'a>],
        times: &[u64],
        stop: StopCheck<'_>,
    ) -> Result<(), ExecutorError> {
        let new: Vec<u64> = times
            .iter()
            .copied()
            .filter(|at| !self.moments.contains_key(at))
            .collect();
        if let Some(first) = new.first() {
            let nearest = self.moments.range(..first).next_back();
            let (_, nearest) = nearest.expect("the first moment comes before all others");
            let passed = walkers[0].follow(nearest, &new, &mut Asked(stop))?;
            let passed = passed.into_iter().map(|node_id| (node_id.at_ns(), node_id));
            self.moments.extend(passed);
        }
        let mut works = Vec::new();
        for at in times.iter().filter(|at| self.moments.contains_key(at)) {
            let tape = self.moments[at].tape();
            for _ in 0..self.question.runs {
                works.push((*at, Strategy::Everything.mutate(tape, &mut self.draws)));
            }
        }
        let (moments, until, property) = (&self.moments, self.until_ns, self.question.property);
        let fails = |walker: &mut BranchRunner<'a>, (at, tape): &(u64, Tape)| {
            let walked = go(walker, &moments[at], tape, until, stop)?;
            Ok(walked.violates(property))
        };
        let failed = each(walkers, &works, &fails)?;
        for ((at_ns, _), failed) in works.iter().zip(failed) {
            let point = self.points.entry(*at_ns).or_insert(CurvePoint {
                at_ns: *at_ns,
                ..CurvePoint::default()
            });
            point.add(failed);
        }
        Ok(())
    }

    /// Looks for what was decided where the curve rises most, if that is by a quarter at least.
    fn decisive(
        &mut self,
        walkers: &mut [BranchRunner<'a>],
        stop: StopCheck<'_>,
    ) -> Result<Option<RootCause>, ExecutorError> {
        let points = self
            .known()
            .map(|point| (point.at_ns, point.failures_per_mille()));
        // When it has failed, it has.
        let points = points.chain(std::iter::once((self.question.at_ns, 1000)));
        let points: Vec<(u64, u64)> = points.collect();
        let rises = points.windows(2).map(|pair| {
            let [(from, before), (to, after)] = [pair[0], pair[1]];
            (after.saturating_sub(before), from, to)
        });
        let steepest = rises.max().filter(|(rise, ..)| *rise >= 250);
        let Some((_, from_ns, to_ns)) = steepest else {
            return Ok(None);
        };
        // It is about this failure, and not about one that would have come later.
        let at_ns = self.question.at_ns;
        let until_ns = (at_ns + (at_ns - from_ns)).next_multiple_of(self.grid);
        let node = SearchWindow {
            from: &self.moments[&from_ns],
            to_ns,
            until_ns: until_ns.min(self.until_ns),
            property: self.question.property,
            others: std::array::from_fn(|_| self.draws.any()),
        };
        root_cause::search(walkers, node, stop)
    }

    /// The points of which anything is known.
    fn known(&self) -> impl Iterator<Item = &CurvePoint> {
        self.points.values().filter(|point| point.runs > 0)
    }

    /// A moment in the middle of the steepest part of the curve. None if there is none to be looked at.
    fn steepest(&self) -> Option<u64> {
        let points: Vec<&CurvePoint> = self.known().collect();
        let pairs = points.windows(2).filter_map(|pair| {
            let (a, b) = (pair[0], pair[1]);
            let middle = (a.at_ns + b.at_ns) / 2 / self.grid * self.grid;
            let step = a.failures_per_mille().abs_diff(b.failures_per_mille());
            (!self.points.contains_key(&middle) && middle > a.at_ns && step > 0)
                .then_some((step, middle))
        });
        // Of steps that are equal, the last one is closest to the failure.
        pairs.max().map(|(_, middle)| middle)
    }
}

/// The curve with what happened between its moments: of `events`, faults and what they did.
#[must_use]
pub fn render(points: &[CurvePoint], events: &[RunEvent]) -> String {
    let mut out = String::new();
    let mut printed_until = points.first().map_or(0, |point| point.at_ns);
    for point in points {
        let between = events.iter().filter(|event| {
            (printed_until..point.at_ns).contains(&event.vtime_ns) && event.is_disturbance()
        });
        for event in between {
            let node = event.node.as_deref().unwrap_or("·");
            let when = seconds_millis(event.vtime_ns);
            let _ = writeln!(out, "{when:>10} s  ↯ {node}  {}", event.summary());
        }
        printed_until = point.at_ns;
        let CurvePoint {
            at_ns,
            failed,
            runs,
            unjudged,
        } = point;
        let full = (failed * BAR_WIDTH).div_ceil((*runs).max(1));
        let bar: String = (0..BAR_WIDTH)
            .map(|n| if n < full { '█' } else { '·' })
            .collect();
        let (low, high) = point.interval();
        let more = match unjudged {
            0 => String::new(),
            more => format!(" ({more} more could not be judged)"),
        };
        let _ = writeln!(
            out,
            "{:>10} s  {bar}  {failed} of {runs}, {:.0} to {:.0} %{more}",
            seconds_millis(*at_ns),
            low * 100.0,
            high * 100.0
        );
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_match_published_tables() {
        let interval = |failed, runs| {
            let point = CurvePoint {
                failed,
                runs,
                ..CurvePoint::default()
            };
            let (low, high) = point.interval();
            ((low * 1000.0).round(), (high * 1000.0).round())
        };
        assert_eq!(interval(0, 20), (0.0, 161.0));
        assert_eq!(interval(10, 20), (299.0, 701.0));
        assert_eq!(interval(20, 20), (839.0, 1000.0));
    }

    #[test]
    fn an_inconclusive_run_counts_neither_way() {
        let line = |runs: &[Option<bool>]| {
            let mut point = CurvePoint::default();
            runs.iter().for_each(|run| point.add(*run));
            render(&[point], &[])
        };
        let batch = line(&[Some(true), None, Some(false), None]);
        assert!(
            batch.ends_with("1 of 2, 9 to 91 % (2 more could not be judged)\n"),
            "{batch}"
        );
        assert!(line(&[None]).contains("0 of 0, 0 to 100 %"));
    }
}
