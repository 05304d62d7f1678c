//! Tests that a violated assertion is decoded or reported as unreadable, however its line is
//! written.

use chaosrun_protocol::message::is_placeholder;
use chaosrun_protocol::{Assertion, Envelope};
use chaosrun_sdk::serde_json::{self, Value, json};

use super::*;

const VERDICT: &str =
    r#""assert_type":"always","hit":true,"must_hit":true,"condition":false,"message":"sorted""#;

/// A violated assertion whose details come before its verdict.
fn violation(details: &[u8]) -> Vec<u8> {
    let start = br#"{"antithesis_assert":{"details":"#;
    [start, details, b",", VERDICT.as_bytes(), b"}}"].concat()
}

/// The assertions that the host gets for these bytes, and the number of lines reported as unreadable.
/// It must not matter how the bytes are split into reads.
fn decoded(bytes: &[u8], killed: bool) -> (Vec<Assertion>, u64) {
    let results = [1, 7, 4096, usize::MAX].map(|size| {
        let mut decoder = JsonLinesDecoder::new("app");
        let mut all: Vec<Message> = bytes
            .chunks(size)
            .flat_map(|read| decoder.push(read))
            .collect();
        all.extend(decoder.finish(killed));
        let (mut assertions, mut lost, mut partial) = (Vec::new(), 0, false);
        for message in all {
            match Envelope::decode(&Envelope { pid: 1, message }.encode())
                .unwrap()
                .message
            {
                Message::Assert(assertion) => assertions.push(assertion),
                Message::Event { name, details } if name == InputStatus::EVENT => {
                    match serde_json::from_str(&details).unwrap() {
                        InputStatus::Unreadable { count, .. } => lost += count,
                        status => partial = matches!(status, InputStatus::Partial { .. }),
                    }
                }
                _ => {}
            }
        }
        assert!(!partial);
        (assertions, lost)
    });
    assert!(results.iter().all(|result| *result == results[0]));
    results[0].clone()
}

/// The only assertion of these bytes, which is a violation.
#[track_caller]
fn only(bytes: &[u8]) -> Assertion {
    let (mut assertions, lost) = decoded(bytes, false);
    assert_eq!((assertions.len(), lost), (1, 0));
    assert!(!assertions[0].condition);
    assertions.remove(0)
}

#[test]
fn details_that_are_not_strict_json_are_repaired() {
    let cases: [(&[u8], Value); 6] = [
        (
            b"[NaN, -Infinity, +inf, 1e3]",
            json!(["NaN", "-Infinity", "+inf", 1e3]),
        ),
        (
            br#""\ud83d \udc80 \ud83d\ude00""#,
            json!("\\ud83d \\udc80 \u{1f600}"),
        ),
        (b"\"a\xff\xc3\"", json!("a\\xff\\xc3")),
        (b"\"\t\x1b\"", json!("\t\x1b")),
        (br#""C:\dir \u12 \\""#, json!("C:\\dir \\u12 \\")),
        (br#"{"s": "} NaN \" {"}"#, json!({ "s": "} NaN \" {" })),
    ];
    for (details, expected) in cases {
        let read: Value = serde_json::from_str(&only(&violation(details)).details).unwrap();
        assert_eq!(read, expected);
    }
    let deep = "[".repeat(500) + &"]".repeat(500);
    assert_eq!(only(&violation(deep.as_bytes())).details, deep);
}

#[test]
fn long_details_and_messages_do_not_hide_the_verdict() {
    let string = format!("\"{}\"", "\\\"},".repeat(80_000));
    let list = format!("[{}0]", "{\"a\":1},".repeat(40_000));
    for details in [string, list] {
        assert!(is_placeholder(
            &only(&violation(details.as_bytes())).details
        ));
    }
    let line = String::from_utf8(violation(b"1")).unwrap();
    let line = line.replace("sorted", &"sorted \\u00e9".repeat(9_000));
    assert!(only(line.as_bytes()).site.message.starts_with("sorted é"));
}

#[test]
fn objects_are_found_wherever_the_newlines_are() {
    let line = violation(b"null");
    for (before, after) in [
        ("\u{feff}", "\n"),
        ("\n\n", "\r\n"),
        ("", ""),
        ("{\"up\":1} ", "{}"),
    ] {
        only(&[before.as_bytes(), &line, after.as_bytes()].concat());
    }
    let value: Value = serde_json::from_slice(&line).unwrap();
    only(&serde_json::to_vec_pretty(&value).unwrap());
    assert_eq!(decoded(&line.repeat(3), false).0.len(), 3);
}

#[test]
fn unreadable_lines_are_counted_and_the_next_one_is_read() {
    let endless_key = format!("{{\"{}\":1}}", "k".repeat(300_000));
    for bad in [
        "starting up",
        r#"{"antithesis_assert":{"message":"no verdict"}}"#,
        r#"{"antithesis_assert":{"hit":true,"mess"#,
        r#"{"antithesis_assert":{"hit":true,"#,
        r#"{"count":1 2}"#,
        &endless_key,
    ] {
        let bytes = [bad.as_bytes(), b"\n", &violation(b"null")].concat();
        let (assertions, lost) = decoded(&bytes, false);
        assert_eq!((assertions.len(), lost), (1, 1), "{bad:.60}");
    }
}

#[test]
fn half_a_line_counts_if_it_has_a_violation_or_no_fault_explains_it() {
    let half = format!(r#"{{"antithesis_assert":{{{VERDICT},"details":{{"a":[1,"#);
    only(half.as_bytes());
    assert_eq!(decoded(half.as_bytes(), true).0.len(), 1);
    let undecided = &half.as_bytes()[..50];
    assert_eq!(decoded(undecided, false), (Vec::new(), 1));
    assert_eq!(decoded(undecided, true), (Vec::new(), 0));
}
