//! Many plans for the same nodes, tried one after the other for whether they violate a property.
//!
//! They differ in nothing that matters until all nodes are ready. So that is executed once, and worlds whose
//! guests' code is compiled already go on from there, which takes a fraction of the time of whole runs.

use std::sync::atomic::{AtomicUsize, Ordering};

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::World;

use super::ground::{ClusterSpec, ExecutorError, StopCheck, each};
use crate::outcome::Verdict;
use crate::plan::Plan;
use crate::property::CheckResult;
use crate::run::{BranchRunner, ReadySnapshot, RunEndReason, RunObserver, RunProgress, RunSetup};

/// A plan to try.
pub struct TrialRequest {
    /// The plan, whose nodes are those of all others.
    pub plan: Plan,
    /// What decides.
    pub tape: Tape,
    /// For how long, in nanoseconds since all nodes are ready.
    pub most_ns: u64,
}

/// What came of several trials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrialBatchResult {
    /// The number of the first one that violates the property.
    pub found: Option<usize>,
    /// The instructions of the trials up to that one, or of all.
    pub instructions: u64,
    /// Whether an earlier one could not be run, was [not judged in full](crate::run::BranchOutcome::unjudged) or
    /// left the property inconclusive.
    pub in_doubt: bool,
}

/// What came of one trial.
#[derive(Default)]
struct Ran {
    violates: bool,
    in_doubt: bool,
    instructions: u64,
}

/// See the module.
pub struct TrialExecutor {
    /// Each thread's world; none if it failed.
    worlds: Vec<Option<World>>,
    start: ReadySnapshot,
}

impl TrialExecutor {
    /// Runs a cluster until all nodes are ready, and makes `jobs` worlds that go on from there. How the run
    /// ended if they never are.
    ///
    /// # Errors
    /// If a world can't be made or fails, or `stop` said so.
    pub fn new(
        source: ClusterSpec<'_>,
        jobs: usize,
        stop: StopCheck<'_>,
    ) -> Result<Result<Self, RunEndReason>, ExecutorError> {
        let ClusterSpec { plan, tape, .. } = source;
        let (world, start) = match source.cached_ready_snapshot() {
            Some(kept) => kept,
            None => {
                let (world, unless) = (source.world()?, &|| false);
                let mut first = BranchRunner::new(RunSetup { plan, tape, world });
                match first.start_shared(&mut Asked { stop, unless })? {
                    Ok(start) => (first.into_world(), start),
                    Err(RunEndReason::Stopped(why)) => return Err(ExecutorError::Stopped(why)),
                    Err(end) => return Ok(Err(end)),
                }
            }
        };
        let mut worlds = vec![Some(world)];
        for _ in 1..jobs {
            worlds.push(Some(source.fork(start.checkpoint())?));
        }
        Ok(Ok(Self { worlds, start }))
    }

    /// Tries plans in their order, several at once, for the first one that violates a property. In place of
    /// one that can't be run there is none.
    ///
    /// # Errors
    /// If a world failed, or `stop` said so.
    pub fn first(
        &mut self,
        trials: &[Option<TrialRequest>],
        property: &str,
        stop: StopCheck<'_>,
    ) -> Result<TrialBatchResult, ExecutorError> {
        let found = AtomicUsize::new(trials.len());
        let numbers: Vec<usize> = (0..trials.len()).collect();
        let start = &self.start;
        let go = |world: &mut Option<World>, number: &usize| {
            // What comes behind the first one makes no difference.
            let late = || found.load(Ordering::Relaxed) < *number;
            let Some(trial) = trials[*number].as_ref().filter(|_| !late()) else {
                return Ok(Ran {
                    in_doubt: true,
                    ..Ran::default()
                });
            };
            let watch = &mut Asked {
                stop,
                unless: &late,
            };
            let summary = trial.run(world, start, property, watch)?;
            if summary.violates {
                found.fetch_min(*number, Ordering::Relaxed);
            }
            Ok(summary)
        };
        let summary = each(&mut self.worlds, &numbers, &go)?;
        let found = summary.iter().position(|ran| ran.violates);
        let tried = &summary[..found.map_or(summary.len(), |found| found + 1)];
        Ok(TrialBatchResult {
            found,
            instructions: tried.iter().map(|ran| ran.instructions).sum(),
            in_doubt: tried.iter().any(|ran| ran.in_doubt),
        })
    }
}

impl TrialRequest {
    fn run(
        &self,
        slot: &mut Option<World>,
        start: &ReadySnapshot,
        property: &str,
        watch: &mut Asked<'_>,
    ) -> Result<Ran, ExecutorError> {
        let Self {
            plan,
            tape,
            most_ns,
        } = self;
        let world = slot.take().expect("after a failure no more is tried");
        let mut walker = BranchRunner::new(RunSetup { plan, tape, world });
        let from = walker.start_at(start)?;
        let until_ns = from.at_ns().saturating_add(*most_ns).min(walker.end_ns());
        let walked = walker.run_branch_with_forks(&from, tape, until_ns, watch)?;
        *slot = Some(walker.into_world());
        let violates = walked.violates(property);
        let is_undecided = is_inconclusive(&walked.verdicts, property);
        if let Some(RunEndReason::Stopped(why)) = walked.end
            && !(watch.unless)()
        {
            return Err(ExecutorError::Stopped(why));
        }
        Ok(Ran {
            violates: violates == Some(true),
            in_doubt: violates.is_none() || is_undecided,
            instructions: walked.instructions,
        })
    }
}

/// Whether `property` was checked and could not be decided.
pub(crate) fn is_inconclusive(results: &[CheckResult], property: &str) -> bool {
    (results.iter())
        .any(|result| result.name == property && result.verdict == Verdict::Inconclusive)
}

/// Asks whoever watches, and whether what is run still makes a difference.
struct Asked<'a> {
    stop: StopCheck<'a>,
    unless: &'a dyn Fn() -> bool,
}

impl RunObserver for Asked<'_> {
    fn look(&mut self, _: RunProgress) -> Option<String> {
        let late = (self.unless)().then(|| "another one was found".to_owned());
        late.or_else(|| (self.stop)())
    }
}
