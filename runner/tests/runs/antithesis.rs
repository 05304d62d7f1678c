//! What programs that were written for Antithesis expect of a node: `libvoidstar.so`, the fallback file, the
//! assertion catalog and `ANTITHESIS_STOP_FAULTS`.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult};

/// Runs a node for each name and shell command. The nodes have `antithesis/calls.c` as `/calls`.
fn run_calls(nodes: &[(&str, &str)], guest: &str, more: &str) -> (Project, RunResult) {
    let nodes = nodes.iter().map(|(name, command)| {
        format!(
            r##"guest {name} {{
        packages libc6 musl; file "/calls" from=calls mode="0755"
        command sh "-c" #"{command}"#
        {guest}
    }}
    node {name} {{ guest {name}; memory "128MiB" }}
    "##
        )
    });
    let nodes: String = nodes.collect();
    let project = Project::new(&format!("scenario test schema=1 {{\n{nodes}{more}\n}}"));
    fs::write(project.path("calls.c"), include_str!("antithesis/calls.c")).unwrap();
    let mut compiler = Command::new("cc");
    // Without glibc's fortified functions, musl's loader can run the program too.
    compiler.args(["-U_FORTIFY_SOURCE", "-pthread", "-o", "calls", "calls.c"]);
    assert!(
        compiler
            .current_dir(project.path(""))
            .status()
            .unwrap()
            .success()
    );
    let result = project.run(&["--seed", "1"]);
    (project, result)
}

const ONE_SECOND: &str = r#"properties { assertions }; run duration="1s" stop-on-failure=#false"#;

#[test]
#[ignore = "merge: fetches two C libraries"]
fn the_library_is_heard_from_threads_children_and_signal_handlers() {
    for (argument, code, verdict) in [("good", PASSED, "pass"), ("bad", PROPERTY_FAILED, "fail")] {
        let commands = [
            ("glibc", ""),
            ("musl", "/lib/ld-musl-x86_64.so.1"),
            ("cleared", "env -i"),
            ("redirected", "env ANTITHESIS_SDK_LOCAL_OUTPUT=/dev/null"),
        ];
        let commands =
            commands.map(|(name, start)| (name, format!("exec {start} /calls library {argument}")));
        let nodes = commands
            .each_ref()
            .map(|(name, command)| (*name, command.as_str()));
        let (_project, result) = run_calls(&nodes, r#"user "1000:1000""#, ONE_SECOND);
        result.exits(code);
        for (node, _) in nodes {
            for caller in ["parent", "child", "thread", "signal"] {
                result.has_verdict(&format!("{node} {caller}"), verdict);
            }
            let drawn = result.events(node, "drawn");
            let drawn: BTreeSet<_> = drawn.iter().map(|(_, number)| number.as_u64()).collect();
            assert_eq!(drawn.len(), 3, "{node}: {drawn:?}");
        }
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn several_users_truncate_chmod_and_append_to_the_fallback_file() {
    let nodes = [("pass", "/calls file good"), ("fail", "/calls file bad")];
    let (_project, result) = run_calls(&nodes, "", ONE_SECOND);
    result.exits(PROPERTY_FAILED);
    for (node, _) in nodes {
        for language in ["go", "cpp", "java"] {
            result.has_verdict(&format!("{node} {language}"), node);
        }
        assert_eq!(result.events(node, "line").len(), 60);
    }
    assert!(!result.stdout.contains("could not be read"), "{result:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn messages_that_cannot_be_written_make_the_run_inconclusive() {
    let nodes = [
        ("pipe", "/calls file good"),
        ("full", "/calls no-descriptors bad"),
    ];
    let (_project, result) = run_calls(&nodes, "", &format!("kernel tiny; {ONE_SECOND}"));
    let reason = result
        .exits(INCONCLUSIVE)
        .has_verdict("all evidence is read", "inconclusive");
    for cause in [
        "SDK cannot use its output file",
        "cannot write sdk.jsonl: errno 24",
    ] {
        assert!(reason.contains(cause), "{reason}");
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn every_coverage_interface_reaches_the_search() {
    let more = r#"kernel tiny; run duration="500ms"; explore mode=random coverage=sancov rounds=1"#;
    let edges = ["/calls idle", "/calls cover"].map(|command| {
        let (_project, result) = run_calls(&[("n", command)], "", more);
        result.exits(PASSED).report()["exploration"]["coverage"]
            .as_u64()
            .unwrap_or(0)
    });
    assert_eq!(edges, [0, 15]);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn guidance_steers_the_search_through_the_librarys_random_numbers() {
    let more = r#"kernel tiny; properties { never "n stays low" console="the top" }
    run duration="4s" hash-every="20ms"
    explore mode=inputs coverage=none rounds=1500 checkpoint-every="20ms""#;
    let (project, result) = run_calls(&[("n", "/calls climb up")], "", more);
    result
        .exits(PROPERTY_FAILED)
        .has_verdict("n stays low", "fail");
    let found = fs::read_to_string(project.path("out/findings/001/scenario.kdl")).unwrap();
    let changes_inputs = found.contains(r#"redraw "n/sdk/""#) || found.contains("inputs=");
    assert!(changes_inputs, "{found}");
    run_calls(&[("n", "/calls climb down")], "", more)
        .1
        .exits(PASSED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_cataloged_assertion_fails_unless_it_is_reached() {
    let guest = r#"file "/opt/antithesis/catalog/app/a.py" \
        content="from antithesis.assertions import *\nreachable('early')\nreachable('late')""#;
    let nodes = [("n", "chaosrun-guest reachable early; /calls idle")];
    let more = format!("kernel tiny; {ONE_SECOND}");
    let (_project, result) = run_calls(&nodes, guest, &more);
    result.exits(PROPERTY_FAILED).has_verdict("late", "fail");
    result.has_verdict("early", "pass");

    let guest = r#"file "/opt/antithesis/catalog/a.jar" content="text""#;
    let (_project, result) = run_calls(&nodes, guest, &more);
    let reason = result
        .exits(INCONCLUSIVE)
        .has_verdict("all evidence is read", "inconclusive");
    assert!(reason.contains("a.jar: invalid Zip archive"), "{reason}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn stop_faults_restarts_nodes_and_suspends_faults_for_its_duration() {
    // Only the client reports that the setup is complete.
    let more = r#"kernel tiny; ready on=first-setup; run duration="8s"
    faults {
        at "500ms" { power-loss server restart-after="5s" }
        at "2500ms" { power-loss other restart-after="100ms" }
        at "6s" { power-loss other restart-after="100ms" }
    }"#;
    let server = "chaosrun-guest event boot; sleep 100";
    let boots = ["$ANTITHESIS_STOP_FAULTS 3", "true"].map(|call| {
        let client = format!("/calls idle & sleep 1; {call}; wait");
        let nodes = [("client", &*client), ("server", server), ("other", server)];
        let (_project, result) = run_calls(&nodes, "", more);
        // The boots before and after the end of the pause.
        ["server", "other"].map(|node| {
            let boots = result.exits(PASSED).events(node, "boot");
            let early = boots.partition_point(|(ns, _)| ns - boots[0].0 < 3_900_000_000);
            (early, boots.len() > early)
        })
    });
    assert_eq!(boots, [[(2, false), (1, true)], [(1, true), (2, true)]]);
}
