//! The `queue` model, like Jepsen's `total-queue`: every acknowledged message is delivered exactly once, in
//! any order. A `drain` empties the queue, and so shows which messages were lost.

use std::collections::BTreeMap;

use chaosrun_language::plan::history::ToleratedAnomaly;

use super::{IndexedOperation, Invariant, ObjectCheck, and_more};
use crate::property::history::abbreviate;
use crate::property::json::ExactJson;

pub(crate) static QUEUE: Invariant = Invariant {
    operations: &["enqueue", "dequeue", "drain"],
    check,
    holds: "no message was lost or unexpected",
    untested: "no message was delivered",
};

/// The enqueues and the deliveries of one value.
#[derive(Default)]
struct MessageCopies<'a> {
    enqueues: Vec<IndexedOperation<'a>>,
    deliveries: Vec<IndexedOperation<'a>>,
}

fn check(object: &mut ObjectCheck<'_>) -> Result<(), String> {
    let mut messages: BTreeMap<&ExactJson, MessageCopies<'_>> = BTreeMap::new();
    for enqueue in object.attempted(&["enqueue"]) {
        if enqueue.argument.is_null() {
            return Err(enqueue.malformed("cannot enqueue null"));
        }
        messages
            .entry(&enqueue.operation.argument)
            .or_default()
            .enqueues
            .push(enqueue);
    }
    let mut deliveries = object.completed(&["dequeue", "drain"]);
    deliveries.sort_by_cached_key(|delivery| delivery.end());
    for delivery in deliveries {
        let values = match (delivery.f.as_str(), &delivery.operation.result) {
            ("drain", _) => delivery.result_list()?,
            (_, ExactJson::Null) => &[],
            (_, value) => std::slice::from_ref(value),
        };
        for value in values {
            object.is_tested = true;
            let copies = messages.entry(value).or_default();
            let sent = copies
                .enqueues
                .partition_point(|one| one.start() <= delivery.end());
            if sent == 0 {
                let why = format!(
                    "message {} was delivered, but no enqueue can have sent it",
                    abbreviate(value)
                );
                object.report("unexpected", why, &[delivery]);
            } else if sent <= copies.deliveries.len()
                && !object.allows(ToleratedAnomaly::Duplicates)
            {
                let why = format!(
                    "message {} was delivered more often than it was enqueued",
                    abbreviate(value)
                );
                object.report("duplicate", why, &[copies.deliveries[0], delivery]);
            }
            copies.deliveries.push(delivery);
        }
    }
    let mut undelivered = Vec::new();
    for mut copies in messages.into_values() {
        copies.enqueues.retain(|enqueue| enqueue.is_ok());
        copies.enqueues.sort_by_cached_key(|enqueue| enqueue.end());
        undelivered.extend(copies.enqueues.into_iter().skip(copies.deliveries.len()));
    }
    check_losses(object, undelivered)
}

fn check_losses(
    object: &mut ObjectCheck<'_>,
    mut undelivered: Vec<IndexedOperation<'_>>,
) -> Result<(), String> {
    if undelivered.is_empty() {
        return Ok(());
    }
    let drains = object.attempted(&["drain"]);
    // Until the history is complete, a message can still be redelivered after a drain.
    let (Some(drain), true) = (drains.last(), object.is_complete) else {
        return Err(
            "some messages were not delivered, and no final `drain` shows whether they were lost"
                .into(),
        );
    };
    if let Some(unknown) = drains.iter().find(|drain| !drain.is_ok()) {
        return Err(unknown
            .malformed("a drain with an unknown outcome may have taken the undelivered messages"));
    }
    undelivered.sort_by_cached_key(|enqueue| enqueue.end());
    let missing = undelivered.partition_point(|enqueue| enqueue.end() < drain.start());
    object.unverified += undelivered.len() - missing;
    // Each dequeue with an unknown outcome may have taken one message.
    let unknown = object
        .attempted(&["dequeue"])
        .iter()
        .filter(|one| !one.is_ok())
        .count();
    if missing > unknown {
        let first = abbreviate(&undelivered[0].argument);
        let why = match unknown {
            0 => format!("acknowledged message {first} was lost{}", and_more(missing)),
            _ => format!(
                "{missing} acknowledged messages, such as {first}, were never delivered; dequeues with \
                 unknown outcomes explain only {unknown}"
            ),
        };
        object.report("lost", why, &[undelivered[0], *drain]);
    } else {
        object.excuse(
            "undelivered messages that dequeues with unknown outcomes may have taken",
            missing,
        );
    }
    Ok(())
}
