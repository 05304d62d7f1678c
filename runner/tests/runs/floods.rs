//! Guests that flood the console, network, disk, memory or SDK channel. The run must end with
//! bounded host memory and disk use, report what it dropped, and not pass if evidence was dropped.

use crate::runs::harness::{
    INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult, cluster, run, with_properties,
};

/// The address space limit of a run, in KiB. Most of it is only reserved, by the JIT and the
/// allocator, and each of the two boot snapshots has an extra read-only mapping.
const MEMORY: &str = "ulimit -v 3631072";
/// The maximum size of the output directory, in bytes.
const DISK: u64 = 400 << 20;

/// Runs a scenario under the memory limit, and checks the size of its output.
fn flood(scenario: &str) -> (Project, RunResult) {
    let project = Project::new(scenario);
    let result = project.execute(&mut project.limited(MEMORY, &[]));
    assert!(result.out.is_dir(), "{}", result.stderr);
    assert!(result.size() < DISK, "{} bytes of reports", result.size());
    (project, result)
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_console_log_is_truncated_at_its_limit() {
    let text = cluster(
        "console",
        r#"console limit="64KiB""#,
        r#"run duration="500ms""#,
    );
    let (_project, result) = flood(&text);
    result.exits(PASSED).others_unaffected();
    result
        .has_note("the console of bad printed")
        .has_note("of which 65,536 were saved");
    let console = result.file("consoles/bad.log");
    assert_eq!(console.len(), 64 << 10);
    assert!(String::from_utf8_lossy(&console).contains(" bytes left out]"));
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_network_drops_frames_when_its_queue_is_full() {
    let text = cluster("network calm", "speed 200", r#"run duration="600ms""#);
    let text = text.replace(
        r#"latency="1ms""#,
        r#"latency="1ms" bandwidth="10Mbit" queue="64KiB""#,
    );
    let (_project, result) = flood(&text);
    result.exits(PASSED).others_unaffected();
    let network = &result.report()["networks"][0];
    assert!(network["frames_dropped"].as_u64() > Some(100), "{network}");
    assert!(
        network["bytes_delivered"].as_u64() < Some(2_000_000),
        "{network}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_guest_that_fills_its_disk_gets_enospc() {
    let disk = r#"disk "data" size="4MiB""#;
    let text = cluster("disk /dev/vda", disk, r#"run duration="500ms""#);
    let (_project, result) = flood(&text);
    result.exits(PASSED).others_unaffected();
    let (_, details) = &result.events("bad", "disk is full")[0];
    assert_eq!(details["enospc"], true);
    assert_eq!(details["written"], 4 << 20);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_program_without_memory_dies_and_fails_no_panic() {
    let more = r#"run duration="800ms" stop-on-failure=#false"#;
    let (_project, result) = flood(&cluster("memory", "", more));
    result.exits(PROPERTY_FAILED).others_unaffected();
    let reason = result.has_verdict("no-panic", "fail");
    assert!(
        reason.contains("bad on bad was killed by signal 9"),
        "{reason}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn garbage_on_the_sdk_port_is_refused_and_the_program_continues() {
    let text = cluster("garbage", "", r#"run duration="600ms""#);
    let (_project, result) = flood(&text);
    result.exits(INCONCLUSIVE).others_unaffected();
    let reason = result.has_verdict("all evidence is read", "inconclusive");
    assert!(reason.contains("from bad could not be read"), "{reason}");
    assert_eq!(result.events("bad", "garbage is over").len(), 1);
    assert!(result.events("bad", "bad SDK message").len() > 1000);
    assert!(result.events("calm", "bad SDK message").is_empty());
}

/// Runs a node that sends SDK messages of one kind at full speed, with extra properties that
/// consume them.
fn messages(kind: &str, properties: &str) -> (Project, RunResult) {
    // Small messages exceed the rate limit only on a faster vCPU.
    let speed = match kind {
        "publish" | "point" => "speed 400",
        _ => "speed 100",
    };
    let text = cluster(
        &format!("messages {kind}"),
        speed,
        r#"run duration="400ms""#,
    );
    let text = match properties {
        "" => text,
        more => with_properties(&text, more),
    };
    let (project, result) = flood(&text);
    result.others_unaffected();
    (project, result)
}

/// Asserts that the run reports the dropped messages and is inconclusive.
#[track_caller]
fn assert_rate_limited(result: &RunResult) {
    result
        .exits(INCONCLUSIVE)
        .prints("the dropped output was not checked");
    let error = result.error("chaosrun::run::flood");
    assert!(error.starts_with("bad sent more than"), "{error}");
    assert_eq!(result.report()["verdict"], "inconclusive");
    assert!(
        result
            .errors()
            .iter()
            .all(|(_, message)| !message.contains("calm"))
    );
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_search_is_inconclusive_if_some_branches_were_rate_limited() {
    let more = r#"run duration="400ms"; explore mode="random" rounds=1 branches=12"#;
    let project = Project::new(&cluster("maybe messages event", "speed 100", more));
    let seed = project.seed_that_exits(PASSED);
    let result = project.run(&["--seed", &seed]);
    let error = result
        .exits(INCONCLUSIVE)
        .error("chaosrun::explore::unjudged");
    assert!(
        error.contains("of 12 branches") && error.contains("bad sent more"),
        "{error}"
    );
    assert_eq!(
        result.errors().len(),
        1,
        "the scenario's own run should have no error"
    );
    let again = [
        "out/unjudged.kdl",
        "--check-determinism",
        "none",
        "--out",
        "again",
    ];
    project
        .invoke(&again)
        .exits(INCONCLUSIVE)
        .prints("bad sent more than");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_event_flood_is_rate_limited() {
    let (_project, result) = messages("event", "");
    assert_rate_limited(&result);
    result.has_note("events of bad; it keeps the first, the last");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_assertion_flood_is_rate_limited() {
    assert_rate_limited(&messages("assert", "").1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_catalog_flood_is_rate_limited() {
    assert_rate_limited(&messages("catalog", "").1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_setup_flood_is_rate_limited() {
    assert_rate_limited(&messages("setup", "").1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_publish_flood_is_rate_limited() {
    assert_rate_limited(&messages("publish", r#"unique "value""#).1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_history_flood_is_rate_limited() {
    let (_project, result) = messages("history", r#"linearizable "kv" model="register""#);
    assert_rate_limited(&result);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_fault_point_flood_is_rate_limited() {
    assert_rate_limited(&messages("point", "").1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_quiet_node_is_not_rate_limited() {
    let (_project, result) = run(&cluster("calm", "", r#"run duration="400ms""#), &[]);
    result.exits(PASSED);
    assert!(result.errors().is_empty());
    result.has_only_note("injects no faults");
}
