//! The cache of ready clusters, which lets a run skip start-up by resuming from the time at which
//! its servers or all its nodes became ready.
//!
//! Start-up depends on only part of a plan. Faults, properties and the run's duration can change
//! without invalidating the cached snapshot. The stored events are replayed into the new
//! controller, so the outcome is byte for byte that of a run from power-on.

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::World;

use super::branch::ReadySnapshot;
use super::event_log::{EventBatch, EventLog};
use super::start_key::{CachedStage, cache_key, name_in_memory};
use super::stored::StoredRun;
use crate::artifact::node_image::NodeImage;
use crate::plan::Plan;
use crate::run::cluster::{self, HostResources};
use crate::run::outcome::{RunEndReason, RunOutcome};
use crate::run::simulation::{RunError, RunObserver, RunSetup, Simulation};

/// A stage that adds less than this part of the instructions to a stored one is cheaper to repeat than to
/// store.
const MIN_STAGE_DIVISOR: u64 = 8;
/// The limit on the events held in memory during start-up. A run that exceeds it is not cached.
const MAX_STARTUP_BATCH_BYTES: usize = 64 << 20;

/// Storage for snapshots of ready clusters. It affects only the speed of a run, never its outcome.
pub trait ReadyCache: Sync {
    /// Returns the serialized [`StoredRun`] cached under `name`.
    fn find(&self, name: &str) -> Option<Vec<u8>>;

    /// Whether a start-up that [executed](World::executed) this many instructions is worth caching.
    fn wants(&self, executed: u64) -> bool;

    /// Stores `run` under `name`.
    fn keep(&self, name: &str, run: StoredRun);

    /// Reports that the entry under `name` is unusable, and why.
    fn refuse(&self, name: &str, why: &str);

    /// Holds a run in memory, in place of the last one. The steps of a command then share its pages.
    fn hold(&self, _name: &str, _run: &StoredRun) {}

    /// The run that is held under `name`.
    fn held(&self, _name: &str) -> Option<StoredRun> {
        None
    }
}

/// A cluster whose start-up goes through a cache.
pub(crate) struct CachedCluster<'a, 'r> {
    pub cache: &'r dyn ReadyCache,
    pub plan: &'a Plan,
    pub images: &'r [NodeImage],
    pub tape: &'a Tape,
    pub resources: HostResources<'r>,
}

/// How far [`CachedCluster::advance`] has come.
enum StartResult {
    /// All nodes are ready. `is_cached` says whether a later command can skip most of the way here.
    Ready {
        is_cached: bool,
    },
    /// The run goes on, but cannot be stored.
    Uncacheable,
    Ended(RunEndReason),
}

impl<'a> CachedCluster<'a, '_> {
    /// Runs the plan to its end, from the latest cached stage.
    ///
    /// # Errors
    /// Fails if a world cannot be created, or if the VMM fails.
    pub fn run(&self, observer: &mut dyn RunObserver) -> Result<RunOutcome, RunError> {
        let restored = self.restore(CachedStage::Cluster);
        if let Some(simulation) = self.resume(restored)? {
            return simulation.run_to_end(observer);
        }
        let mut simulation = self.begin()?;
        // Only some runs of a sweep capture packets. A snapshot of any other run would be incomplete.
        if self.resources.captures.is_some() {
            match self.advance(&mut simulation, observer)? {
                StartResult::Ready { is_cached: true } => self.hold(&mut simulation),
                StartResult::Ready { .. } | StartResult::Uncacheable => {}
                StartResult::Ended(end) => return simulation.finish(end),
            }
        }
        simulation.event_batches = None;
        simulation.run_to_end(observer)
    }

    /// Makes the cache hold the ready cluster. Later runs need the packets of its start, so there must be a
    /// directory for captures. Returns the outcome if the run ended or was stopped before it was ready.
    pub fn share(&self, observer: &mut dyn RunObserver) -> Result<Option<RunOutcome>, RunError> {
        if self.key(CachedStage::Cluster).is_none() || self.restore(CachedStage::Cluster).is_some()
        {
            return Ok(None);
        }
        let mut simulation = self.begin()?;
        match self.advance(&mut simulation, observer)? {
            StartResult::Ready { .. } => self.hold(&mut simulation),
            StartResult::Uncacheable => {}
            StartResult::Ended(end) => return simulation.finish(end).map(Some),
        }
        Ok(None)
    }

    /// The ready cluster, as a start for branches. Returns `None` if no stage is cached.
    pub fn load(&self, observer: &mut dyn RunObserver) -> Option<(World, ReadySnapshot)> {
        if let Some((world, run)) = self.restore(CachedStage::Cluster) {
            return Some((world, run.as_ready()));
        }
        let mut simulation = self.resume(self.restore(CachedStage::Servers)).ok()??;
        let StartResult::Ready { .. } = self.advance(&mut simulation, observer).ok()? else {
            return None;
        };
        let run = simulation.store(None).ok()?;
        Some((simulation.world, run.as_ready()))
    }

    fn key(&self, stage: CachedStage) -> Option<String> {
        cache_key(self.plan, self.images, self.tape, stage)
    }

    fn simulation(&self, world: World) -> Simulation<'a> {
        Simulation::new(RunSetup {
            plan: self.plan,
            tape: self.tape,
            recorded: None,
            world,
        })
    }

    /// Creates the world of a stage. Returns `None` on a cache miss.
    fn restore(&self, stage: CachedStage) -> Option<(World, StoredRun)> {
        let Self {
            cache,
            plan,
            images,
            tape,
            ..
        } = *self;
        let (name, resources) = (self.key(stage)?, self.resources.clone());
        let held_name = name_in_memory(&name, images);
        let restored = match cache.held(&held_name) {
            Some(run) => {
                cluster::fork_stored(plan, images, tape, resources, &run).map(|world| (world, run))
            }
            None => cluster::resume(plan, images, tape, resources, &cache.find(&name)?),
        };
        let (world, run) = restored
            .inspect_err(|error| cache.refuse(&name, &error.to_string()))
            .ok()?;
        cache.hold(&held_name, &run);
        Some((world, run))
    }

    /// Continues a restored run. Returns `None` if a changed property would have ended it earlier.
    fn resume(
        &self,
        restored: Option<(World, StoredRun)>,
    ) -> Result<Option<Simulation<'a>>, RunError> {
        let Some((world, StoredRun { log, .. })) = restored else {
            return Ok(None);
        };
        let mut simulation = self.simulation(world);
        tracing::info!(at_ns = simulation.now(), "resuming from a snapshot");
        let batches = log.batches.clone();
        match simulation.replay_log(log) {
            Err(RunError::OtherPlan) => return Ok(None),
            replayed => replayed?,
        }
        let is_ready = simulation.controller.reached_stage() == Some(CachedStage::Cluster);
        simulation.event_batches = (!is_ready).then_some(batches);
        Ok(Some(simulation))
    }

    /// Begins a start-up with the cached servers, or else at power-on.
    fn begin(&self) -> Result<Simulation<'a>, RunError> {
        if let Some(simulation) = self.resume(self.restore(CachedStage::Servers))? {
            return Ok(simulation);
        }
        tracing::debug!("no usable ready snapshot; starting from power-on");
        let world = cluster::world(self.plan, self.images, self.tape, self.resources.clone())?;
        let mut simulation = self.simulation(world);
        simulation.event_batches = Some(Vec::new());
        simulation.deliver_events();
        Ok(simulation)
    }

    /// Runs until all nodes are ready, and stores the stages that are worth it.
    fn advance(
        &self,
        simulation: &mut Simulation<'_>,
        observer: &mut dyn RunObserver,
    ) -> Result<StartResult, RunError> {
        // The instructions up to the last stage that is in the cache.
        let mut cached = (simulation.now() > 0).then(|| simulation.world.executed());
        let (mut counted, mut logged_bytes) = (0, 0);
        while let Some(batches) = &simulation.event_batches {
            let new = batches[std::mem::replace(&mut counted, batches.len())..].iter();
            logged_bytes += new.map(EventBatch::approximate_bytes).sum::<usize>();
            if logged_bytes > MAX_STARTUP_BATCH_BYTES {
                break;
            }
            if let Some(stage) = simulation.controller.reached_stage() {
                let executed = simulation.world.executed();
                let added = executed - cached.unwrap_or(0);
                if added >= executed / MIN_STAGE_DIVISOR && self.keep(simulation, stage, added) {
                    cached = Some(executed);
                }
                if stage == CachedStage::Cluster {
                    let is_cached = cached.is_some();
                    return Ok(StartResult::Ready { is_cached });
                }
            }
            if let Some(end) = simulation.step(observer)? {
                return Ok(StartResult::Ended(end));
            }
        }
        Ok(StartResult::Uncacheable)
    }

    /// Offers a stage that took `executed` instructions to the cache, and returns whether that has taken it.
    fn keep(&self, simulation: &mut Simulation<'_>, stage: CachedStage, executed: u64) -> bool {
        // If storing fails, the next run repeats the start-up.
        if let Some((name, captures)) = self.key(stage).zip(self.resources.captures)
            && self.cache.wants(executed)
            && let Ok(run) = simulation.store(Some(captures))
        {
            self.cache.keep(&name, run);
            return true;
        }
        false
    }

    /// Keeps the ready cluster in memory, for the other runs of this command.
    fn hold(&self, simulation: &mut Simulation<'_>) {
        if let Some(name) = self.key(CachedStage::Cluster)
            && let Ok(run) = simulation.store(self.resources.captures)
        {
            self.cache.hold(&name_in_memory(&name, self.images), &run);
        }
    }
}

/// A cluster at the latest cached stage of its start-up, with the events that led there.
pub struct CachedStart {
    /// The restored cluster.
    pub world: World,
    pub(crate) log: EventLog,
}

impl CachedStart {
    /// Returns `None` on a cache miss.
    pub fn load(
        cache: &dyn ReadyCache,
        plan: &Plan,
        images: &[NodeImage],
        tape: &Tape,
        resources: HostResources<'_>,
    ) -> Option<Self> {
        let cluster = CachedCluster {
            cache,
            plan,
            images,
            tape,
            resources,
        };
        let (world, StoredRun { log, .. }) = (cluster.restore(CachedStage::Cluster))
            .or_else(|| cluster.restore(CachedStage::Servers))?;
        Some(Self { world, log })
    }

    /// Runs a plan with the same start-up to its end.
    ///
    /// # Errors
    /// The VMM fails, or the plan would have ended the run before this stage.
    pub fn run(
        self,
        plan: &Plan,
        tape: &Tape,
        observer: &mut dyn RunObserver,
    ) -> Result<RunOutcome, RunError> {
        let mut simulation = Simulation::new(RunSetup {
            plan,
            tape,
            recorded: None,
            world: self.world,
        });
        simulation.replay_log(self.log)?;
        simulation.run_to_end(observer)
    }
}
