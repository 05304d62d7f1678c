//! `chaosrun doctor --full`. Bare-metal guests stand in for Linux on hosts whose KVM cannot run it.

use serde_json::Value;

use super::*;

const AWAKE: &str = "init is awake\n";

/// Returns the exit code, the results of the four checks, and the whole report.
fn check(command: &mut Command) -> (i32, Vec<String>, Value) {
    let output = command.arg("--json").output().unwrap();
    let report: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", stderr(&output)));
    let checks = report["full"]["checks"].as_array().unwrap().iter();
    let results = checks
        .map(|check| check["result"].as_str().unwrap().to_owned())
        .collect();
    (output.status.code().unwrap(), results, report)
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn linux_boots_ten_times_and_what_the_host_cannot_run_does_not_pass() {
    // With the shared cache, which has the kernel.
    let mut command = program::command();
    let (code, results, report) = check(command.args(["doctor", "--full", "--kernel", "tiny"]));
    assert_eq!(results[..2], ["passed"; 2], "{report:#}");
    if report["runs_linux"] == false {
        assert_eq!(results[2..], ["not-checked"; 2]);
        assert_eq!(code, 5);
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_guest_that_reads_the_hosts_counter_diverges_only_on_kvm() {
    let dir = TestDir::new();
    if !kvm::has_kvm(&kvm::doctor(&dir)) {
        return;
    }
    // rdtsc; mov ebx, eax
    for (start, last, expected) in [
        (vec![], "passed", 0),
        (vec![0x0f, 0x31, 0x89, 0xc3], "diverged", 6),
    ] {
        let guest = dir.guest(&[start, bare::print(AWAKE), bare::power_off()]);
        let (code, results, report) =
            check(&mut dir.command(&["doctor", "--full", "--kernel", guest]));
        assert_eq!(results, ["passed", "passed", "passed", last], "{report:#}");
        assert_eq!(code, expected);
    }
}

#[test]
fn a_failed_boot_is_reported_with_its_console_as_text() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::print("```\n\x1b[2Jlast words\n"), bare::power_off()]);
    let output = dir.run(&["doctor", "--full", "--kernel", guest]);
    assert_exit(&output, 1, &[]);
    let report = stdout(&output);
    for part in [
        "host kernel",
        "the sandbox on this host",
        "FAILED       exact engine: boots",
        "last words",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert_eq!(
        report
            .lines()
            .filter(|line| line.starts_with("```"))
            .count(),
        2
    );
    assert!(
        !report.contains('\x1b') && !report.contains("passed "),
        "{report}"
    );
}
