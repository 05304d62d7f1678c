//! The linearizability search for one register-like object.
//!
//! The search follows Lowe's just-in-time linearization ("Testing for linearizability", 2017). It
//! processes events in time order and maintains a set of *configurations*: a possible value, and
//! the pending operations that have taken effect to produce it. When an operation completes, each
//! configuration in which it has not taken effect is extended with sequences of pending operations
//! that end with it. If no configuration remains, the history is not linearizable.
//!
//! With many clients, the number of subsets of pending operations explodes. The following rules
//! prune configurations without changing the result, which the tests check against an unpruned
//! oracle.
//!
//! - **Reads are eager.** An operation that does not change the value takes effect as soon as it
//!   can, since that constrains no other operation.
//! - **Overwritten writes are lazy.** A group of operations that starts with an unconditional write
//!   can be inserted retroactively before another unconditional write, if all of them were pending
//!   then; the second write hides their effect. Each configuration records the time of its last
//!   unconditional write ([`frontier::RegisterConfig::since`]). A group is inserted there only when
//!   one of its operations completes, and a pending write that could be inserted there is no longer
//!   an obligation.
//! - **Values are split into instances** ([`instances`]), so that equal values from unrelated
//!   writes are distinct.
//! - **Losing a needed value is fatal.** A configuration is dropped if an operation still requires
//!   a value that nothing is left to write.
//! - **Irrelevant values are merged.** Values that no operation requires any more are equivalent,
//!   and so are their writes.
//! - **Identical pending operations** take effect in the order of their completions.
//! - **Operations with an unknown outcome are optional.** Identical ones are interchangeable, so
//!   only their count matters, and one is applied only if a later operation needs it.
//! - **Dominated configurations are dropped** ([`frontier::DominanceOrder`]): those that used more
//!   operations, or whose last write is earlier.
//!
//! If there are more than [`LinearizationLimits::configs`] configurations, only the most promising
//! are kept. A linearization found after that is valid, but finding none is inconclusive.

pub mod frontier;
pub mod instances;
mod moves;
pub mod passes;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use frontier::{ConfigFrontier, RegisterConfig, SlotSet};
use instances::{EventIndex, IRRELEVANT, InstanceTable, NEVER};

pub use frontier::MAX_OPEN;
pub use passes::search;

/// The interned value of a register that was never written.
pub const ABSENT: u32 = 0;

/// The precondition of an operation on the register's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegisterGuard {
    /// No precondition.
    Any,
    /// The register must hold this value.
    Is(u32),
    /// The register must not hold this value.
    IsNot(u32),
}

/// The precondition and effect of a register operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegisterAction {
    /// The precondition.
    pub guard: RegisterGuard,
    /// The value written, if the operation changes the register.
    pub put: Option<u32>,
}

/// An operation in the register search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegisterOp {
    /// The precondition and effect. An optional operation always writes, and its guard is `Any` or
    /// `Is`.
    pub action: RegisterAction,
    /// Whether the outcome is unknown, so that the operation may never take effect.
    pub optional: bool,
}

/// An invocation or a completion, identified by the operation's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryEvent {
    /// The operation is invoked.
    Invoke(usize),
    /// The operation completes. Optional operations have no completion.
    Return(usize),
}

/// Limits of one search. They are counts rather than durations, so every host reaches the same
/// result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinearizationLimits {
    /// Maximum total number of steps.
    pub steps: u64,
    /// Maximum number of live configurations, each of about 150 bytes.
    pub configs: usize,
    /// Use conditional optional operations only where the completing operation requires them. This
    /// heuristic can miss a linearization, so it cannot prove a violation.
    pub thrifty: bool,
    /// Look ahead, and drop a configuration as soon as it loses a value that a later operation
    /// requires.
    pub ahead: bool,
}

/// The result of a register search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterResult {
    /// The history is linearizable.
    Order,
    /// The history is not linearizable.
    Violation {
        /// The operation at whose completion no configuration remained.
        op: usize,
        /// The values that were possible before that completion. `None` stands for values that no
        /// operation requires.
        values: BTreeSet<Option<u32>>,
    },
    /// The search reached a limit.
    GaveUp {
        /// The operation at which the search stopped. The history is linearizable before its
        /// completion.
        op: usize,
        /// The limit that was reached.
        why: String,
    },
}

/// A class of identical, and therefore interchangeable, operations with unknown outcomes.
#[derive(Debug, Clone)]
struct OptionalClass {
    action: RegisterAction,
    /// Their invocation times, in ascending order.
    begins: Vec<EventIndex>,
}

struct RegisterSearch<'a> {
    ops: &'a [RegisterOp],
    instances: InstanceTable,
    limits: LinearizationLimits,
    now: EventIndex,
    frontier: ConfigFrontier,
    /// The pending operation in each slot.
    slots: Vec<Option<usize>>,
    /// Pending operations that do not change the value.
    reads: SlotSet,
    /// Pending unconditional writes.
    writes: SlotSet,
    /// Pending conditional writes.
    swaps: SlotSet,
    /// Per instance, the number of its writers that have not completed.
    pending_writers: Vec<u32>,
    classes: Vec<OptionalClass>,
    /// The invocation times of operations with an `IsNot` guard, in ascending order.
    inequality_starts: Vec<EventIndex>,
    steps: u64,
    /// Set once the search has skipped possibilities, so that an empty frontier proves nothing.
    /// Holds the reason.
    incomplete: Option<String>,
}

/// The search state at one event, saved for backtracking.
#[derive(Debug, Clone)]
struct BacktrackPoint {
    frontier: ConfigFrontier,
    slots: Vec<Option<usize>>,
    kinds: [SlotSet; 3],
    left: Vec<u32>,
}

impl<'a> RegisterSearch<'a> {
    fn new(ops: &'a [RegisterOp], edges: &[HistoryEvent], limits: LinearizationLimits) -> Self {
        let names = InstanceTable::new(ops, edges);
        let mut classes: BTreeMap<RegisterAction, Vec<EventIndex>> = BTreeMap::new();
        let mut inequality_starts = Vec::new();
        for (at, op) in ops.iter().enumerate() {
            if op.optional {
                let begins = classes.entry(op.action).or_default();
                begins.push(names.begin[at]);
            } else if matches!(op.action.guard, RegisterGuard::IsNot(_)) {
                inequality_starts.push(names.begin[at]);
            }
        }
        inequality_starts.sort_unstable();
        let class = |(action, mut begins): (RegisterAction, Vec<EventIndex>)| {
            begins.sort_unstable();
            OptionalClass { action, begins }
        };
        let mut search = Self {
            ops,
            pending_writers: names.known.iter().map(|known| known.writers).collect(),
            limits,
            now: 0,
            frontier: ConfigFrontier::default(),
            slots: Vec::new(),
            reads: SlotSet::default(),
            writes: SlotSet::default(),
            swaps: SlotSet::default(),
            classes: classes.into_iter().map(class).collect(),
            inequality_starts,
            instances: names,
            steps: 0,
            incomplete: limits.thrifty.then(|| {
                "the linearizability search was heuristic and may have missed an order".to_owned()
            }),
        };
        let start = RegisterConfig {
            value: search.instances.initial,
            since: 0,
            done: SlotSet::default(),
            used: Vec::new(),
        };
        search.frontier = search.frontier_of(std::iter::once(start));
        search
    }

    fn frontier_of(&mut self, configs: impl Iterator<Item = RegisterConfig>) -> ConfigFrontier {
        let mut out = ConfigFrontier::default();
        let mut steps = 0;
        for config in configs {
            out.insert(config, self, &mut steps);
        }
        self.steps += steps;
        out
    }

    fn run(&mut self, edges: &[HistoryEvent]) -> RegisterResult {
        for at in 0..edges.len() {
            if let Err(found) = self.step(at, edges) {
                return found;
            }
        }
        RegisterResult::Order
    }

    fn step(&mut self, at: usize, edges: &[HistoryEvent]) -> Result<(), RegisterResult> {
        self.now = at as EventIndex + 1;
        match edges[at] {
            // Optional operations get no slot; their class counts them.
            HistoryEvent::Invoke(op) if self.ops[op].optional => Ok(()),
            HistoryEvent::Invoke(op) => self.begin(op),
            HistoryEvent::Return(op) => self.end(op),
        }
    }

    fn begin(&mut self, op: usize) -> Result<(), RegisterResult> {
        let free = self.slots.iter().position(Option::is_none);
        let slot = free.unwrap_or(self.slots.len());
        if slot == MAX_OPEN {
            let why = format!("more than {MAX_OPEN} operations on one object are pending at once");
            return Err(RegisterResult::GaveUp { op, why });
        }
        if slot == self.slots.len() {
            self.slots.push(None);
        }
        self.slots[slot] = Some(op);
        match self.ops[op].action {
            RegisterAction { put: None, .. } => {
                self.reads = self.reads.with(slot);
                let configs: Vec<RegisterConfig> =
                    std::mem::take(&mut self.frontier).into_configs().collect();
                let seen = configs.into_iter().map(|mut config| {
                    if self.holds(op, config.value) {
                        config.done = config.done.with(slot);
                    }
                    config
                });
                let seen: Vec<RegisterConfig> = seen.collect();
                self.frontier = self.frontier_of(seen.into_iter());
            }
            RegisterAction {
                guard: RegisterGuard::Any,
                ..
            } => self.writes = self.writes.with(slot),
            RegisterAction { .. } => self.swaps = self.swaps.with(slot),
        }
        Ok(())
    }

    fn end(&mut self, op: usize) -> Result<(), RegisterResult> {
        let Some(slot) = self.slots.iter().position(|held| *held == Some(op)) else {
            return Ok(());
        };
        let before = std::mem::take(&mut self.frontier);
        let values = before.values().map(|value| self.value(value)).collect();
        let mut after = ConfigFrontier::default();
        for config in before.into_configs() {
            if config.done.contains(slot) {
                self.add_config(config, &mut after);
            } else {
                self.expand(&config, slot, &mut after);
            }
            if self.steps > self.limits.steps {
                let why = format!(
                    "the linearizability search reached its limit of {} steps, with {} \
                     candidate states",
                    self.limits.steps,
                    after.len()
                );
                return Err(RegisterResult::GaveUp { op, why });
            }
        }
        if after.is_empty() {
            return Err(match self.incomplete.take() {
                Some(why) => RegisterResult::GaveUp { op, why },
                None => RegisterResult::Violation { op, values },
            });
        }
        if after.len() > self.limits.configs {
            after.truncate(self.limits.configs);
            let why = format!(
                "the linearizability search exceeded {} candidate states, and found no valid \
                 order among those that it kept",
                self.limits.configs
            );
            self.incomplete.get_or_insert(why);
        }
        self.release(op, slot);
        let done = after.into_configs().map(|mut config| {
            config.done = config.done.without(slot);
            config
        });
        let done: Vec<RegisterConfig> = done.collect();
        self.frontier = self.frontier_of(done.into_iter());
        Ok(())
    }

    fn release(&mut self, op: usize, slot: usize) {
        self.slots[slot] = None;
        self.reads = self.reads.without(slot);
        self.writes = self.writes.without(slot);
        self.swaps = self.swaps.without(slot);
        if let Some(instance) = self.instances.puts[op] {
            self.pending_writers[instance as usize] -= 1;
        }
    }

    fn save(&self) -> BacktrackPoint {
        BacktrackPoint {
            frontier: self.frontier.clone(),
            slots: self.slots.clone(),
            kinds: [self.reads, self.writes, self.swaps],
            left: self.pending_writers.clone(),
        }
    }

    fn restore(&mut self, saved: BacktrackPoint) {
        self.frontier = saved.frontier;
        self.slots = saved.slots;
        [self.reads, self.writes, self.swaps] = saved.kinds;
        self.pending_writers = saved.left;
    }

    /// The value of an instance, or `None` for the merged irrelevant values.
    fn value(&self, instance: instances::ValueInstance) -> Option<u32> {
        (instance != IRRELEVANT).then(|| self.instances.known(instance).value)
    }

    /// Whether `instance` satisfies the guard of `op`, which has a known outcome.
    fn holds(&self, op: usize, instance: instances::ValueInstance) -> bool {
        match self.ops[op].action.guard {
            RegisterGuard::Any => true,
            RegisterGuard::Is(_) => self.instances.asks[op] == Some(instance),
            RegisterGuard::IsNot(value) => self.instances.known(instance).value != value,
        }
    }

    /// The operation in an occupied slot, and its invocation time.
    fn in_slot(&self, slot: usize) -> (usize, EventIndex) {
        let op = self.slots[slot].unwrap_or_default();
        (op, self.instances.begin[op])
    }

    /// Whether a pending operation outside `done` requires `instance`.
    fn is_required(&self, instance: instances::ValueInstance, done: &SlotSet) -> bool {
        let asks = |slot: usize| self.instances.asks[self.in_slot(slot).0] == Some(instance);
        self.reads.minus(done).iter().any(asks) || self.swaps.minus(done).iter().any(asks)
    }

    /// Whether a pending operation outside `done` has the guard `IsNot(value)`.
    fn is_excluded(&self, value: u32, done: &SlotSet) -> bool {
        let excludes = |slot: usize| {
            let guard = self.ops[self.in_slot(slot).0].action.guard;
            guard == RegisterGuard::IsNot(value)
        };
        self.reads.minus(done).iter().any(excludes) || self.swaps.minus(done).iter().any(excludes)
    }

    /// Whether no pending or future operation can distinguish `instance` from other values.
    fn is_irrelevant(&self, instance: instances::ValueInstance, done: &SlotSet) -> bool {
        let known = self.instances.known(instance);
        known.last_asked <= self.now
            && known.last_shunned <= self.now
            && !self.is_required(instance, done)
            && !self.is_excluded(known.value, done)
    }

    /// Whether an operation still requires `instance`, but no remaining operation can write it.
    fn is_lost(
        &self,
        instance: instances::ValueInstance,
        config: (&SlotSet, &frontier::OptionalUses),
    ) -> bool {
        let (done, used) = config;
        let known = self.instances.known(instance);
        if !self.limits.ahead
            || instance == IRRELEVANT
            || (known.last_asked <= self.now && !self.is_required(instance, done))
        {
            return false;
        }
        let writes = |slot: &usize| self.instances.puts[self.in_slot(*slot).0] == Some(instance);
        let open = SlotSet::default().plus(&self.writes).plus(&self.swaps);
        let spent = open.minus(&open.minus(done)).iter().filter(writes).count();
        if self.pending_writers[instance as usize] as usize > spent {
            return false;
        }
        !self.classes.iter().enumerate().any(|(class, of)| {
            of.action.put == Some(known.value) && self.times_used(class, used) < of.begins.len()
        })
    }

    fn times_used(&self, class: usize, used: &frontier::OptionalUses) -> usize {
        let at = used.binary_search_by_key(&(class as u32), |(class, _)| *class);
        at.map_or(0, |at| used[at].1 as usize)
    }
}

impl frontier::DominanceOrder for RegisterSearch<'_> {
    fn are_free(&self, slots: SlotSet, since: EventIndex) -> bool {
        let free = |slot| self.writes.contains(slot) && self.in_slot(slot).1 < since;
        slots.iter().all(free)
    }

    fn are_useless(&self, slots: SlotSet, done: &SlotSet) -> bool {
        slots.minus(&self.reads).iter().all(|slot| {
            let (op, _) = self.in_slot(slot);
            let Some(instance) = self.instances.puts[op] else {
                return true;
            };
            let known = self.instances.known(instance);
            // The write could also satisfy an `IsNot` guard.
            let after = self
                .inequality_starts
                .partition_point(|begin| *begin <= self.now);
            let next = self.inequality_starts.get(after).copied().unwrap_or(NEVER);
            let has_inequality_guard = |slot| {
                let guard = self.ops[self.in_slot(slot).0].action.guard;
                matches!(guard, RegisterGuard::IsNot(_))
            };
            known.last_asked <= self.now
                && known.last_shunned != NEVER
                && !self.is_required(instance, done)
                && next > self.instances.overwritten_at(op)
                && !self.reads.minus(done).iter().any(has_inequality_guard)
                && !self.swaps.minus(done).iter().any(has_inequality_guard)
        })
    }
}
