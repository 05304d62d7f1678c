//! The comparison of two traces, event by event. Times and thread numbers are never compared.

use std::collections::{BTreeMap, VecDeque};

use crate::file::KvmTraceScope;
use crate::filter::depends_on_host;
use crate::{KvmEvent, KvmTraceEnd, KvmTraceError, KvmTraceReader};

/// The fields that carry data, as opposed to saying which operation happened and where.
const PAYLOAD_FIELDS: &[&str] = &[
    "val", "data", "rax", "rbx", "rcx", "rdx", "a0", "a1", "a2", "a3", "info1", "info2",
];

/// The fields of an exit that can depend on the host: KVM's pending work, and details that are undefined for
/// many exit reasons and can be left over from a host exit.
const HOST_FIELDS: &[&str] = &["requests", "info1", "info2"];

/// Whether two traces are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KvmVerdict {
    /// Both are whole and have the same events.
    Equal,
    /// Both are whole, and an event differs.
    Different,
    /// Events are missing, or the traces cannot be compared.
    Inconclusive,
}

/// The result of [`compare`].
#[derive(Debug)]
pub struct KvmComparison {
    /// Whether the traces are equal.
    pub verdict: KvmVerdict,
    /// The explanation for the user, as lines of text.
    pub report: String,
}

/// One of the two traces, with what has been seen of it.
struct ComparedTrace {
    reader: KvmTraceReader,
    first_thread: Option<u32>,
    has_several_threads: bool,
    /// The first differing event and the context after it.
    tail: Vec<KvmEvent>,
}

impl ComparedTrace {
    fn next_event(&mut self) -> Result<Option<KvmEvent>, KvmTraceError> {
        let event = self.reader.next_event()?;
        if let Some(event) = &event {
            self.has_several_threads |=
                *self.first_thread.get_or_insert(event.thread) != event.thread;
        }
        Ok(event)
    }

    /// Reads to the end, because only the footer shows whether a difference can be trusted.
    fn finish(&mut self, differing: Option<KvmEvent>, context: usize) -> Result<(), KvmTraceError> {
        self.tail.extend(differing);
        while let Some(event) = self.next_event()? {
            if self.tail.len() <= context {
                self.tail.push(event);
            }
        }
        Ok(())
    }

    fn gap(&self) -> Option<String> {
        let empty = || format!("`{}` has no events to compare", self.reader.path.display());
        self.reader
            .gap()
            .or_else(|| self.first_thread.is_none().then(empty))
    }

    /// Describes why the trace ends before the process finished, if it does.
    fn early_end(&self) -> Option<String> {
        let end = self.reader.footer?.end;
        let finished = matches!(end, KvmTraceEnd::Exited | KvmTraceEnd::Failed(_));
        (!finished).then(|| format!("`{}` ends early: {end}", self.reader.path.display()))
    }

    /// The field names of each selected kind.
    fn schema(&self) -> BTreeMap<&str, Vec<&str>> {
        let kinds = self.reader.kinds.iter();
        kinds
            .filter(|kind| self.reader.filter.kinds.selects(&kind.name))
            .map(|kind| {
                (
                    &*kind.name,
                    kind.fields.iter().map(|field| &*field.name).collect(),
                )
            })
            .collect()
    }
}

/// Finds the first difference between two traces, and shows `context` events before and after it.
///
/// # Errors
/// A trace is malformed.
pub fn compare(
    traces: [KvmTraceReader; 2],
    ignore_payloads: bool,
    context: usize,
) -> Result<KvmComparison, KvmTraceError> {
    let [mut a, mut b] = traces.map(|reader| ComparedTrace {
        reader,
        first_thread: None,
        has_several_threads: false,
        tail: Vec::new(),
    });
    let mut ignored = Vec::new();
    if ignore_payloads {
        ignored.extend(PAYLOAD_FIELDS);
    }
    if a.reader.filter.ignore_host_exits {
        ignored.extend(HOST_FIELDS);
    }
    let mut before = VecDeque::new();
    let mut equal = 0u64;
    let (left, right) = loop {
        match (a.next_event()?, b.next_event()?) {
            (Some(left), Some(right)) if difference(&left, &right, &ignored).is_none() => {
                equal += 1;
                before.push_back(left);
                if before.len() > context {
                    before.pop_front();
                }
            }
            pair => break pair,
        }
    };
    a.finish(left, context)?;
    b.finish(right, context)?;

    let doubts = doubts(&a, &b);
    if !doubts.is_empty() {
        let report = doubts
            .iter()
            .map(|why| format!("inconclusive: {why}\n"))
            .collect();
        return Ok(KvmComparison {
            verdict: KvmVerdict::Inconclusive,
            report,
        });
    }
    let what = match (a.tail.first(), b.tail.first()) {
        (Some(left), Some(right)) => difference(left, right, &ignored),
        (None, None) => None,
        _ => Some("one trace ends".to_owned()),
    };
    let Some(what) = what else {
        let mut report = format!("equal: {equal} events\n");
        let notes = [a.early_end(), b.early_end()].into_iter().flatten();
        report.extend(notes.map(|note| format!("note: {note}\n")));
        return Ok(KvmComparison {
            verdict: KvmVerdict::Equal,
            report,
        });
    };
    let mut report = format!("different after {equal} equal events: {what}\n");
    report += &excerpt(&before, &a, &b);
    report.extend(caveats(&a, &b).map(|note| format!("note: {note}\n")));
    Ok(KvmComparison {
        verdict: KvmVerdict::Different,
        report,
    })
}

/// Describes the first difference between two events.
fn difference(a: &KvmEvent, b: &KvmEvent, ignored: &[&str]) -> Option<String> {
    let kind = &a.kind.name;
    if *kind != b.kind.name {
        return Some(format!("{kind} versus {}", b.kind.name));
    }
    // Without its valid bit, an exit's interrupt information is left over from an earlier one.
    let is_stale = |event: &KvmEvent| {
        event
            .value("intr_info")
            .is_some_and(|info| info >> 31 & 1 == 0)
    };
    let stale: &[&str] = match is_stale(a) && is_stale(b) {
        true => &["intr_info", "error_code"],
        false => &[],
    };
    let is_compared = |name: &str| !ignored.contains(&name) && !stale.contains(&name);
    let mut pairs = a.fields().zip(b.fields());
    let ((field, left), (other, right)) =
        pairs.find(|((field, left), (_, right))| left != right && is_compared(&field.name))?;
    let (left, right) = (a.format_value(field, left), b.format_value(other, right));
    Some(format!("{kind} has {}={left} versus {right}", field.name))
}

/// The reasons why neither equality nor a difference would mean anything.
fn doubts(a: &ComparedTrace, b: &ComparedTrace) -> Vec<String> {
    let mut doubts: Vec<String> = a.gap().into_iter().chain(b.gap()).collect();
    doubts.dedup();
    if !doubts.is_empty() {
        return doubts;
    }
    let (left, right) = (a.schema(), b.schema());
    let mut kinds = left.keys().chain(right.keys());
    if let Some(kind) = kinds.find(|kind| left.get(*kind) != right.get(*kind)) {
        doubts.push(match left.contains_key(kind) && right.contains_key(kind) {
            true => format!(
                "the two kernels give `{kind}` different fields; leave it out with --exclude"
            ),
            false => format!("only one trace recorded `{kind}`; select common kinds with --events"),
        });
    }
    let has_children =
        |trace: &ComparedTrace| trace.reader.scope == Some(KvmTraceScope::CommandAndChildren);
    if has_children(a) != has_children(b) {
        doubts.push("only one trace includes child processes".to_owned());
    }
    match (a.tail.is_empty(), b.tail.is_empty()) {
        (true, false) => doubts.extend(a.early_end()),
        (false, true) => doubts.extend(b.early_end()),
        _ => {}
    }
    doubts
}

/// The events around the difference, in the style of a unified diff.
fn excerpt(before: &VecDeque<KvmEvent>, a: &ComparedTrace, b: &ComparedTrace) -> String {
    let mut text = format!(
        "--- {}\n+++ {}\n",
        a.reader.path.display(),
        b.reader.path.display()
    );
    text.extend(before.iter().map(|event| format!(" {event}\n")));
    for (sign, trace) in [('-', a), ('+', b)] {
        text.extend(trace.tail.iter().map(|event| format!("{sign}{event}\n")));
        if trace.tail.is_empty() {
            text += &format!("{sign} (end of the trace)\n");
        }
    }
    text
}

/// The possible causes of a difference other than the guest.
fn caveats(a: &ComparedTrace, b: &ComparedTrace) -> impl Iterator<Item = &'static str> {
    let differing = [a.tail.first(), b.tail.first()];
    let only_host_fields =
        matches!(differing, [Some(a), Some(b)] if difference(a, b, HOST_FIELDS).is_none());
    [
        (
            only_host_fields || differing.into_iter().flatten().any(depends_on_host),
            "the host can cause this difference; try --ignore-host-exits",
        ),
        (
            a.has_several_threads || b.has_several_threads,
            "the host decides the order of concurrent threads; compare one with --thread",
        ),
        (
            [a.reader.scope, b.reader.scope].contains(&Some(KvmTraceScope::RunningProcess)),
            "with --pid, traces line up only if recording began before the guest ran",
        ),
    ]
    .into_iter()
    .filter_map(|(applies, note)| applies.then_some(note))
}
