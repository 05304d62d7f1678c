//! Explanations and evidence for linearizability violations.

use std::collections::BTreeSet;

use super::register::{self, RegisterGuard, RegisterOp};
use super::values::ValueInterner;
use super::{COUNTEREXAMPLE_LABEL, CounterexampleInfo, LinearizabilityViolation, counterexample};
use crate::outcome::time::counted;
use crate::property::history::{ClientOperation, abbreviate};
use chaosrun_language::plan::property::HistoryModel;

/// Maximum number of operations or values in each list of evidence, except the counterexample.
const MAX_SHOWN: usize = 12;
/// The evidence label for the operations that wrote the value which the failing operation observed.
const WRITERS: &str = "writes of the observed value";

/// A recorded history together with its form in the register search.
pub struct SearchHistory<'a> {
    /// All recorded operations.
    pub operations: &'a [ClientOperation],
    /// For each search operation, its index in `operations`.
    pub kept: &'a [usize],
    /// The operations as the search sees them.
    pub ops: &'a [RegisterOp],
}

/// Formats an interned value for display.
pub fn value_text(model: HistoryModel, values: &ValueInterner, value: u32) -> &str {
    match (model, value) {
        (HistoryModel::Set, register::ABSENT) => "absent",
        (HistoryModel::Set, _) => "present",
        (HistoryModel::Mutex, register::ABSENT) => "unlocked",
        (HistoryModel::Mutex, _) => "locked",
        _ => values.text(value),
    }
}

/// Describes a violation for which no small counterexample was found, using the operations that
/// preceded it.
pub fn without_counterexample(
    object: &str,
    history: &SearchHistory<'_>,
    near: usize,
) -> LinearizabilityViolation {
    let operations = history.operations;
    let index = history.kept[near];
    let ended = |other: &usize| operations[*other].returned.is_some();
    let mut before: Vec<usize> = history.kept.iter().copied().filter(ended).collect();
    before.retain(|other| operations[*other].returned < operations[index].returned);
    before.sort_by_cached_key(|at| operations[*at].returned);
    before.drain(..before.len().saturating_sub(MAX_SHOWN));
    LinearizabilityViolation {
        object: object.to_owned(),
        why: "the history is not linearizable. The evidence shows the operation at which the \
         search failed; no small counterexample was found"
            .to_owned(),
        operation: index,
        shown: vec![("operation", vec![index]), ("before", before)],
        part: None,
    }
}

/// Describes a violation using its counterexample.
pub fn with_counterexample(
    object: &str,
    history: &SearchHistory<'_>,
    part: &counterexample::Counterexample,
    named: &dyn Fn(u32) -> String,
) -> LinearizabilityViolation {
    let index = history.kept[part.unexplained];
    let mut shown = vec![
        ("operation", vec![index]),
        (
            COUNTEREXAMPLE_LABEL,
            part.ops.iter().map(|at| history.kept[*at]).collect(),
        ),
    ];
    let writers = writers(history, part);
    if !writers.is_empty() {
        shown.push((WRITERS, writers));
    }
    LinearizabilityViolation {
        object: object.to_owned(),
        why: missed_write(history, part, named)
            .unwrap_or_else(|| reason(&history.operations[index], part, named)),
        operation: index,
        shown,
        part: Some(CounterexampleInfo {
            any_initial_value: part.any_start,
            minimal: part.minimal,
        }),
    }
}

/// The latest writes of the value that the failing operation observed, outside the counterexample.
/// The counterexample shows why none of them can be the source.
fn writers(history: &SearchHistory<'_>, part: &counterexample::Counterexample) -> Vec<usize> {
    let RegisterGuard::Is(seen) = history.ops[part.unexplained].action.guard else {
        return Vec::new();
    };
    let index = history.kept[part.unexplained];
    let end = history.operations[index].returned;
    let inside: BTreeSet<usize> = part.ops.iter().copied().collect();
    let writes = |at: &usize| {
        history.ops[*at].action.put == Some(seen)
            && !inside.contains(at)
            && end.is_none_or(|end| history.operations[history.kept[*at]].invoked < end)
    };
    let all = (0..history.ops.len()).filter(writes);
    let mut all: Vec<usize> = all.map(|at| history.kept[at]).collect();
    all.sort_by_cached_key(|index| history.operations[*index].invoked);
    all.drain(..all.len().saturating_sub(MAX_SHOWN));
    all
}

/// Explains the most common violation in the user's terms: a read returned a value that an acknowledged
/// write had definitely replaced.
fn missed_write(
    history: &SearchHistory<'_>,
    part: &counterexample::Counterexample,
    named: &dyn Fn(u32) -> String,
) -> Option<String> {
    let operation = |at: usize| &history.operations[history.kept[at]];
    let start = |at: usize| operation(at).invoked.time_ns;
    let end = |at: usize| operation(at).returned.map_or(u64::MAX, |end| end.time_ns);
    let read = part.unexplained;
    let all = 0..history.ops.len();
    let ("read" | "get", RegisterGuard::Is(seen)) =
        (operation(read).f.as_str(), history.ops[read].action.guard)
    else {
        return None;
    };
    let sources = all
        .clone()
        .filter(|at| history.ops[*at].action.put == Some(seen) && start(*at) <= end(read));
    let last_source_ns = sources.map(end).max();
    if last_source_ns.is_none() && seen != register::ABSENT {
        return Some(format!(
            "client {} read {}, which no write can have stored",
            operation(read).client(),
            named(seen)
        ));
    }
    let between = |at: &&usize| last_source_ns < Some(start(**at)) && end(**at) < start(read);
    let is_write = |at: &&usize| {
        history.ops[**at]
            .action
            .put
            .is_some_and(|value| value != register::ABSENT)
    };
    let missed = *part.ops.iter().filter(between).find(is_write)?;
    let value = history.ops[missed].action.put?;
    let fate = fate_of(history, read, seen, value);
    let value = named(value);
    let seen = named(seen);
    let client = operation(read).client();
    Some(match fate {
        WriteFate::Kept => {
            format!(
                "stale read: client {client} read {seen} after the write of {value} was acknowledged"
            )
        }
        WriteFate::Lost => format!(
            "acknowledged write of {value} was lost: client {client} later read {seen}, and {value} was not \
             read again"
        ),
        WriteFate::Unknown => format!(
            "stale read or lost write: client {client} read {seen} after the write of {value} was \
             acknowledged, which later operations do not settle"
        ),
    })
}

/// What the later operations show about a write that a read has missed.
enum WriteFate {
    Kept,
    Lost,
    Unknown,
}

fn fate_of(history: &SearchHistory<'_>, read: usize, seen: u32, missed: u32) -> WriteFate {
    let operation = |at: usize| &history.operations[history.kept[at]];
    let is_later =
        |at: &usize| *at != read && operation(*at).returned >= Some(operation(read).invoked);
    let later = Vec::from_iter(
        (0..history.ops.len())
            .filter(is_later)
            .filter(|at| !history.ops[*at].optional),
    );
    let saw = |at: usize, value: u32| history.ops[at].action.guard == RegisterGuard::Is(value);
    let saw_newer =
        |at: &&usize| matches!(history.ops[**at].action.guard, RegisterGuard::Is(it) if it != seen);
    let first_newer = later
        .iter()
        .filter(saw_newer)
        .filter_map(|at| operation(*at).returned)
        .min();
    // If the old value returns after a newer one, some server has merely been behind.
    let returns =
        |at: &usize| saw(*at, seen) && first_newer.is_some_and(|end| end < operation(*at).invoked);
    if later.iter().any(|at| saw(*at, missed) || returns(at)) {
        return WriteFate::Kept;
    }
    let is_write = |at: &&usize| history.ops[**at].action.put.is_some();
    match later
        .iter()
        .filter(is_write)
        .min_by_key(|at| operation(**at).invoked)
    {
        // A conditional write that succeeds on the old value shows that the newer one is gone.
        Some(next) if !saw(*next, seen) => WriteFate::Unknown,
        _ => WriteFate::Lost,
    }
}

fn reason(
    operation: &ClientOperation,
    part: &counterexample::Counterexample,
    named: &dyn Fn(u32) -> String,
) -> String {
    let known = part.values.iter().flatten().take(MAX_SHOWN);
    let mut texts: Vec<String> = known.map(|value| named(*value)).collect();
    if part.values.contains(&None) {
        texts.push("some other value".to_owned());
    }
    let before = if texts.is_empty() {
        String::new()
    } else {
        let values = texts.join(" or ");
        format!("; the object must have held {values}")
    };
    let start = if part.any_start {
        "from any initial value"
    } else {
        "from an empty initial state"
    };
    let minimal = if part.minimal {
        "none can be removed"
    } else {
        "a smaller counterexample may exist"
    };
    let count = counted(part.ops.len() as u64, "operation", "operations");
    format!(
        "`{} {}` -> {} by client {} is not linearizable{before}. Counterexample: {count} \
         with no valid order {start}; {minimal}",
        operation.f,
        abbreviate(&operation.argument),
        abbreviate(&operation.result),
        operation.client(),
    )
}
