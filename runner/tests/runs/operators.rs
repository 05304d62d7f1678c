//! Operator actions: `exec` on a running cluster, graceful restarts, collected files,
//! `chaosrun shell`, kernel modules and start order.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project};

/// Returns a project with `faults` whose program emits an event on SIGTERM and exits `after`
/// seconds later.
fn shop_project(after: &str, faults: &str) -> Project {
    let script = format!(
        "trap 'chaosrun-guest event asked; sleep {after}; chaosrun-guest event done; exit 0' TERM; \
         chaosrun-guest reachable begun; chaosrun-guest ready; while true; do sleep 0.01; done"
    );
    Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "shop" {{
        packages "busybox"
        command "sh" "-c" "{script}"
        user "clerk"
        cwd "/srv"
        env MOOD="calm"
    }}
    network "lan"
    node "a" "b" {{ guest "shop"; memory "64MiB"; network "lan"; }}
    ready within="10s"
    faults {{ {faults}; }}
    properties {{ assertions; }}
    run duration="2s"
}}"#
    ))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn exec_inherits_the_guests_environment_and_must_succeed() {
    let check = "test $(whoami) = clerk -a $(pwd) = /srv -a $MOOD = calm -a $0 = 10.1.0.2";
    let exec = |command: &str, more: &str| {
        format!(r#"at "1s" {{ exec "a" {{ command "sh" "-c" "{command}" "{{ip:b}}"; {more} }}; }}"#)
    };
    let result = shop_project("0", &exec(check, "")).run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    assert!(result.document.to_string().contains("ends with code 0"));
    let result = shop_project("0", &exec("exit 3", "")).run(&["--seed", "1"]);
    assert_eq!(result.code, PROPERTY_FAILED, "{result:?}");
    assert!(
        result.stdout.contains("'{ip:b}'` ends with code 0"),
        "{result:?}"
    );
    let result = shop_project("0", &exec("exit 3", "may-fail #true")).run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn programs_exit_cleanly_within_the_grace_period() {
    let restart = |grace: &str| format!(r#"at "500ms" {{ process-restart "a" grace="{grace}"; }}"#);
    for (grace, expected) in [
        ("500ms", vec!["asked", "done"]),
        ("50ms", vec!["asked"]),
        ("0ms", vec![]),
    ] {
        let project = shop_project("0.2", &restart(grace));
        let result = project.run(&["--seed", "1"]);
        assert_eq!(result.code, PASSED, "{result:?}");
        let names = project.event_names();
        let printed = |name: &&String| ["asked", "done"].contains(&name.as_str());
        assert_eq!(names.iter().filter(printed).collect::<Vec<_>>(), expected);
    }
}

/// Returns a project with two nodes that write and collect log files. Node `b` is down when the run
/// ends.
fn logging(kernel: &str) -> Project {
    Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel {kernel}
    guest "shop" {{
        packages "busybox-static"
        command "sh" "-c" "mkdir -p /var/log/shop; lsmod | cut -d' ' -f1 > /var/log/shop/drivers; \
            echo first > /var/log/shop/a.log; chaosrun-guest ready; sleep 0.4; \
            echo second >> /var/log/shop/a.log; sleep 100"
        collect "/var/log/*/a*" "/var/log/shop/drivers" "/none"
    }}
    node "a" {{ guest "shop"; memory "128MiB"; }}
    node "b" {{ guest "shop"; memory "128MiB"; }}
    ready within="10s"
    faults {{ at "500ms" {{ power-loss "b"; }}; }}
    run duration="600ms"
}}"#
    ))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn collected_files_are_in_the_output_and_a_shell_sees_past_states() {
    let project = logging("\"tiny\"");
    let result = project.run(&["--seed", "1", "--record"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let log = project.path("out/files/a/var/log/shop/a.log");
    assert_eq!(fs::read_to_string(log).unwrap(), "first\nsecond\n");
    assert!(!project.path("out/files/b").exists());
    let text = result.document.to_string();
    assert!(
        text.contains("cannot collect files from b: the node is down"),
        "{text}"
    );

    let shell_of = |run: &str, options: &[&str], lines: &str| {
        let args = [&["shell", run], options].concat();
        let mut child = project
            .chaosrun(&args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(lines.as_bytes()).unwrap();
        drop(stdin);
        let result = child.wait_with_output().unwrap();
        let printed = String::from_utf8(result.stdout).unwrap();
        (
            result.status.code(),
            printed,
            String::from_utf8(result.stderr).unwrap(),
        )
    };
    let shell = |options: &[&str], lines: &str| shell_of("out", options, lines);
    let lines = "cd /var/log/shop\nexport WHO='the one'\ncat a.log\n\
                 echo \"$WHO\" > b; false\ncat b; pwd\nexit\nls\n";
    let (code, printed, why) = shell(&["a", "--at", "ready"], lines);
    assert_eq!(code, PASSED, "{why}");
    let expected = "first\n[the program ended with exit code 1]\nthe one\n/var/log/shop\n";
    assert_eq!(printed, expected);
    let (code, printed, _) = shell(&["a"], "cat /var/log/shop/a.log /var/log/shop/b\n");
    assert_eq!(code, PASSED);
    assert!(
        printed.starts_with("first\nsecond\n") && printed.contains("No such file"),
        "{printed}"
    );
    let (code, _, why) = shell(&["c"], "ls\n");
    assert!(code != PASSED && why.contains("unknown node `c`"), "{why}");
    // Given a scenario instead of a recording, `shell` runs it first.
    let (_, printed, why) = shell_of("test.kdl", &["a"], "cat /var/log/shop/a.log\n");
    assert_eq!(printed, "first\nsecond\n", "{why}");
    assert!(project.path("chaosrun-out/test/report.html").exists());
}

#[test]
fn kernel_modules_are_loaded_with_their_dependencies() {
    let project = logging("\"debian\" { modules \"nf-conntrack\"; }");
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let drivers = fs::read_to_string(project.path("out/files/a/var/log/shop/drivers")).unwrap();
    let has = |name: &str| drivers.lines().any(|driver| driver == name);
    assert!(has("nf_conntrack") && has("nf_defrag_ipv4"), "{drivers}");
    let project = logging("\"debian\" { modules \"nf_nothing\"; }");
    let result = project.run(&["--seed", "1"]);
    assert!(
        result.code != PASSED && result.stderr.contains("no module `nf_nothing`"),
        "{result:?}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_command_follows_the_end_of_a_fault() {
    let faults = r#"at "300ms" { process-kill "b" restart-after="200ms"; }
        after fault="process" on="b" { exec "a" { command "chaosrun-guest" "event" "after"; }; }
        after fault="process" on="a" optional=#true { exec "a" { command "chaosrun-guest" "event" "never"; }; }"#;
    let project = shop_project("0", faults);
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let names = project.event_names();
    let count = |name: &str| names.iter().filter(|names| *names == name).count();
    assert_eq!((count("after"), count("never")), (1, 0), "{names:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_guest_starts_when_its_dependencies_are_ready() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    kernel "tiny"
    guest "database" {
        packages "busybox"
        command "sh" "-c" "sleep 0.3; touch /there; sleep 100"
        ready { command "test" "-e" "/there"; }
    }
    guest "shop" {
        packages "busybox"
        command "sh" "-c" "test -e /there && chaosrun-guest event found; chaosrun-guest ready; sleep 100"
        needs "database"
    }
    node "a" { guest "shop"; guest "database"; memory "64MiB"; }
    ready within="5s"
    run duration="100ms"
}"#,
    );
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    assert!(project.event_names().contains(&"found".to_owned()));
}
