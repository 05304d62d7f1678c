//! Feeds the examples in `docs/HISTORIES.md` to the checkers.
//!
//! An example starts with a paragraph such as "With `PROPERTY`, this history **fails**". The next
//! `json` block is its history; without one, it reuses the previous history. An optional `text`
//! block is the expected reason.

use std::collections::BTreeSet;

use chaosrun_protocol::{Envelope, Message, OpKind, Operation};

use super::*;
use crate::property::decode::decode;

const PAGE: &str = include_str!("../../../../../docs/HISTORIES.md");

/// The content of the first fenced block of `language` in `text`.
fn fenced<'a>(text: &'a str, language: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("```{language}\n"))?;
    Some(rest.split_once("```")?.0)
}

/// Encodes one record of the page as the SDK message that a guest sends for it.
fn encode(line: &str) -> Vec<u8> {
    let record: Value = serde_json::from_str(line).expect(line);
    let string = |field: &str| record[field].as_str().map(str::to_owned);
    let message = Message::History(Operation {
        history: string("history").expect(line),
        process: record["process"].as_u64().expect(line),
        op: match record["op"].as_str() {
            Some("invoke") => OpKind::Invoke,
            Some("ok") => OpKind::Ok,
            Some("fail") => OpKind::Fail,
            Some("info") => OpKind::Info,
            _ => panic!("invalid `op` in {line}"),
        },
        f: string("f").expect(line),
        key: string("key"),
        value: record["value"].to_string(),
    });
    Envelope { pid: 7, message }.encode()
}

fn check(property: &str, history: &str) -> CheckResult {
    let mut run = CheckerHarness::of(property);
    for (ms, line) in (1..).zip(history.lines()) {
        for kind in decode(&encode(line)).1 {
            run.on(ms, "n1", kind);
        }
    }
    let (keyword, _) = property.split_once(' ').expect(property);
    run.one(&format!("{keyword}: h"), &RunEnd::completed(END * MS))
}

#[test]
fn every_example_gets_its_documented_verdict_and_reason() {
    let (mut history, mut histories, mut models) = ("", 0, BTreeSet::new());
    for example in PAGE.split("\nWith `").skip(1) {
        let (property, rest) = example.split_once("`, this history **").expect(example);
        let verdict = match rest.split("**").next() {
            Some("passes") => Verdict::Pass,
            Some("fails") => Verdict::Fail,
            Some("is inconclusive") => Verdict::Inconclusive,
            _ => panic!("no verdict in {example}"),
        };
        if let Some(records) = fenced(rest, "json") {
            history = records;
            histories += 1;
        }
        let result = check(property, history);
        assert_eq!(result.verdict, verdict, "{property}: {}", result.reason);
        if let Some(reason) = fenced(rest, "text") {
            assert_eq!(result.reason, reason.trim_end().replace('\n', " "));
        }
        let model = property.split_once("model=").map(|(_, model)| model);
        models.insert(model.map_or("append-list", |model| model.split('"').nth(1).unwrap()));
    }
    assert_eq!(
        histories,
        PAGE.matches("```json").count(),
        "unchecked example"
    );
    let expected = [
        "append-list",
        "cas-register",
        "kv",
        "queue",
        "register",
        "set",
        "mutex",
        "bank",
        "stream",
    ];
    assert_eq!(models, BTreeSet::from(expected));
}
