//! The analyses of `chaosrun causes`: when a recorded failure became likely, and which faults it needs.
//!
//! From several snapshots on the path to the failure, the run is continued many times with new
//! seeds, and the failures are counted. A step in the resulting curve marks where a relevant random
//! decision was made, so more snapshots are sampled there. Faults are examined by ablation: the run is
//! repeated without one or two of them, with all other decisions unchanged.

use std::collections::BTreeMap;
use std::fmt::Write;

use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::event::RunEvent;
use chaosrun_outcome::outcome::time::seconds_millis;
use chaosrun_simulator::executor::runs::execute_runs;
use chaosrun_simulator::executor::{
    BatchObserver, BranchExecutor, BranchRequest, ClusterSpec, Executor, ExecutorError, PathStep,
    RunRequest, SegmentTape, StopCheck, execute_all,
};
use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use chaosrun_vmm::tape::{Stream, Tape};

use super::faults::RecordedFault;
use super::root_cause::{self, BranchPoint, RootCause, SearchWindow};
use crate::explore::strategy::Strategy;

/// The number of evenly spaced snapshots sampled first.
const INITIAL_POINTS: u64 = 8;
/// The number of further snapshots sampled where the curve is steepest.
const REFINEMENTS: usize = 6;
/// A fixed allowance for a continued run to fail later than the recorded one, in nanoseconds. A
/// quarter of the time to the failure is added to it.
const EXTRA_TIME_NS: u64 = 2_000_000_000;
/// The width of a bar, in columns.
const BAR_WIDTH: u64 = 20;
/// Only this many of the last faults before the failure are removed one at a time.
const MAX_FAULTS: usize = 12;
/// Only this many of the last faults are removed in pairs.
const MAX_PAIRED: usize = 8;

/// The failure to analyze, and the sampling parameters.
#[derive(Debug, Clone, Copy)]
pub struct CauseQuery<'a> {
    /// The name of the violated property.
    pub property: &'a str,
    /// The time of the violation, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The number of runs from each snapshot.
    pub runs: u64,
    /// The seed from which those runs' seeds are drawn.
    pub seed: u64,
}

/// The results of the runs from one snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize)]
pub struct CurvePoint {
    /// The snapshot's time, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The number of runs that violated the property.
    pub failed: u64,
    /// The number of conclusive runs.
    pub runs: u64,
    /// The number of runs that were not fully checked, and so may have violated it unnoticed.
    #[serde(rename = "unjudged")]
    pub inconclusive: u64,
}

impl CurvePoint {
    /// The failure rate among the conclusive runs, in thousandths.
    fn failures_per_mille(&self) -> u64 {
        self.failed * 1000 / self.runs.max(1)
    }

    /// Counts a run; `None` means that it was inconclusive.
    fn add(&mut self, failed: Option<bool>) {
        self.failed += u64::from(failed == Some(true));
        self.runs += u64::from(failed.is_some());
        self.inconclusive += u64::from(failed.is_none());
    }

    /// The 95% Wilson score interval of the failure probability (Wilson, 1927).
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

/// The failure probability as a function of the time at which the seeds change.
#[derive(Debug)]
pub struct FailureCurve {
    /// The sampled points, in order of time.
    pub points: Vec<CurvePoint>,
    /// When the continued runs were stopped, in nanoseconds of virtual time since power-on.
    pub until_ns: u64,
    /// The individual decisions that the failure needs, from the steepest part of the curve. `None`
    /// if the curve has no large step or the analysis was interrupted.
    pub root_cause: Option<RootCause>,
}

/// Samples the curve on `jobs` threads. The inner error says how the run ended if the cluster never
/// became ready.
///
/// # Errors
/// A world failed, or `stop` returned a reason.
pub fn failure_curve(
    spec: ClusterSpec<'_>,
    jobs: usize,
    query: CauseQuery<'_>,
    stop: StopCheck<'_>,
) -> Result<Result<FailureCurve, RunEndReason>, ExecutorError> {
    // There are only a few snapshots, so the cache needs no limit.
    let mut executor = match BranchExecutor::new(spec, jobs, u64::MAX, stop)? {
        Ok(executor) => executor,
        Err(end) => return Ok(Err(end)),
    };
    let root = executor.root().clone();
    let grid = spec.plan.run.hash_every_ns.max(1);
    let (from, to) = (root.ready_ns, query.at_ns.max(root.ready_ns));
    let until_ns = to + (to - from) / 4 + EXTRA_TIME_NS;
    let start = BranchPoint {
        path: Vec::new(),
        at_ns: from,
        tape: root.tape,
    };
    let mut sampler = CurveSampler {
        executor: &mut executor,
        stop,
        query,
        grid,
        until_ns: until_ns.next_multiple_of(grid).min(root.end_ns),
        starts: [(from, start)].into(),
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
    sampler.sample(&times)?;
    for _ in 0..REFINEMENTS {
        let Some(midpoint) = sampler.steepest() else {
            break;
        };
        sampler.sample(&[midpoint])?;
    }
    // An interruption from here on still returns the curve.
    let root_cause = match sampler.root_cause() {
        Err(ExecutorError::Stopped(_)) => None,
        found => found?,
    };
    Ok(Ok(FailureCurve {
        root_cause,
        points: sampler.points.into_values().collect(),
        until_ns: sampler.until_ns,
    }))
}

struct CurveSampler<'a> {
    executor: &'a mut dyn Executor<BranchRequest>,
    stop: StopCheck<'a>,
    query: CauseQuery<'a>,
    /// Every run of the plan pauses at multiples of this time, so snapshots are taken only there.
    grid: u64,
    until_ns: u64,
    /// The snapshots of the recorded run, by time.
    starts: BTreeMap<u64, BranchPoint>,
    points: BTreeMap<u64, CurvePoint>,
    draws: Stream,
}

impl CurveSampler<'_> {
    /// Adds a point for each of `times`, by continuing the recorded run from there with new seeds.
    fn sample(&mut self, times: &[u64]) -> Result<(), ExecutorError> {
        let (mut requests, mut start_times) = (Vec::new(), Vec::new());
        for &at_ns in times {
            self.take_snapshot(at_ns)?;
            let Some(start) = self.starts.get(&at_ns) else {
                continue;
            };
            for _ in 0..self.query.runs {
                let tape = Strategy::Everything.mutate(&start.tape, &mut self.draws);
                requests.push(start.request(SegmentTape::Replace(tape), self.until_ns));
                start_times.push(at_ns);
            }
        }
        let (executor, property) = (&mut *self.executor, self.query.property);
        let failed = execute_all(executor, &requests, self.stop, &|result| {
            result.violates(property)
        })?;
        for (at_ns, failed) in start_times.into_iter().zip(failed) {
            let point = self.points.entry(at_ns).or_insert(CurvePoint {
                at_ns,
                ..CurvePoint::default()
            });
            point.add(failed);
        }
        Ok(())
    }

    /// Replays the recorded run to `at_ns` and adds that snapshot to `starts`, unless the run ends earlier.
    fn take_snapshot(&mut self, at_ns: u64) -> Result<(), ExecutorError> {
        let nearest = self.starts.range(..=at_ns).next_back();
        let (_, nearest) = nearest.expect("no time is sampled before the root");
        if nearest.at_ns == at_ns {
            return Ok(());
        }
        let mut request = nearest.request(
            SegmentTape::Inherit {
                list_decisions: false,
            },
            at_ns,
        );
        request.cache_end = true;
        let requests = std::slice::from_ref(&request);
        let result = execute_all(self.executor, requests, self.stop, &|result| result)?.remove(0);
        if !result.summary.run_ended {
            let mut path = request.path;
            path.push(PathStep {
                segment: request.segment,
                state_hash: Some(result.state_hash),
            });
            let tape = result.tape;
            self.starts.insert(at_ns, BranchPoint { path, at_ns, tape });
        }
        Ok(())
    }

    /// Bisects the decisions in the interval where the curve rises most, if it rises by at least 25
    /// percentage points.
    fn root_cause(&mut self) -> Result<Option<RootCause>, ExecutorError> {
        let points = self
            .known()
            .map(|point| (point.at_ns, point.failures_per_mille()));
        // At the time of the failure, its probability is one.
        let points = points.chain(std::iter::once((self.query.at_ns, 1000)));
        let points: Vec<(u64, u64)> = points.collect();
        let rises = points.windows(2).map(|pair| {
            let [(from, before), (to, after)] = [pair[0], pair[1]];
            (after.saturating_sub(before), from, to)
        });
        let steepest = rises.max().filter(|(rise, ..)| *rise >= 250);
        let Some((_, from_ns, to_ns)) = steepest else {
            return Ok(None);
        };
        // Stop soon after the original failure, so that an unrelated later one does not count.
        let at_ns = self.query.at_ns;
        let until_ns = (at_ns + (at_ns - from_ns)).next_multiple_of(self.grid);
        let window = SearchWindow {
            from: &self.starts[&from_ns],
            to_ns,
            until_ns: until_ns.min(self.until_ns),
            property: self.query.property,
            replacements: std::array::from_fn(|_| self.draws.any()),
        };
        root_cause::search(self.executor, &window, self.stop)
    }

    /// The points with at least one conclusive run.
    fn known(&self) -> impl Iterator<Item = &CurvePoint> {
        self.points.values().filter(|point| point.runs > 0)
    }

    /// The midpoint of the steepest interval of the curve that can still be divided.
    fn steepest(&self) -> Option<u64> {
        let points: Vec<&CurvePoint> = self.known().collect();
        let pairs = points.windows(2).filter_map(|pair| {
            let (a, b) = (pair[0], pair[1]);
            let middle = (a.at_ns + b.at_ns) / 2 / self.grid * self.grid;
            let step = a.failures_per_mille().abs_diff(b.failures_per_mille());
            (!self.points.contains_key(&middle) && middle > a.at_ns && step > 0)
                .then_some((step, middle))
        });
        // Among equal steps, take the last, which is closest to the failure.
        pairs.max().map(|(_, middle)| middle)
    }
}

/// Repeats a recorded run without some of its faults.
pub struct FaultAblation<'a> {
    /// An executor for the recorded plan.
    pub executor: &'a mut dyn Executor<RunRequest>,
    /// Observes the runs, and may cancel them.
    pub observer: &'a dyn BatchObserver,
    /// The recorded plan.
    pub plan: &'a Plan,
    /// The recorded tape.
    pub tape: &'a Tape,
    /// The name of the violated property.
    pub property: &'a str,
}

/// The result of a run without one fault.
pub struct AblatedFault {
    /// The fault's position among the run's faults, counted from one.
    pub number: u64,
    /// The fault.
    pub fault: RecordedFault,
    /// Whether the property still fails, or `None` if the run was stopped or not fully checked.
    pub fails: Option<bool>,
}

impl FaultAblation<'_> {
    /// Removes each of the last faults that `outcome` injected up to `at_ns`, one at a time.
    pub fn singles(&mut self, outcome: &RunOutcome, at_ns: u64) -> Vec<AblatedFault> {
        let numbered = (1..).zip(RecordedFault::all(outcome, self.tape));
        let mut faults: Vec<_> = numbered.filter(|(_, fault)| fault.at_ns <= at_ns).collect();
        faults.drain(..faults.len().saturating_sub(MAX_FAULTS));
        let results = self.fails_without(faults.iter().map(|(_, fault)| [fault]));
        let ablated = faults.into_iter().zip(results);
        ablated
            .map(|((number, fault), fails)| AblatedFault {
                number,
                fault,
                fails,
            })
            .collect()
    }

    /// If the failure needs none of `singles` alone, removes the last of them in pairs, because one fault may
    /// substitute for another. Returns the numbers of each pair, and whether the property still fails.
    pub fn pairs(&mut self, singles: &[AblatedFault]) -> Vec<([u64; 2], Option<bool>)> {
        if singles.iter().any(|single| single.fails != Some(true)) {
            return Vec::new();
        }
        let last = &singles[singles.len().saturating_sub(MAX_PAIRED)..];
        let pairs = (last.iter().enumerate())
            .flat_map(|(index, first)| last[index + 1..].iter().map(move |second| [first, second]));
        let results =
            self.fails_without(pairs.clone().map(|pair| pair.map(|single| &single.fault)));
        pairs
            .map(|pair| pair.map(|single| single.number))
            .zip(results)
            .collect()
    }

    /// Whether the property still fails without each set of faults.
    fn fails_without<'f, const N: usize>(
        &mut self,
        sets: impl Iterator<Item = [&'f RecordedFault; N]>,
    ) -> Vec<Option<bool>> {
        let request = |faults: [&RecordedFault; N]| {
            let mut tape = self.tape.clone();
            faults.iter().for_each(|fault| fault.suppress(&mut tape));
            RunRequest {
                recorded_until_ns: faults.iter().map(|fault| fault.at_ns).min(),
                ..RunRequest::new(tape)
            }
        };
        let requests: Vec<RunRequest> = sets.map(request).collect();
        let (plan, property) = (self.plan, self.property);
        let results = execute_runs(self.executor, &requests, self.observer, &|_, outcome| {
            outcome.ok()?.violates(plan, property)
        });
        results.into_iter().map(Option::flatten).collect()
    }
}

/// Renders the curve as bars, with the faults and their effects among `events` between the points.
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
            inconclusive,
        } = point;
        let full = (failed * BAR_WIDTH).div_ceil((*runs).max(1));
        let bar: String = (0..BAR_WIDTH)
            .map(|n| if n < full { '█' } else { '·' })
            .collect();
        let (low, high) = point.interval();
        let more = match inconclusive {
            0 => String::new(),
            more => format!(" ({more} more inconclusive)"),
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
        let mixed = line(&[Some(true), None, Some(false), None]);
        assert!(
            mixed.ends_with("1 of 2, 9 to 91 % (2 more inconclusive)\n"),
            "{mixed}"
        );
        assert!(line(&[None]).contains("0 of 0, 0 to 100 %"));
    }
}
