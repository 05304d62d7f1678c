//! Splits each value of a history into *instances*, so that equal values from unrelated writes are
//! distinct.
//!
//! A long history writes the same value many times, but a given read can have seen only a few of
//! those writes; the rest were certainly overwritten. Each instance of a value has its own time
//! interval in which it is written and read. In any linearization, an operation that requires an
//! instance observes a write of that same instance. A long history of few values thus becomes one
//! in which almost every value is written once, which is much easier to check.
//!
//! A value's interval starts at the invocation of an operation that writes or requires it. It ends
//! at the first completion of a write of a different value that was invoked after that operation
//! completed. Overlapping intervals are merged.

use std::collections::{BTreeMap, BTreeSet};

use super::{ABSENT, HistoryEvent, RegisterGuard, RegisterOp};

/// The id of one value within one time interval.
pub type ValueInstance = u32;

/// The instance that stands for all values which no operation requires any more.
pub const IRRELEVANT: ValueInstance = 0;

/// The value of [`IRRELEVANT`], which no operation mentions.
const NO_VALUE: u32 = u32::MAX;

/// Logical time: the 1-based position of an invocation or completion. 0 is before all events.
pub type EventIndex = u32;

/// A time after all events.
pub const NEVER: EventIndex = u32::MAX;

/// Precomputed facts about one instance.
#[derive(Debug, Clone, Copy)]
pub struct InstanceInfo {
    /// The interned value.
    pub value: u32,
    /// The latest invocation of an operation that requires this instance, or 0.
    pub last_asked: EventIndex,
    /// The latest invocation of an operation whose `IsNot` guard excludes this instance. [`NEVER`]
    /// if the guard of an optional operation names it.
    pub last_shunned: EventIndex,
    /// The number of operations with a known outcome that write this instance.
    pub writers: u32,
}

/// The value instances of a history, and the instances that each operation requires and writes.
#[derive(Debug)]
pub struct InstanceTable {
    /// The invocation time of each operation.
    pub begin: Vec<EventIndex>,
    /// The completion time of each operation.
    pub end: Vec<EventIndex>,
    /// The instance that each operation requires, if its guard is `Is`.
    pub asks: Vec<Option<ValueInstance>>,
    /// The instance that each operation writes, if its outcome is known.
    pub puts: Vec<Option<ValueInstance>>,
    /// Facts about each instance.
    pub known: Vec<InstanceInfo>,
    /// Per value, the sorted intervals of its instances as (start, end, instance).
    intervals: BTreeMap<u32, Vec<(EventIndex, EventIndex, ValueInstance)>>,
    /// Per value, the instance used outside all of its intervals.
    others: BTreeMap<u32, ValueInstance>,
    /// The values that an optional operation may write.
    optional_writes: BTreeSet<u32>,
    /// Per value, the latest invocation of an operation whose guard mentions it.
    last_named: BTreeMap<u32, EventIndex>,
    overwrites: OverwriteTimes,
    /// The instance of the initial value.
    pub initial: ValueInstance,
}

impl InstanceTable {
    /// Computes the instances of a history.
    #[must_use]
    pub fn new(ops: &[RegisterOp], edges: &[HistoryEvent]) -> Self {
        let (begin, end) = event_indices(ops, edges);
        let mut names = Self {
            asks: vec![None; ops.len()],
            puts: vec![None; ops.len()],
            known: vec![InstanceInfo {
                value: NO_VALUE,
                last_asked: 0,
                last_shunned: 0,
                writers: 0,
            }],
            intervals: BTreeMap::new(),
            others: BTreeMap::new(),
            optional_writes: BTreeSet::new(),
            last_named: BTreeMap::new(),
            initial: IRRELEVANT,
            overwrites: OverwriteTimes::new(ops, &begin, &end, edges.len()),
            begin,
            end,
        };
        names.split_values(ops);
        names.record_guards(ops);
        names
    }

    fn split_values(&mut self, ops: &[RegisterOp]) {
        // Per value, an interval for each operation that requires or writes it. The initial value's
        // interval has no operation.
        let mut pieces: BTreeMap<u32, Vec<(EventIndex, EventIndex, Option<usize>)>> =
            BTreeMap::new();
        let initial = (0, self.overwrites.of(ABSENT, 0), None);
        pieces.entry(ABSENT).or_default().push(initial);
        for (at, op) in ops.iter().enumerate() {
            if let Some(value) = op.action.put {
                self.others.entry(value).or_insert(IRRELEVANT);
            }
            if op.optional {
                self.optional_writes.extend(op.action.put);
                continue;
            }
            let mut piece = |value: u32| {
                let piece = (
                    self.begin[at],
                    self.overwrites.of(value, self.end[at]),
                    Some(at),
                );
                pieces.entry(value).or_default().push(piece);
            };
            if let RegisterGuard::Is(value) = op.action.guard {
                piece(value);
            }
            if let Some(value) = op.action.put {
                piece(value);
            }
        }
        for (value, mut pieces) in pieces {
            pieces.sort_unstable();
            let mut intervals: Vec<(EventIndex, EventIndex, ValueInstance)> = Vec::new();
            for (from, until, op) in pieces {
                let instance = match intervals.last_mut() {
                    Some(last) if from <= last.1 => {
                        last.1 = last.1.max(until);
                        last.2
                    }
                    _ => {
                        let new = self.add(value);
                        intervals.push((from, until, new));
                        new
                    }
                };
                self.assign(ops, op, value, instance);
            }
            self.intervals.insert(value, intervals);
        }
        let values: Vec<u32> = self.others.keys().copied().collect();
        for value in values {
            let other = self.add(value);
            self.others.insert(value, other);
        }
    }

    fn add(&mut self, value: u32) -> ValueInstance {
        self.known.push(InstanceInfo {
            value,
            last_asked: 0,
            last_shunned: 0,
            writers: 0,
        });
        self.known.len() as u32 - 1
    }

    fn assign(
        &mut self,
        ops: &[RegisterOp],
        op: Option<usize>,
        value: u32,
        instance: ValueInstance,
    ) {
        let Some(op) = op else {
            self.initial = instance;
            return;
        };
        let known = &mut self.known[instance as usize];
        if ops[op].action.guard == RegisterGuard::Is(value) {
            self.asks[op] = Some(instance);
            known.last_asked = known.last_asked.max(self.begin[op]);
        }
        if ops[op].action.put == Some(value) && self.puts[op].is_none() {
            self.puts[op] = Some(instance);
            known.writers += 1;
        }
    }

    fn record_guards(&mut self, ops: &[RegisterOp]) {
        for (at, op) in ops.iter().enumerate() {
            let value = match op.action.guard {
                RegisterGuard::Any => continue,
                RegisterGuard::Is(value) | RegisterGuard::IsNot(value) => value,
            };
            // The guard of an optional operation stays relevant until the end of the history.
            let begin = if op.optional { NEVER } else { self.begin[at] };
            let last = self.last_named.entry(value).or_insert(0);
            *last = (*last).max(begin);
            if matches!(op.action.guard, RegisterGuard::Is(_)) && !op.optional {
                continue;
            }
            let until = if op.optional { NEVER } else { self.end[at] };
            let from = self.begin[at];
            // A value written by an optional operation can be present outside its intervals.
            let anywhen = self.optional_writes.contains(&value);
            let alive = self.intervals.get(&value).into_iter().flatten();
            let alive =
                alive.filter(|(first, last, _)| anywhen || (*first <= until && from <= *last));
            let alive: Vec<ValueInstance> = alive.map(|(_, _, instance)| *instance).collect();
            let other = self.others.get(&value).copied();
            for instance in alive.into_iter().chain(other) {
                let known = &mut self.known[instance as usize];
                known.last_shunned = known.last_shunned.max(begin);
            }
        }
    }

    /// The instances that `value` can be if an optional operation writes it at the given time:
    /// those whose interval overlaps the period until it is certainly overwritten.
    #[must_use]
    pub fn possible(&self, value: u32, time: EventIndex) -> Vec<ValueInstance> {
        let overwritten = self.overwrites.of(value, time);
        let intervals = self.intervals.get(&value).map_or(&[][..], Vec::as_slice);
        let from = intervals.partition_point(|(_, until, _)| *until < time);
        let alive = intervals[from..].iter();
        let alive = alive.take_while(|(from, _, _)| *from <= overwritten);
        let mut out: Vec<ValueInstance> = alive.map(|(_, _, instance)| *instance).collect();
        if out.is_empty() {
            out.extend(self.others.get(&value));
        }
        out
    }

    /// The time by which the value that `op` writes has certainly been overwritten.
    #[must_use]
    pub fn overwritten_at(&self, op: usize) -> EventIndex {
        let value = self.puts[op].map_or(NO_VALUE, |put| self.known(put).value);
        self.overwrites.of(value, self.end[op])
    }

    /// Whether no operation invoked after the given time has a guard that mentions `value`.
    #[must_use]
    pub fn is_forgotten(&self, value: u32, time: EventIndex) -> bool {
        self.last_named.get(&value).is_none_or(|last| *last <= time)
    }

    /// The facts about `instance`.
    #[must_use]
    pub fn known(&self, instance: ValueInstance) -> &InstanceInfo {
        &self.known[instance as usize]
    }
}

fn event_indices(ops: &[RegisterOp], edges: &[HistoryEvent]) -> (Vec<EventIndex>, Vec<EventIndex>) {
    let mut begin = vec![0; ops.len()];
    let mut end = vec![NEVER; ops.len()];
    for (at, edge) in edges.iter().enumerate() {
        let time = at as EventIndex + 1;
        match *edge {
            HistoryEvent::Invoke(op) => begin[op] = time,
            HistoryEvent::Return(op) => end[op] = time,
        }
    }
    (begin, end)
}

/// An index of the time by which a value is certainly overwritten.
#[derive(Debug)]
struct OverwriteTimes {
    /// Per time, among the definite writes invoked after it: the earliest completion, its value,
    /// and the earliest completion that writes a different value.
    after: Vec<(EventIndex, u32, EventIndex)>,
}

impl OverwriteTimes {
    fn new(ops: &[RegisterOp], begin: &[EventIndex], end: &[EventIndex], edges: usize) -> Self {
        let mut by_begin: Vec<Option<usize>> = vec![None; edges + 2];
        for (at, op) in ops.iter().enumerate() {
            if op.action.put.is_some() && !op.optional && end[at] != NEVER {
                by_begin[begin[at] as usize] = Some(at);
            }
        }
        let mut after = vec![(NEVER, NO_VALUE, NEVER); edges + 2];
        for time in (0..=edges).rev() {
            let (mut first, mut value, mut second) = after[time + 1];
            if let Some(op) = by_begin[time + 1] {
                let put = ops[op].action.put.unwrap_or(NO_VALUE);
                if put == value {
                    first = first.min(end[op]);
                } else if end[op] < first {
                    (first, value, second) = (end[op], put, first);
                } else {
                    second = second.min(end[op]);
                }
            }
            after[time] = (first, value, second);
        }
        Self { after }
    }

    fn of(&self, value: u32, end: EventIndex) -> EventIndex {
        if end == NEVER {
            return NEVER;
        }
        let (first, of, second) = self.after[end as usize];
        if of == value { second } else { first }
    }
}
