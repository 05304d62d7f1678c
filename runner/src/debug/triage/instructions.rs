//! The faults of a crash test as instructions, for a reader who knows neither its node nor its driver.

use chaosrun_language::plan::workload::IDLE_PROGRAM;
use chaosrun_outcome::outcome::event::{InjectedFault, RunEvent, RunEventKind};
use chaosrun_outcome::outcome::finding::FaultStep;
use serde_json::Value;

/// The call as a noun, and the word for the moment of the fault.
fn call_and_moment(call: &Value) -> Option<(String, &'static str)> {
    let kind = call["syscall"].as_str()?;
    let program = call["program"].as_str()?;
    let file = call["file"].as_str().unwrap_or("all files");
    let moment = match call["phase"].as_str() {
        _ if kind == "partial-write" => "in the middle of",
        Some("before") => "just before",
        Some(_) => "just after",
        None => "during",
    };
    let action = match kind {
        "write" | "partial-write" => "write to",
        "store" => "store to the mapped file",
        "rename" => "rename or link to",
        "metadata" => "change of the metadata of",
        "create" => "creation of",
        "open" => "opening of",
        _ => &format!("{kind} of"),
    };
    Some((format!("the {action} {file} by {program}"), moment))
}

fn instruction(fault: &InjectedFault) -> Option<String> {
    let detail = |key: &str| fault.details.named.get(key).and_then(Value::as_str);
    let trigger = fault.details.named.get("call")?;
    let (call, moment) = call_and_moment(trigger)?;
    let when = match trigger["program"] == IDLE_PROGRAM {
        true => "while the programs are idle".to_owned(),
        false => format!("{moment} {call}"),
    };
    Some(match (&*fault.name, detail("error")) {
        ("process-kill", _) => format!("Kill the programs {when}."),
        ("power-loss", _) => {
            let stored = match (detail("write-back"), detail("keep")) {
                (Some("none"), _) => " Linux has just committed its journal.",
                (None, Some("none")) => "",
                _ => " Some unsynced data has reached the disk.",
            };
            format!("Cut the power {when}.{stored}")
        }
        (_, Some("full")) => format!("Fill the disk {when}."),
        (_, Some("short")) => format!("End {call} early, and fail its retry."),
        (_, Some(error)) => format!("Fail {call} with {error}."),
        _ => return None,
    })
}

/// Replaces the description of each step that has a call as its trigger.
pub(super) fn reword(steps: &mut [FaultStep], events: &[RunEvent]) {
    for step in steps {
        let mut simultaneous = events.iter().filter(|event| event.vtime_ns == step.at_ns);
        let text = simultaneous.find_map(|event| match &event.kind {
            RunEventKind::Fault(record) => instruction(&record.fault),
            _ => None,
        });
        if let Some(text) = text {
            step.description = text;
        }
    }
}
