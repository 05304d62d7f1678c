//! Ambushes: crashes that are triggered by guest activity instead of a random time.
//!
//! A node is vulnerable for only milliseconds: while a write is unflushed, or just after it has
//! promised or decided something. Random times rarely fall into those intervals. When the tape
//! enables ambushes, the injector takes a crash that is scheduled for a random later time, and
//! injects it into the node that shows such activity. It does so only if the plan would have
//! allowed the crash at this time, so, like a storm (a burst of faults), an ambush injects nothing
//! that the scenario forbids.
//!
//! Crashes at I/O follow CrashFuzz (Gao et al., 2023); crashes at role changes follow CrashTuner
//! (Lu et al., 2019).

use super::FaultInjector;
use super::budget::FaultCost;
use super::prepare::FaultResolver;
use super::queue::ScheduledEvent;
use crate::plan::fault::{FaultEffect, FaultSpec};
use crate::run::TapePolicy;
use crate::scenario::vocab::{FaultKind, NodeKind, ProcessKind};

/// The stream of all random decisions about ambushes.
const STREAM: &str = "storm/ambushes";
/// The limit on crashes per ambush. The first crash starts a recovery, whose activity triggers the
/// next ones.
const MAX_CRASHES: u64 = 3;
/// How long the first crash waits for its trigger before it hits a random node.
const TRIGGER_TIMEOUT_NS: u64 = 400_000_000;
/// The range of the time between two ambushes.
const INTERVAL_NS: (u64, u64) = (2_000_000_000, 6_000_000_000);
/// Activity that a node has not shown for this long counts as maximally rare.
const RARE_NS: u64 = 1_000_000_000;
/// The longest delay between rare activity and the crash. The delay lets the node's next steps
/// matter too.
const MAX_DELAY_NS: u64 = 4_000_000;
/// The limit on samples of unflushed writes that are taken to learn what a large write is.
const MAX_SAMPLES: u64 = 48;
/// The number of hash buckets for kinds of activity. It is fixed because guests can invent any
/// number of names.
const ACTIVITY_BUCKETS: usize = 251;

/// The guest activity that an ambush waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AmbushTrigger {
    /// Unflushed writes of about `bytes`, which is the maximum seen while `samples` counts down to
    /// zero.
    Writes { samples: u64, bytes: u64 },
    /// An SDK event, published value or console line. The longer the node has not produced a
    /// similar one, the more likely it triggers the crash.
    RareActivity,
}

/// The state of the current ambush.
#[derive(Debug, Clone)]
pub(super) struct AmbushState {
    trigger: Option<AmbushTrigger>,
    /// How many more crashes this ambush may inject.
    crashes_left: u64,
    /// Nodes that were already crashed and are now exempt, because a restarting node produces so
    /// much rare activity that it would attract every crash. `None` if this ambush allows crashes
    /// during recovery.
    exempt: Option<Vec<usize>>,
    /// The node that the fault being prepared must target.
    pub victim: Option<usize>,
    /// When each kind of activity was last seen, indexed by a hash of its node and name.
    last_seen_ns: [u64; ACTIVITY_BUCKETS],
}

impl Default for AmbushState {
    fn default() -> Self {
        Self {
            trigger: None,
            crashes_left: 0,
            exempt: None,
            victim: None,
            last_seen_ns: [0; ACTIVITY_BUCKETS],
        }
    }
}

impl FaultInjector<'_> {
    /// Whether the caller must report [unflushed writes](Self::on_unflushed) after each window.
    #[must_use]
    pub fn awaits_writes(&self) -> bool {
        matches!(self.ambush.trigger, Some(AmbushTrigger::Writes { .. }))
    }

    /// Reports that a node's disks hold `unflushed` bytes of unflushed writes at `now`.
    pub fn on_unflushed(&mut self, now: u64, node: usize, unflushed: u64) {
        let Some(AmbushTrigger::Writes { samples, bytes }) = &mut self.ambush.trigger else {
            return;
        };
        if *samples > 0 {
            (*samples, *bytes) = (*samples - 1, unflushed.max(*bytes));
        } else if unflushed < *bytes {
            // Lower the threshold gradually, because a write as large as the maximum may never
            // recur.
            *bytes -= *bytes / MAX_SAMPLES;
        } else if !self.pending_crashes(now, node).is_empty() {
            self.schedule_ambush_crash(now, node);
        }
    }

    /// Reports that a node has produced an event, published value or console line called `name`.
    pub fn on_activity(&mut self, now: u64, node: usize, name: &str) {
        // Lines that differ only in their numbers count as the same activity.
        let letters = name.bytes().filter(u8::is_ascii_alphabetic);
        let hash = letters.fold(node % ACTIVITY_BUCKETS, |hash, byte| {
            (hash * 31 + usize::from(byte)) % ACTIVITY_BUCKETS
        });
        let silence = now - std::mem::replace(&mut self.ambush.last_seen_ns[hash], now);
        if self.ambush.trigger == Some(AmbushTrigger::RareActivity)
            && !self
                .ambush
                .exempt
                .iter()
                .flatten()
                .any(|spared| *spared == node)
            && silence > RARE_NS / 8
            && !self.pending_crashes(now, node).is_empty()
            && self.random.stream(STREAM).below(2 * RARE_NS) < silence.min(RARE_NS)
        {
            let delay = self.random.stream(STREAM).range(0, MAX_DELAY_NS);
            self.schedule_ambush_crash(now.saturating_add(delay), node);
        }
    }

    /// How many crashes an ambush that starts at `now` could inject.
    #[must_use]
    pub fn available_crashes(&self, now: u64) -> u64 {
        let of = |node| {
            let each = self
                .pending_crashes(now, node)
                .into_iter()
                .map(|item| match item {
                    ScheduledEvent::Generator(_) => MAX_CRASHES,
                    _ => 1,
                });
            each.sum::<u64>().min(MAX_CRASHES)
        };
        (0..self.plan.nodes.len()).map(of).max().unwrap_or(0)
    }

    /// Cancels the current ambush and arms a new one, if the tape enables ambushes.
    pub(super) fn arm_ambush(&mut self, now: u64) {
        self.queue.remove_where(|item| {
            matches!(
                item,
                ScheduledEvent::ArmAmbush | ScheduledEvent::AmbushCrash(_)
            )
        });
        self.ambush.trigger = None;
        if !self.random.tape.ambushes_enabled() {
            return;
        }
        self.ambush.crashes_left = MAX_CRASHES;
        self.ambush.exempt = (self.random.stream(STREAM).below(4) > 0).then(Vec::new);
        self.choose_ambush_trigger(7);
        let nodes = 0..self.plan.nodes.len();
        let eligible: Vec<usize> = nodes
            .filter(|node| !self.pending_crashes(now, *node).is_empty())
            .collect();
        if let Some(&node) =
            eligible.get(self.random.stream(STREAM).below(eligible.len() as u64) as usize)
        {
            self.queue.add(
                now.saturating_add(TRIGGER_TIMEOUT_NS),
                ScheduledEvent::AmbushCrash(node),
            );
        }
        let interval = self
            .random
            .stream(STREAM)
            .range(INTERVAL_NS.0, INTERVAL_NS.1);
        self.queue
            .add(now.saturating_add(interval), ScheduledEvent::ArmAmbush);
    }

    /// Chooses the next trigger: unflushed writes with probability `writes`/8 if any node has a
    /// disk, and otherwise rare activity.
    fn choose_ambush_trigger(&mut self, writes: u64) {
        let has_disks = self.plan.nodes.iter().any(|node| !node.disks.is_empty());
        let stream = self.random.stream(STREAM);
        self.ambush.trigger = Some(match has_disks && stream.below(8) < writes {
            true => AmbushTrigger::Writes {
                samples: stream.below(MAX_SAMPLES),
                bytes: 0,
            },
            false => AmbushTrigger::RareActivity,
        });
    }

    fn schedule_ambush_crash(&mut self, at: u64, node: usize) {
        self.ambush.trigger = None;
        self.queue
            .remove_where(|item| matches!(item, ScheduledEvent::AmbushCrash(_)));
        self.queue.add(at, ScheduledEvent::AmbushCrash(node));
    }

    /// Brings one scheduled crash forward to `at` and aims it at `node`.
    pub(super) fn inject_ambush_crash(&mut self, at: u64, node: usize) {
        let candidates = self.pending_crashes(at, node);
        if let Some(&item) =
            candidates.get(self.random.stream(STREAM).below(candidates.len() as u64) as usize)
        {
            self.ambush.crashes_left -= 1;
            self.ambush.victim = Some(node);
            self.queue.remove_first(item);
            self.handle(at, item);
            self.ambush.victim = None;
            if let Some(spared) = &mut self.ambush.exempt {
                spared.push(node);
            }
        }
        match self.ambush.crashes_left {
            0 => self.ambush.trigger = None,
            _ => self.choose_ambush_trigger(1),
        }
    }

    /// The scheduled events that could crash `node` at time `at`.
    fn pending_crashes(&self, at: u64, node: usize) -> Vec<ScheduledEvent> {
        let faults = &self.plan.faults;
        let cost = FaultCost {
            nodes: [node].into(),
            ..FaultCost::default()
        };
        if at >= self.quiet_from_ns
            || self.holds_faults()
            || !self.control.nodes.is_up(node)
            || !self
                .budget
                .allows(at, &cost, self.active.len(), &self.control.nodes.down())
        {
            return Vec::new();
        }
        let is_in = |set: &str| {
            self.index
                .sets
                .get(set)
                .is_some_and(|set| set.contains(&node))
        };
        let hits = |fault: &FaultSpec| match &fault.action {
            action if !is_crash(action.kind()) => false,
            FaultEffect::Node(action) => is_in(&action.target().from),
            FaultEffect::Process(action) => is_in(&action.target().from),
            _ => false,
        };
        let crashes = |item: &ScheduledEvent| match *item {
            ScheduledEvent::Generator(generator) => {
                let generator = &faults.random[generator];
                is_in(&generator.target.from) && generator.kinds.iter().copied().any(is_crash)
            }
            ScheduledEvent::Trigger(trigger) | ScheduledEvent::Every { trigger, .. } => {
                faults.schedule[trigger].faults.iter().any(hits)
            }
            _ => false,
        };
        let candidates = self.queue.iter().filter(|item| self.could_be_at(at, *item));
        candidates.filter(crashes).collect()
    }
}

impl FaultResolver<'_> {
    /// Draws whether the node being crashed restarts as early as the plan allows, while its peers
    /// still rely on its earlier state. This applies only from the second crash on: the peers must
    /// notice the first one.
    pub(super) fn draw_fast_restart(&mut self) -> bool {
        self.ambush.victim.is_some()
            && self.ambush.crashes_left + 1 < MAX_CRASHES
            && self.random.stream(STREAM).below(2) == 0
    }
}

/// Whether a fault of this kind terminates programs without warning.
#[must_use]
pub fn is_crash(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Node(NodeKind::Kill | NodeKind::PowerLoss | NodeKind::Restart)
            | FaultKind::Process(ProcessKind::ProcessKill)
    )
}
