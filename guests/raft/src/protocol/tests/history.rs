//! A small linearizability checker for the history of one register.

use std::collections::BTreeSet;

/// An operation on a register. No value is written twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterOp {
    Read(Option<u64>),
    Write(u64),
    Cas(u64, u64),
}

/// An operation with its start time and, if it completed, its end time.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub began: u64,
    pub ended: Option<u64>,
    pub act: RegisterOp,
}

/// Whether the operations can be ordered so that each takes effect between its start and its end.
/// An operation without an end may take effect at any later time, or never.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    assert!(
        operations.len() <= 128,
        "the checker supports at most 128 operations"
    );
    let must = (0..operations.len())
        .filter(|&i| operations[i].ended.is_some())
        .fold(0u128, |all, i| all | 1 << i);
    let mut seen = BTreeSet::from([(0u128, None)]);
    let mut open = vec![(0u128, None)];
    while let Some((done, value)) = open.pop() {
        if done & must == must {
            return true;
        }
        // The next operation must have started before the earliest end among the remaining
        // operations.
        let waiting = |i: &usize| done & (1 << i) == 0;
        let limit = (0..operations.len())
            .filter(waiting)
            .filter_map(|i| operations[i].ended)
            .min();
        for i in (0..operations.len()).filter(waiting) {
            if limit.is_some_and(|limit| operations[i].began > limit) {
                continue;
            }
            let next = match operations[i].act {
                RegisterOp::Read(read) if read == value => value,
                RegisterOp::Write(written) => Some(written),
                RegisterOp::Cas(expected, written) if value == Some(expected) => Some(written),
                _ => continue,
            };
            let state = (done | 1 << i, next);
            if seen.insert(state) {
                open.push(state);
            }
        }
    }
    false
}

fn op(began: u64, ended: u64, act: RegisterOp) -> Operation {
    Operation {
        began,
        ended: (ended != 0).then_some(ended),
        act,
    }
}

#[test]
fn a_read_must_see_a_write_that_ended_before_it() {
    let write = op(1, 2, RegisterOp::Write(7));
    assert!(is_linearizable(&[
        write,
        op(3, 4, RegisterOp::Read(Some(7)))
    ]));
    assert!(!is_linearizable(&[write, op(3, 4, RegisterOp::Read(None))]));
    assert!(is_linearizable(&[write, op(1, 4, RegisterOp::Read(None))]));
}

#[test]
fn an_indeterminate_operation_takes_effect_at_any_time_or_never() {
    let lost = op(1, 0, RegisterOp::Write(7));
    assert!(is_linearizable(&[
        lost,
        op(3, 4, RegisterOp::Read(None)),
        op(5, 6, RegisterOp::Read(Some(7)))
    ]));
    assert!(is_linearizable(&[lost, op(3, 4, RegisterOp::Read(None))]));
    assert!(!is_linearizable(&[
        lost,
        op(3, 4, RegisterOp::Read(Some(7))),
        op(5, 6, RegisterOp::Read(None))
    ]));
}

#[test]
fn compare_and_set_needs_what_it_expects() {
    let write = op(1, 2, RegisterOp::Write(1));
    assert!(is_linearizable(&[
        write,
        op(3, 4, RegisterOp::Cas(1, 2)),
        op(5, 6, RegisterOp::Read(Some(2)))
    ]));
    assert!(!is_linearizable(&[write, op(3, 4, RegisterOp::Cas(3, 2))]));
}
