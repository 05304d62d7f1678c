//! Guarantees of test commands: a command that does not run never passes silently, and faults
//! respect what commands may assume.

use crate::runs::harness::{INCONCLUSIVE, PASSED, Project, RunResult};

/// Returns a guest with these commands, given as names and scripts. A name that ends with `-` lacks
/// the execute permission.
fn guest(name: &str, commands: &[(&str, &str)], more: &str) -> String {
    let file = |(file, script): &(&str, &str)| {
        let (file, mode) = file
            .strip_suffix('-')
            .map_or((*file, "0755"), |file| (file, "0644"));
        format!(r##"file "/{name}/{file}" mode="{mode}" content="#!/bin/sh\n{script}"; "##)
    };
    let files: String = commands.iter().map(file).collect();
    format!(r#"guest "{name}" {{ packages "busybox"; tests "/{name}"; {files}{more} }}"#)
}

/// Runs the guest `one`, and `two` if it is given, on one node.
fn run(guests: &[String], more: &str) -> RunResult {
    let names = ["guest \"one\"; ", "guest \"two\"; "][..guests.len()].concat();
    let guests = guests.join("\n");
    let scenario = format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    {guests}
    node "a" {{ {names}memory "64MiB"; disk "data" size="16MiB" filesystem="ext4" mount="/data"; }}
    run duration="3s"
    {more}
}}"#
    );
    Project::new(&scenario).run(&[])
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn commands_that_cannot_run_are_named() {
    let commands = [
        ("serial_driver_put", "sleep 0.2"),
        ("eventualy_sum", "exit 1"),
        ("finally_sum", "exit 1"),
        ("library.sh", "exit 1"),
    ];
    let empty = guest(
        "two",
        &[("helper_only", "")],
        r#"command "sh" "-c" "chaosrun-guest ready; sleep 9";"#,
    );
    let result = run(&[guest("one", &commands, ""), empty], "");
    result
        .exits(INCONCLUSIVE)
        .prints("/one/eventualy_sum never runs: start its name with `eventually_`")
        .prints("/two: there is no test command")
        .prints("finally_sum did not run, because there is no quiet period")
        .has_note("no test command prefix: /one/library.sh");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_command_without_the_execute_permission_is_named_even_if_it_is_not_drawn() {
    let commands = [("singleton_driver_a", "sleep 9"), ("finally_sum-", "")];
    run(&[guest("one", &commands, "")], r#"faults { quiet "1s"; }"#)
        .exits(INCONCLUSIVE)
        .prints("/one/finally_sum is not executable")
        .prints("it still waited for singleton_driver_a");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn first_finishes_before_faults_and_all_guests_of_a_node_take_part() {
    let setup = guest(
        "one",
        &[("first_load", "sleep 0.5; touch /data/loaded; sync")],
        "",
    );
    let commands = [
        ("serial_driver_use", "sleep 0.1; test -e /data/loaded"),
        ("eventually_look", "test -e /data/loaded"),
    ];
    // The node is ready before its guests have listed their commands.
    let more = r#"ready after="0s"
        faults { at "100ms" { power-loss "a" restart-after="50ms"; }; quiet "500ms"; }
        properties { assertions; }"#;
    let result = run(&[setup, guest("two", &commands, "")], more);
    result.exits(PASSED);
    for command in ["first_load", "serial_driver_use", "eventually_look"] {
        result.has_verdict(command, "pass");
    }
    assert_eq!(result.report()["nodes"][0]["crashes"], 1);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn finally_is_skipped_after_a_driver_was_killed() {
    let commands = [
        (
            "singleton_driver_move",
            "touch /data/open; sleep 1; rm /data/open",
        ),
        ("finally_closed", "test ! -e /data/open"),
    ];
    let guests = [guest("one", &commands, "")];
    let kill = r#"faults { at "500ms" { process-kill "a" restart-after="50ms"; }; quiet "1s"; }"#;
    run(&guests, kill)
        .exits(INCONCLUSIVE)
        .prints("finally_closed did not run, because singleton_driver_move was killed");
    let calm = run(&guests, r#"faults { quiet "1s"; }"#);
    calm.exits(PASSED).has_verdict("a final check runs", "pass");
}
