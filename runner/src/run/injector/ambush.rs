//! Ambushes: crashes that wait for the worst moment.
//!
//! A node is vulnerable for milliseconds: while a write is not flushed, and when it has just promised or
//! decided something. Drawn moments hardly ever lie there. Where the tape asks for ambushes, a crash whose
//! moment was drawn, and could have been this one, happens to the node that gives such a cue. So, as in
//! storms, nothing happens that the plan does not allow. (Crashes at I/O: Gao and others, CrashFuzz, 2023; at
//! changes of a cluster's roles: Lu and others, CrashTuner, 2019.)

use super::FaultInjector;
use super::budget::FaultCost;
use super::queue::ScheduledEvent;
use crate::plan::fault::{FaultEffect, FaultSpec};
use crate::scenario::vocab::{FaultKind, NodeKind, ProcessKind};

/// The stream of all that is drawn about ambushes.
const STREAM: &str = "storm/ambushes";
/// The most crashes of an ambush. The first one makes the others recover, which gives cues for the next.
const MAX_CRASHES: u64 = 3;
/// How long the first crash waits for its cue, in nanoseconds.
const TRIGGER_TIMEOUT_NS: u64 = 400_000_000;
/// The time from one ambush to the next one, in nanoseconds.
const INTERVAL_NS: (u64, u64) = (2_000_000_000, 6_000_000_000);
/// What a node has not told for so long is as rare as can be, in nanoseconds.
const RARE_NS: u64 = 1_000_000_000;
/// The longest time from news to the crash, in nanoseconds: what a node does next may matter, too.
const MAX_DELAY_NS: u64 = 4_000_000;
/// The most looks at unflushed writes that are let pass, to learn which are large.
const MAX_SAMPLES: u64 = 48;
/// How many names of news are told apart. Guests could make up any number.
const ACTIVITY_BUCKETS: usize = 251;

/// What a crash waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AmbushTrigger {
    /// Unflushed writes, about as many bytes as the most that were seen in so many looks.
    Writes { samples: u64, bytes: u64 },
    /// An event, a published value or a line: the longer that node has not told the like, the likelier.
    RareActivity,
}

/// The ambushes of a run.
#[derive(Debug, Clone)]
pub(super) struct AmbushState {
    trigger: Option<AmbushTrigger>,
    /// How many crashes are to come.
    crashes_left: u64,
    /// The nodes that were hit and are left alone: one that starts tells so much that is rare that it would
    /// take all crashes. None in an ambush that is after just that.
    exempt: Option<Vec<usize>>,
    /// Whom the fault hits that is being drawn.
    pub victim: Option<usize>,
    /// When each kind of news was last told, by the hash of its node and name.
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
    /// Whether it wants to be told of [unflushed](Self::on_unflushed) writes after each window.
    #[must_use]
    pub fn awaits_writes(&self) -> bool {
        matches!(self.ambush.trigger, Some(AmbushTrigger::Writes { .. }))
    }

    /// Tells that the disks of a node have so many bytes that are not flushed at the present moment `now`.
    pub fn on_unflushed(&mut self, now: u64, node: usize, unflushed: u64) {
        let Some(AmbushTrigger::Writes {
            samples: looks,
            bytes,
        }) = &mut self.ambush.trigger
        else {
            return;
        };
        if *looks > 0 {
            (*looks, *bytes) = (*looks - 1, unflushed.max(*bytes));
        } else if unflushed < *bytes {
            // So large a write may never come again.
            *bytes -= *bytes / MAX_SAMPLES;
        } else if !self.pending_crashes(now, node).is_empty() {
            self.schedule_ambush_crash(now, node);
        }
    }

    /// Tells that a node has told something of this name by the present moment `now`.
    pub fn on_activity(&mut self, now: u64, node: usize, name: &str) {
        // Lines that differ in their numbers only are the same news.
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
            && self.stream(STREAM).below(2 * RARE_NS) < silence.min(RARE_NS)
        {
            let delay = self.stream(STREAM).range(0, MAX_DELAY_NS);
            self.schedule_ambush_crash(now.saturating_add(delay), node);
        }
    }

    /// How many crashes an ambush could bring about that begins at `now`.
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

    /// Begins an ambush in place of the last one, if the tape asks for them.
    pub(super) fn arm_ambush(&mut self, now: u64) {
        self.queue.remove_where(|item| {
            matches!(
                item,
                ScheduledEvent::ArmAmbush | ScheduledEvent::AmbushCrash(_)
            )
        });
        self.ambush.trigger = None;
        if !self.tape.has_ambushes() {
            return;
        }
        self.ambush.crashes_left = MAX_CRASHES;
        self.ambush.exempt = (self.stream(STREAM).below(4) > 0).then(Vec::new);
        self.choose_ambush_trigger(7);
        let nodes = 0..self.plan.nodes.len();
        let eligible: Vec<usize> = nodes
            .filter(|node| !self.pending_crashes(now, *node).is_empty())
            .collect();
        if let Some(&node) = eligible.get(self.stream(STREAM).below(eligible.len() as u64) as usize)
        {
            self.queue.add(
                now.saturating_add(TRIGGER_TIMEOUT_NS),
                ScheduledEvent::AmbushCrash(node),
            );
        }
        let interval = self.stream(STREAM).range(INTERVAL_NS.0, INTERVAL_NS.1);
        self.queue
            .add(now.saturating_add(interval), ScheduledEvent::ArmAmbush);
    }

    /// Waits for writes in so many of eight cases, where there are disks, and else for news.
    fn choose_ambush_trigger(&mut self, writes: u64) {
        let has_disks = self.plan.nodes.iter().any(|node| !node.disks.is_empty());
        let stream = self.stream(STREAM);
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

    /// Has a crash happen to a node now that was to come later.
    pub(super) fn inject_ambush_crash(&mut self, at: u64, node: usize) {
        let candidates = self.pending_crashes(at, node);
        if let Some(&item) =
            candidates.get(self.stream(STREAM).below(candidates.len() as u64) as usize)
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

    /// Whether the node that is being crashed is back as soon as it may be, while the others still count on
    /// what it did. The first one of an ambush has to be missed.
    pub(super) fn draw_fast_restart(&mut self) -> bool {
        self.ambush.victim.is_some()
            && self.ambush.crashes_left + 1 < MAX_CRASHES
            && self.stream(STREAM).below(2) == 0
    }

    /// What on the agenda could crash a node at this moment.
    fn pending_crashes(&self, at: u64, node: usize) -> Vec<ScheduledEvent> {
        let faults = &self.plan.faults;
        let cost = FaultCost {
            nodes: [node].into(),
            ..FaultCost::default()
        };
        if at >= faults.quiet_from_ns
            || self.is_setting_up_test()
            || !self.nodes.is_up(node)
            || !self
                .budget
                .allows(at, &cost, self.active.len(), &self.nodes.down())
        {
            return Vec::new();
        }
        let is_in = |set: &str| self.sets.get(set).is_some_and(|set| set.contains(&node));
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

/// Whether a fault of this kind ends programs without a warning.
#[must_use]
pub fn is_crash(kind: FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Node(NodeKind::Kill | NodeKind::PowerLoss | NodeKind::Restart)
            | FaultKind::Process(ProcessKind::ProcessKill)
    )
}
