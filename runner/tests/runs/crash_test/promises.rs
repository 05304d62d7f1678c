//! The output of `--run`, which the check must get whole, and the evidence that a pass or a fix needs.

use super::*;

/// Kills a program that prints `saved` with the command `print`, either before or after it saves.
fn promising(print: &str, is_early: bool) -> CrashResult {
    let run = match is_early {
        true => format!("{print}; mv new counter"),
        false => format!("mv new counter; {print}"),
    };
    let check = "if grep -aq saved; then grep 1 counter; else grep . counter; fi";
    let setup = "echo 0 > counter; echo 1 > new";
    let commands = [
        "--faults",
        "process-kill",
        "--setup",
        setup,
        "--run",
        &run,
        "--check",
        check,
    ];
    crash_test(&Project::new(""), &commands)
}

#[test]
#[ignore = "merge: boots images of the host's programs"]
fn a_promise_goes_through_a_pipe_and_survives_a_crash_at_the_next_call() {
    for print in [
        "test -p /dev/stdout && echo saved > /dev/stdout && echo more > /dev/stdout",
        "head -c 100000 /dev/zero; echo saved",
    ] {
        promising(print, true).expect(PROPERTY_FAILED, &["`check` exited with code 1"]);
    }
    promising("echo saved > /dev/stdout", false).expect(PASSED, &[]);
}

#[test]
#[ignore = "merge: boots an image of the host's programs"]
fn more_output_than_can_be_kept_does_not_pass() {
    promising("head -c 17000000 /dev/zero; echo saved", true).expect(INCONCLUSIVE, &["16 MiB"]);
}

fn saving_with(check: &str, run: &str, project: &Project) -> CrashResult {
    let commands = [
        "--faults",
        "process-kill",
        "--setup",
        "echo 0 > counter; echo > kept; ln kept link",
        "--run",
        run,
        "--check",
        check,
    ];
    crash_test(project, &commands)
}

#[test]
#[ignore = "merge: boots images of the host's programs"]
fn a_pass_says_which_canaries_the_check_would_notice() {
    let run = "echo 1 > new; mv new counter; echo saved";
    for (check, code, words) in [
        (
            "! grep -q saved || grep 1 counter",
            PASSED,
            "would notice lost data",
        ),
        (
            "grep '[01]' counter",
            PASSED,
            "would notice damage, but not lost data",
        ),
        (
            "! test -e counter || test -s counter",
            PASSED,
            "would notice empty files, but not lost data",
        ),
        // A rollback leaves alone what the program has not changed.
        (
            "test  kept -ef link",
            PASSED,
            "would notice missing files, but not lost data",
        ),
        (
            "cat counter; true",
            INCONCLUSIVE,
            "would not notice lost data or damage or missing files",
        ),
    ] {
        saving_with(check, run, &Project::new("")).expect(code, &[words]);
    }
}

#[test]
#[ignore = "merge: boots images of the host's programs"]
fn a_finding_keeps_its_commands_when_another_test_uses_the_directory() {
    let (project, check) = (Project::new(""), "! grep -q saved || grep 1 counter");
    saving_with(check, "echo saved; echo 1 > counter", &project).expect(PROPERTY_FAILED, &[]);
    saving_with(check, "echo 1 > counter; echo saved", &project).expect(PASSED, &[]);
    chaosrun(
        &project,
        &["check-fix", "chaosrun-out/crash-test/earlier-1/001"],
    )
    .expect(PROPERTY_FAILED, &[]);
}

#[test]
#[ignore = "merge: boots images of the host's programs"]
fn a_change_that_blinds_the_check_is_no_fix() {
    let (project, check) = (
        Project::new(""),
        "test -s counter && { ! grep -q saved || grep 1 counter; }",
    );
    let save = |text: &str| add_script(&project, "save", &format!("#!/bin/sh\n{text}\n"));
    save("echo saved; echo 1 > new; mv new counter");
    saving_with(check, "./save", &project).expect(PROPERTY_FAILED, &[]);
    let check_fix = ["check-fix", "chaosrun-out/crash-test/findings/001"];
    save("echo Saved; echo 1 > new; mv new counter");
    chaosrun(&project, &check_fix).expect(INCONCLUSIVE, &["unlike before the change"]);
    save("echo 1 > new; mv new counter; echo saved");
    chaosrun(&project, &check_fix).expect(PASSED, &[]);
}

#[test]
#[ignore = "merge: boots images of the host's programs"]
fn every_operation_of_an_adapter_is_tried_also_after_a_crash_and_after_a_fix() {
    let project = with_template("c", "adapter.c");
    let compile = |operation: &str, code: &str| {
        let handler = format!(
            r#"if (!strcmp(operation, "{operation}")) {{ {code}; printf("%s ok", id); continue; }}"#
        );
        let edit = format!(
            "s/supports put get/& {operation} max-value=9/; s/ssize_t length = 0;/& {handler}/"
        );
        build(
            &project,
            &format!("sed '{edit}' adapter.c | cc -w -x c -o adapter -"),
        );
    };
    let options = [
        "--adapter",
        "./adapter",
        "--operations",
        "2",
        "--faults",
        "process-kill",
    ];
    let wipes = r#"FILE *seen = fopen("seen", "r"); for (int n = 0; seen \&\& n < 12; n++) {
        sprintf(value, "k%d", n); unlink(value); } fopen("seen", "w")"#;
    for (operation, code, exit) in [
        ("delete", "unlink(key)", PASSED),
        ("maintain", &wipes.replace('\n', ""), PROPERTY_FAILED),
        ("delete", "", PROPERTY_FAILED),
    ] {
        compile(operation, code);
        crash_test(&project, &options).expect(exit, &[]);
    }
    compile("maintain", "");
    chaosrun(
        &project,
        &["check-fix", "chaosrun-out/crash-test/findings/001"],
    )
    .expect(INCONCLUSIVE, &["supported `delete` before"]);
}
