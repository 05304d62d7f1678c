//! The kinds of violations of linearizability, so that suppressing one does not hide the others.
//!
//! The search stops at an object's first violation. Further kinds are found by a scan, and by searches that
//! leave out the operations which have shown a kind already.

use std::collections::BTreeMap;

use chaosrun_language::plan::property::HistoryModel;

use super::queue::{self, QueueAction};
use super::register::{ABSENT, RegisterGuard};
use super::values::{self, OperationEffect, ValueInterner};
use super::{ObjectVerdict, check_object};
use crate::property::history::ClientOperation;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OrderAnomaly {
    /// An operation saw a value that no write had put there.
    UnwrittenValue,
    /// The last read of a whole run lacks a write, or a queue has lost an element.
    LostWrite,
    /// A read saw no value at all, although several writes had completed.
    MissingValue,
    /// A read saw a state that was not current.
    StaleRead,
    /// A queue has delivered an element twice.
    Duplicate,
    /// The updates alone have no valid order.
    ConflictingUpdates,
}

impl OrderAnomaly {
    /// The symptom, which findings stores keep.
    pub const fn name(self) -> &'static str {
        match self {
            Self::UnwrittenValue => "unwritten value",
            Self::LostWrite => "lost write",
            Self::MissingValue => "missing value",
            Self::StaleRead => "stale read",
            Self::Duplicate => "duplicate",
            Self::ConflictingUpdates => "conflicting updates",
        }
    }
}

/// The history of one object that is not linearizable.
pub(super) struct BrokenObject<'a> {
    pub model: HistoryModel,
    pub operations: &'a [ClientOperation],
    pub indices: &'a [usize],
    /// Whether the run has lasted to its end.
    pub is_complete: bool,
}

impl BrokenObject<'_> {
    /// The kind of the violation at the operation `first`, and all kinds, each with an operation that shows
    /// it.
    pub fn anomalies(&self, first: usize) -> (OrderAnomaly, BTreeMap<OrderAnomaly, usize>) {
        let obvious = match self.model {
            HistoryModel::Queue => self.scan_queue(),
            _ => self.scan_register().unwrap_or_default(),
        };
        let kind_of = |index: usize| match obvious.get(&index) {
            Some(kind) => *kind,
            None if self.model == HistoryModel::Queue
                && self.operations[index].result.is_null() =>
            {
                OrderAnomaly::LostWrite
            }
            None if self.only_reads(index) => OrderAnomaly::StaleRead,
            None => OrderAnomaly::ConflictingUpdates,
        };
        let mut kinds =
            BTreeMap::from_iter(obvious.iter().rev().map(|(index, kind)| (*kind, *index)));
        let unexplained = |index: &usize| !(obvious.contains_key(index) && self.only_reads(*index));
        let update = |index: &usize| !self.only_reads(*index);
        for is_kept in [&unexplained as &dyn Fn(&usize) -> bool, &update] {
            let rest = Vec::from_iter(self.indices.iter().copied().filter(is_kept));
            if rest.len() < self.indices.len()
                && let ObjectVerdict::Broken(violation) =
                    check_object(self.model, "", self.operations, &rest)
            {
                kinds
                    .entry(kind_of(violation.operation))
                    .or_insert(violation.operation);
            }
        }
        kinds.insert(kind_of(first), first);
        (kind_of(first), kinds)
    }

    fn only_reads(&self, index: usize) -> bool {
        let effect = values::interpret(
            self.model,
            &self.operations[index],
            &mut ValueInterner::default(),
        );
        matches!(effect, Ok(OperationEffect::Definite(action)) if action.put.is_none())
    }

    /// The operations that saw a value which was never written, or had certainly been replaced.
    fn scan_register(&self) -> Option<BTreeMap<usize, OrderAnomaly>> {
        let mut values = ValueInterner::default();
        let mut seen = Vec::new();
        let mut completed = Vec::new();
        // For each value, when its first write began and when its last one ended.
        let mut written = BTreeMap::from([(ABSENT, (0, 0))]);
        for &index in self.indices {
            let operation = &self.operations[index];
            let (action, end_ns) =
                match values::interpret(self.model, operation, &mut values).ok()? {
                    OperationEffect::Nothing => continue,
                    OperationEffect::Possible(action) => (action, None),
                    OperationEffect::Definite(action) => {
                        (action, operation.returned.map(|end| end.time_ns))
                    }
                };
            let start_ns = operation.invoked.time_ns;
            if let Some(value) = action.put {
                let (_, last_ns) = written.entry(value).or_insert((start_ns, 0));
                *last_ns = end_ns.unwrap_or(u64::MAX).max(*last_ns);
                completed.extend(end_ns.map(|end_ns| (end_ns, start_ns)));
            }
            if let (RegisterGuard::Is(value), Some(end_ns)) = (action.guard, end_ns) {
                seen.push((index, value, start_ns..end_ns, action.put.is_none()));
            }
        }
        // Each entry gets the latest start of any write that had ended by then.
        completed.sort_unstable();
        (1..completed.len())
            .for_each(|at| completed[at].1 = completed[at].1.max(completed[at - 1].1));
        let anomalies = seen
            .into_iter()
            .filter_map(|(index, value, time, only_reads)| {
                let Some((_, last_ns)) = written
                    .get(&value)
                    .filter(|(first_ns, _)| *first_ns <= time.end)
                else {
                    return Some((index, OrderAnomaly::UnwrittenValue));
                };
                let ((_, replaced_ns), earlier) = completed
                    [..completed.partition_point(|(end_ns, _)| *end_ns < time.start)]
                    .split_last()?;
                let is_last = self.is_complete && self.indices.last() == Some(&index);
                let kind = if is_last {
                    OrderAnomaly::LostWrite
                } else if value == ABSENT
                    && earlier
                        .last()
                        .is_some_and(|(_, start_ns)| start_ns > last_ns)
                {
                    OrderAnomaly::MissingValue
                } else {
                    OrderAnomaly::StaleRead
                };
                (only_reads && replaced_ns > last_ns).then_some((index, kind))
            });
        Some(anomalies.collect())
    }

    /// The dequeues of elements that were never enqueued, or not as often.
    fn scan_queue(&self) -> BTreeMap<usize, OrderAnomaly> {
        let mut values = ValueInterner::default();
        let mut interpret = |index: &usize| {
            Some((
                *index,
                queue::interpret(&self.operations[*index], &mut values).ok()??,
            ))
        };
        let actions = Vec::from_iter(self.indices.iter().filter_map(&mut interpret));
        let mut left = BTreeMap::<u32, u64>::new();
        for (_, action) in &actions {
            if let QueueAction::Enqueue { value, .. } = action {
                *left.entry(*value).or_default() += 1;
            }
        }
        let anomalies = actions.iter().filter_map(|(index, action)| {
            let QueueAction::Dequeue { got: Some(value) } = action else {
                return None;
            };
            match left.get_mut(value) {
                None => Some((*index, OrderAnomaly::UnwrittenValue)),
                Some(0) => Some((*index, OrderAnomaly::Duplicate)),
                Some(count) => {
                    *count -= 1;
                    None
                }
            }
        });
        anomalies.collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::property::history::{OperationOutcome, StepTime};
    use crate::property::json::ExactJson;
    use OrderAnomaly::{ConflictingUpdates, LostWrite, MissingValue, StaleRead, UnwrittenValue};

    /// The first and all kinds in a sequential history of names, arguments and results.
    fn kinds(steps: &[(&str, Value, Value)]) -> (OrderAnomaly, Vec<OrderAnomaly>) {
        let exact = |value: &Value| ExactJson::parse(&value.to_string()).unwrap();
        let at = |time_ns| StepTime {
            time_ns,
            seq: time_ns,
        };
        let operations = Vec::from_iter((1..).zip(steps).map(|(number, (f, argument, result))| {
            ClientOperation {
                node: String::new(),
                process: 0,
                f: (*f).to_owned(),
                key: None,
                argument: exact(argument),
                result: exact(result),
                invoked: at(10 * number),
                returned: Some(at(10 * number + 1)),
                outcome: OperationOutcome::Ok,
            }
        }));
        let model = HistoryModel::CasRegister;
        let indices = Vec::from_iter(0..steps.len());
        let ObjectVerdict::Broken(violation) = check_object(model, "", &operations, &indices)
        else {
            panic!("the history is linearizable");
        };
        let object = BrokenObject {
            model,
            operations: &operations,
            indices: &indices,
            is_complete: true,
        };
        let (first, all) = object.anomalies(violation.operation);
        (first, all.into_keys().collect())
    }

    #[test]
    fn a_stale_read_hides_no_later_kind() {
        let write = |value: u64| ("write", json!(value), json!(null));
        let read = |value: u64| ("read", json!(null), json!(value));
        let stale = [write(1), write(2), read(1), read(2)];
        assert_eq!(kinds(&stale), (StaleRead, vec![StaleRead]));
        let absent = [("read", json!(null), json!(null))];
        assert_eq!(
            kinds(&[&stale[..], &absent, &[write(3)]].concat()).1,
            [MissingValue, StaleRead]
        );
        assert_eq!(
            kinds(&[&[write(1)], &absent[..], &[write(3)]].concat()).1,
            [StaleRead]
        );
        for (later, kind) in [
            (read(9), UnwrittenValue),
            (read(1), LostWrite),
            (("cas", json!([1, 3]), json!(true)), ConflictingUpdates),
        ] {
            let (first, all) = kinds(&[&stale[..], std::slice::from_ref(&later)].concat());
            assert!(
                first == StaleRead && all.len() == 2 && all.contains(&kind),
                "{all:?}"
            );
            assert_eq!(kinds(&[write(1), write(2), later]), (kind, vec![kind]));
        }
    }
}
