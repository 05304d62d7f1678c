//! The inputs of one whole run, its execution on the current thread, and the errors that leave a run or a
//! branch without a result.

use chaosrun_policies::RecordedFaults;
use chaosrun_vmm::engine::{EngineError, EngineOptions};
use chaosrun_vmm::machine::MachineError;
use chaosrun_vmm::ram::GuestRamError;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{BootCache, ThreadPool, WorldError, WorldSnapshot};

use crate::artifact::ArtifactError;
use crate::artifact::node_image::NodeImage;
use crate::crash_report::ActiveRunGuard;
use crate::plan::Plan;
use crate::replay::run_with_restores;
use crate::run::cluster::{self, ClusterError, HostResources};
use crate::run::snapshot::{
    CachedCluster, ReadyCache, SnapshotRequest, resume_run, run_to_snapshot,
};
use crate::run::{NodeOutput, RunError, RunObserver, RunOutcome, RunProgress, RunSetup, run};

/// The inputs of one run.
#[derive(Clone, Copy)]
pub struct RunTask<'a> {
    /// The plan to run.
    pub plan: &'a Plan,
    /// The boot image of each node.
    pub images: &'a [NodeImage],
    /// The seed and the overrides of random choices.
    pub tape: &'a Tape,
    /// The faults to replay, if the policies are not to choose them.
    pub recorded: Option<RecordedFaults<'a>>,
    /// Options for the nodes' execution engines.
    pub engine_options: EngineOptions,
    /// The directory for packet captures. `None` disables them.
    pub captures: Option<&'a std::path::Path>,
    /// The cache of boot snapshots.
    pub boots: &'a BootCache,
    /// If set, the run repeatedly saves and restores snapshots to test determinism; the number
    /// selects the random stream that picks the times. Does not affect the outcome.
    pub jumps: Option<u64>,
    /// The part of the run to execute.
    pub range: RunRange<'a>,
}

/// Where a run starts and ends.
#[derive(Clone, Copy, Default)]
pub enum RunRange<'a> {
    /// From power-on to the end.
    #[default]
    Whole,
    /// The whole run, starting from a cached ready snapshot if there is one, and otherwise offering
    /// one to the cache.
    Ready(&'a dyn ReadyCache),
    /// From power-on to the requested time, where a snapshot is taken.
    To(&'a SnapshotRequest),
    /// From a [serialized snapshot](crate::run::StoredRun::to_bytes) to the end. The outcome equals that
    /// of the whole run.
    From(&'a [u8]),
}

/// Why a run produced no outcome.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// The cluster could not be created.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The simulation failed.
    #[error(transparent)]
    Run(#[from] RunError),
    /// A disk's backing file changed after the plan was compiled, so the run does not match its
    /// plan.
    #[error("{0}")]
    Disk(ArtifactError),
    /// chaosrun itself panicked.
    #[error("the run panicked: {0}")]
    Panicked(String),
}

impl TaskError {
    /// The underlying engine error, if there is one.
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
            // The same configuration has already booted, so only the host can be the cause.
            source: EngineError::NotMade { .. },
            ..
        }
    )
}

/// Builds the task's world and runs it. Idle threads of `pool` help to execute its nodes.
pub(super) fn run_task(
    task: &RunTask<'_>,
    pool: &ThreadPool,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, TaskError> {
    /// Keeps the virtual time up to date that a crash report would show.
    struct CrashContextObserver<'a>(&'a mut dyn RunObserver, ActiveRunGuard);
    impl RunObserver for CrashContextObserver<'_> {
        fn look(&mut self, progress: RunProgress) -> Option<String> {
            self.1.set_time(progress.now_ns);
            self.0.look(progress)
        }

        fn hear(&mut self, output: NodeOutput) {
            self.0.hear(output);
        }
    }
    let verify = || task.images.iter().try_for_each(NodeImage::verify);
    verify().map_err(TaskError::Disk)?;
    let running = ActiveRunGuard::new(&task.plan.name, task.plan.hash(), task.tape.seed());
    let tape = task.tape;
    let resources = || HostResources {
        engine_options: task.engine_options,
        captures: task.captures,
        pool: pool.clone(),
        boots: task.boots.clone(),
    };
    let plan = task.plan;
    let images = task.images;
    let mut observer = CrashContextObserver(observer, running);
    let setup = |world| RunSetup {
        plan,
        tape,
        recorded: task.recorded,
        world,
    };
    let power_on = || cluster::world(plan, images, tape, resources()).map(setup);
    let outcome = match (task.range, task.jumps) {
        (RunRange::Ready(cache), _) if task.recorded.is_none() => {
            let cluster = CachedCluster {
                cache,
                plan,
                images,
                tape,
                resources: resources(),
            };
            cluster.run(&mut observer)
        }
        (RunRange::Whole, None) | (RunRange::Ready(_), _) => run(power_on()?, &mut observer),
        (RunRange::Whole, Some(number)) => {
            let fork = |from: &WorldSnapshot| cluster::fork(plan, images, tape, resources(), from);
            let mut choices = tape.stream(&format!("jumps/{number}"));
            run_with_restores(power_on()?, &fork, &mut choices, &mut observer)
                .map(|(outcome, _)| outcome)
        }
        (RunRange::To(request), _) => {
            run_to_snapshot(power_on()?, request, task.captures, &mut observer)
        }
        (RunRange::From(stored), _) => {
            let (world, run) = cluster::resume(plan, images, tape, resources(), stored)?;
            resume_run(setup(world), run.into_log(), &mut observer)
        }
    };
    verify().map_err(TaskError::Disk)?;
    outcome.map_err(|error| match error {
        // As during cluster creation, this is a host error rather than an internal one.
        RunError::World(error) if is_out_of_memory(&error) => ClusterError::World(error).into(),
        RunError::Cluster(error) => error.into(),
        error => error.into(),
    })
}
