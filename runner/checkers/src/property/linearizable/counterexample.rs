//! Shrinks a non-linearizable register history to a small counterexample.
//!
//! A counterexample is a subset of the operations with their original times. It must imply that the
//! whole history is not linearizable, which restricts what can be removed: reads, and writes that
//! no remaining operation can have observed, either because none requires their value or because a
//! remaining write had certainly overwritten it. An operation that is kept only for the value it
//! writes loses its guard.
//!
//! The shrinker starts with a window around the operation at which the search failed, and doubles
//! it until the window is not linearizable. It then removes as many operations as possible. The
//! search checks every candidate, so the reported counterexample is proven.

use std::collections::{BTreeMap, BTreeSet};

use super::register::passes::search_once;
use super::register::{
    ABSENT, HistoryEvent, LinearizationLimits, RegisterAction, RegisterGuard, RegisterOp,
    RegisterResult, search,
};

/// The total step budget for shrinking.
const STEPS: u64 = 10_000_000;
/// Search limits for one candidate.
const LIMITS: LinearizationLimits = LinearizationLimits {
    steps: 400_000,
    configs: 2_000,
    thrifty: false,
    ahead: true,
};
/// Maximum size of a counterexample. A larger one would not help a reader.
const MAX_OPERATIONS: usize = 64;
/// The radius of the first window, in events.
const INITIAL_RADIUS: usize = 16;

/// A subhistory that is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// The operation indices, in invocation order.
    pub ops: Vec<usize>,
    /// The operation at whose completion no configuration remains.
    pub unexplained: usize,
    /// The values that were possible before that completion. `None` stands for values that no
    /// operation in the counterexample requires.
    pub values: BTreeSet<Option<u32>>,
    /// Whether the counterexample holds for any initial value, not only for [`ABSENT`].
    pub any_start: bool,
    /// Whether removing each single operation was tried, and each removal made the rest
    /// linearizable.
    pub minimal: bool,
    /// The role of each operation. Events after `cut` are ignored.
    roles: SubHistory,
    cut: usize,
}

/// How much of an operation a candidate includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperationRole {
    /// The guard and the write.
    Full,
    /// Only the write.
    Writes,
}

/// A candidate counterexample: operation indices with their roles.
type SubHistory = BTreeMap<usize, OperationRole>;

/// Finds a counterexample around `near`, the operation at which the search failed. Returns `None`
/// if the step budget runs out or the result is too large.
#[must_use]
pub fn find(ops: &[RegisterOp], edges: &[HistoryEvent], near: usize) -> Option<Counterexample> {
    let mut shrinker = HistoryShrinker::new(ops, edges);
    let mut chosen = shrinker.initial_candidate(near)?;
    let minimal = shrinker.reduce(&mut chosen);
    let any_start = shrinker.has_no_order_from_any_value(&chosen);
    let (unexplained, values) = shrinker.first_violation(&chosen)?;
    let mut ops: Vec<usize> = chosen.keys().copied().collect();
    if ops.len() > MAX_OPERATIONS {
        return None;
    }
    ops.sort_by_cached_key(|op| shrinker.begin[*op]);
    Some(Counterexample {
        ops,
        unexplained,
        values,
        any_start,
        minimal,
        roles: chosen,
        cut: shrinker.cut,
    })
}

/// Removes `op` from a counterexample and adds any writes that the rest could then have observed.
/// Returns `None` if that does not make it smaller.
#[cfg(test)]
pub fn without(
    ops: &[RegisterOp],
    edges: &[HistoryEvent],
    part: &Counterexample,
    op: usize,
) -> Option<(Vec<RegisterOp>, Vec<HistoryEvent>)> {
    let mut shrinker = HistoryShrinker::new(ops, edges);
    shrinker.cut = part.cut;
    let mut fewer = part.roles.clone();
    fewer.remove(&op);
    let fewer = shrinker.closure(fewer);
    shrinker
        .is_smaller(&fewer, &part.roles)
        .then(|| shrinker.history(&fewer, None))
}

/// The subhistory of the operations `of` plus all writes that they could have observed, up to event
/// `cut`.
#[cfg(test)]
pub fn part_of(
    ops: &[RegisterOp],
    edges: &[HistoryEvent],
    of: &[usize],
    cut: usize,
) -> (Vec<RegisterOp>, Vec<HistoryEvent>) {
    let mut shrinker = HistoryShrinker::new(ops, edges);
    shrinker.cut = cut;
    let ended = of.iter().filter(|op| shrinker.end[**op] <= cut);
    let chosen: SubHistory = ended.map(|op| (*op, OperationRole::Full)).collect();
    let chosen = shrinker.closure(chosen);
    shrinker.history(&chosen, None)
}

/// Write operations, sorted by invocation.
#[derive(Debug, Default)]
struct WriterIndex {
    /// Completed writes, each with the latest completion among it and its predecessors.
    completed: Vec<(usize, usize)>,
    /// Writes that never complete.
    pending: Vec<usize>,
}

impl WriterIndex {
    fn push(&mut self, op: usize, end: usize) {
        if end == usize::MAX {
            self.pending.push(op);
        } else {
            let last = self.completed.last().map_or(0, |(_, last)| *last);
            self.completed.push((op, last.max(end)));
        }
    }

    /// Calls `each` for the writes that are invoked before `end` and do not complete before `gone`.
    /// Returns the number of writes examined.
    fn between(
        &self,
        gone: usize,
        end: usize,
        of: &HistoryShrinker<'_>,
        mut each: impl FnMut(usize),
    ) -> usize {
        let begun = |op: usize| of.begin[op] < end;
        let pending = self.pending.partition_point(|op| begun(*op));
        self.pending[..pending].iter().for_each(|op| each(*op));
        let sure = self.completed.partition_point(|(op, _)| begun(*op));
        let alive = self.completed[..sure].iter().rev();
        let mut examined = pending;
        for (op, _) in alive.take_while(|(_, last)| *last >= gone) {
            examined += 1;
            if of.end[*op] >= gone {
                each(*op);
            }
        }
        examined
    }
}

/// The completed writes of a candidate, sorted by completion.
struct OverwriteIndex {
    /// (completion, invocation, value) of each write. For each prefix, `latest` holds the latest
    /// invocation, its value, and the latest invocation with a different value.
    by_end: Vec<(usize, usize, u32)>,
    latest: Vec<(usize, u32, usize)>,
}

impl OverwriteIndex {
    fn new(of: &HistoryShrinker<'_>, chosen: &SubHistory) -> Self {
        let writes = chosen.keys().filter(|op| of.end[**op] != usize::MAX);
        let mut by_end: Vec<(usize, usize, u32)> = writes
            .filter_map(|op| Some((of.end[*op], of.begin[*op], of.ops[*op].action.put?)))
            .collect();
        by_end.sort_unstable();
        let mut latest = Vec::with_capacity(by_end.len());
        let (mut first, mut value, mut second) = (0, u32::MAX, 0);
        for (_, begin, put) in &by_end {
            if *put == value {
                first = first.max(*begin);
            } else if *begin > first {
                (first, value, second) = (*begin, *put, first);
            } else {
                second = second.max(*begin);
            }
            latest.push((first, value, second));
        }
        Self { by_end, latest }
    }

    /// The latest invocation among the writes that complete before the given time and whose value
    /// fails `guard`. Anything that completed before it was overwritten. Also returns the number of
    /// writes examined.
    fn last(&self, guard: RegisterGuard, time: usize) -> (usize, usize) {
        let ended = self.by_end.partition_point(|(end, ..)| *end < time);
        match guard {
            RegisterGuard::Any => (0, 0),
            RegisterGuard::Is(seen) => {
                let latest = ended.checked_sub(1).map(|at| self.latest[at]);
                let gone = latest.map_or(
                    0,
                    |(first, value, second)| {
                        if value == seen { second } else { first }
                    },
                );
                (gone, 1)
            }
            RegisterGuard::IsNot(unseen) => {
                let wrote = self.by_end[..ended]
                    .iter()
                    .filter(|(.., put)| *put == unseen);
                (wrote.map(|(_, begin, _)| *begin).max().unwrap_or(0), ended)
            }
        }
    }
}

struct HistoryShrinker<'a> {
    ops: &'a [RegisterOp],
    begin: Vec<usize>,
    end: Vec<usize>,
    /// The writers of each value.
    writers: BTreeMap<u32, WriterIndex>,
    all_writers: WriterIndex,
    edges: usize,
    /// Events after this index are ignored.
    cut: usize,
    steps: u64,
}

impl<'a> HistoryShrinker<'a> {
    fn new(ops: &'a [RegisterOp], edges: &[HistoryEvent]) -> Self {
        let mut begin = vec![usize::MAX; ops.len()];
        let mut end = vec![usize::MAX; ops.len()];
        for (at, edge) in edges.iter().enumerate() {
            match *edge {
                HistoryEvent::Return(op) => end[op] = at,
                HistoryEvent::Invoke(op) => begin[op] = at,
            }
        }
        let mut writers: BTreeMap<u32, WriterIndex> = BTreeMap::new();
        let mut all_writers = WriterIndex::default();
        for edge in edges {
            if let HistoryEvent::Invoke(op) = *edge
                && let Some(value) = ops[op].action.put
            {
                writers.entry(value).or_default().push(op, end[op]);
                all_writers.push(op, end[op]);
            }
        }
        Self {
            ops,
            begin,
            end,
            writers,
            all_writers,
            edges: edges.len(),
            cut: edges.len(),
            steps: 0,
        }
    }

    /// Finds a first non-linearizable candidate around `near`.
    fn initial_candidate(&mut self, near: usize) -> Option<SubHistory> {
        if let Some(chosen) = self.stale_read_candidate(near) {
            return Some(chosen);
        }
        // Try without `IsNot` guards first. They are rarely needed, and they pull in many writes.
        let plain = |action: RegisterAction| !matches!(action.guard, RegisterGuard::IsNot(_));
        self.grow_candidate(near, STEPS / 3, plain)
            .or_else(|| self.grow_candidate(near, STEPS * 2 / 3, |_| true))
    }

    /// Tries the common case of a stale read: `near` and the last write that had overwritten its
    /// value before it started.
    fn stale_read_candidate(&mut self, near: usize) -> Option<SubHistory> {
        let RegisterGuard::Is(seen) = self.ops[near].action.guard else {
            return None;
        };
        let overwrites =
            |op: &usize| self.end[*op] < self.begin[near] && self.ops[*op].action.put != Some(seen);
        let writers = self.all_writers.completed.iter().map(|(op, _)| *op);
        let last = writers
            .filter(overwrites)
            .max_by_key(|op| self.begin[*op])?;
        self.steps += self.all_writers.completed.len() as u64 / 8;
        let chosen = self.closure(SubHistory::from([
            (near, OperationRole::Full),
            (last, OperationRole::Writes),
        ]));
        (chosen.len() <= MAX_OPERATIONS && self.has_no_order(&chosen, None)).then_some(chosen)
    }

    /// Doubles a window around `near` until it is not linearizable. Only operations accepted by
    /// `is_full` keep their guard.
    fn grow_candidate(
        &mut self,
        near: usize,
        steps: u64,
        is_full: impl Fn(RegisterAction) -> bool + Copy,
    ) -> Option<SubHistory> {
        let mut radius = INITIAL_RADIUS;
        loop {
            let from = self.end[near].saturating_sub(radius);
            self.cut = self.end[near].saturating_add(radius).min(self.edges);
            // An operation that has not completed by then is included only if its write could have
            // been observed.
            let ended = (0..self.ops.len()).filter(|op| (from..=self.cut).contains(&self.end[*op]));
            let chosen = ended.filter_map(|op| {
                let action = self.ops[op].action;
                match is_full(action) {
                    true => Some((op, OperationRole::Full)),
                    false => action.put.map(|_| (op, OperationRole::Writes)),
                }
            });
            let chosen = self.closure(chosen.collect());
            if self.has_no_order(&chosen, None) {
                return Some(chosen);
            }
            // Retry with the guards of the added writes.
            let chosen = self.transitive_closure(chosen, is_full);
            if self.has_no_order(&chosen, None) {
                return Some(chosen);
            }
            if (from == 0 && self.cut == self.edges) || self.steps > steps {
                return None;
            }
            radius *= 2;
        }
    }

    /// Repeatedly adds observable writes, with their guards, until the candidate stops growing.
    fn transitive_closure(
        &mut self,
        mut chosen: SubHistory,
        is_full: impl Fn(RegisterAction) -> bool,
    ) -> SubHistory {
        loop {
            for (op, role) in &mut chosen {
                if is_full(self.ops[*op].action) {
                    *role = OperationRole::Full;
                }
            }
            let before = chosen.len();
            chosen = self.closure(chosen);
            if chosen.len() == before || self.steps > STEPS {
                return chosen;
            }
        }
    }

    /// Removes ever smaller chunks of operations. Returns true if the result is minimal, and false
    /// if the step budget ran out.
    fn reduce(&mut self, chosen: &mut SubHistory) -> bool {
        let mut size = chosen.len().div_ceil(2);
        loop {
            let before = self.size(chosen);
            self.remove_chunks(chosen, size);
            if self.steps > STEPS {
                return false;
            }
            if size == 1 && self.size(chosen) == before {
                return true;
            }
            size = (size / 2).max(1).min(chosen.len().div_ceil(2));
        }
    }

    fn remove_chunks(&mut self, chosen: &mut SubHistory, size: usize) {
        let mut latest: Vec<usize> = chosen.keys().copied().collect();
        latest.sort_by_cached_key(|op| self.begin[*op]);
        for piece in latest.chunks(size) {
            if self.steps > STEPS {
                return;
            }
            let mut fewer = chosen.clone();
            fewer.retain(|op, _| !piece.contains(op));
            let fewer = self.closure(fewer);
            if self.is_smaller(&fewer, chosen) && self.has_no_order(&fewer, None) {
                *chosen = fewer;
            }
        }
    }

    /// The size of a candidate: its operations, then those that keep a guard.
    fn size(&self, part: &SubHistory) -> (usize, usize) {
        let full = |(op, role): (&usize, &OperationRole)| {
            *role == OperationRole::Full && self.ops[*op].action.guard != RegisterGuard::Any
        };
        (part.len(), part.iter().filter(|entry| full(*entry)).count())
    }

    fn is_smaller(&self, part: &SubHistory, than: &SubHistory) -> bool {
        self.size(part) < self.size(than)
    }

    /// Adds every write that an operation of the candidate could have observed.
    fn closure(&mut self, mut chosen: SubHistory) -> SubHistory {
        let overwriters = OverwriteIndex::new(self, &chosen);
        let asking: Vec<usize> = chosen
            .iter()
            .filter(|(_, role)| **role == OperationRole::Full)
            .map(|(op, _)| *op)
            .collect();
        let mut work = chosen.len();
        for op in asking {
            let (begin, end) = (self.begin[op], self.end[op]);
            let guard = self.ops[op].action.guard;
            let (gone, examined) = overwriters.last(guard, begin);
            let writers = match guard {
                RegisterGuard::Any => continue,
                RegisterGuard::Is(value) => self.writers.get(&value),
                RegisterGuard::IsNot(_) => Some(&self.all_writers),
            };
            let Some(writers) = writers else { continue };
            let before = chosen.len();
            let scanned = writers.between(gone, end, self, |source| {
                let put = self.ops[source].action.put;
                if source != op && put.is_some_and(|put| guard != RegisterGuard::IsNot(put)) {
                    chosen.entry(source).or_insert(OperationRole::Writes);
                }
            });
            work += examined + scanned + (chosen.len() - before);
        }
        self.steps += work as u64 / 8;
        chosen
    }

    /// Whether the candidate is proven non-linearizable, optionally from the initial value `start`.
    fn has_no_order(&mut self, chosen: &SubHistory, start: Option<u32>) -> bool {
        let (ops, edges) = self.history(chosen, start);
        let (found, steps) = search(&ops, &edges, LIMITS);
        self.steps += steps + 4 * edges.len() as u64;
        matches!(found, RegisterResult::Violation { .. })
    }

    /// The first operation at which the candidate fails, and the values that were possible before
    /// it.
    fn first_violation(&self, chosen: &SubHistory) -> Option<(usize, BTreeSet<Option<u32>>)> {
        let (ops, edges) = self.history(chosen, None);
        let limits = LinearizationLimits {
            ahead: false,
            ..LIMITS
        };
        match search_once(&ops, &edges, limits).0 {
            RegisterResult::Violation { op, values } => {
                let op = chosen.keys().nth(op).copied()?;
                Some((op, values))
            }
            // Fall back to the operation that completed last.
            _ => {
                let ended = chosen.keys().filter(|op| self.end[**op] <= self.cut);
                let last = ended.max_by_key(|op| self.end[**op])?;
                Some((*last, BTreeSet::new()))
            }
        }
    }

    /// Builds the candidate as a standalone history. If `start` is given, a write of that value
    /// comes first.
    fn history(
        &self,
        chosen: &SubHistory,
        start: Option<u32>,
    ) -> (Vec<RegisterOp>, Vec<HistoryEvent>) {
        let mut ops = Vec::new();
        let mut edges: Vec<(usize, HistoryEvent)> = Vec::new();
        if let Some(start) = start {
            let action = RegisterAction {
                guard: RegisterGuard::Any,
                put: Some(start),
            };
            ops.push(RegisterOp {
                action,
                optional: false,
            });
        }
        for (op, role) in chosen {
            let mut part = self.ops[*op];
            part.optional = self.end[*op] > self.cut;
            // Optional operations cannot have an `IsNot` guard, so drop it.
            if *role == OperationRole::Writes
                || (part.optional && matches!(part.action.guard, RegisterGuard::IsNot(_)))
            {
                part.action.guard = RegisterGuard::Any;
            }
            if !part.optional || part.action.put.is_some() {
                edges.push((self.begin[*op], HistoryEvent::Invoke(ops.len())));
            }
            if !part.optional {
                edges.push((self.end[*op], HistoryEvent::Return(ops.len())));
            }
            ops.push(part);
        }
        edges.sort_unstable_by_key(|(at, _)| *at);
        let first = start.map(|_| [HistoryEvent::Invoke(0), HistoryEvent::Return(0)]);
        let edges: Vec<HistoryEvent> = first
            .into_iter()
            .flatten()
            .chain(edges.into_iter().map(|(_, edge)| edge))
            .collect();
        (ops, edges)
    }

    /// Whether the candidate is non-linearizable for every initial value.
    fn has_no_order_from_any_value(&mut self, chosen: &SubHistory) -> bool {
        let mut starts = BTreeSet::from([ABSENT]);
        for op in chosen.keys() {
            if let RegisterGuard::Is(value) | RegisterGuard::IsNot(value) =
                self.ops[*op].action.guard
            {
                starts.insert(value);
            }
        }
        // Also try one value that no operation mentions.
        let other =
            (1..).find(|value| !starts.contains(value) && !self.writers.contains_key(value));
        starts.extend(other);
        starts
            .into_iter()
            .all(|start| self.has_no_order(chosen, Some(start)))
    }
}
