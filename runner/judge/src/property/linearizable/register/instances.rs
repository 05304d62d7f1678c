//! Names for the values of a history, so that equal values that can't be the same one differ.
//!
//! Many writes of a long history write the same value, and hardly any of them can be what a certain
//! read saw: the others had certainly been overwritten before. So a value is divided into *instances*,
//! each of which is written and asked for in a stretch of time of its own. Whatever order there is,
//! an operation that needs an instance directly follows one that writes this instance. A history of
//! few values over a long time thereby becomes one of values that are nearly all written once, which
//! is far easier to judge.
//!
//! A value may be there from the beginning of the operation that writes it, until an operation that
//! writes another value and begins after the first had ended has ended, too. The same goes for an
//! operation that needs the value. Stretches that overlap are one.

use std::collections::{BTreeMap, BTreeSet};

use super::{ABSENT, HistoryEvent, RegisterGuard, RegisterOp};

/// A value in a stretch of time. [`IRRELEVANT`] is one that nobody asks for any more.
pub type ValueInstance = u32;

/// The instance of all values that nobody asks for any more.
pub const IRRELEVANT: ValueInstance = 0;

/// The value that [`IRRELEVANT`] stands for: none that any operation names.
const NO_VALUE: u32 = u32::MAX;

/// A moment: the place of an edge, counted from 1; 0 is before all of them.
pub type EventIndex = u32;

/// A moment that does not come.
pub const NEVER: EventIndex = u32::MAX;

/// What is known of an instance.
#[derive(Debug, Clone, Copy)]
pub struct InstanceInfo {
    /// The value.
    pub value: u32,
    /// The last moment at which an operation that needs it begins; 0 if there is none.
    pub last_asked: EventIndex,
    /// The last moment at which an operation begins that needs another value, where this is one.
    pub last_shunned: EventIndex,
    /// How many operations that certainly take effect write it.
    pub writers: u32,
}

/// The names of a history.
#[derive(Debug)]
pub struct InstanceTable {
    /// By operation: when it begins and ends.
    pub begin: Vec<EventIndex>,
    /// By operation: when it ends.
    pub end: Vec<EventIndex>,
    /// By operation: the instance that it needs, if it needs a certain one.
    pub asks: Vec<Option<ValueInstance>>,
    /// By operation: the instance that it writes, if it certainly does.
    pub puts: Vec<Option<ValueInstance>>,
    /// By instance.
    pub known: Vec<InstanceInfo>,
    /// By value: the stretches of its instances, in order, as (first moment, last moment, instance).
    intervals: BTreeMap<u32, Vec<(EventIndex, EventIndex, ValueInstance)>>,
    /// By value: the instance of it where no stretch is.
    others: BTreeMap<u32, ValueInstance>,
    /// The values that an operation of unknown outcome may write.
    optional_writes: BTreeSet<u32>,
    /// By value: the last moment at which an operation begins that names it.
    last_named: BTreeMap<u32, EventIndex>,
    overwrites: OverwriteTimes,
    /// The instance of the value before all operations.
    pub initial: ValueInstance,
}

impl InstanceTable {
    /// Finds the instances of a history.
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
        // By value: stretches with the operation that asks for it or writes it, the initial one
        // being written by none.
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
            // What an operation of unknown outcome needs is asked for until the end.
            let begin = if op.optional { NEVER } else { self.begin[at] };
            let last = self.last_named.entry(value).or_insert(0);
            *last = (*last).max(begin);
            if matches!(op.action.guard, RegisterGuard::Is(_)) && !op.optional {
                continue;
            }
            let until = if op.optional { NEVER } else { self.end[at] };
            let from = self.begin[at];
            // What an operation of unknown outcome writes may stay beyond its stretch.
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

    /// The instances that a value can be if an operation of unknown outcome writes it at a moment.
    /// It may stay until one is asked for that nothing else can be at that moment.
    #[must_use]
    pub fn possible(&self, value: u32, moment: EventIndex) -> Vec<ValueInstance> {
        let overwritten = self.overwrites.of(value, moment);
        let intervals = self.intervals.get(&value).map_or(&[][..], Vec::as_slice);
        let from = intervals.partition_point(|(_, until, _)| *until < moment);
        let alive = intervals[from..].iter();
        let alive = alive.take_while(|(from, _, _)| *from <= overwritten);
        let mut out: Vec<ValueInstance> = alive.map(|(_, _, instance)| *instance).collect();
        if out.is_empty() {
            out.extend(self.others.get(&value));
        }
        out
    }

    /// When what an operation writes is certainly gone.
    #[must_use]
    pub fn overwritten_at(&self, op: usize) -> EventIndex {
        let value = self.puts[op].map_or(NO_VALUE, |put| self.known(put).value);
        self.overwrites.of(value, self.end[op])
    }

    /// Whether no operation that begins after a moment names a value.
    #[must_use]
    pub fn is_forgotten(&self, value: u32, moment: EventIndex) -> bool {
        self.last_named
            .get(&value)
            .is_none_or(|last| *last <= moment)
    }

    /// What is known of an instance.
    #[must_use]
    pub fn known(&self, instance: ValueInstance) -> &InstanceInfo {
        &self.known[instance as usize]
    }
}

fn event_indices(ops: &[RegisterOp], edges: &[HistoryEvent]) -> (Vec<EventIndex>, Vec<EventIndex>) {
    let mut begin = vec![0; ops.len()];
    let mut end = vec![NEVER; ops.len()];
    for (at, edge) in edges.iter().enumerate() {
        let moment = at as EventIndex + 1;
        match *edge {
            HistoryEvent::Invoke(op) => begin[op] = moment,
            HistoryEvent::Return(op) => end[op] = moment,
        }
    }
    (begin, end)
}

/// When a value that was there at a moment is certainly gone.
#[derive(Debug)]
struct OverwriteTimes {
    /// By moment: of the operations that begin after it and certainly write, the first end with the
    /// value, and the first end of those that write another one.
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
        for moment in (0..=edges).rev() {
            let (mut first, mut value, mut second) = after[moment + 1];
            if let Some(op) = by_begin[moment + 1] {
                let put = ops[op].action.put.unwrap_or(NO_VALUE);
                if put == value {
                    first = first.min(end[op]);
                } else if end[op] < first {
                    (first, value, second) = (end[op], put, first);
                } else {
                    second = second.min(end[op]);
                }
            }
            after[moment] = (first, value, second);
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
