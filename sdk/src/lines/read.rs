//! The parser for JSON lines, as written by [`write`](super::write) and by Antithesis's SDKs.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

use chaosrun_protocol::message::is_placeholder;
use chaosrun_protocol::{
    Assertion, HIGHEST, Kind, LOWEST, Message, OpKind, Operation, Site, Value,
};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use serde_json::value::RawValue;

/// The top-level keys with a special meaning. Any other key is the name of an event.
const RESERVED: [&str; 7] = [
    "antithesis_assert",
    "antithesis_guidance",
    "antithesis_sdk",
    "antithesis_setup",
    "chaosrun_fault_point",
    "chaosrun_history",
    "chaosrun_publish",
];

/// A JSON object with unparsed members, so that numbers keep all their digits and nesting is
/// unlimited.
#[derive(Default)]
struct RawObject<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> RawObject<'a> {
    fn parse(text: &'a str) -> Result<Self, serde_json::Error> {
        serde_json::from_str(text).map(Self)
    }

    /// The JSON text of a member; `null` if it is missing.
    fn raw(&self, key: &str) -> &'a str {
        self.0.get(key).map_or("null", |value| value.get())
    }

    fn get<T: DeserializeOwned>(&self, key: &str) -> Result<T, String> {
        serde_json::from_str(self.raw(key)).map_err(|_| invalid(key))
    }
}

fn invalid(key: &str) -> String {
    format!("`{key}` is missing or invalid")
}

/// Parses a line into messages.
///
/// # Errors
/// A description of why the line is invalid.
pub fn messages(line: &str) -> Result<Vec<Message>, String> {
    let RawObject(mut members) =
        RawObject::parse(line).map_err(|error| format!("invalid JSON ({error})"))?;
    // If there is a reserved key, other keys are annotations, such as a logger's timestamp.
    if members.keys().any(|key| RESERVED.contains(&key.as_str())) {
        members.retain(|key, _| RESERVED.contains(&key.as_str()));
    }
    let read = |(key, value): (String, &RawValue)| message(key, value.get()).transpose();
    members.into_iter().filter_map(read).collect()
}

/// Converts one top-level member into a message. Returns `None` for members that the host ignores.
fn message(key: String, value: &str) -> Result<Option<Message>, String> {
    let object = || RawObject::parse(value).map_err(|_| invalid(&key));
    Ok(Some(match key.as_str() {
        "antithesis_assert" => assertion(&object()?)?,
        "antithesis_setup" => Message::SetupComplete {
            details: object().unwrap_or_default().raw("details").into(),
        },
        "antithesis_sdk" => return Ok(None),
        // Guidance cannot be a violation, so an unusable line is not lost evidence.
        "antithesis_guidance" => return Ok(object().and_then(|object| goal(&object)).ok()),
        "chaosrun_publish" => publication(&object()?)?,
        "chaosrun_history" => history(&object()?)?,
        "chaosrun_fault_point" => Message::FaultPoint {
            name: object()?.get("name")?,
            taken: object()?.get("taken")?,
        },
        _ => Message::Event {
            name: key,
            details: value.into(),
        },
    }))
}

/// Converts an `antithesis_assert` object into an assertion or, if it was not hit, a catalog entry.
fn assertion(object: &RawObject<'_>) -> Result<Message, String> {
    let location = RawObject::parse(object.raw("location")).unwrap_or_default();
    let kind = match (
        object.get::<String>("assert_type")?.as_str(),
        object.get("must_hit")?,
    ) {
        ("always", true) => Kind::Always,
        ("always", false) => Kind::AlwaysOrUnreachable,
        ("sometimes", _) => Kind::Sometimes,
        ("reachability", true) => Kind::Reachable,
        ("reachability", false) => Kind::Unreachable,
        _ => return Err(invalid("assert_type")),
    };
    let site = Site {
        kind,
        message: object.get("message")?,
        file: location.get("file").unwrap_or_default(),
        module: location.get("class").unwrap_or_default(),
        line: location.get("begin_line").unwrap_or(0),
        column: location.get("begin_column").unwrap_or(0),
    };
    if !object.get::<bool>("hit")? {
        return Ok(Message::Catalog { sites: vec![site] });
    }
    let condition = match kind {
        Kind::Reachable => true,
        Kind::Unreachable => false,
        _ => object.get("condition")?,
    };
    Ok(Message::Assert(Assertion {
        site,
        condition,
        details: object.raw("details").into(),
    }))
}

/// Converts an `antithesis_guidance` object into a goal for the search: the difference of two operands, or
/// the number of conditions that hold.
fn goal(object: &RawObject<'_>) -> Result<Message, String> {
    // A declaration may have placeholders as its data.
    if !object.get::<bool>("hit")? {
        return Err(invalid("hit"));
    }
    let data =
        RawObject::parse(object.raw("guidance_data")).map_err(|_| invalid("guidance_data"))?;
    let (value, unit) = match object.get::<String>("guidance_type")?.as_str() {
        // The search recognizes these goals by their suffix.
        "numeric" => (difference_in_thousandths(&data)?, " (x1000)"),
        "boolean" => (
            data.0
                .values()
                .filter(|value| value.get() == "true")
                .count() as i64,
            "",
        ),
        _ => return Err(invalid("guidance_type")),
    };
    let prefix = if object.get("maximize")? {
        HIGHEST
    } else {
        LOWEST
    };
    Ok(Message::Publish {
        key: format!("{prefix}{}{unit}", object.get::<String>("message")?),
        value: value.into(),
    })
}

/// `left - right`, saturated. Integers are scaled too, because some SDKs print the float 1.0 as `1`.
fn difference_in_thousandths(data: &RawObject<'_>) -> Result<i64, String> {
    let difference = match ["left", "right"].map(|side| data.raw(side).parse::<i128>()) {
        [Ok(left), Ok(right)] => left.saturating_sub(right) as f64,
        _ => data.get::<f64>("left")? - data.get::<f64>("right")?,
    };
    Ok((difference * 1000.0).round() as i64)
}

fn history(object: &RawObject<'_>) -> Result<Message, String> {
    Ok(Message::History(Operation {
        history: object.get("history")?,
        process: object.get("process")?,
        op: match object.get::<String>("op")?.as_str() {
            "invoke" => OpKind::Invoke,
            "ok" => OpKind::Ok,
            "fail" => OpKind::Fail,
            "info" => OpKind::Info,
            _ => return Err(invalid("op")),
        },
        f: object.get("f")?,
        key: match object.raw("key") {
            "null" => None,
            _ => Some(compared_text(object, "key")?),
        },
        value: object.raw("value").into(),
    }))
}

fn publication(object: &RawObject<'_>) -> Result<Message, String> {
    let value = match (object.get("value"), object.get("value")) {
        (Ok(number), _) => Value::Uint(number),
        (_, Ok(number)) => Value::Int(number),
        _ => Value::Text(compared_text(object, "value")?),
    };
    let key = object.get("key")?;
    Ok(Message::Publish { key, value })
}

/// Returns a member in the form that the host compares: the content of a string, or else canonical
/// JSON.
fn compared_text(object: &RawObject<'_>, key: &str) -> Result<String, String> {
    let raw = object.raw(key);
    if is_placeholder(raw) {
        return Err(format!("`{key}` is too long"));
    }
    // Parsing would round an integer of more than 64 bits.
    if raw
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-')
    {
        return Ok(raw.into());
    }
    Ok(match object.get(key)? {
        Json::String(text) => text,
        other => other.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(kind: Kind) -> Site {
        Site {
            kind,
            message: "m".into(),
            file: "a.rs".into(),
            module: "a::b".into(),
            line: 3,
            column: 7,
        }
    }

    #[test]
    fn messages_round_trip() {
        let kinds = [
            (Kind::Always, false),
            (Kind::AlwaysOrUnreachable, true),
            (Kind::Sometimes, true),
            (Kind::Reachable, true),
            (Kind::Unreachable, false),
        ];
        let asserts = kinds.map(|(kind, condition)| {
            Message::Assert(Assertion {
                site: site(kind),
                condition,
                details: r#"{"n":1}"#.into(),
            })
        });
        let operation = |key: Option<&str>, op| {
            Message::History(Operation {
                history: "kv".into(),
                process: 4,
                op,
                f: "write".into(),
                key: key.map(Into::into),
                value: "3".into(),
            })
        };
        let publish = |value| Message::Publish {
            key: "term".into(),
            value,
        };
        let others = [
            Message::SetupComplete {
                details: "{}".into(),
            },
            Message::Event {
                name: "e".into(),
                details: "null".into(),
            },
            Message::FaultPoint {
                name: "p".into(),
                taken: true,
            },
            publish(Value::Uint(u64::MAX)),
            publish(Value::Int(-1)),
            publish(Value::Text("n1".into())),
            operation(Some("x"), OpKind::Invoke),
            operation(None, OpKind::Info),
        ];
        for sent in asserts.into_iter().chain(others) {
            let line = super::super::line(&sent).to_string();
            assert_eq!(messages(&line), Ok(vec![sent]), "{line}");
        }
    }

    #[test]
    fn an_assertion_that_was_not_hit_is_a_catalog_entry() {
        let site = site(Kind::Sometimes);
        let line = super::super::assertion(&site, false, false, Json::Null).to_string();
        let entry = Message::Catalog { sites: vec![site] };
        assert_eq!(messages(&line), Ok(vec![entry]));
    }

    #[test]
    fn guidance_becomes_a_goal() {
        let read = |kind: &str, maximize: bool, hit: bool, data: &str| {
            messages(&format!(
                r#"{{"antithesis_guidance":{{"guidance_type":"{kind}","message":"m","id":"x",
                "maximize":{maximize},"hit":{hit},"guidance_data":{data}}}}}"#
            ))
        };
        let goal = |key: &str, value| {
            Ok(vec![Message::Publish {
                key: key.into(),
                value: Value::Int(value),
            }])
        };
        for (left, right, expected) in [
            ("3", "10", -7000),
            ("1", "0.9", 100),
            ("18446744073709551615", "18446744073709551614", 1000),
            ("-1e308", "1e308", i64::MIN),
        ] {
            let data = format!(r#"{{"left": {left}, "right": {right}}}"#);
            assert_eq!(
                read("numeric", true, true, &data),
                goal("highest:m (x1000)", expected)
            );
            assert_eq!(read("numeric", true, false, &data), Ok(Vec::new()));
        }
        let conditions = r#"{"a": true, "b": false, "c": true}"#;
        assert_eq!(
            read("boolean", false, true, conditions),
            goal("lowest:m", 2)
        );
        for (kind, data) in [
            ("json", "{}"),
            ("boolean", "null"),
            ("numeric", r#"{"left":"NaN","right":1}"#),
        ] {
            assert_eq!(read(kind, true, true, data), Ok(Vec::new()));
        }
    }

    #[test]
    fn a_line_of_another_form_is_an_error() {
        for line in [
            "x",
            "[]",
            r#"{"antithesis_assert": 3}"#,
            r#"{"chaosrun_history": {"history": "kv", "process": -1}}"#,
        ] {
            assert!(messages(line).is_err(), "{line}");
        }
        for line in ["{}", r#"{"antithesis_sdk": {"sdk_version": "1"}}"#] {
            assert_eq!(messages(line), Ok(Vec::new()), "{line}");
        }
    }

    #[test]
    fn an_operation_keeps_a_numeric_key_and_all_digits_beside_other_members() {
        let line = r#"{"at":1,"chaosrun_history":{"history":"kv","process":1,"op":"ok","f":"read",
            "key":7,"value":18446744073709551617}}"#;
        let read = messages(line).unwrap();
        let [Message::History(operation)] = &read[..] else {
            panic!("{read:?}");
        };
        assert_eq!(operation.key.as_deref(), Some("7"));
        assert_eq!(operation.value, "18446744073709551617");
    }
}
