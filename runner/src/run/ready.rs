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

use super::campaign::Task;
use super::cluster::{self, ClusterError, Means};
use super::drive::{Drive, RunError, Setup, Watch};
use super::kept::{Course, Kept, go_on};
use super::outcome::Outcome;
use super::walk::Start;
use crate::artifact::node_image::{DiskContent, DiskImage, NodeImage};
use crate::plan::Plan;
use crate::plan::model::{Engine, Run};

/// The most that is remembered of what a world showed, in bytes. A guest may say any number of things before
/// it is ready.
const SHOWN_MAX: usize = 64 << 20;

/// Where runs are kept whose nodes are all ready. What is found there only saves time.
pub trait ReadyRuns: Sync {
    /// What was kept under a name, if it is there.
    fn find(&self, name: &str) -> Option<Vec<u8>>;

    /// Whether a run is worth keeping whose nodes are all ready after they have
    /// [executed](World::executed) so many instructions.
    fn wants(&self, executed: u64) -> bool;

    /// Keeps it.
    fn keep(&self, name: &str, run: Kept);

    /// What was kept under a name is not usable, and why.
    fn refuse(&self, name: &str, why: &str);
}

/// A run that goes on, with what it did before.
type Resumed<'a> = (Setup<'a>, Course);

/// How worlds of a task are made.
pub(super) struct Makers<'a> {
    /// At power-on.
    pub new: &'a dyn Fn() -> Result<Setup<'a>, ClusterError>,
    /// Where a run was kept.
    pub resume: &'a dyn Fn(&[u8]) -> Result<Resumed<'a>, ClusterError>,
}

/// Runs a task, from where its nodes are ready if that was kept.
///
/// # Errors
/// A world can't be made, or fails.
pub(super) fn run_by(
    runs: &dyn ReadyRuns,
    task: &Task<'_>,
    makers: &Makers<'_>,
    watch: &mut dyn Watch,
) -> Result<Outcome, RunError> {
    let Some(name) = name(task.plan, task.images, task.tape) else {
        return super::run((makers.new)()?, watch);
    };
    if let Some(kept) = runs.find(&name) {
        match (makers.resume)(&kept) {
            Ok((setup, course)) => match go_on(setup, course, watch) {
                // It would have ended before, by a property that is new.
                Err(RunError::OtherCourse) => {}
                ended => return ended,
            },
            Err(error) => runs.refuse(&name, &error.to_string()),
        }
    }
    run_and_keep((makers.new)()?, runs, &name, task.captures, watch)
}

/// A world of a plan whose nodes are all ready, and how it came there, if a run was kept at that moment.
pub fn kept_start(
    runs: &dyn ReadyRuns,
    plan: &Plan,
    images: &[NodeImage],
    tape: &Tape,
    means: Means<'_>,
) -> Option<(World, Start)> {
    let name = name(plan, images, tape)?;
    let resumed = cluster::resume(plan, images, tape, means, &runs.find(&name)?);
    let refuse = |error: &ClusterError| runs.refuse(&name, &error.to_string());
    let (mut world, course) = resumed.inspect_err(refuse).ok()?;
    let start = course.into_start(world.checkpoint().ok()?);
    Some((world, start))
}

/// Runs from power-on, and keeps the run where all nodes are ready if that is wanted.
fn run_and_keep(
    setup: Setup<'_>,
    runs: &dyn ReadyRuns,
    name: &str,
    captures: Option<&Path>,
    watch: &mut dyn Watch,
) -> Result<Outcome, RunError> {
    let mut drive = Drive::new(setup);
    // Without the traffic of networks, which one run of several records, what is kept would not be whole.
    drive.shown = captures.map(|_| Vec::new());
    drive.show();
    let mut shown = 0;
    loop {
        if let Some(last) = drive.shown.as_ref().and_then(|shown| shown.last()) {
            shown += last.weight();
            let ready = drive.mind.gets_ready();
            if ready
                && runs.wants(drive.world.executed())
                // What can't be kept is executed again.
                && let Ok(kept) = drive.keep(captures)
            {
                runs.keep(name, kept);
            }
            if ready || shown > SHOWN_MAX {
                drive.shown = None;
            }
        }
        if let Some(end) = drive.turn(watch)? {
            return drive.finish(end);
        }
    }
}

/// The name of what happens until all nodes are ready: the hash of everything that decides it. None if that
/// is not a function of what is known.
fn name(plan: &Plan, images: &[NodeImage], tape: &Tape) -> Option<String> {
    // Every field is named, so that it is said of a new one whether it matters.
    let Plan {
        format,
        model,
        node_sets,
        networks,
        nodes,
        ready,
        run:
            Run {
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
    let exact = nodes.iter().all(|node| node.engine != Engine::Kvm);
    if !exact {
        return None;
    }
    let links = networks.iter().flat_map(|network| &network.links);
    let ends = links.map(|link| (node_sets.get(&link.from), node_sets.get(&link.to)));
    let images: Vec<Booted<'_>> = images.iter().map(booted).collect();
    let parts = (
        (
            super::build(),
            format,
            model,
            tape.at_first(),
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
struct Booted<'a> {
    kernel: &'a str,
    initrd: &'a str,
    cmdline: &'a str,
    identity: Option<&'a [u8]>,
    disks: Vec<Option<String>>,
}

fn booted(image: &NodeImage) -> Booted<'_> {
    // Sizes and settings are in the plan.
    let disk = |disk: &DiskImage| match &disk.content {
        DiskContent::Bytes(bytes) => Some(blake3::hash(bytes).to_hex().to_string()),
        DiskContent::Sparse(pages) => Some(blake3::hash(pages.bytes()).to_hex().to_string()),
        DiskContent::File(file) => Some(file.hash().to_owned()),
        DiskContent::Blank => None,
    };
    Booted {
        kernel: &image.kernel_hash,
        initrd: &image.initrd_hash,
        cmdline: &image.cmdline,
        identity: image.identity.as_deref(),
        disks: image.disks.iter().map(disk).collect(),
    }
}
