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

use chaosrun_faults::FaultCost;
use chaosrun_language::plan::fault::{FaultEffect, FaultSpec};

use crate::schedule::ScheduleTimer;
use crate::{FaultPolicy, GuestOutput, PolicyContext, PolicyEvent, Timers, is_crash};

/// The stream of all random decisions about ambushes.
pub(super) const STREAM: &str = "storm/ambushes";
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AmbushTimer {
    /// Arms a new ambush.
    Arm,
    /// Brings a scheduled crash forward, and aims it at this node.
    Crash(usize),
}

/// What an ambush asks of the crash that it is injecting.
#[derive(Debug, Clone, Copy)]
pub(super) struct AmbushAim {
    pub victim: usize,
    /// Whether the node may restart as early as the plan allows, while its peers still rely on its earlier
    /// state. They must notice the first crash.
    pub may_restart_fast: bool,
}

/// The state of the current ambush.
#[derive(Debug, Clone)]
pub(super) struct Ambushes {
    trigger: Option<AmbushTrigger>,
    /// How many more crashes this ambush may inject.
    crashes_left: u64,
    /// Nodes that were already crashed and are now exempt, because a restarting node produces so
    /// much rare activity that it would attract every crash. `None` if this ambush allows crashes
    /// during recovery.
    exempt: Option<Vec<usize>>,
    timers: Timers<AmbushTimer>,
    /// When each kind of activity was last seen, indexed by a hash of its node and name.
    last_seen_ns: [u64; ACTIVITY_BUCKETS],
}

impl Default for Ambushes {
    fn default() -> Self {
        Self {
            trigger: None,
            crashes_left: 0,
            exempt: None,
            timers: Timers::default(),
            last_seen_ns: [0; ACTIVITY_BUCKETS],
        }
    }
}

impl FaultPolicy for Ambushes {
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>) {
        let (now, awaited_writes) = (cx.now, self.awaits_writes());
        match event {
            PolicyEvent::Start
            | PolicyEvent::Fork {
                new_faults: true, ..
            } => self.arm_ambush(now, cx),
            PolicyEvent::Timer(id) => match self.timers.take(id, cx.executor) {
                Some(AmbushTimer::Arm) => self.arm_ambush(now, cx),
                Some(AmbushTimer::Crash(node)) => self.inject_ambush_crash(now, node, cx),
                None => return,
            },
            PolicyEvent::Guest {
                node,
                output: GuestOutput::Unflushed(bytes),
            } => self.on_unflushed(now, node, bytes, cx),
            PolicyEvent::Guest {
                node,
                output: GuestOutput::Activity { text, .. },
            } => self.on_activity(now, node, text, cx),
            PolicyEvent::Quiet => {
                let timers = std::mem::take(&mut self.timers);
                *self = Self {
                    timers,
                    ..Self::default()
                };
            }
            _ => return,
        }
        if self.awaits_writes() != awaited_writes {
            cx.executor.poll_writes(!awaited_writes);
        }
    }
}

impl Ambushes {
    const fn awaits_writes(&self) -> bool {
        matches!(self.trigger, Some(AmbushTrigger::Writes { .. }))
    }

    /// Reports that a node's disks hold `unflushed` bytes of unflushed writes at `now`.
    fn on_unflushed(
        &mut self,
        now: u64,
        node: usize,
        unflushed: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let Some(AmbushTrigger::Writes { samples, bytes }) = &mut self.trigger else {
            return;
        };
        if *samples > 0 {
            (*samples, *bytes) = (*samples - 1, unflushed.max(*bytes));
        } else if unflushed < *bytes {
            // Lower the threshold gradually, because a write as large as the maximum may never
            // recur.
            *bytes -= *bytes / MAX_SAMPLES;
        } else if !cx.pending_crashes(now, node).is_empty() {
            self.schedule_ambush_crash(now, node, cx);
        }
    }

    /// Reports that a node has produced an event, published value or console line called `name`.
    fn on_activity(&mut self, now: u64, node: usize, name: &str, cx: &mut PolicyContext<'_, '_>) {
        // Lines that differ only in their numbers count as the same activity.
        let letters = name.bytes().filter(u8::is_ascii_alphabetic);
        let hash = letters.fold(node % ACTIVITY_BUCKETS, |hash, byte| {
            (hash * 31 + usize::from(byte)) % ACTIVITY_BUCKETS
        });
        let silence = now - std::mem::replace(&mut self.last_seen_ns[hash], now);
        if self.trigger == Some(AmbushTrigger::RareActivity)
            && !self.exempt.iter().flatten().any(|spared| *spared == node)
            && silence > RARE_NS / 8
            && !cx.pending_crashes(now, node).is_empty()
            && cx.stream(STREAM).below(2 * RARE_NS) < silence.min(RARE_NS)
        {
            let delay = cx.stream(STREAM).range(0, MAX_DELAY_NS);
            self.schedule_ambush_crash(now.saturating_add(delay), node, cx);
        }
    }

    /// Cancels the current ambush and arms a new one, if the tape enables ambushes.
    fn arm_ambush(&mut self, now: u64, cx: &mut PolicyContext<'_, '_>) {
        self.timers.cancel(|_| true, cx.executor);
        self.trigger = None;
        if !cx.schedule.random.tape.hints.ambushes {
            return;
        }
        self.crashes_left = MAX_CRASHES;
        self.exempt = (cx.stream(STREAM).below(4) > 0).then(Vec::new);
        self.choose_ambush_trigger(7, cx);
        let nodes = 0..cx.plan.nodes.len();
        let eligible: Vec<usize> = nodes
            .filter(|node| !cx.pending_crashes(now, *node).is_empty())
            .collect();
        if let Some(&node) = eligible.get(cx.stream(STREAM).below(eligible.len() as u64) as usize) {
            self.timers.set(
                now.saturating_add(TRIGGER_TIMEOUT_NS),
                AmbushTimer::Crash(node),
                cx.executor,
            );
        }
        let interval = cx.stream(STREAM).range(INTERVAL_NS.0, INTERVAL_NS.1);
        self.timers
            .set(now.saturating_add(interval), AmbushTimer::Arm, cx.executor);
    }

    /// Chooses the next trigger: unflushed writes with probability `writes`/8 if any node has a
    /// disk, and otherwise rare activity.
    fn choose_ambush_trigger(&mut self, writes: u64, cx: &mut PolicyContext<'_, '_>) {
        let has_disks = cx.plan.nodes.iter().any(|node| !node.disks.is_empty());
        let stream = cx.stream(STREAM);
        self.trigger = Some(match has_disks && stream.below(8) < writes {
            true => AmbushTrigger::Writes {
                samples: stream.below(MAX_SAMPLES),
                bytes: 0,
            },
            false => AmbushTrigger::RareActivity,
        });
    }

    fn schedule_ambush_crash(&mut self, at: u64, node: usize, cx: &mut PolicyContext<'_, '_>) {
        self.trigger = None;
        self.timers
            .cancel(|timer| timer != AmbushTimer::Arm, cx.executor);
        self.timers.set(at, AmbushTimer::Crash(node), cx.executor);
    }

    /// Brings one scheduled crash forward to `at` and aims it at `node`.
    fn inject_ambush_crash(&mut self, at: u64, node: usize, cx: &mut PolicyContext<'_, '_>) {
        let candidates = cx.pending_crashes(at, node);
        if let Some(&item) =
            candidates.get(cx.stream(STREAM).below(candidates.len() as u64) as usize)
        {
            self.crashes_left -= 1;
            cx.schedule.bias.ambush = Some(AmbushAim {
                victim: node,
                may_restart_fast: self.crashes_left + 1 < MAX_CRASHES,
            });
            cx.bring_forward(at, item);
            cx.schedule.bias.ambush = None;
            if let Some(spared) = &mut self.exempt {
                spared.push(node);
            }
        }
        match self.crashes_left {
            0 => self.trigger = None,
            _ => self.choose_ambush_trigger(1, cx),
        }
    }
}

impl PolicyContext<'_, '_> {
    /// How many crashes an ambush that starts at `now` could inject.
    pub(super) fn available_crashes(&self, now: u64) -> u64 {
        let of = |node| {
            let each = self
                .pending_crashes(now, node)
                .into_iter()
                .map(|item| match item {
                    ScheduleTimer::Generator(_) => MAX_CRASHES,
                    _ => 1,
                });
            each.sum::<u64>().min(MAX_CRASHES)
        };
        (0..self.plan.nodes.len()).map(of).max().unwrap_or(0)
    }

    /// The scheduled events that could crash `node` at time `at`.
    fn pending_crashes(&self, at: u64, node: usize) -> Vec<ScheduleTimer> {
        let faults = &self.plan.faults;
        let cost = FaultCost {
            nodes: [node].into(),
            ..FaultCost::default()
        };
        if at >= self.executor.quiet_from_ns()
            || self.executor.holds_faults()
            || !self.executor.nodes().is_up(node)
            || !self.executor.budget().allows(
                at,
                &cost,
                self.executor.active().len(),
                &self.executor.nodes().down(),
            )
        {
            return Vec::new();
        }
        let is_in = |set: &str| self.schedule.index.has_member(set, node);
        let hits = |fault: &FaultSpec| match &fault.action {
            action if !is_crash(action.kind()) => false,
            FaultEffect::Node(action) => is_in(&action.target().from),
            FaultEffect::Process(action) => is_in(&action.target().from),
            _ => false,
        };
        let crashes = |item: &ScheduleTimer| match *item {
            ScheduleTimer::Generator(generator) => {
                let generator = &faults.random[generator];
                is_in(&generator.target.from) && generator.kinds.iter().copied().any(is_crash)
            }
            ScheduleTimer::Trigger(trigger) | ScheduleTimer::Every { trigger, .. } => {
                faults.schedule[trigger].faults.iter().any(hits)
            }
            _ => false,
        };
        let candidates = self
            .schedule
            .timers
            .pending()
            .filter(|item| self.could_be_at(at, *item));
        candidates.filter(crashes).collect()
    }
}
