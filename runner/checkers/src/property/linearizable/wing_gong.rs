//! The Wing and Gong linearizability algorithm with Lowe's memoization, as published by Porcupine.
//!
//! It serves as the test oracle and the benchmark baseline for [`super::register`], and as the
//! fallback search for whole sets. It tries each operation that was invoked before the earliest
//! remaining completion, backtracks when none applies, and never revisits a pair of applied set and
//! state. An operation without a completion need not take effect.

use std::collections::BTreeSet;

use super::register::{ABSENT, HistoryEvent, RegisterAction, RegisterGuard, RegisterOp};

/// Whether a register history is linearizable, or `None` if that takes more than `steps` steps.
#[must_use]
pub fn has_order(ops: &[RegisterOp], edges: &[HistoryEvent], steps: u64) -> Option<bool> {
    let optional: Vec<bool> = ops.iter().map(|op| op.optional).collect();
    search(&optional, edges, steps, ABSENT, |op, value| {
        apply(&ops[op].action, *value)
    })
}

/// Like [`has_order`], for any sequential model. `apply` returns the state after an operation, or
/// `None` if the operation is impossible in that state.
pub fn search<S: Ord + Clone>(
    optional: &[bool],
    edges: &[HistoryEvent],
    steps: u64,
    start: S,
    apply: impl Fn(usize, &S) -> Option<S>,
) -> Option<bool> {
    let mut search = PendingEventList::new(optional.len(), edges);
    let mut tried: BTreeSet<(Vec<u64>, S)> = BTreeSet::new();
    let mut done = vec![0_u64; optional.len().div_ceil(64)];
    let mut left = optional.iter().filter(|optional| !**optional).count();
    let mut value = start;
    let mut path: Vec<(usize, S)> = Vec::new();
    let mut at = search.next[0];
    let mut taken = 0;
    loop {
        if left == 0 {
            return Some(true);
        }
        taken += 1;
        if taken > steps {
            return None;
        }
        // Backtrack at the end of the list, or at the completion of an operation that has not taken
        // effect.
        let call = search.edges.get(at.wrapping_sub(1)).copied();
        if let Some(HistoryEvent::Invoke(op)) = call {
            if let Some(after) = apply(op, &value) {
                done[op / 64] |= 1 << (op % 64);
                if tried.insert((done.clone(), after.clone())) {
                    path.push((op, std::mem::replace(&mut value, after)));
                    left -= usize::from(!optional[op]);
                    search.lift(op);
                    at = search.next[0];
                    continue;
                }
                done[op / 64] &= !(1 << (op % 64));
            }
            at = search.next[at];
            continue;
        }
        let Some((op, before)) = path.pop() else {
            return Some(false);
        };
        value = before;
        done[op / 64] &= !(1 << (op % 64));
        left += usize::from(!optional[op]);
        search.unlift(op);
        at = search.next[search.call[op]];
    }
}

fn apply(action: &RegisterAction, value: u32) -> Option<u32> {
    let holds = match action.guard {
        RegisterGuard::Any => true,
        RegisterGuard::Is(wanted) => wanted == value,
        RegisterGuard::IsNot(unwanted) => unwanted != value,
    };
    holds.then(|| action.put.unwrap_or(value))
}

/// A doubly linked list of the events whose operations have not taken effect. Index 0 is the head.
struct PendingEventList<'a> {
    edges: &'a [HistoryEvent],
    next: Vec<usize>,
    prev: Vec<usize>,
    /// The list positions of each operation's invocation and completion; 0 if it has no completion.
    call: Vec<usize>,
    ret: Vec<usize>,
}

impl<'a> PendingEventList<'a> {
    fn new(ops: usize, edges: &'a [HistoryEvent]) -> Self {
        let mut list = Self {
            edges,
            next: (1..=edges.len() + 1).collect(),
            prev: (0..=edges.len() + 1)
                .map(|at| at.saturating_sub(1))
                .collect(),
            call: vec![0; ops],
            ret: vec![0; ops],
        };
        list.next.push(0);
        for (at, edge) in edges.iter().enumerate() {
            match *edge {
                HistoryEvent::Invoke(op) => list.call[op] = at + 1,
                HistoryEvent::Return(op) => list.ret[op] = at + 1,
            }
        }
        list
    }

    fn lift(&mut self, op: usize) {
        for at in [self.call[op], self.ret[op]] {
            if at > 0 {
                self.next[self.prev[at]] = self.next[at];
                self.prev[self.next[at]] = self.prev[at];
            }
        }
    }

    fn unlift(&mut self, op: usize) {
        for at in [self.ret[op], self.call[op]] {
            if at > 0 {
                self.next[self.prev[at]] = at;
                self.prev[self.next[at]] = at;
            }
        }
    }
}
