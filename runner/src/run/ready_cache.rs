//! Runs that begin where all of their nodes are ready, because an earlier run of the same cluster and tape
//! was kept there.
//!
//! What happens until then depends on little of a plan, and what does not matter for it can be changed:
//! faults, properties, how long the run takes. What observes the run sees all of it again, so that what comes
//! of it is the same, to the last byte.

use std::path::Path;

use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::World;
use serde::Serialize;

use super::batch::RunTask;
use super::branch::ReadySnapshot;
use super::cluster::{self, ClusterError, HostResources};
use super::outcome::RunOutcome;
use super::simulation::{RunError, RunObserver, RunSetup, Simulation};
use super::stored::{EventLog, StoredRun, resume_run};
use crate::artifact::node_image::{DiskContent, DiskImage, NodeImage};
use crate::plan::Plan;
use crate::plan::model::{EngineSetting, RunSpec};

/// The most that is remembered of what a world showed, in bytes. A guest may say any number of things before
/// it is ready.
const MAX_STARTUP_BATCH_BYTES: usize = 64 << 20;

/// Where runs are kept whose nodes are all ready. What is found there only saves time.
pub trait ReadyCache: Sync {
    /// What was kept under a name, if it is there.
    fn find(&self, name: &str) -> Option<Vec<u8>>;

    /// Whether a run is worth keeping whose nodes are all ready after they have
    /// [executed](World::executed) so many instructions.
    fn wants(&self, executed: u64) -> bool;

    /// Keeps it.
    fn keep(&self, name: &str, run: StoredRun);

    /// What was kept under a name is not usable, and why.
    fn refuse(&self, name: &str, why: &str);
}

/// A run that goes on, with what it did before.
type ResumedRun<'a> = (RunSetup<'a>, EventLog);

/// How worlds of a task are made.
pub(super) struct WorldFactories<'a> {
    /// At power-on.
    pub new: &'a dyn Fn() -> Result<RunSetup<'a>, ClusterError>,
    /// Where a run was kept.
    pub resume: &'a dyn Fn(&[u8]) -> Result<ResumedRun<'a>, ClusterError>,
}

/// Runs a task, from where its nodes are ready if that was kept.
///
/// # Errors
/// A world can't be made, or fails.
pub(super) fn run_with_ready_cache(
    cache: &dyn ReadyCache,
    task: &RunTask<'_>,
    factories: &WorldFactories<'_>,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, RunError> {
    let Some(name) = cache_key(task.plan, task.images, task.tape) else {
        return super::run((factories.new)()?, observer);
    };
    if let Some(stored) = cache.find(&name) {
        match (factories.resume)(&stored) {
            Ok((setup, log)) => match resume_run(setup, log, observer) {
                // It would have ended before, by a property that is new.
                Err(RunError::OtherCourse) => {}
                ended => return ended,
            },
            Err(error) => cache.refuse(&name, &error.to_string()),
        }
    }
    run_and_store((factories.new)()?, cache, &name, task.captures, observer)
}

/// A world of a plan whose nodes are all ready, and how it came there, if a run was kept at that moment.
pub fn load_ready_snapshot(
    cache: &dyn ReadyCache,
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    means: HostResources<'_>,
) -> Option<(World, ReadySnapshot)> {
    let name = cache_key(plan, images, tape)?;
    let resumed = cluster::resume(plan, images, tape, means, &cache.find(&name)?);
    let refuse = |error: &ClusterError| cache.refuse(&name, &error.to_string());
    let (mut world, log) = resumed.inspect_err(refuse).ok()?;
    let start = log.into_ready_snapshot(world.snapshot().ok()?);
    Some((world, start))
}

/// Runs from power-on, and keeps the run where all nodes are ready if that is wanted.
fn run_and_store(
    setup: RunSetup<'_>,
    cache: &dyn ReadyCache,
    name: &str,
    captures: Option<&Path>,
    observer: &mut dyn RunObserver,
) -> Result<RunOutcome, RunError> {
    let mut simulation = Simulation::new(setup);
    // Without the traffic of networks, which one run of several records, what is kept would not be whole.
    simulation.event_batches = captures.map(|_| Vec::new());
    simulation.deliver_events();
    let mut shown = 0;
    loop {
        if let Some(last) = simulation
            .event_batches
            .as_ref()
            .and_then(|shown| shown.last())
        {
            shown += last.approximate_bytes();
            let ready = simulation.controller.becomes_ready();
            if ready
                && cache.wants(simulation.world.executed())
                // What can't be kept is executed again.
                && let Ok(stored) = simulation.store(captures)
            {
                cache.keep(name, stored);
            }
            if ready || shown > MAX_STARTUP_BATCH_BYTES {
                simulation.event_batches = None;
            }
        }
        if let Some(end) = simulation.step(observer)? {
            return simulation.finish(end);
        }
    }
}

/// The name of what happens until all nodes are ready: the hash of everything that decides it. None if that
/// is not a function of what is known.
fn cache_key(plan: &Plan, images: &[NodeImage], tape: &Tape) -> Option<String> {
    // Every field is named, so that it is said of a new one whether it matters.
    let Plan {
        format,
        model,
        node_sets,
        networks,
        nodes,
        ready,
        run:
            RunSpec {
                hash_every_ns,
                duration_ns: _,
                seed_first: _,
                seed_last: _,
                stop_on_failure: _,
                wall_limit_ns: _,
                forks: _,
                // Are in the tape.
                decisions: _,
                redraws: _,
            },
        // Are in what the nodes boot.
        guests: _,
        // Are about what comes later, or for people.
        name: _,
        variant: _,
        description: _,
        tags: _,
        faults: _,
        properties: _,
        explore: _,
        shard: _,
    } = plan;
    let exact = nodes.iter().all(|node| node.engine != EngineSetting::Kvm);
    if !exact {
        return None;
    }
    let links = networks.iter().flat_map(|network| &network.links);
    let ends = links.map(|link| (node_sets.get(&link.from), node_sets.get(&link.to)));
    let images: Vec<BootInputs<'_>> = images.iter().map(boot_inputs).collect();
    let parts = (
        (
            super::build_id(),
            format,
            model,
            tape.boot_tape(),
            hash_every_ns,
            ready,
        ),
        (nodes, networks, ends.collect::<Vec<_>>(), images),
    );
    let text = serde_json::to_vec(&parts).ok()?;
    Some(format!("{:.32}", blake3::hash(&text).to_hex()))
}

/// What a node boots, by hashes.
#[derive(Serialize)]
struct BootInputs<'a> {
    kernel: &'a str,
    initrd: &'a str,
    cmdline: &'a str,
    identity: Option<&'a [u8]>,
    disks: Vec<Option<String>>,
}

fn boot_inputs(image: &NodeImage) -> BootInputs<'_> {
    // Sizes and settings are in the plan.
    let disk = |disk: &DiskImage| match &disk.content {
        DiskContent::Bytes(bytes) => Some(blake3::hash(bytes).to_hex().to_string()),
        DiskContent::Sparse(pages) => Some(blake3::hash(pages.bytes()).to_hex().to_string()),
        DiskContent::File(file) => Some(file.hash().to_owned()),
        DiskContent::Blank => None,
    };
    BootInputs {
        kernel: &image.kernel_hash,
        initrd: &image.initrd_hash,
        cmdline: &image.cmdline,
        identity: image.identity.as_deref(),
        disks: image.disks.iter().map(disk).collect(),
    }
}
