//! Ambushes: crashes that wait for the worst moment.
//!
//! A node is vulnerable for milliseconds: while a write is not flushed, and when it has just promised or
//! decided something. Drawn moments hardly ever lie there. Where the tape asks for ambushes, a crash whose
//! moment was drawn, and could have been this one, happens to the node that gives such a cue. So, as in
//! storms, nothing happens that the plan does not allow. (Crashes at I/O: Gao and others, CrashFuzz, 2023; at
//! changes of a cluster's roles: Lu and others, CrashTuner, 2019.)

use super::Director;
use super::agenda::Item;
use super::budget::Cost;
use crate::plan::fault::{Action, Fault};
use crate::scenario::vocab::{FaultKind, NodeKind, ProcessKind};

/// The stream of all that is drawn about ambushes.
const STREAM: &str = "storm/ambushes";
/// The most crashes of an ambush. The first one makes the others recover, which gives cues for the next.
const CRASHES: u64 = 3;
/// How long the first crash waits for its cue, in nanoseconds.
const PATIENCE_NS: u64 = 400_000_000;
/// The time from one ambush to the next one, in nanoseconds.
const APART_NS: (u64, u64) = (2_000_000_000, 6_000_000_000);
/// What a node has not told for so long is as rare as can be, in nanoseconds.
const RARE_NS: u64 = 1_000_000_000;
/// The longest time from news to the crash, in nanoseconds: what a node does next may matter, too.
const DELAY_NS: u64 = 4_000_000;
/// The most looks at unflushed writes that are let pass, to learn which are large.
const LOOKS: u64 = 48;
/// How many names of news are told apart. Guests could make up any number.
const NAMES: usize = 251;

/// What a crash waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cue {
    /// Unflushed writes, about as many bytes as the most that were seen in so many looks.
    Writes { looks: u64, bytes: u64 },
    /// An event, a published value or a line: the longer that node has not told the like, the likelier.
    News,
}

/// The ambushes of a run.
#[derive(Debug, Clone)]
pub(super) struct Ambush {
    cue: Option<Cue>,
    /// How many crashes are to come.
    crashes: u64,
    /// The nodes that were hit and are left alone: one that starts tells so much that is rare that it would
    /// take all crashes. None in an ambush that is after just that.
    spared: Option<Vec<usize>>,
    /// Whom the fault hits that is being drawn.
    pub prey: Option<usize>,
    /// When each kind of news was last told, by the hash of its node and name.
    told: [u64; NAMES],
}

impl Default for Ambush {
    fn default() -> Self {
        Self {
            cue: None,
            crashes: 0,
            spared: None,
            prey: None,
            told: [0; NAMES],
        }
    }
}

impl Director<'_> {
    /// Whether it wants to be told of [unflushed](Self::unflushed) writes after each window.
    #[must_use]
    pub fn awaits_writes(&self) -> bool {
        matches!(self.ambush.cue, Some(Cue::Writes { .. }))
    }

    /// Tells that the disks of a node have so many bytes that are not flushed at the present moment `now`.
    pub fn unflushed(&mut self, now: u64, node: usize, unflushed: u64) {
        let Some(Cue::Writes { looks, bytes }) = &mut self.ambush.cue else {
            return;
        };
        if *looks > 0 {
            (*looks, *bytes) = (*looks - 1, unflushed.max(*bytes));
        } else if unflushed < *bytes {
            // So large a write may never come again.
            *bytes -= *bytes / LOOKS;
        } else if !self.crashes_of(now, node).is_empty() {
            self.spring(now, node);
        }
    }

    /// Tells that a node has told something of this name by the present moment `now`.
    pub fn news(&mut self, now: u64, node: usize, name: &str) {
        // Lines that differ in their numbers only are the same news.
        let letters = name.bytes().filter(u8::is_ascii_alphabetic);
        let hash = letters.fold(node % NAMES, |hash, byte| {
            (hash * 31 + usize::from(byte)) % NAMES
        });
        let silence = now - std::mem::replace(&mut self.ambush.told[hash], now);
        if self.ambush.cue == Some(Cue::News)
            && !self
                .ambush
                .spared
                .iter()
                .flatten()
                .any(|spared| *spared == node)
            && silence > RARE_NS / 8
            && !self.crashes_of(now, node).is_empty()
            && self.stream(STREAM).below(2 * RARE_NS) < silence.min(RARE_NS)
        {
            let delay = self.stream(STREAM).range(0, DELAY_NS);
            self.spring(now.saturating_add(delay), node);
        }
    }

    /// How many crashes an ambush could bring about that begins at `now`.
    #[must_use]
    pub fn crashes_at_hand(&self, now: u64) -> u64 {
        let of = |node| {
            let each = self
                .crashes_of(now, node)
                .into_iter()
                .map(|item| match item {
                    Item::Generator(_) => CRASHES,
                    _ => 1,
                });
            each.sum::<u64>().min(CRASHES)
        };
        (0..self.plan.nodes.len()).map(of).max().unwrap_or(0)
    }

    /// Begins an ambush in place of the last one, if the tape asks for them.
    pub(super) fn lurk(&mut self, now: u64) {
        self.agenda
            .take(|item| matches!(item, Item::Lurk | Item::Pounce(_)));
        self.ambush.cue = None;
        if !self.tape.has_ambushes() {
            return;
        }
        self.ambush.crashes = CRASHES;
        self.ambush.spared = (self.stream(STREAM).below(4) > 0).then(Vec::new);
        self.await_cue(7);
        let nodes = 0..self.plan.nodes.len();
        let able: Vec<usize> = nodes
            .filter(|node| !self.crashes_of(now, *node).is_empty())
            .collect();
        if let Some(&node) = able.get(self.stream(STREAM).below(able.len() as u64) as usize) {
            self.agenda
                .add(now.saturating_add(PATIENCE_NS), Item::Pounce(node));
        }
        let apart = self.stream(STREAM).range(APART_NS.0, APART_NS.1);
        self.agenda.add(now.saturating_add(apart), Item::Lurk);
    }

    /// Waits for writes in so many of eight cases, where there are disks, and else for news.
    fn await_cue(&mut self, writes: u64) {
        let has_disks = self.plan.nodes.iter().any(|node| !node.disks.is_empty());
        let stream = self.stream(STREAM);
        self.ambush.cue = Some(match has_disks && stream.below(8) < writes {
            true => Cue::Writes {
                looks: stream.below(LOOKS),
                bytes: 0,
            },
            false => Cue::News,
        });
    }

    fn spring(&mut self, at: u64, node: usize) {
        self.ambush.cue = None;
        self.agenda.take(|item| matches!(item, Item::Pounce(_)));
        self.agenda.add(at, Item::Pounce(node));
    }

    /// Has a crash happen to a node now that was to come later.
    pub(super) fn pounce(&mut self, at: u64, node: usize) {
        let open = self.crashes_of(at, node);
        if let Some(&item) = open.get(self.stream(STREAM).below(open.len() as u64) as usize) {
            self.ambush.crashes -= 1;
            self.ambush.prey = Some(node);
            self.agenda.take_first(item);
            self.handle(at, item);
            self.ambush.prey = None;
            if let Some(spared) = &mut self.ambush.spared {
                spared.push(node);
            }
        }
        match self.ambush.crashes {
            0 => self.ambush.cue = None,
            _ => self.await_cue(1),
        }
    }

    /// Whether the node that is being crashed is back as soon as it may be, while the others still count on
    /// what it did. The first one of an ambush has to be missed.
    pub(super) fn is_back_at_once(&mut self) -> bool {
        self.ambush.prey.is_some()
            && self.ambush.crashes + 1 < CRASHES
            && self.stream(STREAM).below(2) == 0
    }

    /// What on the agenda could crash a node at this moment.
    fn crashes_of(&self, at: u64, node: usize) -> Vec<Item> {
        let faults = &self.plan.faults;
        let cost = Cost {
            nodes: [node].into(),
            ..Cost::default()
        };
        if at >= faults.quiet_from_ns
            || self.is_setting_up_test()
            || !self.nodes.is_up(node)
            || !self
                .ledger
                .allows(at, &cost, self.active.len(), &self.nodes.down())
        {
            return Vec::new();
        }
        let is_in = |set: &str| self.sets.get(set).is_some_and(|set| set.contains(&node));
        let hits = |fault: &Fault| match &fault.action {
            action if !is_crash(action.kind()) => false,
            Action::Node(action) => is_in(&action.target().from),
            Action::Process(action) => is_in(&action.target().from),
            _ => false,
        };
        let crashes = |item: &Item| match *item {
            Item::Generator(generator) => {
                let generator = &faults.random[generator];
                is_in(&generator.target.from) && generator.kinds.iter().copied().any(is_crash)
            }
            Item::Trigger(trigger) | Item::Every { trigger, .. } => {
                faults.schedule[trigger].faults.iter().any(hits)
            }
            _ => false,
        };
        let open = self.agenda.all().filter(|item| self.could_be_at(at, *item));
        open.filter(crashes).collect()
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
