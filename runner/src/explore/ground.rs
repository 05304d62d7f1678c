//! What a search explores: machines that go on from saved moments, on several threads.
//!
//! Moments that may be gone on from are kept in memory as long as there is room. What is not there is derived
//! again by going the way that leads there, which gives the same moment, so that room makes no difference to
//! what is found.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::{Boots, Checkpoint, Crew, World};

use super::assertions::Assertions;
use super::search::{Branch, Shown};
use super::tree::{MomentId, ROOT, Tree};
use crate::artifact::node_image::NodeImage;
use crate::plan::Plan;
use crate::property::Tally;
use crate::run::campaign::TaskError;
use crate::run::cluster::{self, Means};
use crate::run::room::resident;
use crate::run::sights::Sights;
use crate::run::{End, Moment, Progress, RunError, Setup, Walked, Walker, Watch};

/// What machines are made of.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The plan.
    pub plan: &'a Plan,
    /// What its nodes boot.
    pub images: &'a [NodeImage],
    /// The decisions up to the moment at which all nodes are ready.
    pub tape: &'a Tape,
    /// What the nodes' engines are told.
    pub engine_options: EngineOptions,
    /// The boots that need not be executed again.
    pub boots: &'a Boots,
}

impl Source<'_> {
    /// Its cluster at power-on.
    pub(super) fn world(&self) -> Result<World, TaskError> {
        Ok(cluster::world(
            self.plan,
            self.images,
            self.tape,
            self.means(),
        )?)
    }

    /// Another one at a moment of its cluster.
    pub(super) fn fork(&self, from: &Checkpoint) -> Result<World, TaskError> {
        let Self {
            plan, images, tape, ..
        } = *self;
        Ok(cluster::fork(plan, images, tape, self.means(), from)?)
    }

    fn means(&self) -> Means<'static> {
        Means {
            engine_options: self.engine_options,
            captures: None,
            crew: Crew::default(),
            boots: self.boots.clone(),
        }
    }
}

/// Why a round was not run to its end.
#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    /// Whoever watches ended it, and why.
    #[error("{0}")]
    Stopped(String),
    /// A world failed.
    #[error(transparent)]
    Failed(#[from] TaskError),
}

impl From<RunError> for Trouble {
    fn from(error: RunError) -> Self {
        Self::Failed(error.into())
    }
}

/// Asked again and again whether to go on; a text ends the work and says why. It is called from several
/// threads.
pub type Stop<'a> = &'a (dyn Fn() -> Option<String> + Sync);

/// Asks whoever watches a search.
pub(crate) struct Asked<'a>(pub Stop<'a>);

impl Watch for Asked<'_> {
    fn look(&mut self, _: Progress) -> Option<String> {
        (self.0)()
    }
}

/// A moment in memory, and when it was used last.
struct Kept<'a> {
    moment: Arc<Moment<'a>>,
    used: u64,
}

/// See the module.
pub struct Ground<'a> {
    walkers: Vec<Walker<'a>>,
    kept: Mutex<BTreeMap<MomentId, Kept<'a>>>,
    /// The ends of the last round's branches.
    ends: Vec<Option<Arc<Moment<'a>>>>,
    round: u64,
    /// How many moments are kept at most, once that is known.
    most: usize,
    /// How much memory this process may take, in bytes.
    memory: u64,
    /// What guests had shown when all were ready.
    pub sights: Sights,
}

impl<'a> Ground<'a> {
    /// Runs a cluster until all nodes are ready, and makes `jobs` worlds that go on from there. How the run
    /// ended if they never are. Of `memory` bytes of the host no more are taken for moments.
    ///
    /// # Errors
    /// If a world can't be made or fails.
    pub fn new(
        source: Source<'a>,
        jobs: usize,
        memory: u64,
        stop: Stop<'_>,
    ) -> Result<Result<Self, End>, Trouble> {
        let (walkers, root) = match begin(source, jobs, stop)? {
            Ok(begun) => begun,
            Err(end) => return Ok(Err(end)),
        };
        let sights = walkers[0].sights();
        let root = Kept {
            moment: Arc::new(root),
            used: 0,
        };
        Ok(Ok(Self {
            walkers,
            kept: Mutex::new([(ROOT, root)].into()),
            ends: Vec::new(),
            round: 0,
            most: usize::MAX,
            memory,
            sights,
        }))
    }

    /// When all nodes were ready, and when runs end, in nanoseconds of virtual time since power-on.
    #[must_use]
    pub fn span_ns(&self) -> (u64, u64) {
        let kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        (kept[&ROOT].moment.at_ns(), self.walkers[0].end_ns())
    }

    /// Runs the branches of a round. What they showed is in their order.
    ///
    /// # Errors
    /// If a world failed, or `stop` said so; the round is then as if it had not begun.
    pub fn walk(
        &mut self,
        tree: &Tree,
        branches: &[Branch],
        stop: Stop<'_>,
    ) -> Result<Vec<Shown>, Trouble> {
        self.round += 1;
        let (round, kept) = (self.round, &self.kept);
        let walk = |walker: &mut Walker<'a>, branch: &Branch| {
            let from = moment(kept, tree, branch.from, round, walker, stop)?;
            go(walker, &from, &branch.tape, branch.until_ns, stop)
        };
        let walked = each(&mut self.walkers, branches, &walk)?;
        let (ends, shown) = walked.into_iter().map(show).unzip();
        self.ends = ends;
        Ok(shown)
    }

    /// Keeps the ends of the last round's branches that have a number, and of all moments those in `used`,
    /// as far as there is room.
    pub fn keep(&mut self, numbers: &[Option<MomentId>], used: &BTreeSet<MomentId>) {
        let round = self.round;
        let kept = self.kept.get_mut().unwrap_or_else(PoisonError::into_inner);
        for (end, number) in self.ends.iter_mut().zip(numbers) {
            if let (Some(moment), Some(number)) = (end.take(), number) {
                let moment = Kept {
                    moment,
                    used: round,
                };
                kept.insert(*number, moment);
            }
        }
        kept.retain(|number, _| used.contains(number));
        if resident() > self.memory {
            // Memory that is free again stays with the process, so that it is counted in moments from now on.
            self.most = self.most.min(kept.len() * 9 / 10).max(1);
        }
        let mut by_use: Vec<(u64, MomentId)> = kept
            .iter()
            .map(|(number, kept)| (kept.used, *number))
            .collect();
        by_use.sort_unstable();
        let too_many = kept.len().saturating_sub(self.most);
        let others = by_use.iter().filter(|(_, number)| *number != ROOT);
        for (_, number) in others.take(too_many) {
            kept.remove(number);
        }
    }
}

/// What runs begin with: walkers, and the moment from which they go on.
pub(crate) type Begun<'a> = (Vec<Walker<'a>>, Moment<'a>);

/// Runs a cluster until all nodes are ready, and makes `jobs` walkers. How the run ended if they never are.
///
/// # Errors
/// If a world can't be made or fails.
pub(crate) fn begin<'a>(
    source: Source<'a>,
    jobs: usize,
    stop: Stop<'_>,
) -> Result<Result<Begun<'a>, End>, Trouble> {
    let Source { plan, tape, .. } = source;
    let walker = |world| Walker::new(Setup { plan, tape, world });
    let mut first = walker(source.world()?);
    let root = match first.start(&mut Asked(stop))? {
        Ok(root) => root,
        Err(End::Stopped(why)) => return Err(Trouble::Stopped(why)),
        Err(end) => return Ok(Err(end)),
    };
    let mut walkers = vec![first];
    for _ in 1..jobs {
        walkers.push(walker(source.fork(root.checkpoint())?));
    }
    Ok(Ok((walkers, root)))
}

/// Does something for each of `works`, on as many threads as there are walkers, or whoever else can do it.
/// What came of it is in their order. With the first trouble no more is begun.
pub(crate) fn each<R: Send, W: Sync, T: Send>(
    walkers: &mut [R],
    works: &[W],
    go: &(dyn Fn(&mut R, &W) -> Result<T, Trouble> + Sync),
) -> Result<Vec<T>, Trouble> {
    let next = AtomicUsize::new(0);
    let results: Vec<Mutex<Option<Result<T, Trouble>>>> =
        works.iter().map(|_| Mutex::new(None)).collect();
    let work = |walker: &mut R| {
        while let number = next.fetch_add(1, Ordering::Relaxed)
            && let Some(work) = works.get(number)
        {
            let done = go(walker, work);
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

/// A moment of the tree, which is derived again if it is not in memory.
fn moment<'a>(
    kept: &Mutex<BTreeMap<MomentId, Kept<'a>>>,
    tree: &Tree,
    id: MomentId,
    round: u64,
    walker: &mut Walker<'a>,
    stop: Stop<'_>,
) -> Result<Arc<Moment<'a>>, Trouble> {
    let mut way = Vec::new();
    let mut at = id;
    let mut here = loop {
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = kept.get_mut(&at) {
            found.used = round;
            break Arc::clone(&found.moment);
        }
        way.push(at);
        at = tree.get(at).parent;
    };
    while let Some(next) = way.pop() {
        let place = tree.get(next);
        let walked = go(walker, &here, &place.tape, place.at_ns, stop)?;
        assert_eq!(
            walked.moment.at_ns(),
            place.at_ns,
            "a way leads to one moment"
        );
        here = Arc::new(walked.moment);
        // Those on the way, too: a search that is resumed has none, and would go each way from the root.
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        let again = Kept {
            moment: Arc::clone(&here),
            used: round,
        };
        kept.entry(next).or_insert(again);
    }
    Ok(here)
}

/// Goes on from a moment by other decisions.
pub(crate) fn go<'a>(
    walker: &mut Walker<'a>,
    from: &Moment<'a>,
    tape: &Tape,
    until_ns: u64,
    stop: Stop<'_>,
) -> Result<Walked<'a>, Trouble> {
    unless_stopped(walker.walk(from, tape, until_ns, &mut Asked(stop))?)
}

/// What came of going on, unless whoever watches ended it.
pub(crate) fn unless_stopped(walked: Walked<'_>) -> Result<Walked<'_>, Trouble> {
    match walked.end {
        Some(End::Stopped(why)) => Err(Trouble::Stopped(why)),
        _ => Ok(walked),
    }
}

/// What a search is told of a branch, and its end.
fn show(walked: Walked<'_>) -> (Option<Arc<Moment<'_>>>, Shown) {
    let Walked {
        end,
        moment,
        verdicts,
        sights,
        coverage,
        traffic,
        faults,
        instructions,
    } = walked;
    let at_ns = moment.at_ns();
    let failures = verdicts
        .iter()
        .filter(|one| one.is_violated())
        .map(|judgement| {
            let moment = judgement.moment.as_ref();
            (
                judgement.name.clone(),
                moment.map_or(at_ns, |moment| moment.vtime_ns),
            )
        });
    let tally = (end == Some(End::Complete)).then(|| {
        let mut tally = Tally::default();
        tally.add(&verdicts);
        tally
    });
    let shown = Shown {
        at_ns,
        over: end.is_some(),
        tally,
        assertions: Assertions::of(&verdicts),
        failures: failures.collect(),
        sights,
        coverage,
        traffic,
        faults,
        instructions,
    };
    (Some(Arc::new(moment)), shown)
}
