//! Decoding of guests' SDK messages into observations.
//!
//! Guests are untrusted, so a malformed message or invalid JSON becomes a `BadMessage` observation
//! instead of an error. The protocol bounds the length of every string, and the JSON parser bounds
//! nesting depth.

use chaosrun_protocol::message::{MAX_JSON, is_placeholder};
use chaosrun_protocol::{
    Assertion, Envelope, InitReport as Report, Kind, Message, OpKind, Operation, Site,
    Value as Sent,
};
use serde_json::Value;

use super::json::ExactJson;
use super::observation::{
    AssertionHit, AssertionKind, AssertionSite, HistoryStep, HistoryStepKind, InitObservation,
    ObservationKind, ProcessExitStatus, PublishedValue, SourceLocation,
};

/// Decodes the payload of one SDK call into the sender's pid and its observations. A catalog yields
/// one observation per assertion.
#[must_use]
pub fn decode(payload: &[u8]) -> (Option<u32>, Vec<ObservationKind>) {
    match Envelope::decode(payload) {
        Ok(envelope) => (Some(envelope.pid), convert_message(envelope.message)),
        Err(error) => (None, vec![bad_message(&error.to_string())]),
    }
}

/// Creates the observation for a malformed message.
#[must_use]
pub fn bad_message(why: &str) -> ObservationKind {
    ObservationKind::BadMessage {
        why: why.to_owned(),
    }
}

fn convert_message(message: Message) -> Vec<ObservationKind> {
    let one = match message {
        Message::Catalog { sites } => {
            let entry = |site| ObservationKind::Catalog(convert_site(site));
            return sites.into_iter().map(entry).collect();
        }
        Message::Assert(assertion) => convert_assertion(assertion),
        Message::SetupComplete { details } => match parse_details(&details) {
            Ok(details) => ObservationKind::Setup { details },
            Err(why) => {
                return vec![
                    ObservationKind::Setup {
                        details: Value::Null,
                    },
                    bad_message(&why),
                ];
            }
        },
        Message::Event { name, details } => match parse_details(&details) {
            Ok(details) => ObservationKind::Event { name, details },
            Err(why) => {
                let details = Value::Null;
                return vec![ObservationKind::Event { name, details }, bad_message(&why)];
            }
        },
        Message::Publish { key, value } => ObservationKind::Publish {
            key,
            value: match value {
                Sent::Int(number) => PublishedValue::Number(number.into()),
                Sent::Uint(number) => PublishedValue::Number(number.into()),
                Sent::Text(text) => PublishedValue::Text(text),
            },
        },
        Message::History(operation) => return convert_operation(operation),
        Message::FaultPoint { name, taken } => ObservationKind::FaultPoint { name, taken },
        Message::Init(report) => ObservationKind::Init(convert_init_report(report)),
    };
    vec![one]
}

/// Parses a guest's JSON. An empty string is `null`.
fn parse_details(text: &str) -> Result<Value, String> {
    if text.trim().is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_str(text).map_err(|error| format!("the details are not valid JSON: {error}"))
}

/// Parses a guest's JSON with exact numbers, for values that checkers compare.
fn parse_exact(text: &str) -> Result<ExactJson, String> {
    if text.trim().is_empty() {
        return Ok(ExactJson::Null);
    }
    ExactJson::parse(text).map_err(|error| format!("the value is not valid JSON: {error}"))
}

fn convert_site(site: Site) -> AssertionSite {
    AssertionSite {
        message: site.message,
        kind: match site.kind {
            Kind::Always => AssertionKind::Always,
            Kind::AlwaysOrUnreachable => AssertionKind::AlwaysOrUnreachable,
            Kind::Sometimes => AssertionKind::Sometimes,
            Kind::Reachable => AssertionKind::Reachable,
            Kind::Unreachable => AssertionKind::Unreachable,
        },
        location: (!site.file.is_empty()).then_some(SourceLocation {
            file: site.file,
            line: site.line,
            column: site.column,
            function: site.module,
        }),
    }
}

/// Converts an assertion. If its details are invalid JSON, it still counts, with the raw text as
/// details.
fn convert_assertion(assertion: Assertion) -> ObservationKind {
    let details = parse_details(&assertion.details).unwrap_or(Value::String(assertion.details));
    ObservationKind::Assert(AssertionHit {
        site: convert_site(assertion.site),
        condition: assertion.condition,
        details,
    })
}

/// Converts a history step, adding a `BadMessage` if its value was lost. An operation whose result
/// was lost has an unknown outcome.
fn convert_operation(operation: Operation) -> Vec<ObservationKind> {
    let mut step = match operation.op {
        OpKind::Invoke => HistoryStepKind::Invoke,
        OpKind::Ok => HistoryStepKind::Ok,
        OpKind::Fail => HistoryStepKind::Fail,
        OpKind::Info => HistoryStepKind::Info,
    };
    let (value, problem) = match parse_exact(&operation.value) {
        Ok(value) if is_placeholder(&operation.value) => (
            value,
            Some(format!("the value is longer than {} KiB", MAX_JSON >> 10)),
        ),
        // The Rust SDK sends this in place of a value that serde cannot write as JSON.
        Ok(ExactJson::String(text)) if text.starts_with("not JSON: ") => {
            (ExactJson::Null, Some(format!("the value is {text}")))
        }
        Ok(value) => (value, None),
        Err(why) => (ExactJson::Null, Some(why)),
    };
    let problem = problem.filter(|_| matches!(step, HistoryStepKind::Invoke | HistoryStepKind::Ok));
    let problem = problem.map(|why| {
        bad_message(&format!(
            "operation `{}` in history `{}`: {why}",
            operation.f, operation.history
        ))
    });
    if problem.is_some() && step == HistoryStepKind::Ok {
        step = HistoryStepKind::Info;
    }
    let step = ObservationKind::History(HistoryStep {
        history: operation.history,
        process: operation.process,
        step,
        f: operation.f,
        key: operation.key,
        value,
    });
    std::iter::once(step).chain(problem).collect()
}

fn convert_init_report(report: Report) -> InitObservation {
    match report {
        Report::Stage { name } => InitObservation::Stage(name),
        Report::Trouble { text } => InitObservation::Error(text),
        Report::ProcessStarted { process, pid, .. } => InitObservation::Started { process, pid },
        Report::ProcessNotStarted { process, reason } => {
            InitObservation::NotStarted { process, reason }
        }
        Report::ProcessExited {
            process,
            pid,
            code,
            signal,
            asked,
            ..
        } => InitObservation::Ended {
            process,
            pid,
            status: match (code, signal) {
                (_, Some(signal)) => ProcessExitStatus::Signal(signal),
                (code, None) => ProcessExitStatus::Code(code.unwrap_or(0)),
            },
            by_fault: asked,
        },
        Report::AllEnded => InitObservation::AllEnded,
        Report::NothingLeft => InitObservation::NothingLeft,
        Report::CommandDone { id } => InitObservation::Command { id, failure: None },
        Report::CommandFailed { id, reason } => InitObservation::Command {
            id,
            failure: Some(reason),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sent(message: Message) -> Vec<ObservationKind> {
        let (pid, kinds) = decode(&Envelope { pid: 7, message }.encode());
        assert_eq!(pid, Some(7));
        kinds
    }

    #[test]
    fn values_and_histories_arrive() {
        let kinds = sent(Message::Publish {
            key: "term".into(),
            value: Sent::Uint(u64::MAX),
        });
        let value = PublishedValue::Number(u64::MAX.into());
        assert_eq!(
            kinds,
            [ObservationKind::Publish {
                key: "term".into(),
                value
            }]
        );
        let kinds = sent(Message::History(Operation {
            history: "kv".into(),
            process: 3,
            op: OpKind::Ok,
            f: "read".into(),
            key: None,
            value: "[1,2]".into(),
        }));
        let ObservationKind::History(step) = &kinds[0] else {
            panic!("{kinds:?}");
        };
        assert_eq!(
            (step.step, &step.value),
            (HistoryStepKind::Ok, &serde_json::json!([1, 2]).into())
        );
    }

    #[test]
    fn invalid_json_is_reported_and_the_event_is_kept() {
        let kinds = sent(Message::Event {
            name: "e".into(),
            details: "{".into(),
        });
        assert!(matches!(&kinds[0], ObservationKind::Event { name, .. } if name == "e"));
        assert!(matches!(&kinds[1], ObservationKind::BadMessage { .. }));
        let deep = "[".repeat(30_000);
        let kinds = sent(Message::SetupComplete { details: deep });
        assert!(matches!(&kinds[1], ObservationKind::BadMessage { .. }));
    }

    #[test]
    fn a_result_that_is_too_long_makes_the_outcome_unknown_and_is_reported() {
        let kinds = sent(Message::History(Operation {
            history: "set".into(),
            process: 0,
            op: OpKind::Ok,
            f: "read".into(),
            key: None,
            value: format!("[{}1]", "1,".repeat(MAX_JSON)),
        }));
        assert!(
            matches!(&kinds[0], ObservationKind::History(step) if step.step == HistoryStepKind::Info)
        );
        assert_eq!(
            kinds[1],
            bad_message("operation `read` in history `set`: the value is longer than 32 KiB")
        );
    }

    proptest! {
        #[test]
        fn garbage_is_a_bad_message_and_nothing_worse(bytes in prop::collection::vec(any::<u8>(), 0..2_000)) {
            let (_, kinds) = decode(&bytes);
            prop_assert!(kinds.len() <= bytes.len().max(1));
        }
    }
}
