//! Linearizability checking for FIFO queues.
//!
//! If no value is enqueued twice, no search is needed. The history is linearizable if and only if
//! it contains none of these violations (Henzinger, Sezgin and Vafeiadis, "Aspect-oriented
//! linearizability proofs", CONCUR 2013):
//! - a value is dequeued without having been enqueued;
//! - a value is dequeued twice;
//! - values are reordered: `a` was enqueued before `b`, but `b` was dequeued before `a`;
//! - a dequeue finds the queue empty, although the queue held some value throughout the operation.
//!
//! An enqueue with an unknown outcome counts if its value was dequeued, and is ignored otherwise. A
//! dequeue with an unknown outcome may have removed any value that no other dequeue returned.
//!
//! Histories with repeated values fall back to a bounded search.

mod duplicates;

use std::collections::{BTreeMap, BTreeSet};

use super::values::{ValueInterner, malformed};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;

/// A queue operation. Its times are positions in the sorted list of invocations and completions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueOp {
    /// The operation's effect.
    pub action: QueueAction,
    /// The position of the invocation.
    pub begin: u64,
    /// The position of the completion, or `u64::MAX` if it never completed.
    pub end: u64,
    /// The index of the operation in the history.
    pub op: usize,
}

/// The effect of a queue operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueAction {
    /// Enqueues a value.
    Enqueue {
        /// The interned value.
        value: u32,
        /// Whether the enqueue is known to have taken effect.
        sure: bool,
    },
    /// A completed dequeue.
    Dequeue {
        /// The interned value, or `None` if the queue was empty.
        got: Option<u32>,
    },
    /// A dequeue with an unknown outcome.
    Unknown,
}

/// Interprets a recorded operation as a queue action. Returns `None` for a failed operation.
///
/// # Errors
/// Fails if the operation is neither an enqueue nor a dequeue, or enqueues null.
pub fn interpret(
    operation: &ClientOperation,
    values: &mut ValueInterner,
) -> Result<Option<QueueAction>, String> {
    let known = match operation.outcome {
        OperationOutcome::Fail => return Ok(None),
        OperationOutcome::Ok => true,
        OperationOutcome::Unknown => false,
    };
    match operation.f.as_str() {
        "enqueue" | "push" if operation.argument.is_null() => {
            Err(malformed(operation, "a queue cannot hold null"))
        }
        "enqueue" | "push" => Ok(Some(QueueAction::Enqueue {
            value: values.intern(&operation.argument),
            sure: known,
        })),
        "dequeue" | "pop" if !known => Ok(Some(QueueAction::Unknown)),
        "dequeue" | "pop" => Ok(Some(QueueAction::Dequeue {
            got: match &operation.result {
                ExactJson::Null => None,
                value => Some(values.intern(value)),
            },
        })),
        _ => Err(malformed(
            operation,
            "the `queue` model supports only `enqueue` and `dequeue`",
        )),
    }
}

/// The result of checking a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueResult {
    /// The history is linearizable.
    Order,
    /// The history is not linearizable.
    Violation {
        /// A one-line explanation.
        why: String,
        /// The counterexample: all operations on certain values, plus any empty dequeues.
        ops: Vec<usize>,
        /// Whether no value can be removed from the counterexample.
        minimal: bool,
    },
    /// The check could not decide, for this reason.
    GaveUp(&'static str),
}

/// The enqueue and dequeue of one value, in a history without repeated values.
#[derive(Debug, Clone, Copy)]
struct QueueItem {
    value: u32,
    enqueue: QueueOp,
    /// The dequeue that removed the value, or may have.
    dequeue: Option<QueueOp>,
}

impl QueueItem {
    fn earliest_removal(&self) -> u64 {
        self.dequeue.map_or(u64::MAX, |op| op.begin)
    }
    fn latest_removal(&self) -> u64 {
        self.dequeue.map_or(u64::MAX, |op| op.end)
    }
}

/// Checks the history of one queue.
#[must_use]
pub fn check(ops: &[QueueOp], values: &ValueInterner) -> QueueResult {
    let mut enqueued = BTreeSet::new();
    let distinct = ops.iter().all(|op| match op.action {
        QueueAction::Enqueue { value, .. } => enqueued.insert(value),
        _ => true,
    });
    if distinct {
        distinct_values(ops, values)
    } else {
        duplicates::check(ops)
    }
}

fn distinct_values(ops: &[QueueOp], values: &ValueInterner) -> QueueResult {
    let mut items = match pair_operations(ops, values) {
        Ok(items) => items,
        Err(found) => return found,
    };
    let unknown: Vec<QueueOp> = ops
        .iter()
        .filter(|op| op.action == QueueAction::Unknown)
        .copied()
        .collect();
    let empties: Vec<QueueOp> = ops
        .iter()
        .filter(|op| op.action == QueueAction::Dequeue { got: None })
        .copied()
        .collect();
    assign_unknown(&mut items, &unknown, &empties);
    let found =
        find_reordering(&items, values).or_else(|| find_false_empty(&items, &empties, values));
    let Some(found) = found else {
        return QueueResult::Order;
    };
    let left = items.iter().any(|item| item.dequeue.is_none());
    let spare = unknown.len() > items.iter().filter(|item| is_unknown(item)).count();
    // The assignment above is the best one for avoiding reordering, but a different one might
    // explain the empty dequeues.
    if !unknown.is_empty() && !empties.is_empty() && (left || spare || items.iter().any(is_unknown))
    {
        for item in &mut items {
            if item.dequeue.is_none() || is_unknown(item) {
                let earliest = unknown.iter().min_by_key(|op| op.begin).copied();
                item.dequeue = earliest;
            }
        }
        let still =
            find_reordering(&items, values).or_else(|| find_false_empty(&items, &empties, values));
        if still.is_none() {
            return QueueResult::GaveUp(
                "too many dequeues have an unknown outcome to decide linearizability",
            );
        }
    }
    found
}

/// A violation with a minimal counterexample.
const fn violation(why: String, ops: Vec<usize>) -> QueueResult {
    QueueResult::Violation {
        why,
        ops,
        minimal: true,
    }
}

fn is_unknown(item: &QueueItem) -> bool {
    item.dequeue
        .is_some_and(|op| op.action == QueueAction::Unknown)
}

/// Pairs each value's enqueue with its dequeue.
fn pair_operations(ops: &[QueueOp], values: &ValueInterner) -> Result<Vec<QueueItem>, QueueResult> {
    let mut items: BTreeMap<u32, QueueItem> = BTreeMap::new();
    let mut unsure = BTreeSet::new();
    for op in ops {
        if let QueueAction::Enqueue { value, sure } = op.action {
            let mut enqueue = *op;
            if !sure {
                enqueue.end = u64::MAX;
                unsure.insert(value);
            }
            let item = QueueItem {
                value,
                enqueue,
                dequeue: None,
            };
            items.insert(value, item);
        }
    }
    for op in ops {
        let QueueAction::Dequeue { got: Some(value) } = op.action else {
            continue;
        };
        let text = values.text(value);
        let Some(item) = items.get_mut(&value) else {
            let why = format!("{text} was dequeued, but never enqueued");
            let ops = vec![op.op];
            return Err(violation(why, ops));
        };
        if let Some(first) = item.dequeue {
            let why = format!("{text} was dequeued twice");
            let ops = vec![item.enqueue.op, first.op, op.op];
            return Err(violation(why, ops));
        }
        if op.end < item.enqueue.begin {
            let why = format!("{text} was dequeued before it was enqueued");
            let ops = vec![op.op, item.enqueue.op];
            return Err(violation(why, ops));
        }
        item.dequeue = Some(*op);
    }
    // Ignore an enqueue with an unknown outcome if its value was never dequeued.
    items.retain(|value, item| item.dequeue.is_some() || !unsure.contains(value));
    Ok(items.into_values().collect())
}

/// Assigns dequeues with unknown outcomes to the values that must have been removed, earliest
/// deadline first. A value must be removed before any value enqueued after it, and before any later
/// dequeue finds the queue empty.
fn assign_unknown(items: &mut [QueueItem], unknown: &[QueueOp], empties: &[QueueOp]) {
    if unknown.is_empty() {
        return;
    }
    let overtaking = items
        .iter()
        .map(|item| (item.enqueue.begin, item.latest_removal()));
    let overtaking = EarliestEnd::new(overtaking.collect());
    let empties = EarliestEnd::new(empties.iter().map(|op| (op.begin, op.end)).collect());
    let mut urgent: Vec<(u64, usize)> = Vec::new();
    for (at, item) in items.iter().enumerate() {
        let end = item.enqueue.end;
        let deadline = overtaking.after(end).min(empties.after(end));
        if item.dequeue.is_none() && deadline != u64::MAX {
            urgent.push((deadline, at));
        }
    }
    urgent.sort_unstable();
    let mut takers = unknown.to_vec();
    takers.sort_unstable_by_key(|op| (op.begin, op.op));
    for ((_, at), mut taker) in urgent.into_iter().zip(takers) {
        taker.end = u64::MAX;
        items[at].dequeue = Some(taker);
    }
}

/// An index of intervals that finds the earliest end among those that start after a given time.
struct EarliestEnd(Vec<(u64, u64)>);

impl EarliestEnd {
    fn new(mut intervals: Vec<(u64, u64)>) -> Self {
        intervals.sort_unstable();
        for at in (0..intervals.len().saturating_sub(1)).rev() {
            intervals[at].1 = intervals[at].1.min(intervals[at + 1].1);
        }
        Self(intervals)
    }

    fn after(&self, time: u64) -> u64 {
        let at = self.0.partition_point(|(begin, _)| *begin <= time);
        self.0.get(at).map_or(u64::MAX, |(_, end)| *end)
    }
}

/// Finds two values that were dequeued out of order.
///
/// Sweeps over the enqueues by start time, tracking the values whose enqueue has already completed.
/// Only the one that stays in the queue longest needs to be compared with the current value.
fn find_reordering(items: &[QueueItem], values: &ValueInterner) -> Option<QueueResult> {
    let mut by_end: Vec<&QueueItem> = items.iter().collect();
    by_end.sort_by_cached_key(|item| item.enqueue.end);
    let mut by_begin: Vec<&QueueItem> = items.iter().collect();
    by_begin.sort_by_cached_key(|item| item.enqueue.begin);
    let mut before = by_end.into_iter().peekable();
    let mut longest: Option<&QueueItem> = None;
    for item in by_begin {
        while let Some(earlier) = before.next_if(|e| e.enqueue.end < item.enqueue.begin) {
            if longest.is_none_or(|l| earlier.earliest_removal() > l.earliest_removal()) {
                longest = Some(earlier);
            }
        }
        if let Some(first) = longest
            && let Some(taken) = item.dequeue
            && taken.end < first.earliest_removal()
        {
            let (a, b) = (values.text(first.value), values.text(item.value));
            let end = match first.dequeue {
                Some(_) => "first",
                None => "and the earlier value was never dequeued",
            };
            let why = format!("{a} was enqueued before {b}, but {b} was dequeued {end}");
            let mut ops = vec![first.enqueue.op, item.enqueue.op, taken.op];
            ops.extend(first.dequeue.map(|op| op.op));
            return Some(violation(why, ops));
        }
    }
    None
}

/// Finds a dequeue that returned empty although the queue was never empty during it.
fn find_false_empty(
    items: &[QueueItem],
    empties: &[QueueOp],
    values: &ValueInterner,
) -> Option<QueueResult> {
    // The intervals during which each value is certainly in the queue.
    let mut inside: Vec<(u64, u64, &QueueItem)> = items
        .iter()
        .map(|item| (item.enqueue.end, item.earliest_removal(), item))
        .filter(|(from, until, _)| from < until)
        .collect();
    inside.sort_unstable_by_key(|(from, until, item)| (*from, *until, item.value));
    // For each prefix of those intervals, the one that ends last.
    let mut longest: Vec<usize> = Vec::with_capacity(inside.len());
    for at in 0..inside.len() {
        let before = longest.last().copied().unwrap_or(at);
        longest.push(if inside[at].1 > inside[before].1 {
            at
        } else {
            before
        });
    }
    for empty in empties {
        // Greedily cover the dequeue with as few overlapping intervals as possible.
        let mut cover: Vec<&QueueItem> = Vec::new();
        let mut time = empty.begin;
        loop {
            let before = inside.partition_point(|(from, ..)| *from < time);
            let Some((_, until, item)) = before.checked_sub(1).map(|at| inside[longest[at]]) else {
                break;
            };
            if until <= time {
                break;
            }
            cover.push(item);
            time = until;
            if until > empty.end {
                let text = values.text(cover[0].value);
                let why = if cover.len() == 1 {
                    format!("a dequeue found the queue empty while it contained {text}")
                } else {
                    format!(
                        "a dequeue found the queue empty while it contained {text} or a later value"
                    )
                };
                let of = |item: &&QueueItem| [Some(item.enqueue.op), item.dequeue.map(|op| op.op)];
                let mut ops: Vec<usize> = cover.iter().flat_map(of).flatten().collect();
                ops.push(empty.op);
                return Some(violation(why, ops));
            }
        }
    }
    None
}
