//! The inputs from which a local executor builds the simulated cluster of each of its workers.

use std::path::Path;

use chaosrun_policies::RecordedFaults;
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{BootCache, ThreadPool, World, WorldSnapshot};

use super::interface::{ExecutorError, StopCheck};
use super::pool::{CancelObserver, MemoryGuard};
use super::task::{RunRange, RunTask, TaskError};
use crate::artifact::node_image::NodeImage;
use crate::plan::Plan;
use crate::run::cluster::{self, HostResources};
use crate::run::snapshot::CachedCluster;
use crate::run::{
    BranchRunner, ReadyCache, ReadySnapshot, RunEndReason, RunObserver, RunOutcome, RunSetup,
};

/// Everything that is needed to build a cluster and run it until it is ready.
#[derive(Clone, Copy)]
pub struct ClusterSpec<'a> {
    /// The plan.
    pub plan: &'a Plan,
    /// The images that its nodes boot.
    pub images: &'a [NodeImage],
    /// The tape from power-on until the cluster is ready.
    pub tape: &'a Tape,
    /// The faults to replay, if the policies are not to choose them. A branch with its own tape leaves them.
    pub recorded: Option<RecordedFaults<'a>>,
    /// Options for the nodes' engines, such as coverage.
    pub engine_options: EngineOptions,
    /// The cache of boot snapshots.
    pub boots: &'a BootCache,
    /// The cache of ready clusters, if any. Executors only read it.
    pub ready: Option<&'a dyn ReadyCache>,
}

impl<'a> ClusterSpec<'a> {
    /// A whole run of the cluster, without packet captures.
    pub fn run_task(&self) -> RunTask<'a> {
        RunTask {
            plan: self.plan,
            images: self.images,
            tape: self.tape,
            recorded: self.recorded,
            engine_options: self.engine_options,
            captures: None,
            boots: self.boots,
            jumps: None,
            range: self.ready.map_or(RunRange::Whole, RunRange::Ready),
        }
    }

    /// Starts the cluster in a way that an executor and later runs can share, unless there is no cache or it
    /// has that start. Packets are captured in `captures`. Returns the run's outcome if it ended or was
    /// stopped before the cluster was ready.
    pub fn start_for_cache(
        &self,
        captures: &Path,
        observer: &mut dyn RunObserver,
    ) -> Result<Option<RunOutcome>, ExecutorError> {
        match self.through_cache(Some(captures)) {
            Some(cluster) => Ok(cluster.share(&mut MemoryGuard(observer))?),
            None => Ok(None),
        }
    }

    fn through_cache<'r>(&self, captures: Option<&'r Path>) -> Option<CachedCluster<'a, 'r>>
    where
        'a: 'r,
    {
        Some(CachedCluster {
            cache: self.ready?,
            plan: self.plan,
            images: self.images,
            tape: self.tape,
            resources: HostResources {
                captures,
                ..self.host_resources()
            },
        })
    }

    /// Builds the cluster at power-on.
    pub(super) fn world(&self) -> Result<World, TaskError> {
        Ok(cluster::world(
            self.plan,
            self.images,
            self.tape,
            self.host_resources(),
        )?)
    }

    /// Builds the ready cluster from the cache, if an earlier run has stored it there.
    pub(super) fn cached_ready_snapshot(
        &self,
        stop: StopCheck<'_>,
    ) -> Option<(World, ReadySnapshot)> {
        self.through_cache(None)?
            .load(&mut CancelObserver(|_| stop()))
    }

    /// Builds another world from a snapshot of the cluster.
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

    /// Creates a runner for one of the cluster's worlds.
    pub(super) fn runner(&self, world: World) -> BranchRunner<'a> {
        let Self {
            plan,
            tape,
            recorded,
            ..
        } = *self;
        BranchRunner::new(RunSetup {
            plan,
            tape,
            recorded,
            world,
        })
    }

    fn host_resources(&self) -> HostResources<'static> {
        HostResources {
            engine_options: self.engine_options,
            captures: None,
            pool: ThreadPool::default(),
            boots: self.boots.clone(),
        }
    }
}

/// The result of creating an executor whose cluster ended with `end` before it was ready. Being stopped is
/// an error of the executor; any other end is the scenario's own result.
pub(super) fn never_ready<T>(end: RunEndReason) -> Result<Result<T, RunEndReason>, ExecutorError> {
    match end {
        RunEndReason::Stopped(reason) => Err(ExecutorError::Stopped(reason)),
        end => Ok(Err(end)),
    }
}
