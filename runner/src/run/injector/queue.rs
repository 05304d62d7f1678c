//! What will happen, in the order of its moments.

use std::collections::{BTreeMap, BTreeSet};

/// Something that will happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScheduledEvent {
    /// All nodes are ready.
    BeginTest,
    /// A test command may begin.
    TestTick,
    /// The quiet period begins.
    Quiet,
    /// The faults of a trigger happen.
    Trigger(usize),
    /// An occasion of a trigger that comes again and again, counted from zero.
    Every { trigger: usize, occurrence: u64 },
    /// A generator draws a fault.
    Generator(usize),
    /// A storm has something happen that was to come later.
    StormFollowUp,
    /// An ambush begins.
    ArmAmbush,
    /// An ambush has a crash happen to this node that was to come later.
    AmbushCrash(usize),
    /// An active fault ends.
    EndFault(u64),
    /// A node starts again, unless it has been started since the boot of this number.
    RestartNode { node: usize, boot: u64 },
    /// A killed process comes back, which ends its part of a fault.
    RestartProcess { id: u64, node: usize },
    /// A stray timer interrupt, and the next one.
    SpuriousTimer {
        id: u64,
        node: usize,
        period_ns: u64,
    },
    /// The budget's gap is over: faults that wait are tried again.
    Retry,
}

/// Items by moment; items of the same moment keep the order in which they were added.
#[derive(Debug, Clone, Default)]
pub(super) struct FaultQueue {
    items: BTreeMap<(u64, u64), ScheduledEvent>,
    added: u64,
}

impl FaultQueue {
    pub fn add(&mut self, at: u64, item: ScheduledEvent) {
        // The quiet period comes before whatever else happens at its moment.
        let rank = if item == ScheduledEvent::Quiet {
            0
        } else {
            self.added + 1
        };
        self.added += 1;
        self.items.insert((at, rank), item);
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.items.keys().next().map(|(at, _)| *at)
    }

    /// Takes what `chosen` chooses, in order.
    pub fn remove_where(
        &mut self,
        predicate: impl Fn(&ScheduledEvent) -> bool,
    ) -> Vec<ScheduledEvent> {
        let taken = self.items.extract_if(.., |_, item| predicate(item));
        taken.map(|(_, item)| item).collect()
    }

    /// All items in order.
    pub fn iter(&self) -> impl Iterator<Item = ScheduledEvent> {
        self.items.values().copied()
    }

    /// All items in order, those that are equal once.
    pub fn distinct(&self) -> Vec<ScheduledEvent> {
        let mut seen = BTreeSet::new();
        self.iter().filter(|item| seen.insert(*item)).collect()
    }

    /// Takes the first item that is equal to this one.
    pub fn remove_first(&mut self, wanted: ScheduledEvent) {
        self.items.extract_if(.., |_, item| *item == wanted).next();
    }

    /// Takes the first item that is due.
    pub fn pop_due(&mut self, now: u64) -> Option<(u64, ScheduledEvent)> {
        let entry = self.items.first_entry()?;
        let at = entry.key().0;
        (at <= now).then(|| (at, entry.remove()))
    }
}
