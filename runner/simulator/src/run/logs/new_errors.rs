//! Notes about error messages that appear only once faults have begun. They often point to a bug that no
//! property covers.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;

use crate::outcome::event::{RunEvent, RunEventKind};
use crate::outcome::signature::template;
use crate::outcome::text::cut;
use crate::outcome::time::{counted, human_duration};
use crate::plan::workload::WORKLOAD_NODE;

const MAX_NOTES: usize = 5;
const MAX_SHOWN_BYTES: usize = 200;

/// The error level in plain, bracketed, capnslog, logfmt and JSON logs. The word alone also occurs in
/// warnings.
static ERROR_LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(concat!(
        r"(?-u:\b)(?:ERROR|FATAL|PANIC|CRITICAL|SEVERE)(?-u:\b)|\[(?:ERR|FTL|error|crit|alert|emerg)\]",
        r#"| [EC] \| |level"?[=:] ?"?(?:error|fatal|panic)|"s":"[EF]"|^(?:[Ee]rror|fatal|panic):"#,
    ))
    .expect("the pattern is valid")
});

/// The console lines that are errors by `is_error` and differ from all earlier ones in more than their
/// values, each with its event and node.
pub fn new_errors(
    events: &[RunEvent],
    is_error: fn(&str) -> bool,
) -> impl Iterator<Item = (&RunEvent, &str, &str)> {
    let mut seen = BTreeSet::new();
    events.iter().filter_map(move |event| {
        let (RunEventKind::Console { line }, Some(node)) = (&event.kind, &event.node) else {
            return None;
        };
        (node != WORKLOAD_NODE && is_error(line) && seen.insert(template(line)))
            .then_some((event, &**node, &**line))
    })
}

pub(super) fn new_error_notes(events: &[RunEvent]) -> Vec<String> {
    let first_fault = events
        .iter()
        .find(|event| matches!(event.kind, RunEventKind::Fault(_)));
    let errors = new_errors(events, |line| ERROR_LEVEL.is_match(line));
    let later = errors.filter(|(event, ..)| first_fault.is_some_and(|fault| fault.seq < event.seq));
    let mut notes = Vec::from_iter(later.map(|(event, node, line)| {
        let (mut line, at) = (line.trim().to_owned(), human_duration(event.vtime_ns));
        cut(&mut line, MAX_SHOWN_BYTES);
        format!("new error on {node} at {at}: {line}")
    }));
    if notes.len() > MAX_NOTES {
        let more = counted(
            (notes.len() - MAX_NOTES) as u64,
            "more new error",
            "more new errors",
        );
        notes.truncate(MAX_NOTES);
        notes.push(format!("the consoles have {more}"));
    }
    notes
}
