//! Linearizability checking for sets with whole-set reads, as in Jepsen's set workloads.
//!
//! Elements are independent, except that a whole-set read observes all of them at one instant. The
//! first step checks each element separately, treating each read as a `contains`. A violation there
//! is a violation of the whole history.
//!
//! If nothing is ever removed, only two more violations are possible: two reads that each contain
//! an element missing from the other, or a read that contains a later addition but not an earlier
//! one. Without these, the reads form a chain, each addition fits between two of them, and the
//! earliest possible times precede all completions.
//!
//! If elements are removed, each read is pinned to a distinct, earliest possible time. If every
//! element is linearizable with those times, so is the set. Otherwise a bounded search tries all
//! orders, and reaching its limit is undecided.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::register::{self, HistoryEvent, RegisterAction, RegisterGuard};
use super::values::{OperationEffect, ValueInterner};
use super::{
    COUNTEREXAMPLE_LABEL, CounterexampleInfo, LinearizabilityViolation, ObjectVerdict,
    check_object, events_in_order, values, wing_gong,
};
use crate::property::history::{ClientOperation, OperationOutcome, abbreviate};
use crate::property::json::ExactJson;
use chaosrun_language::plan::property::HistoryModel;

/// Maximum product of whole-set reads and distinct elements.
const MAX_READ_ELEMENT_PAIRS: usize = 5_000_000;

/// Limits of the exhaustive search: its steps, and the 64-bit words in its cache of visited states.
const MAX_STEPS: u64 = 200_000;
const MAX_WORDS: u64 = 16 << 20;

/// A read of the whole set.
#[derive(Clone)]
struct WholeSetRead<'a> {
    index: usize,
    operation: &'a ClientOperation,
    list: BTreeSet<&'a ExactJson>,
}

/// Checks the set under `key`. `elements` holds the operation indices of each element, and `reads`
/// those of the whole-set reads.
#[must_use]
pub fn check_whole_set(
    key: &str,
    operations: &[ClientOperation],
    elements: &[&[usize]],
    reads: &[usize],
) -> ObjectVerdict {
    let reads = match whole_reads(operations, reads) {
        Ok(reads) => reads,
        Err(why) => return ObjectVerdict::Undecided(why),
    };
    let mut by_element: BTreeMap<&ExactJson, &[usize]> = BTreeMap::new();
    for indices in elements {
        by_element.insert(&operations[indices[0]].argument, indices);
    }
    for read in &reads {
        for element in &read.list {
            by_element.entry(element).or_default();
        }
    }
    if by_element.len().saturating_mul(reads.len()) > MAX_READ_ELEMENT_PAIRS {
        let (elements, reads) = (by_element.len(), reads.len());
        return ObjectVerdict::Undecided(format!(
            "{reads} whole-set reads of {elements} elements exceed the checker's limit"
        ));
    }
    let per_element = check_elements(key, operations, &by_element, &reads, None);
    if matches!(per_element, ObjectVerdict::Broken(_)) {
        return per_element;
    }
    let removed = |index: &usize| removes(&operations[*index]);
    if !by_element
        .values()
        .any(|indices| indices.iter().any(removed))
    {
        let crossed = find_incomparable_reads(key, &reads)
            .or_else(|| find_out_of_order_read(key, operations, &by_element, &reads));
        return crossed.map_or(per_element, |violation| {
            ObjectVerdict::Broken(Box::new(violation))
        });
    }
    if !matches!(per_element, ObjectVerdict::Holds) {
        return per_element;
    }
    let read_times = earliest_read_times(&reads);
    match check_elements(key, operations, &by_element, &reads, Some(&read_times)) {
        ObjectVerdict::Broken(_) => search_all_orders(key, operations, &by_element, &reads),
        other => other,
    }
}

/// Whether an operation may have removed an element.
fn removes(operation: &ClientOperation) -> bool {
    let was_absent =
        operation.outcome == OperationOutcome::Ok && operation.result == ExactJson::Bool(false);
    operation.f == "remove" && operation.outcome != OperationOutcome::Fail && !was_absent
}

fn whole_reads<'a>(
    operations: &'a [ClientOperation],
    reads: &[usize],
) -> Result<Vec<WholeSetRead<'a>>, String> {
    let mut out = Vec::new();
    for index in reads {
        let operation = &operations[*index];
        if operation.outcome != OperationOutcome::Ok {
            continue;
        }
        let Some(list) = operation.result.as_array() else {
            let why = "a set's `read` must return the list of all elements";
            return Err(values::malformed(operation, why));
        };
        out.push(WholeSetRead {
            index: *index,
            operation,
            list: list.iter().collect(),
        });
    }
    Ok(out)
}

/// Checks each element separately, treating whole-set reads as `contains`. If times are given, the
/// reads are pinned to them.
fn check_elements(
    key: &str,
    operations: &[ClientOperation],
    by_element: &BTreeMap<&ExactJson, &[usize]>,
    reads: &[WholeSetRead<'_>],
    read_times: Option<&[u64]>,
) -> ObjectVerdict {
    let scale = read_times.map_or(1, |_| scale(reads));
    let mut undecided = None;
    for (element, indices) in by_element {
        let mut history = Vec::with_capacity(indices.len() + reads.len());
        let mut from = Vec::with_capacity(indices.len() + reads.len());
        for index in *indices {
            let mut operation = operations[*index].clone();
            operation.invoked.time_ns = operation.invoked.time_ns.saturating_mul(scale);
            if let Some(end) = &mut operation.returned {
                end.time_ns = end.time_ns.saturating_mul(scale);
            }
            history.push(operation);
            from.push(*index);
        }
        for (at, read) in reads.iter().enumerate() {
            let mut result = ClientOperation {
                f: "contains".to_owned(),
                argument: (*element).clone(),
                result: ExactJson::Bool(read.list.contains(element)),
                node: read.operation.node.clone(),
                key: None,
                ..*read.operation
            };
            if let (Some(read_times), Some(end)) = (read_times, &mut result.returned) {
                result.invoked.time_ns = read_times[at];
                end.time_ns = read_times[at];
            }
            history.push(result);
            from.push(read.index);
        }
        let all: Vec<usize> = (0..history.len()).collect();
        let object = format!("{key} {element}");
        match check_object(HistoryModel::Set, &object, &history, &all) {
            ObjectVerdict::Holds => {}
            ObjectVerdict::Undecided(why) => undecided = undecided.or(Some(why)),
            ObjectVerdict::Broken(mut broken) => {
                broken.operation = from[broken.operation];
                for (_, indices) in &mut broken.shown {
                    indices.iter_mut().for_each(|index| *index = from[*index]);
                }
                return ObjectVerdict::Broken(broken);
            }
        }
    }
    undecided.map_or(ObjectVerdict::Holds, ObjectVerdict::Undecided)
}

/// Ticks per nanosecond, chosen so that every read can get a distinct time.
const fn scale(reads: &[WholeSetRead<'_>]) -> u64 {
    reads.len() as u64 + 2
}

/// The earliest distinct time of each read, in the ticks of [`scale`].
fn earliest_read_times(reads: &[WholeSetRead<'_>]) -> Vec<u64> {
    let mut order: Vec<usize> = (0..reads.len()).collect();
    order.sort_by_cached_key(|at| (reads[*at].operation.invoked, reads[*at].index));
    let scale = scale(reads);
    let mut out = vec![0; reads.len()];
    let mut last = 0;
    for at in order {
        let begin = reads[at].operation.invoked.time_ns.saturating_mul(scale);
        last = begin.max(last + 1);
        out[at] = last;
    }
    out
}

/// Finds two reads that each contain an element missing from the other. Valid only if nothing is
/// ever removed.
fn find_incomparable_reads(
    key: &str,
    reads: &[WholeSetRead<'_>],
) -> Option<LinearizabilityViolation> {
    let mut order: Vec<&WholeSetRead<'_>> = reads.iter().collect();
    order.sort_by_cached_key(|read| (read.list.len(), read.operation.invoked, read.index));
    let pair = order
        .windows(2)
        .find(|pair| !pair[0].list.is_subset(&pair[1].list))?;
    let missing = |of: &WholeSetRead<'_>, inside: &WholeSetRead<'_>| {
        let element = of.list.difference(&inside.list).next();
        element.map_or_else(String::new, |element| abbreviate(element))
    };
    let why = format!(
        "one read of the whole set contains {} but not {}, and another shows the opposite, \
         although nothing was removed",
        missing(pair[0], pair[1]),
        missing(pair[1], pair[0]),
    );
    let last = pair.iter().max_by_key(|read| read.operation.returned)?;
    Some(set_violation(
        key,
        why,
        last.index,
        vec![pair[0].index, pair[1].index],
    ))
}

fn set_violation(
    key: &str,
    why: String,
    operation: usize,
    part: Vec<usize>,
) -> LinearizabilityViolation {
    LinearizabilityViolation {
        object: key.to_owned(),
        why,
        operation,
        shown: vec![("operation", vec![operation]), (COUNTEREXAMPLE_LABEL, part)],
        part: Some(CounterexampleInfo {
            any_initial_value: false,
            minimal: true,
        }),
    }
}

/// Finds a read that contains one element but lacks another that was certainly added earlier. Valid
/// only if nothing is ever removed.
fn find_out_of_order_read(
    key: &str,
    operations: &[ClientOperation],
    by_element: &BTreeMap<&ExactJson, &[usize]>,
    reads: &[WholeSetRead<'_>],
) -> Option<LinearizabilityViolation> {
    let absent: BTreeMap<&ExactJson, (u64, Vec<usize>)> = by_element
        .iter()
        .filter_map(|(element, indices)| Some((*element, absent_until(operations, indices)?)))
        .collect();
    let present: Vec<(u64, usize, &ExactJson)> = by_element
        .iter()
        .filter_map(|(element, indices)| {
            let (time, index) = present_from(operations, indices)?;
            Some((time, index, *element))
        })
        .collect();
    for read in reads {
        let late = read
            .list
            .iter()
            .filter_map(|element| absent.get_key_value(*element));
        let late = late.max_by_key(|(_, (time, _))| *time);
        let early = present
            .iter()
            .filter(|(.., element)| !read.list.contains(element));
        let early = early.min_by_key(|(time, ..)| *time);
        if let (Some((late, (begin, adds))), Some((end, index, early))) = (late, early)
            && end < begin
        {
            let why = format!(
                "a read of the whole set contains {} but not {}, which was added earlier and \
                 never removed",
                abbreviate(late),
                abbreviate(early),
            );
            let mut part = adds.clone();
            part.extend([*index, read.index]);
            return Some(set_violation(key, why, read.index, part));
        }
    }
    None
}

/// The time until which a never-removed element was certainly absent, and the operations that prove
/// it. Returns `None` if no `add` may have taken effect.
fn absent_until(operations: &[ClientOperation], indices: &[usize]) -> Option<(u64, Vec<usize>)> {
    let begin = |index: &usize| operations[*index].invoked.time_ns;
    let result_of = |index: &usize| {
        let operation = &operations[*index];
        let result = operation.result.as_bool();
        result.filter(|_| operation.outcome == OperationOutcome::Ok)
    };
    let is = |index: &usize, f: &str| operations[*index].f == f;
    let mut adds: Vec<usize> = indices
        .iter()
        .copied()
        .filter(|index| is(index, "add"))
        .collect();
    adds.retain(|index| operations[*index].outcome != OperationOutcome::Fail);
    let first = adds.iter().map(begin).min()?;
    // An operation that found the element absent took effect before the addition.
    let absent = indices.iter().filter(|index| match result_of(index) {
        Some(true) => is(index, "add"),
        Some(false) => is(index, "contains") || is(index, "remove"),
        None => false,
    });
    match absent.max_by_key(|index| begin(index)) {
        Some(index) if begin(index) >= first => Some((begin(index), vec![*index])),
        _ => Some((first, adds)),
    }
}

/// The time from which a never-removed element was certainly present, and the operation that proves
/// it.
fn present_from(operations: &[ClientOperation], indices: &[usize]) -> Option<(u64, usize)> {
    let shows = |index: &&usize| {
        let operation = &operations[**index];
        operation.outcome == OperationOutcome::Ok
            && (operation.f == "add"
                || (operation.f == "contains" && operation.result == ExactJson::Bool(true)))
    };
    let shown = indices.iter().filter(shows);
    shown
        .filter_map(|index| Some((operations[*index].returned?.time_ns, *index)))
        .min()
}

/// Searches all orders, and shrinks the counterexample if none is valid.
fn search_all_orders(
    key: &str,
    operations: &[ClientOperation],
    by_element: &BTreeMap<&ExactJson, &[usize]>,
    reads: &[WholeSetRead<'_>],
) -> ObjectVerdict {
    match is_linearizable(operations, by_element, reads) {
        Ok(Some(true)) => return ObjectVerdict::Holds,
        Ok(Some(false)) => {}
        Ok(None) => {
            let why = "each element is linearizable on its own, but the search for a common order with \
             the whole-set reads reached its step limit";
            return ObjectVerdict::Undecided(why.to_owned());
        }
        Err(why) => return ObjectVerdict::Undecided(why),
    }
    // Shrinking is sound: dropping an element leaves a valid set history, and reads have no effect.
    let mut elements = by_element.clone();
    for element in by_element.keys() {
        let mut fewer = elements.clone();
        fewer.remove(element);
        if is_linearizable(operations, &fewer, reads) == Ok(Some(false)) {
            elements = fewer;
        }
    }
    let mut left: Vec<WholeSetRead<'_>> = reads.to_vec();
    for read in reads {
        let fewer = left.iter().filter(|other| other.index != read.index);
        let fewer: Vec<WholeSetRead<'_>> = fewer.cloned().collect();
        if is_linearizable(operations, &elements, &fewer) == Ok(Some(false)) {
            left = fewer;
        }
    }
    let names: Vec<String> = elements.keys().map(|element| abbreviate(element)).collect();
    let why = format!(
        "each element is linearizable on its own, but no common order of {} matches the \
         whole-set reads",
        names.join(" and ")
    );
    let mut part: Vec<usize> = elements
        .values()
        .flat_map(|indices| indices.iter().copied())
        .collect();
    part.extend(left.iter().map(|read| read.index));
    let last = left.iter().max_by_key(|read| read.operation.returned);
    let last = last.map_or(reads[0].index, |read| read.index);
    let mut violation = set_violation(key, why, last, part);
    violation.part = violation.part.map(|facts| CounterexampleInfo {
        minimal: false,
        ..facts
    });
    ObjectVerdict::Broken(Box::new(violation))
}

/// Whether the given elements and reads are linearizable together, or `None` if the search reached
/// its limit.
fn is_linearizable(
    operations: &[ClientOperation],
    by_element: &BTreeMap<&ExactJson, &[usize]>,
    reads: &[WholeSetRead<'_>],
) -> Result<Option<bool>, String> {
    let mut kept = Vec::new();
    let mut optional = Vec::new();
    // Per operation: `Ok` with an element and an action, or `Err` with the bitmap that a whole-set
    // read returned.
    let mut effects: Vec<Result<(usize, RegisterAction), Vec<u64>>> = Vec::new();
    for (at, indices) in by_element.values().enumerate() {
        for index in *indices {
            let operation = &operations[*index];
            let (action, is_optional) = match values::interpret(
                HistoryModel::Set,
                operation,
                &mut ValueInterner::default(),
            )? {
                OperationEffect::Nothing => continue,
                OperationEffect::Definite(action) => (action, false),
                OperationEffect::Possible(action) => (action, true),
            };
            kept.push(*index);
            optional.push(is_optional);
            effects.push(Ok((at, action)));
        }
    }
    let words = by_element.len().div_ceil(64);
    for read in reads {
        let mut list = vec![0_u64; words];
        for (at, element) in by_element.keys().enumerate() {
            list[at / 64] |= u64::from(read.list.contains(element)) << (at % 64);
        }
        kept.push(read.index);
        optional.push(false);
        effects.push(Err(list));
    }
    let edges = events_in_order(operations, &kept, &optional);
    let edge = |(at, ends)| {
        if ends {
            HistoryEvent::Return(at)
        } else {
            HistoryEvent::Invoke(at)
        }
    };
    let edges: Vec<HistoryEvent> = edges.into_iter().map(edge).collect();
    // Each visited state costs one bit per operation and per element, so the memory limit also
    // bounds the steps.
    let steps = MAX_STEPS.min(MAX_WORDS / (words + kept.len() / 64 + 8) as u64);
    let start = vec![0_u64; words];
    Ok(wing_gong::search(
        &optional,
        &edges,
        steps,
        start,
        |op, set| match &effects[op] {
            Err(list) => (list == set).then(|| set.clone()),
            Ok((element, action)) => apply_to_element(set, *element, action),
        },
    ))
}

/// Applies `action` to one element of a set, which is a bitmap. Returns `None` if its guard fails.
fn apply_to_element(set: &[u64], element: usize, action: &RegisterAction) -> Option<Vec<u64>> {
    let (word, bit) = (element / 64, 1 << (element % 64));
    let value = match set[word] & bit {
        0 => register::ABSENT,
        _ => values::PRESENT,
    };
    let allowed = match action.guard {
        RegisterGuard::Any => true,
        RegisterGuard::Is(wanted) => value == wanted,
        RegisterGuard::IsNot(unwanted) => value != unwanted,
    };
    allowed.then(|| {
        let mut set = set.to_vec();
        match action.put {
            Some(register::ABSENT) => set[word] &= !bit,
            Some(_) => set[word] |= bit,
            None => {}
        }
        set
    })
}
