//! Writes a recorded history as a JSON array with Jepsen's conventions, which elle-cli reads.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use super::{FINAL_FIELD, FINAL_READ, RESULT_FIELD};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;

/// Writes `operations` with one record per line.
///
/// # Errors
/// Fails if `out` does.
pub fn write_json(operations: &[ClientOperation], mut out: impl Write) -> io::Result<()> {
    let mut records = Vec::new();
    for (at, operation) in operations.iter().enumerate() {
        // The position of an `info` has no meaning. On a tie invocations come first, as in the checkers.
        let end = operation.returned.unwrap_or(operation.invoked);
        records.extend([
            (operation.invoked.time_ns, false, at),
            (end.time_ns, true, at),
        ]);
    }
    records.sort_unstable();
    let processes = number_processes(operations);
    let is_bank = operations.iter().any(|operation| operation.f == "transfer");
    let string = |text: &str| ExactJson::String(text.to_owned());
    write!(out, "[")?;
    for (index, (time_ns, is_end, at)) in records.into_iter().enumerate() {
        let operation = &operations[at];
        let f = match operation.f.as_str() {
            "get" => "read",
            "put" | "set" => "write",
            FINAL_READ if operation.argument.as_array().is_some() => "txn",
            FINAL_READ => "read",
            other => other,
        };
        let (kind, value) = match is_end {
            true => completion(f, operation),
            false => ("invoke", &operation.argument),
        };
        let accounts = match value.as_array() {
            // Jepsen's checker takes a map of accounts.
            Some(balances) if is_bank && f == "read" => Some(ExactJson::Object(
                (0..)
                    .map(|at: u64| at.to_string())
                    .zip(balances.iter().cloned())
                    .collect(),
            )),
            _ => None,
        };
        let value = accounts.as_ref().unwrap_or(value);
        writeln!(out, "{}", if index == 0 { "" } else { "," })?;
        write!(
            out,
            r#"{{"index":{index},"time":{time_ns},"type":"{kind}","process":{}"#,
            processes[at]
        )?;
        write!(
            out,
            r#","node":{},"f":{},"value":{value}"#,
            string(&operation.node),
            string(f)
        )?;
        if operation.f == FINAL_READ {
            write!(out, r#","{FINAL_FIELD}":true"#)?;
        }
        if let Some(key) = &operation.key {
            write!(out, r#","key":{}"#, string(key))?;
        }
        if is_end && operation.outcome == OperationOutcome::Ok && *value != operation.result {
            write!(out, r#","{RESULT_FIELD}":{}"#, operation.result)?;
        }
        write!(out, "}}")?;
    }
    writeln!(out, "\n]")?;
    out.flush()
}

/// The type and value of a completion. In Jepsen, a write repeats its argument and a rejected `cas` fails.
fn completion<'a>(f: &str, operation: &'a ClientOperation) -> (&'static str, &'a ExactJson) {
    let ClientOperation {
        argument, result, ..
    } = operation;
    match (operation.outcome, f, result) {
        (OperationOutcome::Unknown, ..) => ("info", argument),
        (OperationOutcome::Fail, ..)
        | (_, "cas" | "acquire" | "release", ExactJson::Bool(false)) => ("fail", argument),
        (_, "write" | "cas" | "add" | "enqueue" | "transfer", _) | (_, "txn", ExactJson::Null) => {
            ("ok", argument)
        }
        _ => ("ok", result),
    }
}

/// The Jepsen process of each operation. It is the client's own number, as in a report, unless another node
/// has had that, or an operation with it may still be pending.
fn number_processes(operations: &[ClientOperation]) -> Vec<u64> {
    let own = BTreeSet::from_iter(operations.iter().map(|operation| operation.process));
    let mut spare = (0..).filter(|number| !own.contains(number));
    let mut idle = BTreeMap::new();
    let mut used = BTreeSet::new();
    let numbers = operations.iter().map(|operation| {
        let client = (&operation.node, operation.process);
        let number = match idle.remove(&client) {
            Some((number, since_ns)) if since_ns < operation.invoked.time_ns => number,
            _ if used.insert(operation.process) => operation.process,
            _ => spare.next().unwrap_or_default(),
        };
        idle.extend(
            operation
                .returned
                .map(|end| (client, (number, end.time_ns))),
        );
        number
    });
    numbers.collect()
}
