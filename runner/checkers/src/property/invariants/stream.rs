//! The `stream` model, for logs such as Kafka's and watches such as etcd's: each offset has one value, and
//! consumers see all records in order, from wherever they resume.
//!
//! Offsets need not be consecutive. A gap is a skipped record that was acknowledged or that some consumer
//! has seen. A deletion is a record without a value, and a bookmark an offset without a record.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::history::ToleratedAnomaly;

use super::{IndexedOperation, Invariant, ObjectCheck, find_decrease};
use crate::property::history::abbreviate;
use crate::property::json::ExactJson;

pub(crate) static STREAM: Invariant = Invariant {
    operations: &["send", "delete", "poll", "drain"],
    check,
    holds: "the stream was ordered and had no gaps",
    untested: "no poll returned a record",
};

/// A record, with the send or poll that reported it.
#[derive(Clone, Copy)]
struct StreamRecord<'a> {
    offset: i128,
    value: &'a ExactJson,
    source: IndexedOperation<'a>,
}

impl StreamRecord<'_> {
    fn describe(&self) -> String {
        match *self.value == ExactJson::Null {
            true => format!("deletion at offset {}", self.offset),
            false => format!(
                "record {} at offset {}",
                abbreviate(self.value),
                self.offset
            ),
        }
    }
}

/// The earliest report of each offset.
type KnownRecords<'a> = BTreeMap<i128, StreamRecord<'a>>;

/// The records that a successful operation reports.
fn records(source: IndexedOperation<'_>) -> Result<Vec<StreamRecord<'_>>, String> {
    let record = |offset: &ExactJson, value| {
        let offset = source.integer(offset, "an offset")?;
        Ok(StreamRecord {
            offset,
            value,
            source,
        })
    };
    if source.f == "delete" {
        return Ok(vec![record(&source.result, &ExactJson::Null)?]);
    }
    if source.f == "send" {
        return Ok(vec![record(&source.result, &source.operation.argument)?]);
    }
    let pairs = source
        .result_list()?
        .iter()
        .filter(|entry| !matches!(entry.as_array(), Some([_])))
        .map(|pair| match pair.as_array() {
            Some([offset, value]) => record(offset, value),
            _ => Err(source.malformed("each record must be [offset, value]")),
        });
    pairs.collect()
}

fn check(object: &mut ObjectCheck<'_>) -> Result<(), String> {
    let mut sends = BTreeMap::new();
    for send in object.attempted(&["send"]) {
        if sends.insert(&send.operation.argument, send).is_some() {
            return Err(send.malformed("each value must be sent only once"));
        }
    }
    let first_delete = object.attempted(&["delete"]).first().copied();
    sends.extend(first_delete.map(|delete| (&ExactJson::Null, delete)));
    let (mut known, mut by_value) = (KnownRecords::new(), BTreeMap::new());
    let (mut acknowledged, mut polled) = (Vec::new(), BTreeSet::new());
    for source in object.completed(STREAM.operations) {
        for record in records(source)? {
            let (offset, value) = (record.offset, || abbreviate(record.value));
            match source.f.as_str() {
                "send" | "delete" => acknowledged.push((source, offset)),
                _ => _ = polled.insert(offset),
            }
            if sends
                .get(record.value)
                .is_none_or(|send| send.start() > source.end())
            {
                let why = format!(
                    "record {} was polled, but no send can have written it",
                    value()
                );
                object.report("unexpected", why, &[source]);
            }
            let first = known.entry(offset).or_insert(record);
            if first.value != record.value {
                let why = format!(
                    "offset {offset} held both {} and {}",
                    abbreviate(first.value),
                    value()
                );
                object.report("inconsistent offset", why, &[first.source, source]);
            }
            *first = std::cmp::min_by_key(*first, record, |one| one.source.end());
            let first = by_value.entry(record.value).or_insert(record);
            let is_deletion = first_delete.is_some() && *record.value == ExactJson::Null;
            if first.offset != offset
                && !is_deletion
                && !object.allows(ToleratedAnomaly::Duplicates)
            {
                let why = format!(
                    "record {} is at both offset {} and {offset}",
                    value(),
                    first.offset
                );
                object.report("duplicate", why, &[first.source, source]);
            }
        }
    }
    if let Some([(earlier, high), (later, low)]) = find_decrease(&acknowledged) {
        let why =
            format!("a send got offset {low} after another was acknowledged at offset {high}");
        object.report("nonmonotonic send", why, &[earlier, later]);
    }
    object.is_tested |= !polled.is_empty();
    object.unverified += known.len() - polled.len();
    check_consumers(object, &known, &polled)
}

fn check_consumers(
    object: &mut ObjectCheck<'_>,
    known: &KnownRecords<'_>,
    polled: &BTreeSet<i128>,
) -> Result<(), String> {
    // For each offset, the record at or after it that was reported first.
    let mut oldest = known.clone();
    oldest.values_mut().rev().reduce(|next, record| {
        *record = std::cmp::min_by_key(*record, *next, |one| one.source.end());
        record
    });
    // The lowest offset that each consumer may see next, if that is known.
    let mut positions: BTreeMap<(&str, u64), Option<i128>> = BTreeMap::new();
    for poll in object.attempted(&["poll", "drain"]) {
        let position = positions
            .entry((&poll.operation.node, poll.process))
            .or_default();
        if !poll.is_ok() {
            *position = None;
            continue;
        }
        if !poll.argument.is_null() {
            *position = Some(poll.integer(&poll.argument, "an offset")?);
        } else if position.is_none() && object.findings.undecided.is_none() {
            let why = "the consumer's position is unknown, so this poll must name its first offset";
            object.findings.undecided = Some(poll.malformed(why));
        }
        let mut skipped = None;
        for entry in poll.result_list()?.iter().filter_map(ExactJson::as_array) {
            let [offset, rest @ ..] = entry else { continue };
            let offset = poll.integer(offset, "an offset")?;
            if rest.is_empty() {
                position
                    .iter()
                    .for_each(|next| check_bookmark(object, known, poll, *next, offset));
                continue;
            }
            match position.replace(offset + 1) {
                Some(next) if offset < next => {
                    let why = format!("a consumer at offset {next} went back to offset {offset}");
                    object.report("nonmonotonic poll", why, &[poll]);
                }
                Some(next) => skipped = skipped.or(known.range(next..offset).next()),
                None => {}
            }
        }
        if let (Some(next), "drain") = (*position, poll.f.as_str()) {
            let tail = oldest.range(next..).next();
            skipped = skipped.or(tail.filter(|(_, record)| record.source.end() < poll.start()));
        }
        if let Some((_, record)) = skipped {
            let what = record.describe();
            let (name, why) = match polled.contains(&record.offset) || !object.is_complete {
                true => ("gap", format!("a consumer skipped {what}")),
                false => ("lost", format!("acknowledged {what} was lost")),
            };
            object.report(name, why, &[record.source, poll]);
        }
    }
    Ok(())
}

/// A bookmark tells a consumer at `next` that it has every record up to `offset`, and can resume after that.
fn check_bookmark<'a>(
    object: &mut ObjectCheck<'_>,
    known: &KnownRecords<'a>,
    poll: IndexedOperation<'a>,
    next: i128,
    offset: i128,
) {
    if offset + 1 < next {
        let why = format!("a consumer at offset {next} got a bookmark at offset {offset}");
        object.report("stale bookmark", why, &[poll]);
    } else if let Some((_, record)) = known.range(next..offset + 1).next() {
        let why = format!(
            "a bookmark at offset {offset} overtook {}",
            record.describe()
        );
        object.report("early bookmark", why, &[record.source, poll]);
    }
}
