//! What open operations can do to a configuration so that one of them takes effect.

use std::collections::{BTreeMap, BTreeSet};

use super::frontier::{ConfigFrontier, OptionalUses, RegisterConfig, SlotSet};
use super::instances::{EventIndex, IRRELEVANT, NEVER, ValueInstance};
use super::{RegisterAction, RegisterGuard, RegisterSearch};

/// How long a chain of operations of unknown outcome may be that makes one possible.
const MAX_CHAIN: usize = 6;

/// How many writes a thrifty search tries where any will do.
const FEW_WRITES: usize = 2;

/// A configuration on the way.
#[derive(Debug, Clone)]
struct PartialConfig {
    /// Nothing before the first operation that is put before an earlier one.
    value: Option<ValueInstance>,
    done: SlotSet,
    used: OptionalUses,
    /// Whether it contains a plain write.
    has_write: bool,
}

/// Where operations are put.
#[derive(Debug, Clone, Copy)]
struct InsertionPoint {
    /// The moment at which they take effect: what began later cannot.
    at: EventIndex,
    /// The moment of the last plain write of the configuration.
    since: EventIndex,
    /// Whether it is before that write, so that the value afterwards is of no importance.
    retroactive: bool,
}

/// From which values the operation that returns can be reached without a plain write.
#[derive(Debug, Clone, Default)]
struct RelevantValues {
    instances: BTreeSet<ValueInstance>,
    values: BTreeSet<u32>,
    all: bool,
}

/// States that were visited, with what they used.
type VisitedConfigs = BTreeMap<(Option<ValueInstance>, SlotSet, bool), Vec<OptionalUses>>;

impl RegisterSearch<'_> {
    /// Adds a configuration under the name that its value has by now.
    pub(super) fn add_config(&mut self, mut config: RegisterConfig, after: &mut ConfigFrontier) {
        if self.is_irrelevant(config.value, &config.done) {
            config.value = IRRELEVANT;
        }
        let mut steps = 0;
        after.insert(config, self, &mut steps);
        self.steps += steps;
    }

    /// Adds all configurations in which the operation of a slot has taken effect, last of all.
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

    /// Explores what can happen at a place until the operation of a slot has taken effect; aside,
    /// also what can happen after it.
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

    /// The state after an operation that leads to a value, unless one that is needed is lost.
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

    /// Lets all operations take effect that leave the value as it is and can.
    fn apply_reads(&self, value: ValueInstance, mut done: SlotSet, at: EventIndex) -> SlotSet {
        for slot in self.reads.minus(&done).iter() {
            let (op, begin) = self.in_slot(slot);
            if begin < at && self.holds(op, value) {
                done = done.with(slot);
            }
        }
        done
    }

    /// What operations with a known outcome do that need a value.
    fn try_swaps(
        &mut self,
        state: &PartialConfig,
        value: ValueInstance,
        point: InsertionPoint,
        out: &mut Vec<PartialConfig>,
    ) {
        // Of those that do the same: the one that ends first, and if it could be of use before the
        // last plain write, also the one that ends first of those that could not.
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

    /// What plain writes do that lead to the operation of a slot.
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
        // Where any write will do, those are tried that nobody asks for and that end first.
        let mut best: Vec<(ValueInstance, (EventIndex, usize, ValueInstance))> =
            best.into_iter().collect();
        if self.limits.thrifty && relevant.all {
            best.sort_by_key(|(name, end)| (*name != IRRELEVANT, *end));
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
            // The value is worth what those make of it that ask for it.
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

    /// What chains of operations of unknown outcome lead to, each of which needs a value: to values
    /// that an open operation asks for.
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

    /// The chains of optional operations from one value to another, backwards.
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
                    let why = "too many operations that need a value have an unknown outcome";
                    self.incomplete.get_or_insert_with(|| why.to_owned());
                    continue;
                }
                path.push(needed);
                self.find_chains((from, needed), &used, at, path, out);
                path.pop();
            }
        }
    }

    /// The uses with one more of a class, if there is one more at that moment.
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

    /// From which values the operation of a slot can be reached.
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
    /// From what an operation needs, it can be reached.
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

    /// Whether it is enough to reach an instance. One of a value that operations of unknown outcome
    /// can go on from is.
    fn has(&self, search: &RegisterSearch<'_>, instance: ValueInstance) -> bool {
        if self.all || self.instances.contains(&instance) {
            return true;
        }
        let known = search.instances.known(instance);
        known.last_shunned == NEVER && self.values.contains(&known.value)
    }
}
