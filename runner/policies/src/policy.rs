//! The interface of a policy: what it observes, what it can do, and helpers for its timers and traps.

use std::collections::BTreeMap;

use chaosrun_checkers::property::checker::ConsoleLine;
use chaosrun_checkers::property::observation::PublishedValue;
use chaosrun_faults::{FaultExecutor, TimerId};
use chaosrun_language::plan::Plan;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::trace::{CallEvent, CallTrap};

use crate::schedule::Schedule;
use crate::trials::TrialPolicy;

/// Turns what happens in a run into requests for faults.
///
/// Its decisions may depend only on its own state, the events and the context. It is cloned with each
/// snapshot, so its state should be small.
pub trait FaultPolicy: dyn_clone::DynClone + Send + Sync {
    /// Handles an event. Faults can start and end only at a [`PolicyEvent::Timer`] or a trap; at any other
    /// event, set a timer for `cx.now`.
    fn observe(&mut self, event: PolicyEvent<'_>, cx: &mut PolicyContext<'_, '_>);

    /// The system calls that it needs as [`GuestOutput::Call`]. Tracing slows a run down.
    fn watches(&self, _: &Plan, _: &FaultExecutor<'_>) -> CallWatch {
        CallWatch::Nothing
    }

    /// Itself, if it is running a trial for a search.
    fn trial(&self) -> Option<&TrialPolicy> {
        None
    }
}

dyn_clone::clone_trait_object!(FaultPolicy);

/// The system calls that a run reports. Each level includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallWatch {
    /// None.
    Nothing,
    /// Those that are cheap to trace.
    Common,
    /// Also reads and other frequent calls.
    All,
}

/// What a policy observes. Each policy gets every event, also the timers and traps of the others.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum PolicyEvent<'a> {
    /// The policy starts: when all nodes are ready, or where it takes over from a recording.
    Start,
    /// The run continues with another tape. If it has `new_faults`, pending decisions are to be drawn again.
    Fork {
        previous: &'a Tape,
        new_faults: bool,
    },
    /// A timer is due. See [`Timers::take`].
    Timer(TimerId),
    /// Traps have stopped a node. A [`Self::Trap`] follows for each.
    Stopped(&'a CallEvent),
    /// A trap has fired. A fault with one random target hits the calling node. See [`Traps::take`].
    Trap {
        id: u64,
        trap: &'a CallTrap,
        call: &'a CallEvent,
    },
    /// A node has done something.
    Guest {
        node: usize,
        output: GuestOutput<'a>,
    },
    /// The command of the action with this fault ID has ended.
    ActionEnded { fault: u64, has_succeeded: bool },
    /// The quiet period has begun, and all faults have ended.
    Quiet,
}

/// What a node has done.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum GuestOutput<'a> {
    /// It printed this console line, which may be incomplete.
    Console(&'a ConsoleLine<'a>),
    /// It sent an SDK event with this name.
    Event(&'a str),
    /// It published a value.
    Value {
        key: &'a str,
        value: &'a PublishedValue,
    },
    /// It finished a line, or used the name of an event or value. Rare activity has the ID of its class.
    Activity {
        text: &'a str,
        rare_class: Option<u64>,
    },
    /// It made a system call that some policy [watches](FaultPolicy::watches).
    Call(&'a CallEvent),
    /// Its disks hold this many bytes of unflushed writes. See [`FaultExecutor::poll_writes`].
    Unflushed(u64),
}

/// A policy's access to the run.
pub struct PolicyContext<'a, 'p> {
    /// The plan of the run.
    pub plan: &'p Plan,
    /// The time of the event. It is zero until all nodes are ready.
    pub now: u64,
    /// Whether all nodes have become ready, if the event is a guest's.
    pub(crate) is_ready: bool,
    /// The state of the nodes and faults.
    pub executor: &'a mut FaultExecutor<'p>,
    pub(crate) schedule: &'a mut Schedule<'p>,
}

/// A policy's pending timers, each with what it is for.
#[derive(Debug, Clone)]
pub struct Timers<T>(BTreeMap<TimerId, T>);

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Copy + PartialEq> Timers<T> {
    /// Sets a timer for a time that has not passed.
    pub fn set(&mut self, at: u64, purpose: T, executor: &mut FaultExecutor<'_>) {
        self.0.insert(executor.set_timer(at), purpose);
    }

    /// The purpose of a timer that is due, unless it is another policy's or the quiet period has begun.
    pub fn take(&mut self, id: TimerId, executor: &FaultExecutor<'_>) -> Option<T> {
        self.0
            .remove(&id)
            .filter(|_| id.at_ns() < executor.quiet_from_ns())
    }

    /// The purposes of the pending timers, earliest first.
    pub fn pending(&self) -> impl Iterator<Item = T> {
        self.0.values().copied()
    }

    /// Like [`Self::cancel`], but also returns when each timer was due.
    pub fn suspend(
        &mut self,
        unwanted: impl Fn(T) -> bool,
        executor: &mut FaultExecutor<'_>,
    ) -> Vec<(u64, T)> {
        let cancelled = self.0.extract_if(.., |_, purpose| unwanted(*purpose));
        let cancel = |(id, purpose): (TimerId, T)| {
            executor.cancel_timer(id);
            (id.at_ns(), purpose)
        };
        cancelled.map(cancel).collect()
    }

    /// Cancels the earliest timer with this purpose.
    pub fn cancel_first(&mut self, purpose: T, executor: &mut FaultExecutor<'_>) {
        if let Some((id, _)) = self.0.extract_if(.., |_, it| *it == purpose).next() {
            executor.cancel_timer(id);
        }
    }

    /// Cancels the timers whose purpose is `unwanted`, and returns those purposes, earliest first.
    pub fn cancel(
        &mut self,
        unwanted: impl Fn(T) -> bool,
        executor: &mut FaultExecutor<'_>,
    ) -> Vec<T> {
        let cancelled = self.suspend(unwanted, executor).into_iter();
        cancelled.map(|(_, purpose)| purpose).collect()
    }
}

/// A policy's armed traps, each with what it is for.
#[derive(Debug, Clone)]
pub struct Traps<T>(BTreeMap<u64, T>);

impl<T> Default for Traps<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Traps<T> {
    /// Arms a trap on `nodes`. It fires once, on the first that reaches it.
    pub fn arm(
        &mut self,
        nodes: &[usize],
        trap: CallTrap,
        purpose: T,
        executor: &mut FaultExecutor<'_>,
    ) {
        self.0.insert(executor.arm_trap(nodes, trap), purpose);
    }

    /// The purpose of a trap that has fired, unless it is another policy's.
    pub fn take(&mut self, id: u64) -> Option<T> {
        self.0.remove(&id)
    }

    /// Keeps a trap armed that has just fired on `node`.
    pub fn rearm(
        &mut self,
        node: usize,
        id: u64,
        trap: CallTrap,
        purpose: T,
        executor: &mut FaultExecutor<'_>,
    ) {
        executor.rearm_trap(node, id, trap);
        self.0.insert(id, purpose);
    }

    /// The armed traps, by ID.
    pub fn armed(&self) -> &BTreeMap<u64, T> {
        &self.0
    }

    /// Disarms the traps whose purpose is `unwanted`, and returns those purposes, oldest first.
    pub fn disarm(
        &mut self,
        unwanted: impl Fn(&T) -> bool,
        executor: &mut FaultExecutor<'_>,
    ) -> Vec<T> {
        let disarmed = self.0.extract_if(.., |_, purpose| unwanted(purpose));
        let disarm = |(id, purpose)| {
            executor.disarm_trap(id);
            purpose
        };
        disarmed.map(disarm).collect()
    }
}
