//! What a search explores: machines that go on from saved moments, on several threads.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex, PoisonError};

use chaosrun_vmm::engine::{EdgeHit, EngineOptions};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{BootCache, ThreadPool, World, WorldSnapshot};

use super::assertions::AssertionCounts;
use super::search::{BranchSummary, PlannedBranch, Search};
use super::snapshot_cache::SnapshotCache;
use super::tree::{TreeNode, TreeNodeId};
use crate::artifact::node_image::NodeImage;
use crate::outcome::{PropertyKind, Verdict};
use crate::plan::Plan;
use crate::property::ReachabilityTally;
use crate::run::batch::{TaskError, catch_panic};
use crate::run::cluster::{self, HostResources};
use crate::run::host_memory::{concurrent_runs, resident_bytes, shortage};
use crate::run::observed::ObservedState;
use crate::run::{
    BranchOutcome, BranchRunner, BranchSnapshot, ReadyCache, ReadySnapshot, RunEndReason, RunError,
    RunObserver, RunProgress, RunSetup, load_ready_snapshot,
};

/// What machines are made of.
#[derive(Clone, Copy)]
pub struct ClusterSpec<'a> {
    /// The plan.
    pub plan: &'a Plan,
    /// What its nodes boot.
    pub images: &'a [NodeImage],
    /// The decisions up to the moment at which all nodes are ready.
    pub tape: &'a Tape,
    /// What the nodes' engines are told.
    pub engine_options: EngineOptions,
    /// The boots that need not be executed again.
    pub boots: &'a BootCache,
    /// Where a run may have been kept when all nodes were ready.
    pub ready: Option<&'a dyn ReadyCache>,
}

impl ClusterSpec<'_> {
    /// Its cluster at power-on.
    pub(super) fn world(&self) -> Result<World, TaskError> {
        Ok(cluster::world(
            self.plan,
            self.images,
            self.tape,
            self.host_resources(),
        )?)
    }

    /// Its cluster when all nodes were ready, if a run was kept there.
    pub(super) fn cached_ready_snapshot(&self) -> Option<(World, ReadySnapshot)> {
        load_ready_snapshot(
            self.ready?,
            self.plan,
            self.images,
            self.tape,
            self.host_resources(),
        )
    }

    /// Another one at a moment of its cluster.
    pub(super) fn fork(&self, from: &WorldSnapshot) -> Result<World, TaskError> {
        let Self {
            plan, images, tape, ..
        } = *self;
        Ok(cluster::fork(
            plan,
            images,
            tape,
            self.host_resources(),
            from,
        )?)
    }

    fn host_resources(&self) -> HostResources<'static> {
        HostResources {
            engine_options: self.engine_options,
            captures: None,
            crew: ThreadPool::default(),
            boots: self.boots.clone(),
        }
    }
}

/// Why work was not done to its end.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// Whoever watches ended it, and why.
    #[error("{0}")]
    Stopped(String),
    /// A world failed.
    #[error(transparent)]
    Failed(#[from] TaskError),
}

impl From<RunError> for ExecutorError {
    fn from(error: RunError) -> Self {
        Self::Failed(error.into())
    }
}

/// Asked again and again whether to go on; a text ends the work and says why. It is called from several
/// threads.
pub type StopCheck<'a> = &'a (dyn Fn() -> Option<String> + Sync);

/// Asks whoever watches a search.
pub(crate) struct Asked<'a>(pub StopCheck<'a>);

impl RunObserver for Asked<'_> {
    fn look(&mut self, _: RunProgress) -> Option<String> {
        (self.0)().or_else(shortage)
    }
}

/// A branch for a worker.
struct Job<'a> {
    /// The last moment on the way to its beginning that is in memory, and those that follow.
    nearest: Arc<BranchSnapshot<'a>>,
    way: Vec<(TreeNodeId, TreeNode)>,
    branch: PlannedBranch,
    answer: Sender<Result<Done<'a>, ExecutorError>>,
}

/// What came of a [`Job`].
struct Done<'a> {
    /// The moments of its way: a search that is resumed has none, and would go each way from the root.
    passed: Vec<(TreeNodeId, Arc<BranchSnapshot<'a>>)>,
    end: Arc<BranchSnapshot<'a>>,
    shown: BranchSummary,
}

impl<'a> Job<'a> {
    fn run(
        &self,
        walker: &mut BranchRunner<'a>,
        stop: StopCheck<'_>,
    ) -> Result<Done<'a>, ExecutorError> {
        if let Some(why) = stop() {
            return Err(ExecutorError::Stopped(why));
        }
        let (mut here, mut passed) = (Arc::clone(&self.nearest), Vec::new());
        for (id, node) in &self.way {
            here = Arc::new(go(walker, &here, &node.tape, node.at_ns, stop)?.moment);
            assert_eq!(here.at_ns(), node.at_ns, "a way leads to one moment");
            passed.push((*id, Arc::clone(&here)));
        }
        let PlannedBranch { tape, until_ns, .. } = &self.branch;
        let (end, summary) = show(go(walker, &here, tape, *until_ns, stop)?);
        Ok(Done {
            passed,
            end,
            shown: summary,
        })
    }
}

/// Is shown a search between its rounds. A text ends it and says why.
pub type Between<'a> = &'a mut dyn FnMut(&Search) -> Option<String>;

/// See the module.
pub struct Ground<'a> {
    walkers: Vec<BranchRunner<'a>>,
    kept: SnapshotCache<Arc<BranchSnapshot<'a>>>,
    /// When all nodes were ready, and when runs end, in nanoseconds of virtual time since power-on.
    pub span_ns: (u64, u64),
    /// What guests had shown when all were ready.
    pub sights: ObservedState,
    /// Which ways their code had gone, unless they began where a run was kept.
    pub coverage: Vec<EdgeHit>,
}

impl<'a> Ground<'a> {
    /// Runs a cluster until all nodes are ready, and makes `jobs` worlds that go on from there. How the run
    /// ended if they never are. Whenever the process has grown beyond `memory` bytes between two rounds,
    /// fewer moments are kept.
    ///
    /// # Errors
    /// If a world can't be made or fails.
    pub fn new(
        source: ClusterSpec<'a>,
        jobs: usize,
        memory: u64,
        stop: StopCheck<'_>,
    ) -> Result<Result<Self, RunEndReason>, ExecutorError> {
        let (mut walkers, root) = match begin(source, jobs, stop)? {
            Ok(begun) => begun,
            Err(end) => return Ok(Err(end)),
        };
        Ok(Ok(Self {
            span_ns: (root.at_ns(), walkers[0].end_ns()),
            sights: walkers[0].observed_state(),
            coverage: walkers[0].take_coverage(),
            kept: SnapshotCache::new(Arc::new(root), memory),
            walkers,
        }))
    }

    /// How often a moment was not in memory, and was derived again from an earlier one.
    #[must_use]
    pub const fn derived(&self) -> u64 {
        self.kept.missed
    }

    /// Goes on with a search until `between` or `stop` says why not, which is returned. Wherever it ends, it
    /// can go on as if it had not.
    ///
    /// # Errors
    /// If a world failed.
    pub fn search(
        &mut self,
        search: &mut Search,
        between: Between<'_>,
        stop: StopCheck<'_>,
    ) -> Result<String, TaskError> {
        let is_over = AtomicBool::new(false);
        let stop = || stop().or_else(|| is_over.load(Ordering::Relaxed).then(String::new));
        std::thread::scope(|scope| {
            let (jobs, waiting) = mpsc::channel::<Job<'a>>();
            let waiting = Arc::new(Mutex::new(waiting));
            for (number, walker) in self.walkers.iter_mut().enumerate() {
                let waiting = Arc::clone(&waiting);
                let next = move || waiting.lock().ok()?.recv().ok();
                let thread = std::thread::Builder::new().name(format!("explore-{number}"));
                // What the host does not give is done without.
                let _ = thread.spawn_scoped(scope, move || {
                    while let Some(job) = next() {
                        let done = catch_panic(|| job.run(walker, &stop));
                        let is_broken = matches!(done, Err(ExecutorError::Failed(_)));
                        // Nobody waits for it any more if the search is over.
                        let _ = job.answer.send(done);
                        if is_broken {
                            break;
                        }
                    }
                });
            }
            // Jobs go with the last worker, so that nobody waits for their answers for ever.
            drop(waiting);
            let ended = lead(search, &mut self.kept, &jobs, between);
            is_over.store(true, Ordering::Relaxed);
            ended
        })
    }
}

/// Hands out the branches of a search, and shows it what came of them in their order.
fn lead<'a>(
    search: &mut Search,
    kept: &mut SnapshotCache<Arc<BranchSnapshot<'a>>>,
    jobs: &Sender<Job<'a>>,
    between: Between<'_>,
) -> Result<String, TaskError> {
    let mut awaited = VecDeque::new();
    loop {
        for branch in search.planned().range(awaited.len()..).cloned() {
            let (nearest, way) = kept.nearest(&search.tree, branch.from);
            let way = way
                .into_iter()
                .map(|id| (id, search.tree.get(id).clone()))
                .collect();
            let (answer, awaiting) = mpsc::channel();
            let _ = jobs.send(Job {
                nearest,
                way,
                branch,
                answer,
            });
            awaited.push_back(awaiting);
        }
        if search.is_between_rounds() {
            let active = search.planned().iter().map(|branch| branch.from);
            kept.tidy(&search.tree, &search.in_use(), active, resident_bytes());
            if let Some(why) = between(search) {
                return Ok(why);
            }
        }
        let Done {
            passed,
            end,
            shown: summary,
        } = match awaited.pop_front().and_then(|first| first.recv().ok()) {
            Some(Ok(done)) => done,
            Some(Err(ExecutorError::Stopped(why))) => return Ok(why),
            Some(Err(ExecutorError::Failed(error))) => return Err(error),
            None => return Err(RunError::NoThread.into()),
        };
        for (id, node_id) in passed
            .into_iter()
            .chain(search.admit(&summary).zip(Some(end)))
        {
            kept.add(id, node_id);
        }
    }
}

/// What runs begin with: walkers, and the moment from which they go on.
pub(crate) type Begun<'a> = (Vec<BranchRunner<'a>>, BranchSnapshot<'a>);

/// Runs a cluster until all nodes are ready, and makes `jobs` walkers, or as many as fit in memory. How the
/// run ended if they never are.
///
/// # Errors
/// If a world can't be made or fails.
pub(crate) fn begin<'a>(
    source: ClusterSpec<'a>,
    jobs: usize,
    stop: StopCheck<'_>,
) -> Result<Result<Begun<'a>, RunEndReason>, ExecutorError> {
    // Nobody is asked on the way to a moment that was kept, and the cache is to make no difference.
    if let Some(why) = stop() {
        return Err(ExecutorError::Stopped(why));
    }
    let ClusterSpec { plan, tape, .. } = source;
    let walker = |world| BranchRunner::new(RunSetup { plan, tape, world });
    // A property that is new may end the run before. That shows on the way from power-on.
    let kept = source.cached_ready_snapshot().and_then(|(world, start)| {
        let mut first = walker(world);
        let root = first.start_at(&start).ok()?;
        Some((first, root))
    });
    let (first, root) = match kept {
        Some(kept) => kept,
        None => {
            let mut first = walker(source.world()?);
            match first.start(&mut Asked(stop))? {
                Ok(root) => (first, root),
                Err(RunEndReason::Stopped(why)) => return Err(ExecutorError::Stopped(why)),
                Err(end) => return Ok(Err(end)),
            }
        }
    };
    let mut walkers = vec![first];
    for _ in 1..concurrent_runs(plan, jobs) {
        match source.fork(root.checkpoint()) {
            Ok(world) => walkers.push(walker(world)),
            // The number of workers has no effect on results.
            Err(error) if error.is_out_of_memory() => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Ok((walkers, root)))
}

/// Does something for each of `works`, on as many threads as there are walkers, or whoever else can do it.
/// What came of it is in their order. With the first trouble no more is begun.
pub(crate) fn each<R: Send, W: Sync, T: Send>(
    walkers: &mut [R],
    works: &[W],
    go: &(dyn Fn(&mut R, &W) -> Result<T, ExecutorError> + Sync),
) -> Result<Vec<T>, ExecutorError> {
    let next = AtomicUsize::new(0);
    let results: Vec<Mutex<Option<Result<T, ExecutorError>>>> =
        works.iter().map(|_| Mutex::new(None)).collect();
    let work = |walker: &mut R| {
        while let number = next.fetch_add(1, Ordering::Relaxed)
            && let Some(work) = works.get(number)
        {
            let done = catch_panic(|| go(walker, work));
            let failed = done.is_err();
            if let Ok(mut slot) = results[number].lock() {
                *slot = Some(done);
            }
            if failed {
                next.store(works.len(), Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        let (own, others) = walkers.split_first_mut().expect("there is a walker");
        for (number, walker) in others.iter_mut().enumerate() {
            let thread = std::thread::Builder::new().name(format!("explore-{}", number + 1));
            // What the host does not give is done without.
            let _ = thread.spawn_scoped(scope, || work(walker));
        }
        work(own);
    });
    let results = results.into_iter();
    let mut done = Vec::new();
    let mut trouble = None;
    for slot in results {
        match slot.into_inner().unwrap_or_else(PoisonError::into_inner) {
            Some(Ok(result)) => done.push(result),
            Some(Err(error)) => trouble = trouble.or(Some(error)),
            None => {}
        }
    }
    trouble.map_or(Ok(done), Err)
}

/// Goes on from a moment by other decisions.
pub(crate) fn go<'a>(
    walker: &mut BranchRunner<'a>,
    from: &BranchSnapshot<'a>,
    tape: &Tape,
    until_ns: u64,
    stop: StopCheck<'_>,
) -> Result<BranchOutcome<'a>, ExecutorError> {
    unless_stopped(walker.run_branch(from, tape, until_ns, &mut Asked(stop))?)
}

/// What came of going on, unless whoever watches ended it.
pub(crate) fn unless_stopped(
    walked: BranchOutcome<'_>,
) -> Result<BranchOutcome<'_>, ExecutorError> {
    match walked.end {
        Some(RunEndReason::Stopped(why)) => Err(ExecutorError::Stopped(why)),
        _ => Ok(walked),
    }
}

/// What a search is told of a branch, and its end.
fn show(walked: BranchOutcome<'_>) -> (Arc<BranchSnapshot<'_>>, BranchSummary) {
    let BranchOutcome {
        end,
        moment: node_id,
        verdicts,
        unjudged,
        drawn,
        crashes,
        sights: observed,
        coverage,
        traffic,
        faults,
        instructions,
        steps,
    } = walked;
    let at_ns = node_id.at_ns();
    let failures = verdicts
        .iter()
        .filter(|one| one.is_violated())
        .map(|result| {
            let node_id = result.moment.as_ref();
            (
                result.name.clone(),
                node_id.map_or(at_ns, |node_id| node_id.vtime_ns),
            )
        });
    let (complete, mut tally) = (
        end == Some(RunEndReason::Complete),
        ReachabilityTally::default(),
    );
    match complete {
        true => tally.add(&verdicts),
        false => tally.add_branch(&verdicts),
    }
    // What was not reached may be in another branch, which the tally knows.
    let undecided = verdicts
        .iter()
        .filter(|one| complete && one.verdict == Verdict::Inconclusive && !one.unreached);
    // A history is checked only at the end, so one that stays undecided can hide any violation.
    let unchecked_history = undecided
        .clone()
        .find(|one| {
            matches!(
                one.kind,
                PropertyKind::Linearizable | PropertyKind::AppendList
            )
        })
        .map(|one| format!("`{}` could not be decided: {}", one.name, one.reason));
    let summary = BranchSummary {
        at_ns,
        unjudged: unjudged.or(unchecked_history),
        undecided: undecided.map(|one| one.name.clone()).collect(),
        over: end.is_some(),
        complete,
        tally,
        drawn,
        crashes,
        assertions: AssertionCounts::from_results(&verdicts),
        failures: failures.collect(),
        sights: observed,
        coverage,
        traffic,
        faults,
        instructions,
        steps,
    };
    (Arc::new(node_id), summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_on_any_thread_is_trouble_like_another() {
        for threads in [1, 3] {
            let go = |(): &mut (), work: &u32| match work {
                5 => panic!("the fifth"),
                _ => Ok(*work),
            };
            let done = each(&mut vec![(); threads], &Vec::from_iter(0..20), &go);
            assert_eq!(done.unwrap_err().to_string(), "the run panicked: the fifth");
        }
    }
}
