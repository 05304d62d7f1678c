//! The fault injector's queue of scheduled events, ordered by virtual time.

use std::collections::{BTreeMap, BTreeSet};

/// An event that the fault injector has scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScheduledEvent {
    /// Tries to start the test commands. First due when all nodes are ready.
    BeginTest,
    /// Starts the workloads, when all nodes are ready.
    StartWorkloads,
    /// Powers on the nodes of the `load` and `check` commands, when all others are ready.
    StartSuite,
    /// Starts the `load` command with this index.
    RunLoad(usize),
    /// Looks at the health of the services, for which final checks wait.
    PollHealth,
    /// An opportunity to start the next test command.
    TestTick,
    /// The quiet period begins.
    Quiet,
    /// Injects the faults of the trigger with this index.
    Trigger(usize),
    /// The same for a trigger that this node has fired.
    TriggerBy { trigger: usize, node: usize },
    /// One occurrence of a periodic trigger, counted from zero.
    Every { trigger: usize, occurrence: u64 },
    /// The `random` generator with this index draws a fault.
    Generator(usize),
    /// A storm brings a scheduled fault forward.
    StormFollowUp,
    /// Arms a new ambush.
    ArmAmbush,
    /// An ambush brings a scheduled crash forward and aims it at this node.
    AmbushCrash(usize),
    /// Arms the traps of the system call trigger with this index.
    ArmTrigger(usize),
    /// The stop of this node at a trap ends.
    Trapped(usize),
    /// A sequence starts, or stops waiting for activity.
    SequenceTimer,
    /// A dense timeline decides what to do next.
    DenseTick,
    /// Infers the roles from traffic, and announces their holders.
    RoleTick,
    /// Advances the clean reboot of this node.
    RebootTick(usize),
    /// Ends the active fault with this ID if so many writes have succeeded in the run.
    CountWrites { id: u64, total: u64 },
    /// Has the workloads send a burst of load.
    Burst,
    /// Draws the varied environment.
    DrawEnvironment,
    /// Ends the active fault with this ID.
    EndFault(u64),
    /// Restarts a node, unless it has been restarted since boot number `boot`.
    RestartNode { node: usize, boot: u64 },
    /// The `write-back` with this request's ID has ended.
    CutPower { node: usize, request: u64 },
    /// A killed process restarts, which ends the fault on this node.
    RestartProcess { id: u64, node: usize },
    /// Injects a spurious timer interrupt and schedules the next one.
    SpuriousTimer {
        id: u64,
        node: usize,
        period_ns: u64,
    },
    /// Retries the waiting faults, for example because the budget's gap has ended.
    Retry,
    /// Ends all faults and restarts the killed nodes, at the request of a guest.
    HealAll,
}

/// Scheduled events in time order. Events with equal times keep their insertion order.
#[derive(Debug, Clone, Default)]
pub(super) struct FaultQueue {
    items: BTreeMap<(u64, u64), ScheduledEvent>,
    added: u64,
}

impl FaultQueue {
    pub fn add(&mut self, at: u64, item: ScheduledEvent) {
        // The quiet period precedes every other event at the same time.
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

    /// Removes and returns the events that match `predicate`, in order.
    pub fn remove_where(
        &mut self,
        predicate: impl Fn(&ScheduledEvent) -> bool,
    ) -> Vec<ScheduledEvent> {
        let taken = self.items.extract_if(.., |_, item| predicate(item));
        taken.map(|(_, item)| item).collect()
    }

    pub fn has(&self, at: u64, wanted: ScheduledEvent) -> bool {
        self.items
            .range((at, 0)..=(at, u64::MAX))
            .any(|(_, item)| *item == wanted)
    }

    /// All events, in order.
    pub fn iter(&self) -> impl Iterator<Item = ScheduledEvent> {
        self.items.values().copied()
    }

    /// All events in order, without duplicates.
    pub fn distinct(&self) -> Vec<ScheduledEvent> {
        let mut seen = BTreeSet::new();
        self.iter().filter(|item| seen.insert(*item)).collect()
    }

    /// Removes the first event that equals `wanted`.
    pub fn remove_first(&mut self, wanted: ScheduledEvent) {
        self.items.extract_if(.., |_, item| *item == wanted).next();
    }

    /// Removes and returns the first event that is due at `now`, with its scheduled time.
    pub fn pop_due(&mut self, now: u64) -> Option<(u64, ScheduledEvent)> {
        let entry = self.items.first_entry()?;
        let at = entry.key().0;
        (at <= now).then(|| (at, entry.remove()))
    }
}
