//! Runs that lack the evidence for a pass, each with a control that has it.

use super::checkers::client;
use super::comparing::invoke;
use super::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project};

/// A server with busybox, and further keys.
pub fn server(more: &str) -> Project {
    Project::new(&format!(
        r#"scenario test schema=1 {{
            kernel tiny
            guest db {{ packages busybox; command busybox httpd "-f" "-h" "/tmp"; ready port=80 }}
            node db {{ guest db; memory "64MiB"; network lan }}
            network lan
            {more}
        }}"#
    ))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_recorded_history_needs_a_checker() {
    let script = "\nchaosrun-guest ready\nchaosrun-guest history h 1 invoke read x\n\
                  chaosrun-guest history h 1 ok read x\nexec sleep 99\n";
    client(script, "")
        .run(&[])
        .exits(INCONCLUSIVE)
        .prints("nothing checks the history `h`");
    client(script, "history h model=register")
        .run(&[])
        .exits(PASSED)
        .has_note("injects no faults");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn only_a_fault_during_an_action_excuses_its_failure() {
    for (command, kill, code) in [
        (r#""/bin/missing""#, "1500ms", INCONCLUSIVE),
        (r#"busybox "false""#, "1500ms", INCONCLUSIVE),
        (r#"busybox sleep "1""#, "700ms", PASSED),
    ] {
        let more = format!(
            r#"action compact on=db {{ command {command} }}; run duration="3s"
            faults {{ random-actions #false; at "500ms" {{ action compact db }}; at "{kill}" {{ kill db }} }}"#
        );
        server(&more).run(&[]).exits(code);
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_load_must_finish_and_succeed_after_the_faults_and_a_check_must_catch_a_canary() {
    let run = |load: &str, check: &str| {
        let more = format!(
            r#"load "{load}" in=db; check "{check}" in=db; properties {{ service-checks }}; run duration="15s"
            faults {{ at "1s" {{ kill db restart-after="3s" }}; quiet "10s" }}"#
        );
        server(&more).run(&[])
    };
    let connect = "busybox nc -w 1 db 80 </dev/null";
    run("busybox sleep 0.3", connect)
        .exits(PASSED)
        .prints("this test would notice an outage, but not lost data");
    let project = server(&format!(
        r#"check "{connect}" in=db; run duration="3s"
        faults {{ at "1s" {{ pause db for="10ms" }}; quiet "1s" }}"#
    ));
    // Without a probe, the server could be a job.
    let text = std::fs::read_to_string(project.path("test.kdl")).unwrap();
    std::fs::write(
        project.path("test.kdl"),
        text.replace("port=80", "state=started"),
    )
    .unwrap();
    project
        .run(&[])
        .exits(PASSED)
        .prints("would notice an outage");
    run("busybox sleep 0.3", "busybox true")
        .exits(INCONCLUSIVE)
        .prints("would not notice lost data or an outage");
    run("busybox sleep 999", connect)
        .exits(INCONCLUSIVE)
        .prints("it never finished");
    // It gives up for good at its first failed connection.
    let brittle =
        format!("busybox sleep 0.05; ! test -e /tmp/broken && {connect} || ! : >/tmp/broken");
    run(&brittle, connect)
        .exits(INCONCLUSIVE)
        .prints("never succeeded after the last fault");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_client_that_exits_when_its_connection_breaks_has_not_noticed_lost_data() {
    let more = r#"guest echo { packages busybox; command busybox nc "-ll" "-p" "7" "-e" busybox cat; ready port=7 }
        guest client { packages busybox; ready state=started
            command busybox sh "-c" "sleep 0.5; while sleep 0.1; do echo; done | busybox nc echo 7; exit 1" }
        node echo { guest echo; memory "64MiB"; network lan }
        node client { guest client; memory "64MiB"; network lan; role client }
        properties { service-checks }; faults { quiet "10s" }; run duration="14s""#;
    let result = server(more).run(&["--canaries"]);
    result
        .exits(INCONCLUSIVE)
        .has_verdict("canary: all servers lose data", "inconclusive");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn suppressing_one_error_of_a_check_does_not_hide_another() {
    let more = r#"guest tests { packages busybox; file "/message" from=message; command busybox sleep "99"; ready state=started }
        node tests { guest tests; memory "64MiB" }; check "busybox cat /message; exit 1" in=tests
        run duration="100ms""#;
    let project = server(more);
    let fails_with = |message: &str| {
        std::fs::write(project.path("message"), message).unwrap();
        project.run(&["--findings", "known"])
    };
    fails_with("error: the cache is stale").exits(PROPERTY_FAILED);
    let id = std::fs::read_dir(project.path("known"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .file_name();
    invoke(
        &project,
        &format!("findings known --suppress {} --reason ticket", id.display()),
    )
    .exits(PASSED);
    fails_with("error: the cache is stale").exits(PASSED);
    fails_with("error: an order is lost").exits(PROPERTY_FAILED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_random_action_that_cannot_start_is_inconclusive_after_few_attempts() {
    let fault = r#"faults { at "100ms" { pause db for="10ms" } }"#;
    for (command, faults, code) in [
        (r#""/bin/missing""#, fault, INCONCLUSIVE),
        (r#"busybox "false""#, "", INCONCLUSIVE),
        (r#"busybox "false""#, fault, PASSED),
        (r#"busybox "true""#, "", PASSED),
    ] {
        let more = format!(
            r#"action compact on=db {{ command {command} }}; run duration="1500ms"; {faults}"#
        );
        server(&more).run(&[]).exits(code);
    }
}
