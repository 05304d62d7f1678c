//! Many runs on all cores: seeds of scenarios, and replays that prove that they are functions of
//! their inputs. The results come in the order of the tasks, whatever the number of threads.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use chaosrun_vmm::engine::{EngineError, EngineOptions};
use chaosrun_vmm::machine::MachineError;
use chaosrun_vmm::ram::GuestRamError;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{BootCache, ThreadPool, WorldError, WorldSnapshot};

use super::cluster::{self, ClusterError, HostResources};
use super::host_memory::{concurrent_runs, is_shortage, notify, shortage};
use super::ready_cache::{ReadyCache, WorldFactories, run_with_ready_cache};
use super::stored::{SnapshotRequest, resume_run, run_to_snapshot};
use super::{
    RunEndReason, RunError, RunObserver, RunOutcome, RunProgress, RunSetup, run, run_with_restores,
};
use crate::artifact::ArtifactError;
use crate::artifact::node_image::NodeImage;
use crate::crash_report::ActiveRunGuard;
use crate::plan::Plan;

/// The most threads of a campaign, whatever `--jobs` says.
const MAX_THREADS: usize = 1024;

/// One run to do.
#[derive(Clone, Copy)]
pub struct RunTask<'a> {
    /// What to run.
    pub plan: &'a Plan,
    /// What its nodes boot.
    pub images: &'a [NodeImage],
    /// Seed and overrides of all decisions.
    pub tape: &'a Tape,
    /// What the nodes' engines are told.
    pub engine_options: EngineOptions,
    /// Where the traffic of its networks is written, if anywhere.
    pub captures: Option<&'a std::path::Path>,
    /// The boots that need not be executed again.
    pub boots: &'a BootCache,
    /// Whether the run goes back to earlier moments of it again and again, and the number of where to; no
    /// effect on what comes of it.
    pub jumps: Option<u64>,
    /// Which part of the run it is.
    pub leg: RunRange<'a>,
}

/// A part of a run.
#[derive(Clone, Copy, Default)]
pub enum RunRange<'a> {
    /// All of it.
    #[default]
    Whole,
    /// All of it, which begins where all nodes are ready if that was kept, and is kept there.
    Ready(&'a dyn ReadyCache),
    /// From power-on to a moment at which it is kept.
    To(&'a SnapshotRequest),
    /// From where it was [kept](super::Kept::to_bytes) to its end, with the same outcome as all of it.
    From(&'a [u8]),
}

/// Why a run has no outcome.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// The cluster could not be made.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The world failed.
    #[error(transparent)]
    Run(#[from] RunError),
    /// A file under a disk is not what it was when the plan was made, so that the run is one of another
    /// plan.
    #[error("{0}")]
    Disk(ArtifactError),
    /// chaosrun itself has a defect.
    #[error("the run panicked: {0}")]
    Panicked(String),
}

impl TaskError {
    /// The failure of an engine, if it was one.
    #[must_use]
    pub fn engine(&self) -> Option<&EngineError> {
        match self {
            Self::Run(RunError::World(WorldError::Engine { source, .. })) => Some(source),
            _ => None,
        }
    }

    /// Whether the host could not map a machine's RAM.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        match self {
            Self::Cluster(ClusterError::World(error))
            | Self::Run(RunError::World(error) | RunError::Cluster(ClusterError::World(error))) => {
                is_out_of_memory(error)
            }
            _ => false,
        }
    }
}

fn is_out_of_memory(error: &WorldError) -> bool {
    matches!(
        error,
        WorldError::Machine {
            source: MachineError::Memory(GuestRamError::Map { .. }),
            ..
        } | WorldError::Engine {
            // Its boot has worked with the same configuration, so only the host can be the cause.
            source: EngineError::NotMade { .. },
            ..
        }
    )
}

/// Whoever watches a campaign. It is called from several threads.
pub trait BatchObserver: Sync {
    /// A run begins.
    fn begin(&self, task: usize);
    /// A run has come so far. A text ends it and says why.
    fn progress(&self, task: usize, progress: RunProgress) -> Option<String>;
    /// A run is over. False keeps runs that have not begun from beginning.
    fn end(&self, task: usize, outcome: &Result<RunOutcome, TaskError>) -> bool;
}

/// Runs `tasks` on `jobs` threads. Those that find no run to begin help inside of the others' worlds, so that
/// all are busy until the last run is over. What is kept of a run is what `keep` makes of it as soon as it is
/// over, so that a long campaign need not hold all that all of its runs said. A run that did not begin has no
/// result.
///
/// Fewer runs execute at once if memory is tight. One that runs out of memory beside others begins again
/// later, with half as many at once.
pub fn run_batch<T: Send>(
    tasks: &[RunTask<'_>],
    jobs: usize,
    observer: &dyn BatchObserver,
    reduce: &(dyn Fn(usize, Result<RunOutcome, TaskError>) -> T + Sync),
) -> Vec<Option<T>> {
    let results: Vec<Mutex<Option<T>>> = tasks.iter().map(|_| Mutex::new(None)).collect();
    let stop = AtomicBool::new(false);
    let finish = |index: usize, outcome: Result<RunOutcome, TaskError>| {
        if !observer.end(index, &outcome) {
            stop.store(true, Ordering::Relaxed);
        }
        let kept = reduce(index, outcome);
        if let Ok(mut slot) = results[index].lock() {
            *slot = Some(kept);
        }
    };
    // More threads than nodes have nothing to do.
    let threads = jobs.min(tasks.iter().map(|task| task.plan.nodes.len()).sum());
    let wanted = threads.min(tasks.len());
    let mut concurrent = tasks
        .first()
        .map_or(1, |task| concurrent_runs(task.plan, wanted));
    let pending = Mutex::new((0..tasks.len()).collect::<VecDeque<usize>>());
    let pending = || pending.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let out_of_memory = AtomicBool::new(false);
        let next = || {
            let paused = stop.load(Ordering::Relaxed) || out_of_memory.load(Ordering::Relaxed);
            (!paused).then(|| pending().pop_front())?
        };
        on_threads(threads, concurrent, &|pool| {
            while let Some(index) = next() {
                observer.begin(index);
                let outcome = catch_panic(|| run_task(&tasks[index], index, pool, observer));
                if concurrent > 1 && ran_out_of_memory(&outcome) {
                    out_of_memory.store(true, Ordering::Relaxed);
                    pending().push_front(index);
                } else {
                    finish(index, outcome);
                }
            }
        });
        if !out_of_memory.into_inner() || stop.load(Ordering::Relaxed) {
            break;
        }
        pending().make_contiguous().sort_unstable();
        concurrent /= 2;
        notify(&format!(
            "chaosrun: out of memory; trying again, {concurrent} at a time"
        ));
    }
    results
        .into_iter()
        .map(|slot| slot.into_inner().unwrap_or_default())
        .collect()
}

fn ran_out_of_memory(outcome: &Result<RunOutcome, TaskError>) -> bool {
    match outcome {
        Ok(outcome) => matches!(&outcome.end, RunEndReason::Stopped(why) if is_shortage(why)),
        Err(error) => error.is_out_of_memory(),
    }
}

/// Calls `work` on `workers` of `threads` threads. Those without work help the others through the crew.
fn on_threads(threads: usize, workers: usize, work: &(dyn Fn(&ThreadPool) + Sync)) {
    let pool = ThreadPool::default();
    let active = AtomicUsize::new(0);
    let serve = |worker: Option<ActiveWorker<'_>>| {
        if let Some(_shift) = worker {
            work(&pool);
        }
        pool.run_worker();
    };
    std::thread::scope(|scope| {
        let own = ActiveWorker::begin(&active, &pool);
        for number in 1..threads.min(MAX_THREADS) {
            let worker = (number < workers).then(|| ActiveWorker::begin(&active, &pool));
            let thread = std::thread::Builder::new().name(format!("run-{number}"));
            if thread.spawn_scoped(scope, || serve(worker)).is_err() {
                // What the host does not give is done without.
                break;
            }
        }
        serve(Some(own));
    });
}

/// The time in which a thread has runs of its own. When the last one's is over, however it ends, nobody needs
/// help any more.
struct ActiveWorker<'a> {
    active: &'a AtomicUsize,
    pool: &'a ThreadPool,
}

impl<'a> ActiveWorker<'a> {
    fn begin(active: &'a AtomicUsize, pool: &'a ThreadPool) -> Self {
        active.fetch_add(1, Ordering::Relaxed);
        Self { active, pool }
    }
}

impl Drop for ActiveWorker<'_> {
    fn drop(&mut self) {
        if self.active.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.pool.shut_down();
        }
    }
}

/// Makes an error of a panic: a defect in one run or branch must not take the results of the others with it.
/// Whatever `attempt` worked on is of no more use then.
pub(crate) fn catch_panic<T, E: From<TaskError>>(
    attempt: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(attempt)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let text = text.unwrap_or_else(|| "for an unknown reason".to_owned());
        Err(TaskError::Panicked(text).into())
    })
}

fn run_task(
    task: &RunTask<'_>,
    index: usize,
    pool: &ThreadPool,
    observer: &dyn BatchObserver,
) -> Result<RunOutcome, TaskError> {
    struct TaskWatch<'a>(usize, &'a dyn BatchObserver, ActiveRunGuard);
    impl RunObserver for TaskWatch<'_> {
        fn look(&mut self, progress: RunProgress) -> Option<String> {
            self.2.set_time(progress.now_ns);
            self.1.progress(self.0, progress).or_else(shortage)
        }
    }
    let verify = || task.images.iter().try_for_each(NodeImage::verify);
    verify().map_err(TaskError::Disk)?;
    let running = ActiveRunGuard::new(&task.plan.name, task.plan.hash(), task.tape.seed());
    let tape = task.tape;
    let resources = || HostResources {
        engine_options: task.engine_options,
        captures: task.captures,
        crew: pool.clone(),
        boots: task.boots.clone(),
    };
    let (plan, images) = (task.plan, task.images);
    let mut watch = TaskWatch(index, observer, running);
    let setup = |world| RunSetup { plan, tape, world };
    let whole = || cluster::world(plan, images, tape, resources()).map(setup);
    let resume = |kept: &[u8]| {
        let (world, log) = cluster::resume(plan, images, tape, resources(), kept)?;
        Ok((setup(world), log))
    };
    let outcome = match (task.leg, task.jumps) {
        (RunRange::Whole, None) => run(whole()?, &mut watch),
        (RunRange::Whole, Some(number)) => {
            let make = |from: &WorldSnapshot| cluster::fork(plan, images, tape, resources(), from);
            let mut choices = tape.stream(&format!("jumps/{number}"));
            run_with_restores(whole()?, &make, &mut choices, &mut watch).map(|(outcome, _)| outcome)
        }
        (RunRange::To(halt), _) => run_to_snapshot(whole()?, halt, task.captures, &mut watch),
        (RunRange::From(kept), _) => {
            let (setup, log) = resume(kept)?;
            resume_run(setup, log, &mut watch)
        }
        (RunRange::Ready(runs), _) => {
            let makers = WorldFactories {
                new: &whole,
                resume: &resume,
            };
            run_with_ready_cache(runs, task, &makers, &mut watch)
        }
    };
    verify().map_err(TaskError::Disk)?;
    outcome.map_err(|error| match error {
        // As when the cluster is first made, this is the host's fault and no internal error.
        RunError::World(error) if is_out_of_memory(&error) => ClusterError::World(error).into(),
        RunError::Cluster(error) => error.into(),
        error => error.into(),
    })
}
