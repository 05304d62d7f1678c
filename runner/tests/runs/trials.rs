//! Trials: that they interrupt reactions, say what they covered, and end in findings that reproduce.

use serde_json::Value;

use crate::outside::browser::{Browser, address};
use crate::runs::exploring::{reproducible_finding, search_state};
use crate::runs::harness::{PASSED, PROPERTY_FAILED};
use crate::runs::promises::store;

fn tried(counts: &Value) -> u64 {
    let counts = counts.as_object().unwrap().values();
    counts.map(|it| it["tried"].as_u64().unwrap()).sum()
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_sound_store_passes_with_any_workers_and_the_reports_say_what_was_tried() {
    let project = store(r#"variant="sound"; explore branches=4 rounds=3"#);
    let result = project.invoke(&["test.kdl", "--jobs=1", "--out=out"]);
    result.exits(PASSED).prints(" single faults, and ");
    let trials = &result.report()["exploration"]["trials"];
    assert!(tried(&trials["singles"]) >= 10, "{trials:#}");
    let mut reactions = trials["reactions"].as_array().unwrap().iter();
    let is_interrupted = |it: &Value| it["fault"] != "no fault" && tried(&it["interruptions"]) > 0;
    assert!(reactions.any(is_interrupted), "{trials:#}");

    let report = address(&project.path("out/report.html"));
    let mut browser = Browser::new(1280, 900);
    browser.open(&report);
    browser.wait("document.querySelector('#trials td')");
    browser.run("document.querySelector('#trials').scrollIntoView()");
    browser.screenshot("trials");
    assert_eq!(browser.errors(&report), [""; 0]);

    for args in [
        &[
            "explore",
            "test.kdl",
            "--rounds=2",
            "--jobs=3",
            "--out=other",
        ][..],
        &["resume", "other", "--rounds=3", "--jobs=2"],
    ] {
        project.invoke(args).exits(PASSED);
    }
    let [one, other] = ["out", "other"].map(|dir| search_state(&project.path(dir)));
    assert_eq!(one["portfolio"]["trials"], other["portfolio"]["trials"]);
    assert_eq!(one["rounds"], other["rounds"]);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_failure_of_a_trial_becomes_explicit_faults() {
    let project = store(r#"variant="upgrade"; explore stop-after=1"#);
    project.run(&[]).exits(PROPERTY_FAILED);
    let finding = reproducible_finding(&project);
    assert!(
        finding.contains(r#"guest="next""#) && !finding.contains("trial"),
        "{finding}"
    );
    let stats = &search_state(&project.path("out"))["portfolio"]["stats"];
    assert_eq!(stats["trials"]["failed"], 1, "{stats:#}");
}
