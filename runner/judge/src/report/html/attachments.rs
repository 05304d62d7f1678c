//! What a page shows that is not in the report: the events and messages of the run, and the texts of the
//! scenario.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::Path;

use serde_json::{Value, json};

use crate::outcome::model::{PropertyResult, RunReport};
use crate::outcome::text;
use crate::report::events;
use crate::report::timeline::RunTimeline;

/// The longest text of a scenario that is shown, in bytes.
const MAX_SOURCE_BYTES: u64 = 128 * 1024;
/// The largest file of assertions that is read, and the most that are shown.
const MAX_ASSERTION_BYTES: u64 = 64 << 20;
const MAX_ASSERTIONS: usize = 1_000;
/// The most files of a scenario that are shown.
const MAX_SOURCES: usize = 8;

/// The type of the files with the traffic of networks.
const PCAPNG_TYPE: &str = "application/x-pcapng";

/// The events of a run, if it left any, and what could not be read of them.
pub(super) fn timeline(report: &RunReport, dir: &Path) -> (Option<RunTimeline>, Option<String>) {
    let mut attached = report.attachments.iter();
    let Some(events) = attached.find(|file| file.content_type == "application/jsonl") else {
        return (None, None);
    };
    let file = match File::open(dir.join(&events.path)) {
        Ok(file) => file,
        Err(error) => {
            let problem = format!("the events in {} can't be read: {error}", events.path);
            return (None, Some(problem));
        }
    };
    let mut timeline = RunTimeline::new(report);
    let mut problem = None;
    for event in events::read(BufReader::new(file)) {
        match event {
            Ok(event) => timeline.add(&event),
            Err(error) => {
                let describe = || format!("some events in {} can't be read: {error}", events.path);
                problem.get_or_insert_with(describe);
            }
        }
    }
    for traffic in &report.attachments {
        if traffic.content_type != PCAPNG_TYPE {
            continue;
        }
        let file = File::open(dir.join(&traffic.path)).map_err(|error| error.to_string());
        let read = file.and_then(|file| {
            let read = timeline.add_traffic(file);
            read.map_err(|error| error.to_string())
        });
        if let Err(error) = read {
            problem.get_or_insert(format!("{}: {error}", traffic.path));
        }
    }
    (Some(timeline), problem)
}

/// The assertions of all timelines of a search, which it leaves in a file.
pub(super) fn assertions(dir: &Path) -> Value {
    let text = read(&dir.join("assertions.json"), MAX_ASSERTION_BYTES);
    let read = text.and_then(|text| serde_json::from_slice::<Vec<PropertyResult>>(&text).ok());
    let assertions = read.unwrap_or_default().into_iter().take(MAX_ASSERTIONS);
    let describe = |one: PropertyResult| {
        json!({
            "name": text::line(&one.name, 200),
            "verdict": one.verdict,
            "counts": one.counts,
            "guest_location": one.guest_location,
        })
    };
    assertions.map(describe).collect()
}

/// The texts in which the scenario and its properties are written, by file. The scenario's own is only
/// there if it is still what was run; files that it includes are as they are now, and say so.
pub(super) fn sources(report: &RunReport) -> Value {
    let own = report.run.scenario_file.as_str();
    let declared = report
        .properties
        .iter()
        .filter_map(|property| property.declared_at.as_ref());
    let files = std::iter::once(own).chain(declared.map(|location| location.file.as_str()));
    let mut sources: BTreeMap<&str, Value> = BTreeMap::new();
    for file in files {
        if sources.len() >= MAX_SOURCES || sources.contains_key(file) {
            continue;
        }
        let Some(bytes) = read(Path::new(file), MAX_SOURCE_BYTES) else {
            continue;
        };
        let is_own = file == own;
        if is_own && blake3::hash(&bytes).to_hex().as_str() != report.run.scenario_hash {
            continue;
        }
        let source = String::from_utf8_lossy(&bytes);
        // Lines keep their numbers, to which properties refer.
        let lines: Vec<String> = source.lines().map(|line| text::line(line, 400)).collect();
        sources.insert(file, json!({ "lines": lines, "included": !is_own }));
    }
    json!(sources)
}

/// What is in a file, if that is no more than so many bytes.
fn read(path: &Path, max_bytes: u64) -> Option<Vec<u8>> {
    // A pipe would be waited for.
    if !fs::metadata(path).ok()?.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    let mut file = File::open(path).ok()?.take(max_bytes + 1);
    file.read_to_end(&mut bytes).ok()?;
    (bytes.len() as u64 <= max_bytes).then_some(bytes)
}
