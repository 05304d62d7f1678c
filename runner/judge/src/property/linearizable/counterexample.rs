//! The smallest part of a history that cannot be put in order.
//!
//! A part is some of the operations, each with the times that it had. That it has no order must mean
//! that the whole history has none, so that not just anything can be left out. What is left out is
//! either an operation that leaves the value as it is, or one whose value none of the part's operations
//! can have seen: because none asks for it, or because an operation of the part had certainly
//! overwritten it. Of an operation that only has to be there because of what it writes, it does not
//! count what it needs.
//!
//! A part is found by looking around the operation where the search ended, twice as far each time, until
//! the part has no order; then whatever can be left out is. Each part is judged by the search itself, so
//! that what is shown was shown to have no order.

use std::collections::{BTreeMap, BTreeSet};

use super::register::passes::search_once;
use super::register::{
    ABSENT, HistoryEvent, LinearizationLimits, RegisterAction, RegisterGuard, RegisterOp,
    RegisterResult, search,
};

/// How many steps finding it may take.
const STEPS: u64 = 10_000_000;
/// How far one look at a part may go.
const LIMITS: LinearizationLimits = LinearizationLimits {
    steps: 400_000,
    configs: 2_000,
    thrifty: false,
    ahead: true,
};
/// How many operations a part may have that is still of use to someone who looks at it.
const MAX_OPERATIONS: usize = 64;
/// How far the first look goes, in edges.
const INITIAL_RADIUS: usize = 16;

/// A part of a history that has no order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counterexample {
    /// Its operations, in the order of their beginnings.
    pub ops: Vec<usize>,
    /// The one whose return nothing explains.
    pub unexplained: usize,
    /// What the value can have been before that, as far as those operations go; nothing stands for
    /// what none of them needs.
    pub values: BTreeSet<Option<u32>>,
    /// Whether it has no order whatever the value was before; else the value was [`ABSENT`] before.
    pub any_start: bool,
    /// Whether leaving out any one of them was tried and made an order possible.
    pub minimal: bool,
    /// What each counts for, and up to which edge.
    roles: SubHistory,
    cut: usize,
}

/// What an operation of a part counts for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperationRole {
    /// All that it needs and does.
    Full,
    /// What it writes.
    Writes,
}

/// The operations of a part.
type SubHistory = BTreeMap<usize, OperationRole>;

/// Finds a part that has no order, given the operation at whose return the search ended. Nothing if
/// none was found in the steps that there are.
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
    ops.sort_by_key(|op| shrinker.begin[*op]);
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

/// A part without one of its operations, and with what the others can have seen instead; nothing if they can
/// have seen what that operation wrote.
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

/// The part of all that certain operations have seen, as far as it is known up to an edge.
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

/// Operations that write, by when they begin.
#[derive(Debug, Default)]
struct WriterIndex {
    /// Those that return, with the last return up to there.
    completed: Vec<(usize, usize)>,
    /// Those that do not.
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

    /// Hands out those that begin before a moment and do not return before another one. Says how many
    /// it looked at.
    fn between(
        &self,
        gone: usize,
        end: usize,
        of: &HistoryShrinker<'_>,
        mut each: impl FnMut(usize),
    ) -> usize {
        let begun = |op: usize| of.begin[op] < end;
        let perhaps = self.pending.partition_point(|op| begun(*op));
        self.pending[..perhaps].iter().for_each(|op| each(*op));
        let sure = self.completed.partition_point(|(op, _)| begun(*op));
        let alive = self.completed[..sure].iter().rev();
        let mut examined = perhaps;
        for (op, _) in alive.take_while(|(_, last)| *last >= gone) {
            examined += 1;
            if of.end[*op] >= gone {
                each(*op);
            }
        }
        examined
    }
}

/// The operations of a part that write and return, by when they return.
struct OverwriteIndex {
    /// End, beginning and value of each; then the latest beginning up to there with its value, and the
    /// latest one of those with another value.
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

    /// When the last of those began that ended before a moment and wrote what an operation that begins
    /// then did not see: what ended before was overwritten. Says how many it looked at, too.
    fn last(&self, guard: RegisterGuard, moment: usize) -> (usize, usize) {
        let ended = self.by_end.partition_point(|(end, ..)| *end < moment);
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
    /// By value: the operations that write it.
    writers: BTreeMap<u32, WriterIndex>,
    all_writers: WriterIndex,
    edges: usize,
    /// What happened after this edge is not looked at.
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

    /// The operations around one, as few as have no order.
    fn initial_candidate(&mut self, near: usize) -> Option<SubHistory> {
        if let Some(chosen) = self.stale_read_candidate(near) {
            return Some(chosen);
        }
        // Mostly it does not take what needs another value than a certain one, which many operations can
        // have seen.
        let plain = |action: RegisterAction| !matches!(action.guard, RegisterGuard::IsNot(_));
        self.grow_candidate(near, STEPS / 3, plain)
            .or_else(|| self.grow_candidate(near, STEPS * 2 / 3, |_| true))
    }

    /// An operation and the last one that had certainly overwritten what it saw before it began, if that
    /// is all.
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

    /// The operations around one, twice as far each time; those count for all that they need for which
    /// that is said.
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
            // What has no end by then counts only if its value can have been seen.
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
            // It may count what those need whose values were seen.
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

    /// A part with the operations whose values its operations can have seen, whose values those can have
    /// seen, and so on.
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

    /// Leaves out what can be left out. True if nothing more can be.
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
        latest.sort_by_key(|op| self.begin[*op]);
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

    /// How many operations a part has, and how many that count for all that they do.
    fn size(&self, part: &SubHistory) -> (usize, usize) {
        let full = |(op, role): (&usize, &OperationRole)| {
            *role == OperationRole::Full && self.ops[*op].action.guard != RegisterGuard::Any
        };
        (part.len(), part.iter().filter(|entry| full(*entry)).count())
    }

    fn is_smaller(&self, part: &SubHistory, than: &SubHistory) -> bool {
        self.size(part) < self.size(than)
    }

    /// Adds the operations whose values those of the part can have seen.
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

    /// Whether a part has no order; with a value if that was there before all of it.
    fn has_no_order(&mut self, chosen: &SubHistory, start: Option<u32>) -> bool {
        let (ops, edges) = self.history(chosen, start);
        let (found, steps) = search(&ops, &edges, LIMITS);
        self.steps += steps + 4 * edges.len() as u64;
        matches!(found, RegisterResult::Violation { .. })
    }

    /// The first operation of a part that nothing explains, and what the value can have been before.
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
            // What is left is the operation that returned last.
            _ => {
                let ended = chosen.keys().filter(|op| self.end[**op] <= self.cut);
                let last = ended.max_by_key(|op| self.end[**op])?;
                Some((*last, BTreeSet::new()))
            }
        }
    }

    /// The history of a part alone. Its operations have the order of the part, behind that which writes
    /// what was there before.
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
            // An operation of unknown outcome that needs another value than a certain one needs none.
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

    /// Whether a part has no order whatever the value was before.
    fn has_no_order_from_any_value(&mut self, chosen: &SubHistory) -> bool {
        let mut starts = BTreeSet::from([ABSENT]);
        for op in chosen.keys() {
            if let RegisterGuard::Is(value) | RegisterGuard::IsNot(value) =
                self.ops[*op].action.guard
            {
                starts.insert(value);
            }
        }
        // And one that no operation names.
        let other =
            (1..).find(|value| !starts.contains(value) && !self.writers.contains_key(value));
        starts.extend(other);
        starts
            .into_iter()
            .all(|start| self.has_no_order(chosen, Some(start)))
    }
}
