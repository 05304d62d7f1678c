//! Sets that are also read as a whole, as Jepsen's are.
//!
//! A set's elements can be judged one by one, except that a read of the whole set tells of all of them
//! at one moment. So first each element is judged as if every read told of it alone; a violation there
//! is one.
//!
//! If nothing is ever removed, only this can be wrong besides, and it is looked for: two reads, each of
//! which has what the other one lacks; or a read with an element that was added later than one that it
//! lacks. With neither, the reads are a chain, each element can be added between two of them, and the
//! earliest moments that the beginnings allow are before all ends.
//!
//! If something is removed, each read is given a moment of its own, the earliest of its time; if each
//! element has an order with all reads at their moments, the whole has one. If that fails, all orders are
//! searched, as far as that goes, and what it does not find out is told as undecided.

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

/// How many times a read may tell of an element, over all of both.
const MAX_READ_ELEMENT_PAIRS: usize = 5_000_000;

/// How many steps a search of all orders takes at most, and how many words of what it tried it keeps.
const MAX_STEPS: u64 = 200_000;
const MAX_WORDS: u64 = 16 << 20;

/// A read of the whole set.
#[derive(Clone)]
struct WholeSetRead<'a> {
    index: usize,
    operation: &'a ClientOperation,
    list: BTreeSet<&'a ExactJson>,
}

/// Judges the set with a key: `elements` are the places of the operations on each element.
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
            "{reads} reads of {elements} elements are more than can be compared"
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
            let why = "the result has to be the list of all elements";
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

/// Judges each element with what the reads tell of it; at the moments given, if there are some.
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

/// How many moments a nanosecond has, so that no two reads are at the same one.
const fn scale(reads: &[WholeSetRead<'_>]) -> u64 {
    reads.len() as u64 + 2
}

/// The earliest moments of the reads, in parts of nanoseconds.
fn earliest_read_times(reads: &[WholeSetRead<'_>]) -> Vec<u64> {
    let mut order: Vec<usize> = (0..reads.len()).collect();
    order.sort_by_key(|at| (reads[*at].operation.invoked, reads[*at].index));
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

/// Two reads of which each has what the other one lacks, where nothing is ever removed.
fn find_incomparable_reads(
    key: &str,
    reads: &[WholeSetRead<'_>],
) -> Option<LinearizabilityViolation> {
    let mut order: Vec<&WholeSetRead<'_>> = reads.iter().collect();
    order.sort_by_key(|read| (read.list.len(), read.operation.invoked, read.index));
    let pair = order
        .windows(2)
        .find(|pair| !pair[0].list.is_subset(&pair[1].list))?;
    let missing = |of: &WholeSetRead<'_>, inside: &WholeSetRead<'_>| {
        let element = of.list.difference(&inside.list).next();
        element.map_or_else(String::new, |element| abbreviate(element))
    };
    let why = format!(
        "of two reads of the whole set, one has {} and not {}, and the other one the reverse, though \
         nothing was ever removed",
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
            whatever_before: false,
            minimal: true,
        }),
    }
}

/// A read with an element that was certainly not there yet when one that it lacks certainly was, where
/// nothing is ever removed.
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
            let (moment, index) = present_from(operations, indices)?;
            Some((moment, index, *element))
        })
        .collect();
    for read in reads {
        let late = read
            .list
            .iter()
            .filter_map(|element| absent.get_key_value(*element));
        let late = late.max_by_key(|(_, (moment, _))| *moment);
        let early = present
            .iter()
            .filter(|(.., element)| !read.list.contains(element));
        let early = early.min_by_key(|(moment, ..)| *moment);
        if let (Some((late, (begin, adds))), Some((end, index, early))) = (late, early)
            && end < begin
        {
            let why = format!(
                "a read of the whole set has {} and not {}, which was there before the other one was \
                 added, though nothing was ever removed",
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

/// Until when an element that is never removed was certainly not there, with the operations that show it;
/// nothing if it never was.
fn absent_until(operations: &[ClientOperation], indices: &[usize]) -> Option<(u64, Vec<usize>)> {
    let begin = |index: &usize| operations[*index].invoked.time_ns;
    let told = |index: &usize| {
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
    // What found it absent did so before it was added.
    let absent = indices.iter().filter(|index| match told(index) {
        Some(true) => is(index, "add"),
        Some(false) => is(index, "contains") || is(index, "remove"),
        None => false,
    });
    match absent.max_by_key(|index| begin(index)) {
        Some(index) if begin(index) >= first => Some((begin(index), vec![*index])),
        _ => Some((first, adds)),
    }
}

/// When an element that is never removed was certainly there, with the operation that shows it.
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

/// Searches all orders.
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
            let why = "each element has an order, but whether all of them have one with the reads of the \
                       whole set was not found out in the steps that there are";
            return ObjectVerdict::Undecided(why.to_owned());
        }
        Err(why) => return ObjectVerdict::Undecided(why),
    }
    // A set of which some elements are not looked at is a set of the others, and a read changes nothing.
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
        "each element has an order, but {} have none together with the reads of the whole set",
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

/// Whether these elements and reads have an order; nothing if that was not found out.
fn is_linearizable(
    operations: &[ClientOperation],
    by_element: &BTreeMap<&ExactJson, &[usize]>,
    reads: &[WholeSetRead<'_>],
) -> Result<Option<bool>, String> {
    let mut kept = Vec::new();
    let mut optional = Vec::new();
    // What each does: to which element, or which of them are there.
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
                OperationEffect::Sure(action) => (action, false),
                OperationEffect::Perhaps(action) => (action, true),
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
    // What was tried is remembered, at some bytes for each operation and element.
    let steps = MAX_STEPS.min(MAX_WORDS / (words + kept.len() / 64 + 8) as u64);
    let start = vec![0_u64; words];
    Ok(wing_gong::search(
        &optional,
        &edges,
        steps,
        start,
        |op, set| match &effects[op] {
            Err(list) => (list == set).then(|| set.clone()),
            Ok((at, action)) => {
                let there = set[at / 64] >> (at % 64) & 1 == 1;
                let value = if there {
                    values::PRESENT
                } else {
                    register::ABSENT
                };
                let can = match action.guard {
                    RegisterGuard::Any => true,
                    RegisterGuard::Is(wanted) => value == wanted,
                    RegisterGuard::IsNot(unwanted) => value != unwanted,
                };
                can.then(|| {
                    let mut set = set.clone();
                    match action.put {
                        Some(register::ABSENT) => set[at / 64] &= !(1 << (at % 64)),
                        Some(_) => set[at / 64] |= 1 << (at % 64),
                        None => {}
                    }
                    set
                })
            }
        },
    ))
}
