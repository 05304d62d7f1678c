//! The search for an order of the operations on one object that has a value.
//!
//! Like Lowe's just-in-time linearization ("Testing for linearizability", 2017) it takes operations in
//! the order of time and knows at each moment what may be the case: what the value is, and which of the
//! open operations have taken effect for it to be so. When an operation returns, each *configuration*
//! in which it has not yet taken effect is extended by open operations, the last of which is this one.
//! If no configuration is left, no order explains what happened so far.
//!
//! With many clients, there are too many sets of open operations. These things keep the configurations
//! few, and none changes the answer; `tests` compares it with an oracle that does without.
//!
//! - **What leaves the value as it is** takes effect as soon as it can: that forbids nothing to others.
//! - **What nobody needs before something is overwritten waits.** A group of operations that begins
//!   with a plain write and ends before another plain write can be put there when one of the group
//!   returns, if all of it was open at that moment; nobody is disturbed, since the other write follows
//!   whatever was before. So a configuration has the moment of its last plain write
//!   ([`frontier::RegisterConfig::since`]), a group is put there only when an operation of it has to be, and an
//!   open write that could be put there is no obligation any more.
//! - **Values have names** ([`instances`]): equal values that cannot be the same one differ.
//! - **A value that is lost but needed** ends a configuration: an operation asks for it, and nobody is
//!   left to write it.
//! - **Values that nobody asks for any more are alike.** What writes them, too.
//! - **Of two open operations that do the same**, the one that ends first takes effect first.
//! - **An operation whose outcome is not known** never has to take effect. Equal ones are
//!   interchangeable, so that only their number counts, and one takes effect only where something that
//!   follows could not without it.
//! - **A configuration that another one is enough for goes** ([`frontier::Order`]): one that spent less,
//!   or had the same done later.
//!
//! If there are more than [`LinearizationLimits::configs`] at a moment, the most promising are kept. An order that is
//! found among those is one; that none is found then says nothing.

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

/// The value of an object that was never written.
pub const ABSENT: u32 = 0;

/// When an operation can take effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegisterGuard {
    /// Always.
    Any,
    /// If the value is this one.
    Is(u32),
    /// If the value is another one.
    IsNot(u32),
}

/// What an operation needs and does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegisterAction {
    /// When it can take effect.
    pub guard: RegisterGuard,
    /// The value after it, if it changes the value.
    pub put: Option<u32>,
}

/// An operation on the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegisterOp {
    /// What it needs and does. One that is optional needs nothing or a certain value, and changes it.
    pub action: RegisterAction,
    /// Whether it may never take effect.
    pub optional: bool,
}

/// Something in the order of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HistoryEvent {
    /// An operation begins.
    Invoke(usize),
    /// An operation returns. One that is optional never does.
    Return(usize),
}

/// How far a search may go. They are counts, so that each host comes to the same end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinearizationLimits {
    /// Steps of the whole search.
    pub steps: u64,
    /// Configurations at a moment; each takes about 150 bytes.
    pub configs: usize,
    /// Whether operations of unknown outcome that need a value are used only where the operation that
    /// returns cannot do without. If none is found then, that says nothing.
    pub thrifty: bool,
    /// Whether it looks ahead, and ends where a value is lost that something asks for only later.
    pub ahead: bool,
}

/// What the search found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterResult {
    /// There is an order.
    Order,
    /// There is none.
    Violation {
        /// The operation whose return nothing explains.
        op: usize,
        /// What the value may have been before; nothing stands for values that nobody asks for.
        values: BTreeSet<Option<u32>>,
    },
    /// It takes too long to find out.
    GaveUp {
        /// The operation up to whose return there is an order.
        op: usize,
        /// Why.
        why: String,
    },
}

/// Operations of unknown outcome that do the same.
#[derive(Debug, Clone)]
struct OptionalClass {
    action: RegisterAction,
    /// When they begin, in order.
    begins: Vec<EventIndex>,
}

struct RegisterSearch<'a> {
    ops: &'a [RegisterOp],
    instances: InstanceTable,
    limits: LinearizationLimits,
    now: EventIndex,
    frontier: ConfigFrontier,
    /// Which operation has which slot.
    slots: Vec<Option<usize>>,
    /// The open operations that leave the value as it is.
    reads: SlotSet,
    /// Those that need nothing and write.
    writes: SlotSet,
    /// Those that need something and write.
    swaps: SlotSet,
    /// By instance: how many operations that write it have not returned.
    pending_writers: Vec<u32>,
    classes: Vec<OptionalClass>,
    /// When operations begin that need another value, in order.
    inequality_starts: Vec<EventIndex>,
    steps: u64,
    /// Why a violation is no proof.
    incomplete: Option<String>,
}

/// What a search knows at a moment.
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
            incomplete: limits
                .thrifty
                .then(|| "the search was not meant to be complete".to_owned()),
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
            // Those are not open: they count as what their class has.
            HistoryEvent::Invoke(op) if self.ops[op].optional => Ok(()),
            HistoryEvent::Invoke(op) => self.begin(op),
            HistoryEvent::Return(op) => self.end(op),
        }
    }

    fn begin(&mut self, op: usize) -> Result<(), RegisterResult> {
        let free = self.slots.iter().position(Option::is_none);
        let slot = free.unwrap_or(self.slots.len());
        if slot == MAX_OPEN {
            let why = format!("more than {MAX_OPEN} operations are open at once");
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
                    "the search was given up after {} steps, with {} possible states at once",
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
                "there were more than {} possible states at once, and no order was found among the \
                 likeliest",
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

    /// The value of an instance, unless it stands for many.
    fn value(&self, instance: instances::ValueInstance) -> Option<u32> {
        (instance != IRRELEVANT).then(|| self.instances.known(instance).value)
    }

    /// Whether an operation with a known outcome can take effect.
    fn holds(&self, op: usize, instance: instances::ValueInstance) -> bool {
        match self.ops[op].action.guard {
            RegisterGuard::Any => true,
            RegisterGuard::Is(_) => self.instances.asks[op] == Some(instance),
            RegisterGuard::IsNot(value) => self.instances.known(instance).value != value,
        }
    }

    /// The operation in a slot that is in use, with its beginning.
    fn in_slot(&self, slot: usize) -> (usize, EventIndex) {
        let op = self.slots[slot].unwrap_or_default();
        (op, self.instances.begin[op])
    }

    /// Whether an open operation that has not taken effect asks for an instance.
    fn is_required(&self, instance: instances::ValueInstance, done: &SlotSet) -> bool {
        let asks = |slot: usize| self.instances.asks[self.in_slot(slot).0] == Some(instance);
        self.reads.minus(done).iter().any(asks) || self.swaps.minus(done).iter().any(asks)
    }

    /// Whether an open operation that has not taken effect asks for another value than this one.
    fn is_excluded(&self, value: u32, done: &SlotSet) -> bool {
        let excludes = |slot: usize| {
            let guard = self.ops[self.in_slot(slot).0].action.guard;
            guard == RegisterGuard::IsNot(value)
        };
        self.reads.minus(done).iter().any(excludes) || self.swaps.minus(done).iter().any(excludes)
    }

    /// Whether it makes no difference that a value is this one.
    fn is_irrelevant(&self, instance: instances::ValueInstance, done: &SlotSet) -> bool {
        let known = self.instances.known(instance);
        known.last_asked <= self.now
            && known.last_shunned <= self.now
            && !self.is_required(instance, done)
            && !self.is_excluded(known.value, done)
    }

    /// Whether an operation still asks for an instance, and nobody is left to write it.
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
            // It could be of use to one that needs another value, too.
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
