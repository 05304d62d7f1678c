//! The queue of scheduled events, ordered by virtual time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::driver::DriverEvent;

/// An event that the executor or the test driver has scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScheduledEvent {
    /// A timer that the source of faults has set.
    Timer,
    Driver(DriverEvent),
    /// Powers on the nodes of the `load` and `check` commands, when all others are ready.
    StartSuite,
    /// The quiet period begins.
    Quiet,
    /// The stop of this node at a trap ends.
    Trapped(usize),
    /// Advances the clean reboot of this node.
    RebootTick(usize),
    /// Ends the active fault with this ID if so many writes have succeeded in the run.
    CountWrites {
        id: u64,
        total: u64,
    },
    /// Has the workloads send a burst of load.
    Burst,
    /// Ends the active fault with this ID.
    EndFault(u64),
    /// Restarts a node, unless it has been restarted since boot number `boot`.
    RestartNode {
        node: usize,
        boot: u64,
    },
    /// The `write-back` with this request's ID has ended.
    CutPower {
        node: usize,
        request: u64,
    },
    /// A killed process restarts, which ends the fault on this node.
    RestartProcess {
        id: u64,
        node: usize,
    },
    /// Injects a spurious timer interrupt and schedules the next one.
    SpuriousTimer {
        id: u64,
        node: usize,
        period_ns: u64,
    },
    /// A fault that was refused may be possible now.
    Retry,
    /// Ends all faults and restarts the killed nodes, at the request of a guest.
    HealAll,
}

/// The time of a scheduled event, and its rank among those at that time. IDs sort in the order in which
/// their events are due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimerId(u64, u64);

impl TimerId {
    /// When it is due.
    pub const fn at_ns(self) -> u64 {
        self.0
    }
}

/// Scheduled events in time order. Events with equal times keep their insertion order.
#[derive(Debug, Clone, Default)]
pub(crate) struct FaultQueue {
    events: BTreeMap<TimerId, ScheduledEvent>,
    added: u64,
}

impl FaultQueue {
    pub fn add(&mut self, at: u64, event: ScheduledEvent) {
        self.added += 1;
        // The quiet period precedes every other event at the same time.
        let rank = if event == ScheduledEvent::Quiet {
            0
        } else {
            self.added
        };
        self.events.insert(TimerId(at, rank), event);
    }

    pub fn add_timer(&mut self, at: u64) -> TimerId {
        self.add(at, ScheduledEvent::Timer);
        TimerId(at, self.added)
    }

    pub fn remove_timer(&mut self, id: TimerId) {
        self.events
            .extract_if(id..=id, |_, event| *event == ScheduledEvent::Timer)
            .next();
    }

    pub fn timers_after(&self, now: u64) -> Vec<TimerId> {
        let later = self.events.range(TimerId(now, u64::MAX)..);
        let timers = later.filter(|(_, event)| **event == ScheduledEvent::Timer);
        timers.map(|(id, _)| *id).collect()
    }

    pub fn move_quiet_period(&mut self, from: u64, to: u64) {
        self.events.remove(&TimerId(from, 0));
        self.add(to, ScheduledEvent::Quiet);
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.events.keys().next().map(|id| id.at_ns())
    }

    pub fn has(&self, at: u64, wanted: ScheduledEvent) -> bool {
        let mut events = self.events.range(TimerId(at, 0)..=TimerId(at, u64::MAX));
        events.any(|(_, event)| *event == wanted)
    }

    /// Removes and returns the first event that is due at `now`.
    pub fn pop_due(&mut self, now: u64) -> Option<(TimerId, ScheduledEvent)> {
        let entry = self.events.first_entry()?;
        (entry.key().at_ns() <= now).then(|| entry.remove_entry())
    }
}
