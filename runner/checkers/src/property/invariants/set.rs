//! The `set` model, like Jepsen's `set-full`: once an element has been acknowledged or read, every later
//! read contains it.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::history::ToleratedAnomaly;

use super::{FINAL_READ, IndexedOperation, Invariant, ObjectCheck, and_more};
use crate::property::history::{OperationOutcome, abbreviate};
use crate::property::json::ExactJson;

pub(crate) static SET: Invariant = Invariant {
    operations: &["add", "read", FINAL_READ],
    check,
    holds: "no element was lost or unexpected",
    untested: "no read had to contain an element, so a lost element would not show",
};

/// What a history shows about one element.
struct ElementTimeline<'a> {
    first_attempt_ns: u64,
    /// The add or read whose completion first proved that the element is in the set.
    proof: IndexedOperation<'a>,
    /// The start of the latest read that contained it.
    last_seen_ns: Option<u64>,
}

fn check(object: &mut ObjectCheck<'_>) -> Result<(), String> {
    let mut elements: BTreeMap<&ExactJson, ElementTimeline<'_>> = BTreeMap::new();
    for add in object.attempted(&["add"]) {
        let first = ElementTimeline {
            first_attempt_ns: add.start(),
            proof: add,
            last_seen_ns: None,
        };
        let element = elements.entry(&add.operation.argument).or_insert(first);
        element.proof = std::cmp::min_by_key(element.proof, add, |one| one.end());
    }
    let refused = object
        .all
        .iter()
        .filter(|one| one.f == "add" && one.outcome == OperationOutcome::Fail);
    let refused = BTreeMap::from_iter(refused.map(|add| (&add.operation.argument, *add)));
    let mut current_reads = Vec::new();
    for (read, is_final) in object.reads() {
        let mut seen = BTreeSet::new();
        for value in read.result_list()? {
            if !seen.insert(value) && !object.allows(ToleratedAnomaly::Duplicates) {
                let why = format!("element {} appears twice in a read", abbreviate(value));
                object.report("duplicate", why, &[read]);
            }
            match elements.get_mut(value) {
                Some(element) if element.first_attempt_ns <= read.end() => {
                    element.proof = std::cmp::min_by_key(element.proof, read, |one| one.end());
                    element.last_seen_ns = Some(read.start());
                }
                _ => {
                    let refused = refused.get(value).copied();
                    let why = match refused {
                        Some(_) => "although its add was refused",
                        None => "but no add can have put it there",
                    };
                    let why = format!("element {} was read, {why}", abbreviate(value));
                    object.report(
                        "unexpected",
                        why,
                        &Vec::from_iter(refused.into_iter().chain([read])),
                    );
                }
            }
        }
        if is_final || !object.allows(ToleratedAnomaly::StaleReads) {
            current_reads.push((read, seen));
        }
    }
    let mut known: Vec<_> = elements
        .into_iter()
        .filter(|(_, one)| one.proof.is_ok())
        .collect();
    known.sort_by_cached_key(|(_, element)| element.proof.end());
    check_presence(object, known, &current_reads);
    Ok(())
}

/// Checks that `reads`, in invocation order, contain the `known` elements, in the order of their proofs.
fn check_presence(
    object: &mut ObjectCheck<'_>,
    mut known: Vec<(&ExactJson, ElementTimeline<'_>)>,
    reads: &[(IndexedOperation<'_>, BTreeSet<&ExactJson>)],
) {
    let last_ns = reads.last().map_or(0, |(read, _)| read.start());
    let covered = known.partition_point(|(_, element)| element.proof.end() < last_ns);
    // The last read may itself be the first to show an element, which it has then verified.
    let uncovered = known[covered..].iter().map(|(_, element)| element);
    object.unverified += uncovered
        .filter(|element| element.last_seen_ns < Some(last_ns))
        .count();
    object.is_tested |= covered > 0;
    known.truncate(covered);
    let (lost, present): (Vec<_>, Vec<_>) =
        (known.iter()).partition(|(_, element)| element.last_seen_ns < Some(last_ns));
    let describe = |value, proof: IndexedOperation<'_>| match proof.f.as_str() {
        "add" => format!("acknowledged element {}", abbreviate(value)),
        _ => format!("previously read element {}", abbreviate(value)),
    };
    if let (Some((value, element)), Some((last, _))) = (lost.first(), reads.last()) {
        let (name, fate) = match object.is_complete || last.f == FINAL_READ {
            true => ("lost", "was lost"),
            false => ("missing", "is missing from a later read"),
        };
        let why = format!(
            "{} {fate}{}",
            describe(value, element.proof),
            and_more(lost.len())
        );
        object.report(name, why, &[element.proof, *last]);
    }
    for (read, seen) in reads {
        // This stops at the first absent element, so it takes at most as many steps as the read has values.
        let mut due = present
            .iter()
            .take_while(|(_, element)| element.proof.end() < read.start());
        if let Some((value, element)) = due.find(|(value, _)| !seen.contains(value)) {
            let why = format!("a stale read missed {}", describe(value, element.proof));
            object.report("stale", why, &[element.proof, *read]);
        }
    }
}
