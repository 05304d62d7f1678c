//! Actions and drawn settings, from a sweep through a search to a minimized finding.

use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project};

/// Only `compact` breaks anything, and only with the smaller size.
const SCENARIO: &str = r#"scenario test schema=1 {
    setting size "large" "small"
    guest db {
        packages busybox
        command "sleep" "1000"
        env SIZE="{setting:size}"
        ready state=started
    }
    node n replicas=2 { guest db; memory "128MiB" }
    action compact on=n2 { command "sh" "-c" "echo {node} compacts a $SIZE store" }
    action backup { command "true" }
    properties { never console="n2 compacts a small" }
    run duration="3s"
}"#;

#[test]
#[ignore = "merge: searches and minimizes"]
fn a_finding_has_only_the_action_that_it_needs_and_the_setting_that_was_drawn() {
    let project = Project::new(SCENARIO);
    let result = project.run(&["--seeds", "1..4"]);
    result
        .exits(PROPERTY_FAILED)
        .prints("test[size=small] seed 4 started")
        .prints("test[size=large] seed 3 started");
    assert!(
        !result.stderr.contains("test[size=small] seed 3"),
        "{}",
        result.stderr
    );
    project
        .run(&["-E", "scenario(large)"])
        .exits(PASSED)
        .prints("actions: ");

    let project = Project::new(&SCENARIO.replace("run duration", "explore rounds=1; run duration"));
    project
        .run(&["-E", "scenario(small)"])
        .exits(PROPERTY_FAILED);
    let finding = std::fs::read_to_string(project.path("out/findings/001/scenario.kdl")).unwrap();
    assert!(finding.contains(r#"setting "size" "small""#), "{finding}");
    assert_eq!(
        Vec::from_iter(finding.matches(r#"{ action ""#)).len(),
        1,
        "{finding}"
    );
    assert!(
        finding.contains(r#"{ action "compact" "n2" }"#),
        "{finding}"
    );
    // A fix is checked with the finding's setting.
    project
        .invoke(&["check-fix", "out/findings/001"])
        .exits(PROPERTY_FAILED);
}

#[test]
#[ignore = "boots two machines"]
fn a_skipped_action_is_counted_under_its_name() {
    let faults = r#"faults {
        random-actions #false
        at "10ms" { power-loss n2 }
        at "20ms" { action compact n2 name=late }
    }
    run duration"#;
    let project = Project::new(&SCENARIO.replace("run duration", faults));
    let result = project.run(&["-E", "scenario(large)"]);
    let counts = &result.report()["exercised"]["faults"]["late"];
    assert_eq!(counts["action compact"]["skipped"], 1, "{counts}");
}
