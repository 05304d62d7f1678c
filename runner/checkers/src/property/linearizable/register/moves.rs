//! Transitions of the linearizability search for a register: the sequences of pending operations
//! that let a completing operation take effect.

use std::collections::{BTreeMap, BTreeSet};

use super::frontier::{ConfigFrontier, OptionalUses, RegisterConfig, SlotSet};
use super::instances::{EventIndex, IRRELEVANT, NEVER, ValueInstance};
use super::{RegisterAction, RegisterGuard, RegisterSearch};

/// Maximum length of a chain of conditional optional operations that leads to a required value.
const MAX_CHAIN: usize = 6;

/// The number of writes that a `thrifty` search tries when any write would do.
const FEW_WRITES: usize = 2;

/// An intermediate configuration during an expansion.
#[derive(Debug, Clone)]
struct PartialConfig {
    /// The current value; `None` at the start of a retroactive sequence.
    value: Option<ValueInstance>,
    done: SlotSet,
    used: OptionalUses,
    /// Whether the sequence so far contains an unconditional write.
    has_write: bool,
}

/// The point in the linearization at which a sequence of operations is inserted.
#[derive(Debug, Clone, Copy)]
struct InsertionPoint {
    /// The time of insertion. Operations invoked later cannot take part.
    at: EventIndex,
    /// The time of the configuration's last unconditional write.
    since: EventIndex,
    /// Whether the sequence goes before that write, which then hides its final value.
    retroactive: bool,
}

/// The values from which the completing operation can be reached without an unconditional write.
#[derive(Debug, Clone, Default)]
struct RelevantValues {
    instances: BTreeSet<ValueInstance>,
    values: BTreeSet<u32>,
    all: bool,
}

/// Visited intermediate configurations, each with the sets of optional operations used to reach it.
type VisitedConfigs = BTreeMap<(Option<ValueInstance>, SlotSet, bool), Vec<OptionalUses>>;

impl RegisterSearch<'_> {
    /// Adds a configuration to `after`, merging its value with the irrelevant ones if possible.
    pub(super) fn add_config(&mut self, mut config: RegisterConfig, after: &mut ConfigFrontier) {
        if self.is_irrelevant(config.value, &config.done) {
            config.value = IRRELEVANT;
        }
        let mut steps = 0;
        after.insert(config, self, &mut steps);
        self.steps += steps;
    }

    /// Adds to `after` every extension of `config` in which the operation in slot `target` has
    /// taken effect.
    pub(super) fn expand(
        &mut self,
        config: &RegisterConfig,
        target: usize,
        after: &mut ConfigFrontier,
    ) {
        let relevant = self.relevant(target, &config.done);
        let start = PartialConfig {
            value: Some(config.value),
            done: config.done,
            used: config.used.clone(),
            has_write: false,
        };
        let point = InsertionPoint {
            at: self.now,
            since: config.since,
            retroactive: false,
        };
        self.explore(vec![start], point, target, &relevant, |search, state| {
            let since = if state.has_write {
                point.at
            } else {
                point.since
            };
            let config = RegisterConfig {
                value: state.value.unwrap_or(IRRELEVANT),
                since,
                done: state.done,
                used: state.used,
            };
            search.add_config(config, after);
        });
        if self.in_slot(target).1 >= config.since {
            return;
        }
        let point = InsertionPoint {
            at: config.since,
            since: config.since,
            retroactive: true,
        };
        let start = PartialConfig {
            value: None,
            done: config.done,
            used: config.used.clone(),
            has_write: false,
        };
        self.explore(vec![start], point, target, &relevant, |search, state| {
            let last = state.value.unwrap_or(IRRELEVANT);
            if !search.is_lost(last, (&state.done, &state.used)) {
                let config = RegisterConfig {
                    done: state.done,
                    used: state.used,
                    ..config.clone()
                };
                search.add_config(config, after);
            }
        });
    }

    /// Enumerates operation sequences at one insertion point until `target` has taken effect.
    /// Retroactive sequences may also continue past it.
    fn explore(
        &mut self,
        mut todo: Vec<PartialConfig>,
        point: InsertionPoint,
        target: usize,
        relevant: &RelevantValues,
        mut emit: impl FnMut(&mut Self, PartialConfig),
    ) {
        let mut visited = VisitedConfigs::new();
        while let Some(state) = todo.pop() {
            self.steps += 1;
            if self.steps > self.limits.steps {
                return;
            }
            let reached = state.done.contains(target);
            if reached {
                emit(self, state.clone());
                if !point.retroactive {
                    continue;
                }
            }
            let mut next = Vec::new();
            if let Some(value) = state.value {
                self.try_swaps(&state, value, point, &mut next);
                if !self.limits.thrifty {
                    self.try_chains(&state, value, point, &mut next);
                }
                if state.has_write && !reached {
                    let leads = |to: &PartialConfig| {
                        to.done.contains(target)
                            || to.value.is_some_and(|to| relevant.has(self, to))
                    };
                    next.retain(leads);
                }
            }
            if !state.has_write && !reached {
                self.try_writes(&state, point, target, relevant, &mut next);
            }
            for state in next {
                let key = (state.value, state.done, state.has_write);
                let seen = visited.entry(key).or_default();
                if !seen.contains(&state.used) {
                    seen.push(state.used.clone());
                    todo.push(state);
                }
            }
        }
    }

    /// The configuration after an operation that writes `to`, or `None` if that loses a required
    /// value.
    fn transition(
        &mut self,
        from: &PartialConfig,
        done: SlotSet,
        used: OptionalUses,
        to: ValueInstance,
        point: InsertionPoint,
    ) -> Option<PartialConfig> {
        self.steps += 1;
        if let Some(old) = from.value
            && old != to
            && self.is_lost(old, (&done, &used))
        {
            return None;
        }
        Some(PartialConfig {
            value: Some(to),
            done: self.apply_reads(to, done, point.at),
            used,
            has_write: from.has_write,
        })
    }

    /// Applies all pending reads that `value` satisfies.
    fn apply_reads(&self, value: ValueInstance, mut done: SlotSet, at: EventIndex) -> SlotSet {
        for slot in self.reads.minus(&done).iter() {
            let (op, begin) = self.in_slot(slot);
            if begin < at && self.holds(op, value) {
                done = done.with(slot);
            }
        }
        done
    }

    /// Adds the successors reached by one conditional write with a known outcome.
    fn try_swaps(
        &mut self,
        state: &PartialConfig,
        value: ValueInstance,
        point: InsertionPoint,
        out: &mut Vec<PartialConfig>,
    ) {
        // Among identical operations, try the one that completes first. If that one could also be
        // inserted before the last unconditional write, also try the first of those that could not.
        let mut best: BTreeMap<(RegisterGuard, ValueInstance, bool), (EventIndex, usize)> =
            BTreeMap::new();
        for slot in self.swaps.minus(&state.done).iter() {
            let (op, begin) = self.in_slot(slot);
            if begin >= point.at || !self.holds(op, value) {
                continue;
            }
            let put = self.instances.puts[op].unwrap_or(IRRELEVANT);
            let late = !point.retroactive && !state.has_write && begin >= point.since;
            let end = (self.instances.end[op], slot);
            let entry = best
                .entry((self.ops[op].action.guard, put, late))
                .or_insert(end);
            *entry = (*entry).min(end);
        }
        for ((_, put, _), (_, slot)) in best {
            let done = state.done.with(slot);
            out.extend(self.transition(state, done, state.used.clone(), put, point));
        }
    }

    /// Adds the successors reached by one unconditional write that can lead to `target`.
    fn try_writes(
        &mut self,
        state: &PartialConfig,
        point: InsertionPoint,
        target: usize,
        relevant: &RelevantValues,
        out: &mut Vec<PartialConfig>,
    ) {
        let with_write = PartialConfig {
            has_write: true,
            ..state.clone()
        };
        if self.writes.contains(target) {
            let put = self.instances.puts[self.in_slot(target).0].unwrap_or(IRRELEVANT);
            let done = state.done.with(target);
            out.extend(self.transition(&with_write, done, state.used.clone(), put, point));
            return;
        }
        let mut best: BTreeMap<ValueInstance, (EventIndex, usize, ValueInstance)> = BTreeMap::new();
        for slot in self.writes.minus(&state.done).iter() {
            let (op, begin) = self.in_slot(slot);
            let put = self.instances.puts[op].unwrap_or(IRRELEVANT);
            if begin >= point.at || !relevant.has(self, put) {
                continue;
            }
            let junk = self.is_irrelevant(put, &state.done);
            let end = (self.instances.end[op], slot, put);
            let entry = best
                .entry(if junk { IRRELEVANT } else { put })
                .or_insert(end);
            *entry = (*entry).min(end);
        }
        // If any write would do, prefer writes of irrelevant values, then those that complete
        // first.
        let mut best: Vec<(ValueInstance, (EventIndex, usize, ValueInstance))> =
            best.into_iter().collect();
        if self.limits.thrifty && relevant.all {
            best.sort_by_cached_key(|(name, end)| (*name != IRRELEVANT, *end));
            best.truncate(FEW_WRITES);
        }
        for (_, (_, slot, put)) in best {
            let done = state.done.with(slot);
            out.extend(self.transition(&with_write, done, state.used.clone(), put, point));
        }
        let mut has_junk = false;
        for class in 0..self.classes.len() {
            let RegisterAction {
                guard: RegisterGuard::Any,
                put: Some(value),
            } = self.classes[class].action
            else {
                continue;
            };
            // An optional write can produce any instance of its value that is possible at this
            // time.
            for put in self.instances.possible(value, point.at) {
                let junk = self.instances.is_forgotten(value, self.now)
                    && self.is_irrelevant(put, &state.done);
                if !relevant.has(self, put) || (junk && has_junk) {
                    continue;
                }
                if let Some(used) = self.use_optional(class, &state.used, point.at) {
                    has_junk |= junk;
                    out.extend(self.transition(&with_write, state.done, used, put, point));
                }
            }
        }
    }

    /// Adds the successors reached by chains of conditional optional operations that end in a value
    /// which a pending operation requires.
    fn try_chains(
        &mut self,
        state: &PartialConfig,
        value: ValueInstance,
        point: InsertionPoint,
        out: &mut Vec<PartialConfig>,
    ) {
        if !self
            .classes
            .iter()
            .any(|class| class.action.guard != RegisterGuard::Any)
        {
            return;
        }
        let open = self.reads.plus(&self.swaps).minus(&state.done);
        let from = self.instances.known(value).value;
        let mut wanted: BTreeSet<ValueInstance> = BTreeSet::new();
        for slot in open.iter() {
            let (op, begin) = self.in_slot(slot);
            if begin >= point.at {
                continue;
            }
            wanted.extend(self.instances.asks[op]);
            if self.ops[op].action.guard == RegisterGuard::IsNot(from) {
                let moved = self
                    .classes
                    .iter()
                    .filter(|class| class.action.guard == RegisterGuard::Is(from));
                let puts = moved.filter_map(|class| class.action.put);
                wanted.extend(puts.flat_map(|put| self.instances.possible(put, point.at)));
            }
        }
        for to in wanted {
            let target = self.instances.known(to).value;
            if target == from {
                continue;
            }
            let mut chains = Vec::new();
            let mut path = vec![target];
            self.find_chains(
                (from, target),
                &state.used,
                point.at,
                &mut path,
                &mut chains,
            );
            for used in chains {
                out.extend(self.transition(state, state.done, used, to, point));
            }
        }
    }

    /// Collects the chains of optional operations that lead from one value to another, searching
    /// backwards.
    fn find_chains(
        &mut self,
        (from, wanted): (u32, u32),
        used: &OptionalUses,
        at: EventIndex,
        path: &mut Vec<u32>,
        out: &mut Vec<OptionalUses>,
    ) {
        for class in 0..self.classes.len() {
            let action = self.classes[class].action;
            let RegisterGuard::Is(needed) = action.guard else {
                continue;
            };
            if action.put != Some(wanted) {
                continue;
            }
            self.steps += 1;
            let Some(used) = self.use_optional(class, used, at) else {
                continue;
            };
            if needed == from {
                out.push(used);
            } else if !path.contains(&needed) {
                if path.len() >= MAX_CHAIN {
                    let why = "too many conditional writes have an unknown outcome to decide linearizability";
                    self.incomplete.get_or_insert_with(|| why.to_owned());
                    continue;
                }
                path.push(needed);
                self.find_chains((from, needed), &used, at, path, out);
                path.pop();
            }
        }
    }

    /// Returns `used` plus one operation of `class`, or `None` if all that were invoked by then are
    /// used up.
    fn use_optional(
        &self,
        class: usize,
        used: &OptionalUses,
        at: EventIndex,
    ) -> Option<OptionalUses> {
        let begins = &self.classes[class].begins;
        let available = begins.partition_point(|begin| *begin < at);
        if self.times_used(class, used) >= available {
            return None;
        }
        let mut used = used.clone();
        let class = class as u32;
        match used.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(at) => used[at].1 += 1,
            Err(at) => used.insert(at, (class, 1)),
        }
        Some(used)
    }

    /// Computes the values from which the operation in slot `target` can be reached.
    fn relevant(&self, target: usize, done: &SlotSet) -> RelevantValues {
        let mut out = RelevantValues::default();
        let (op, _) = self.in_slot(target);
        out.add(self, op);
        loop {
            let before = (out.instances.len(), out.values.len(), out.all);
            for slot in self.swaps.minus(done).iter() {
                let (op, _) = self.in_slot(slot);
                if self.instances.puts[op].is_some_and(|put| out.has(self, put)) {
                    out.add(self, op);
                }
            }
            for class in &self.classes {
                if let RegisterAction {
                    guard: RegisterGuard::Is(needed),
                    put: Some(put),
                } = class.action
                    && (out.all || out.values.contains(&put))
                {
                    out.values.insert(needed);
                }
            }
            if before == (out.instances.len(), out.values.len(), out.all) {
                return out;
            }
        }
    }
}

impl RelevantValues {
    /// Marks the values that satisfy the guard of `op` as relevant.
    fn add(&mut self, search: &RegisterSearch<'_>, op: usize) {
        match search.ops[op].action.guard {
            RegisterGuard::Any => {}
            RegisterGuard::IsNot(_) => self.all = true,
            RegisterGuard::Is(value) => {
                self.instances.extend(search.instances.asks[op]);
                self.values.insert(value);
            }
        }
    }

    /// Whether `instance` is relevant, either directly or because optional operations can continue
    /// from its value.
    fn has(&self, search: &RegisterSearch<'_>, instance: ValueInstance) -> bool {
        if self.all || self.instances.contains(&instance) {
            return true;
        }
        let known = search.instances.known(instance);
        known.last_shunned == NEVER && self.values.contains(&known.value)
    }
}
