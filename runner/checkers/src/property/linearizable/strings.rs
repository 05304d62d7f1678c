//! The `kv` model for keys that hold strings, with `append`, as in Porcupine's key-value histories. A key
//! starts as the empty string.

use super::register::HistoryEvent;
use super::{LinearizabilityViolation, MAX_STEPS, ObjectVerdict, events_in_order, wing_gong};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;

/// The memory for the states that the search has visited.
const MAX_SEARCH_BYTES: u64 = 512 << 20;
/// The size of one such state, without its set of operations.
const STATE_BYTES: u64 = 128;
const MODULUS: u128 = (1 << 61) - 1;
const BASE: u128 = 0x0123_4567_89ab_cdef;

/// A polynomial hash of a string, which keeps the states small and can be extended in constant time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StringHash {
    value: u64,
    /// The base to the power of the length.
    shift: u64,
}

impl StringHash {
    const EMPTY: Self = Self { value: 0, shift: 1 };

    fn of(text: &str) -> Self {
        let byte = |byte| Self {
            value: u64::from(byte),
            shift: BASE as u64,
        };
        text.bytes().map(byte).fold(Self::EMPTY, Self::followed_by)
    }

    fn followed_by(self, next: Self) -> Self {
        let shifted = |number: u64| u128::from(number) * u128::from(next.shift);
        Self {
            value: ((shifted(self.value) + u128::from(next.value)) % MODULUS) as u64,
            shift: (shifted(self.shift) % MODULUS) as u64,
        }
    }
}

enum StringAction {
    Get(StringHash),
    Put(StringHash),
    Append(StringHash),
}

/// Whether a key's operations need this model: one appends, or reads an empty string that none wrote.
pub(super) fn applies(operations: &[ClientOperation], indices: &[usize]) -> bool {
    let all = || indices.iter().map(|index| &operations[*index]);
    let is_empty = |value: &ExactJson| matches!(value, ExactJson::String(text) if text.is_empty());
    all().any(|one| one.f == "append")
        || all().any(|one| one.f == "get" && is_empty(&one.result))
            && all().all(|one| matches!(&*one.f, "get" | "put") && !is_empty(&one.argument))
}

fn interpret(operation: &ClientOperation) -> Result<Option<StringAction>, String> {
    let hash = |value: &ExactJson| match value {
        ExactJson::String(text) => Ok(StringHash::of(text)),
        ExactJson::Null => Ok(StringHash::EMPTY),
        _ => Err(format!(
            "a key with `append` must hold strings: {}",
            operation.line()
        )),
    };
    Ok(Some(match (operation.f.as_str(), operation.outcome) {
        (_, OperationOutcome::Fail) | ("get" | "read", OperationOutcome::Unknown) => {
            return Ok(None);
        }
        ("get" | "read", _) => StringAction::Get(hash(&operation.result)?),
        ("put" | "write" | "set", _) => StringAction::Put(hash(&operation.argument)?),
        ("append", _) => StringAction::Append(hash(&operation.argument)?),
        _ => {
            return Err(format!(
                "a key with `append` supports only `get` and `put` besides: {}",
                operation.line()
            ));
        }
    }))
}

/// Checks the subhistory of one key.
pub(super) fn check(
    object: &str,
    operations: &[ClientOperation],
    indices: &[usize],
) -> Result<ObjectVerdict, String> {
    let (mut kept, mut actions) = (Vec::new(), Vec::new());
    for index in indices {
        if let Some(action) = interpret(&operations[*index])? {
            kept.push(*index);
            actions.push(action);
        }
    }
    let unknown: Vec<bool> = kept
        .iter()
        .map(|index| operations[*index].returned.is_none())
        .collect();
    let events = events_in_order(operations, &kept, &unknown);
    let steps = MAX_STEPS.min(MAX_SEARCH_BYTES / (STATE_BYTES + kept.len() as u64 / 8));
    // Searches the first events. An operation that has not returned by then need not take effect.
    let has_order = |count: usize| {
        let mut optional = vec![true; kept.len()];
        let edges = events[..count].iter().map(|&(at, ends)| {
            optional[at] &= !ends;
            if ends {
                HistoryEvent::Return(at)
            } else {
                HistoryEvent::Invoke(at)
            }
        });
        let edges: Vec<_> = edges.collect();
        wing_gong::search(
            &optional,
            &edges,
            steps,
            StringHash::EMPTY,
            |at, state| match actions[at] {
                StringAction::Get(value) => (value == *state).then_some(value),
                StringAction::Put(value) => Some(value),
                StringAction::Append(suffix) => Some(state.followed_by(suffix)),
            },
        )
    };
    if has_order(events.len())
        .ok_or_else(|| format!("the search of key `{object}` reached its limit"))?
    {
        return Ok(ObjectVerdict::Holds);
    }
    let counts: Vec<usize> = (1..events.len()).collect();
    let last = kept[events[counts.partition_point(|count| has_order(*count) != Some(false))].0];
    let until = operations[last].returned;
    let mut before: Vec<usize> = kept
        .iter()
        .copied()
        .filter(|at| Some(operations[*at].invoked) < until)
        .collect();
    before.drain(..before.len().saturating_sub(20));
    Ok(ObjectVerdict::Broken(Box::new(LinearizabilityViolation {
        object: object.to_owned(),
        why: format!(
            "no order of the operations explains {}",
            operations[last].line()
        ),
        operation: last,
        shown: vec![("latest operations", before)],
        part: None,
    })))
}
