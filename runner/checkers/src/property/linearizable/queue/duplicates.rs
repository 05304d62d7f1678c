//! A bounded linearizability search for queue histories with repeated values.

use std::collections::BTreeSet;

use super::{QueueAction, QueueOp, QueueResult};

/// Maximum number of configurations that one search visits.
const MAX_VISITED: usize = 400_000;
/// Maximum total length of the queues in the live configurations, at four bytes per value.
const MAX_HELD: usize = 32 << 20;
/// Maximum number of configurations visited while shrinking a counterexample.
const MAX_VISITED_FOR_SHRINKING: usize = 1_000_000;

/// Checks a queue history by search, and shrinks the counterexample if it is not linearizable.
pub fn check(ops: &[QueueOp]) -> QueueResult {
    let at = match search(ops, &mut 0) {
        QueueSearchEnd::Order => return QueueResult::Order,
        QueueSearchEnd::GaveUp(why) => return QueueResult::GaveUp(why),
        QueueSearchEnd::NoOrder(at) => at,
    };
    let (part, minimal) = shrink(ops, ops[at].end);
    QueueResult::Violation {
        why: "no order of the queue operations produces the observed results".to_owned(),
        ops: part.iter().map(|op| op.op).collect(),
        minimal,
    }
}

/// Shrinks a history that is not linearizable up to the given time. Returns the remaining
/// operations and whether they are minimal.
///
/// Removing all operations on one value leaves a valid queue history, and so does removing an empty
/// dequeue. A dequeue with an unknown outcome may have had no effect.
fn shrink(ops: &[QueueOp], time: u64) -> (Vec<QueueOp>, bool) {
    // Values with no operation started by then cannot have contributed to the violation.
    let begun = ops.iter().filter(|op| op.begin < time);
    let mut units: Vec<(Option<u32>, usize)> = begun.filter_map(removal_unit).collect();
    units.sort_unstable();
    units.dedup();
    let is_begun =
        |op: &&QueueOp| removal_unit(op).is_none_or(|unit| units.binary_search(&unit).is_ok());
    let mut part: Vec<QueueOp> = ops.iter().filter(is_begun).copied().collect();
    let (mut visits, mut minimal) = (0, true);
    for left_out in units.iter().copied() {
        let fewer = part
            .iter()
            .filter(|op| removal_unit(op) != Some(left_out))
            .copied();
        let fewer: Vec<QueueOp> = fewer.collect();
        let mut more = 0;
        match search(&fewer, &mut more) {
            QueueSearchEnd::NoOrder(_) => part = fewer,
            QueueSearchEnd::Order => {}
            QueueSearchEnd::GaveUp(_) => minimal = false,
        }
        visits += more;
        if visits > MAX_VISITED_FOR_SHRINKING {
            return (part, false);
        }
    }
    (part, minimal)
}

/// The group that an operation is removed with while shrinking: all operations on its value, or
/// just itself for an empty dequeue.
fn removal_unit(op: &QueueOp) -> Option<(Option<u32>, usize)> {
    match op.action {
        QueueAction::Enqueue { value, .. } | QueueAction::Dequeue { got: Some(value) } => {
            Some((Some(value), 0))
        }
        QueueAction::Dequeue { got: None } => Some((None, op.op)),
        QueueAction::Unknown => None,
    }
}

/// A search configuration: the queue's contents, and a bitmask of the pending operations that have
/// taken effect.
type QueueConfig = (Vec<u32>, u128);

/// The result of one search.
enum QueueSearchEnd {
    Order,
    /// The history is not linearizable up to the completion of this operation.
    NoOrder(usize),
    GaveUp(&'static str),
}

/// Searches for a linearization one completion at a time, like [`super::super::register`] but
/// without its pruning.
fn search(ops: &[QueueOp], visits: &mut usize) -> QueueSearchEnd {
    let mut edges: Vec<(u64, usize, bool)> = Vec::new();
    for (at, op) in ops.iter().enumerate() {
        edges.push((op.begin, at, false));
        if op.end != u64::MAX {
            edges.push((op.end, at, true));
        }
    }
    edges.sort_unstable();
    let mut slots: Vec<Option<usize>> = Vec::new();
    let mut configs: BTreeSet<QueueConfig> = BTreeSet::from([(Vec::new(), 0)]);
    for (_, at, returns) in edges {
        if !returns {
            let free = slots.iter().position(Option::is_none);
            let slot = free.unwrap_or(slots.len());
            if slot == 128 {
                return QueueSearchEnd::GaveUp(
                    "more than 128 queue operations are pending at once",
                );
            }
            if slot == slots.len() {
                slots.push(None);
            }
            slots[slot] = Some(at);
            continue;
        }
        let Some(slot) = slots.iter().position(|held| *held == Some(at)) else {
            continue;
        };
        let Some(after) = extend(ops, &slots, slot, configs, visits) else {
            return QueueSearchEnd::GaveUp(
                "the linearizability search for a queue with repeated values reached its \
                 limit of 400,000 states",
            );
        };
        if after.is_empty() {
            return QueueSearchEnd::NoOrder(at);
        }
        slots[slot] = None;
        configs = after;
    }
    QueueSearchEnd::Order
}

/// All configurations reachable from `before` in which the operation in slot `target` has taken
/// effect. Returns `None` if a limit is exceeded.
fn extend(
    ops: &[QueueOp],
    slots: &[Option<usize>],
    target: usize,
    before: BTreeSet<QueueConfig>,
    visits: &mut usize,
) -> Option<BTreeSet<QueueConfig>> {
    let mut after = BTreeSet::new();
    let mut todo: Vec<QueueConfig> = before.iter().cloned().collect();
    let mut held: usize = before.iter().map(|(queue, _)| queue.len()).sum();
    let mut visited = before;
    while let Some((queue, done)) = todo.pop() {
        *visits += 1;
        if *visits > MAX_VISITED || held > MAX_HELD {
            return None;
        }
        if done & (1 << target) != 0 {
            after.insert((queue, done & !(1 << target)));
            continue;
        }
        for (slot, at) in slots.iter().enumerate() {
            let Some(at) = at.filter(|_| done & (1 << slot) == 0) else {
                continue;
            };
            let Some(queue) = apply(&ops[at].action, &queue) else {
                continue;
            };
            let next = (queue, done | (1 << slot));
            if visited.insert(next.clone()) {
                // A configuration is stored in at most three collections.
                held += 3 * next.0.len();
                todo.push(next);
            }
        }
    }
    Some(after)
}

/// The queue after an action, or `None` if the action is impossible in this state.
fn apply(what: &QueueAction, queue: &[u32]) -> Option<Vec<u32>> {
    match what {
        QueueAction::Enqueue { value, .. } => {
            let mut queue = queue.to_vec();
            queue.push(*value);
            Some(queue)
        }
        QueueAction::Dequeue { got: None } => queue.is_empty().then(Vec::new),
        QueueAction::Dequeue { got: Some(value) } => {
            (queue.first() == Some(value)).then(|| queue[1..].to_vec())
        }
        QueueAction::Unknown => (!queue.is_empty()).then(|| queue[1..].to_vec()),
    }
}
