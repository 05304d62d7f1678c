//! Snapshot tests of each report format, and tests with hostile text.

use crate::outcome::model::{FileLocation, ReportDocument};
use crate::report::terminal::TerminalStyle;
use crate::report::{ctrf, events, github, json, junit, plain, terminal};
use crate::sample;

/// Asserts an insta snapshot stored in the crate's `tests/snapshots`.
macro_rules! assert_report_snapshot {
    ($shown:expr) => {
        insta::with_settings!({ snapshot_path => "../../../tests/snapshots" }, {
            insta::assert_snapshot!($shown);
        })
    };
}

fn json_text(document: &ReportDocument) -> String {
    let mut bytes = Vec::new();
    json::write(document, &mut bytes).expect("writing to a Vec cannot fail");
    String::from_utf8(bytes).expect("JSON is UTF-8")
}

fn ctrf_text(document: &ReportDocument) -> String {
    let mut bytes = Vec::new();
    ctrf::write(document, &mut bytes).expect("writing to a Vec cannot fail");
    String::from_utf8(bytes).expect("JSON is UTF-8")
}

fn event_text() -> String {
    let mut writer = events::EventWriter::new(Vec::new());
    let mut text = Vec::new();
    for event in sample::events() {
        writer.write(&event).expect("writing to a Vec cannot fail");
    }
    let mut again = events::EventWriter::new(&mut text);
    for event in sample::events() {
        again.write(&event).expect("writing to a Vec cannot fail");
    }
    assert_eq!(again.finish().expect("flushing a Vec cannot fail"), 9);
    String::from_utf8(text).expect("JSON is UTF-8")
}

#[test]
fn terminal_shows_every_verdict_without_colours() {
    let style = TerminalStyle {
        color: false,
        width: Some(100),
    };
    let path = Some("chaosrun-out/report.json");
    assert_report_snapshot!(terminal::render(&sample::every_verdict(), style, path));
}

#[test]
fn terminal_shows_a_failure_in_colours() {
    let style = TerminalStyle {
        color: true,
        width: Some(100),
    };
    let text = terminal::render(&sample::of(sample::failing()), style, None);
    assert_report_snapshot!(text.replace('\u{1b}', "␛"));
}

#[test]
fn terminal_shows_times_on_both_clocks() {
    let mut report = sample::failing();
    report.run.ready_ns = Some(2_500_000_000);
    let text = terminal::render(&sample::of(report), TerminalStyle::PLAIN, None);
    for part in [
        "since power-on, and (+) since all nodes were ready",
        "4.211003 s   +1.711 s  n3  ✗ election safety",
        "2.000000 s   -0.500 s  partition",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn later_events_do_not_displace_the_faults_before_a_failure() {
    let mut report = sample::failing();
    let events = &mut report.findings[0].nearest_events;
    let fault = events
        .iter()
        .find(|event| event.is_disturbance())
        .unwrap()
        .summary();
    let other = events
        .iter()
        .find(|event| !event.is_disturbance())
        .unwrap()
        .clone();
    events.extend(vec![other; 30]);
    let document = sample::of(report);
    let xml = junit::to_string(&document, junit::JunitOptions::default()).unwrap();
    for text in [terminal::render(&document, TerminalStyle::PLAIN, None), xml] {
        assert!(text.contains(&fault), "{fault}: {text}");
    }
}

#[test]
fn terminal_of_a_pass_is_short() {
    let text = terminal::render(&sample::of(sample::passing()), TerminalStyle::PLAIN, None);
    assert_report_snapshot!(text);
}

#[test]
fn every_report_says_how_much_each_property_checked() {
    let mut report = sample::failing();
    for (number, property) in report.properties.iter_mut().enumerate() {
        property.checked = format!("{number} operations on 8 keys");
    }
    let document = sample::of(report.clone());
    let shown = terminal::render(&document, TerminalStyle::PLAIN, None);
    for output in [
        &shown,
        &plain::render(&document),
        &junit::to_string(&document, junit::JunitOptions::default()).unwrap(),
        &github::summary(&document),
        &ctrf_text(&document),
    ] {
        for property in &report.properties {
            assert!(
                output.contains(&property.checked),
                "{}: {output}",
                property.name
            );
        }
    }
    assert_report_snapshot!(shown.split("\n\n").next().unwrap());
}

#[test]
fn junit_has_a_case_for_every_property() {
    let xml = junit::to_string(&sample::every_verdict(), junit::JunitOptions::default());
    assert_report_snapshot!(xml.expect("the sample serializes"));
}

#[test]
fn report_json_holds_the_whole_model() {
    assert_report_snapshot!(json_text(&sample::of(sample::failing())));
}

#[test]
fn ctrf_has_a_test_for_every_property() {
    assert_report_snapshot!(ctrf_text(&sample::every_verdict()));
}

#[test]
fn event_stream_has_one_object_a_line() {
    assert_report_snapshot!(event_text());
}

#[test]
fn github_summary_puts_what_needs_attention_first() {
    assert_report_snapshot!(github::summary(&sample::every_verdict()));
}

#[test]
fn github_annotations_point_at_the_scenario() {
    assert_report_snapshot!(github::annotations(&sample::every_verdict()));
}

#[test]
fn report_json_reads_back_as_the_same_model() {
    let document = sample::every_verdict();
    let read: ReportDocument =
        serde_json::from_str(&json_text(&document)).expect("the report parses");
    assert_eq!(read, document);
}

#[test]
fn event_stream_reads_back_as_the_same_events() {
    let read: Result<Vec<_>, _> = events::read(event_text().as_bytes()).collect();
    assert_eq!(read.expect("the events parse"), sample::events());
}

#[test]
fn a_broken_line_of_an_event_stream_is_an_error_and_not_the_end() {
    let text = format!("{{\n{}", event_text());
    let results: Vec<_> = events::read(text.as_bytes()).collect();
    assert!(results[0].is_err());
    assert_eq!(
        results.iter().filter(|result| result.is_ok()).count(),
        sample::events().len()
    );
}

#[test]
fn no_json_has_a_floating_point_number() {
    fn assert_integers(value: &serde_json::Value) {
        match value {
            serde_json::Value::Number(number) => assert!(!number.is_f64(), "{number} is a float"),
            serde_json::Value::Array(items) => items.iter().for_each(assert_integers),
            serde_json::Value::Object(fields) => fields.values().for_each(assert_integers),
            _ => {}
        }
    }
    let document = sample::every_verdict();
    for text in [json_text(&document), ctrf_text(&document)] {
        assert_integers(&serde_json::from_str(&text).expect("valid JSON"));
    }
}

#[test]
fn hostile_text_stays_inert_and_bounded_on_a_terminal() {
    let style = TerminalStyle {
        color: false,
        width: Some(100),
    };
    let text = terminal::render(&sample::of(sample::hostile()), style, None);
    let active = text.chars().find(|c| c.is_control() && *c != '\n');
    assert_eq!(active, None);
    assert!(!text.contains('\u{202e}'));
    assert!(text.len() < 64 * 1024, "{} bytes", text.len());
}

#[test]
fn hostile_text_can_not_issue_workflow_commands() {
    let document = sample::of(sample::hostile());
    let text = github::annotations(&document);
    for line in text.lines() {
        assert!(
            line.starts_with("::error ") || line.starts_with("::warning "),
            "{line}"
        );
        let (properties, _) = line[2..].split_once("::").expect("a command has a message");
        assert!(!properties.contains(['\r', '\n']));
    }
    assert_eq!(text.lines().count(), 3);
    assert!(text.len() < 300 * 1024, "{} bytes", text.len());
}

#[test]
fn at_most_ten_annotations_of_a_kind_are_written() {
    let mut report = sample::failing();
    for index in 0..30 {
        let mut property = report.properties[0].clone();
        property.name = format!("copy {index}");
        property.declared_at = Some(FileLocation::new("a,b:c%.kdl", 3));
        report.properties.push(property);
    }
    let text = github::annotations(&sample::of(report.finish()));
    let errors: Vec<&str> = text
        .lines()
        .filter(|line| line.starts_with("::error "))
        .collect();
    assert_eq!(errors.len(), 10);
    assert!(errors[9].contains("22 more"), "{}", errors[9]);
    assert!(errors[1].starts_with("::error file=a%2Cb%3Ac%25.kdl,line=3,title=raft%3A copy 0::"));
}

#[test]
fn a_step_summary_never_exceeds_the_limit_of_github() {
    let mut report = sample::failing();
    let mut finding = report.findings[0].clone();
    finding.evidence[0].text = format!("{}\n", "evidence ".repeat(30)).repeat(300);
    report.findings = vec![finding; 50];
    let summary = github::summary(&sample::of(report));
    assert!(
        summary.len() <= github::MAX_SUMMARY_BYTES,
        "{} bytes",
        summary.len()
    );
    assert!(summary.ends_with("see `report.json`._\n"));
}

#[test]
fn a_fence_is_longer_than_any_in_the_text() {
    let summary = github::summary(&sample::of(sample::hostile()));
    assert!(
        summary.contains("````text"),
        "the evidence holds ``` and needs four"
    );
    assert!(!summary.contains("@you `c`\n|"));
}

#[test]
fn hostile_json_is_bounded() {
    let text = json_text(&sample::of(sample::hostile()));
    assert!(text.len() < 4 << 20, "{} bytes", text.len());
    let _: ReportDocument = serde_json::from_str(&text).expect("the truncated report parses");
}
