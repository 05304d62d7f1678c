//! `chaosrun doctor` and the KVM engine on the command line. On a host without KVM, the tests that
//! need it print `NOT CHECKED` and pass.

use chaosrun_test_support::{HostFeature, not_checked};
use serde_json::Value;

use super::*;

/// Returns the output of `chaosrun doctor --json`.
pub(super) fn doctor(dir: &TestDir) -> Value {
    let output = dir.run(&["doctor", "--json"]);
    assert_exit(&output, 0, &[]);
    serde_json::from_str(&stdout(&output)).unwrap()
}

/// Whether bare-metal guests run on this host's KVM. If not, reports the test as skipped.
pub(super) fn has_kvm(report: &Value) -> bool {
    let runs = report["runs_bare"].as_bool().unwrap();
    if !runs {
        let findings = report["findings"].as_array().unwrap().iter();
        let bad = findings.filter(|finding| finding["verdict"] == "bad");
        let why: Vec<String> = bad
            .take(3)
            .map(|finding| format!("{}: {}", finding["probe"], finding["measured"]))
            .collect();
        not_checked(
            HostFeature::Kvm,
            &format!("KVM cannot run any guest here: {}", why.join("; ")),
        );
    }
    runs
}

#[test]
#[ignore = "merge: takes seconds"]
fn doctor_reports_every_probe_and_selects_a_matching_engine() {
    let dir = TestDir::new();
    let report = doctor(&dir);
    let findings = report["findings"].as_array().unwrap();
    for finding in findings {
        for key in ["probe", "subject", "verdict", "measured", "means"] {
            assert!(!finding[key].as_str().unwrap().is_empty(), "{finding}");
        }
    }
    if has_kvm(&report) {
        assert!(findings.len() > 15);
    }
    let all = ["runs_bare", "runs_linux", "deterministic", "preempts"];
    let nothing_against = all.iter().all(|key| report[key] == true);
    assert_eq!(
        report["auto"],
        if nothing_against { "kvm" } else { "exact" }
    );
    let table = dir.run(&["doctor"]);
    assert_exit(&table, 0, &[]);
    assert!(stdout(&table).contains("`auto` chooses"));
    assert!(stdout(&table).contains("hashes as on others: yes"));
    assert_eq!(report["exact"]["code_mappings"], 2);
}

#[test]
fn an_unknown_probe_is_a_usage_error() {
    let dir = TestDir::new();
    let output = dir.run(&["doctor", "--probe", "nonsense"]);
    assert_exit(&output, 2, &["nonsense", "device, rdtsc"]);
}

/// Returns a host CPU in this process's affinity mask, which need not include CPU 0.
fn allowed_cpu() -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let mut lines = status.lines();
    let list = lines.find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let first = list.unwrap().trim().split([',', '-']).next();
    first.unwrap().to_owned()
}

#[test]
fn a_bare_guest_prints_the_same_on_kvm_and_caveats_are_reported() {
    let dir = TestDir::new();
    if !has_kvm(&doctor(&dir)) {
        return;
    }
    let guest = dir.guest(&[bare::print("hello\n"), bare::power_off()]);
    let pin = allowed_cpu();
    let output = dir.run(&["boot", guest, "--engine", "kvm", "--pin", &pin]);
    assert_exit(&output, 0, &["powered off", "RDTSC"]);
    assert_eq!(stdout(&output), "hello\n");
    let verified = dir.run(&["check-determinism", guest, "--engine", "kvm", "-n", "3"]);
    assert_exit(&verified, 0, &[]);
}

/// Sets CR4.OSXSAVE and enables the YMM registers. This faults on a CPU without AVX, although some
/// KVM hosts check the host's CPU instead of the guest's CPUID.
const ENABLE_YMM: [u8; 23] = [
    0x0f, 0x20, 0xe0, // mov rax, cr4
    0x48, 0x0f, 0xba, 0xe8, 18, // bts rax, 18
    0x0f, 0x22, 0xe0, // mov cr4, rax
    0x31, 0xc9, 0x31, 0xd2, // xor ecx, ecx; xor edx, edx
    0xb8, 7, 0, 0, 0, // mov eax, 7
    0x0f, 0x01, 0xd1, // xsetbv
];

#[test]
fn avx2_is_on_by_default_and_opt_in_on_kvm() {
    let dir = TestDir::new();
    let guest = dir.guest(&[
        ENABLE_YMM.to_vec(),
        bare::print("enabled\n"),
        bare::power_off(),
    ]);
    let exact = dir.run(&["boot", guest, "--engine", "exact"]);
    assert_exit(&exact, 0, &["powered off"]);
    assert_eq!(stdout(&exact), "enabled\n");
    let without = dir.run(&["boot", guest, "--avx2=false"]);
    assert_eq!(stdout(&without), "", "XSETBV should fault");
    let report = doctor(&dir);
    if !has_kvm(&report) {
        return;
    }
    let on_kvm = ["boot", guest, "--engine", "kvm"];
    let output = dir.run(&[&on_kvm[..], &["--avx2"]].concat());
    let findings = report["findings"].as_array().unwrap();
    let finding = findings.iter().find(|finding| finding["probe"] == "avx2");
    if finding.unwrap()["verdict"] == "good" {
        assert_exit(&output, 0, &["powered off"]);
        assert_eq!(stdout(&output), "enabled\n");
        let verify = [
            "check-determinism",
            guest,
            "--engine",
            "kvm",
            "--avx2",
            "-n",
            "3",
        ];
        assert_exit(&dir.run(&verify), 0, &[]);
    } else {
        assert_exit(&output, 69, &["lacks AVX2"]);
    }
}

#[test]
fn a_guest_that_never_exits_is_nondeterminism_unless_that_is_allowed() {
    let dir = TestDir::new();
    if !has_kvm(&doctor(&dir)) {
        return;
    }
    let guest = dir.guest(&[bare::spin()]);
    let boot = ["boot", guest, "--engine", "kvm", "--for", "50ms"];
    let refused = dir.run(&[&boot[..], &["--patience", "20"]].concat());
    assert_exit(
        &refused,
        6,
        &["not deterministic", "0x1000000", "--allow-nondeterminism"],
    );
    let allowed = dir.run(&[&boot[..], &["--allow-nondeterminism"]].concat());
    assert_exit(&allowed, 0, &["time limit reached", "stopped"]);
}

#[test]
fn linux_is_refused_where_kvm_cannot_run_it() {
    let dir = TestDir::new();
    let report = doctor(&dir);
    if report["runs_linux"] == true {
        not_checked(HostFeature::LimitedKvm, "this host's KVM runs Linux");
        return;
    }
    let guest = dir.guest(&[bare::power_off(), b"Linux version 6.12".to_vec()]);
    let output = dir.run(&["boot", guest, "--engine", "kvm"]);
    assert_exit(&output, 69, &["cannot run Linux", "--engine exact"]);
    assert_eq!(stdout(&output), "");
}

#[test]
fn pinning_to_a_missing_cpu_is_a_usage_error() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::power_off()]);
    for cpu in ["1023", "99999"] {
        assert_exit(
            &dir.run(&["boot", guest, "--pin", cpu]),
            2,
            &["cannot pin to host CPU"],
        );
    }
}

#[test]
fn pinning_nodes_does_not_change_the_result_and_needs_existing_cpus() {
    let dir = TestDir::new();
    dir.guest(&[bare::print("hello\n"), bare::spin()]);
    let file = cluster(&dir);
    let hash = |settings: &str| {
        let scenario = CLUSTER.replace("\"kvm\"", "\"exact\"");
        let scenario = scenario.replace("memory \"32MiB\"", settings);
        fs::write(dir.path(file), scenario).unwrap();
        assert_exit(&dir.run(&[file, "--out", "out"]), 0, &[]);
        let hash = &report(&dir)["run"]["state_hash"];
        hash.as_str()
            .expect("the report has a state hash")
            .to_owned()
    };
    let free = hash("memory \"32MiB\"; speed 10");
    let own = allowed_cpu();
    let bound = format!("memory \"32MiB\"; speed 10; pin {own}");
    assert_eq!(hash(&bound), free);
    assert_ne!(hash("memory \"48MiB\"; speed 10"), free);
    let missing = CLUSTER.replace("memory", &format!("pin {own} 4095; memory"));
    fs::write(dir.path(file), missing).unwrap();
    for command in [vec![file], vec!["check-determinism", file]] {
        let output = dir.run(&command);
        assert_exit(&output, 69, &["`n1` of `bare`", "host CPU 4095"]);
    }
}

/// Two KVM nodes that boot the bare-metal `./guest`.
const CLUSTER: &str = r#"scenario "bare" schema=1 {
    engine "kvm"
    kernel path="guest"
    guest "nothing" initrd="empty"
    node "n1" "n2" { guest "nothing"; memory "32MiB" }
    ready console="hello" within="50ms"
    properties { never console="panicked" }
    run duration="50ms"
}"#;

/// Writes [`CLUSTER`] and its dummy initrd, and returns the scenario's file name.
fn cluster(dir: &TestDir) -> &'static str {
    fs::write(dir.path("empty"), "no archive").unwrap();
    fs::write(dir.path("bare.kdl"), CLUSTER).unwrap();
    "bare.kdl"
}

fn report(dir: &TestDir) -> Value {
    let text = fs::read_to_string(dir.path("out/report.json")).unwrap();
    let document: Value = serde_json::from_str(&text).unwrap();
    document["reports"][0].clone()
}

#[test]
fn a_plan_runs_on_kvm_and_its_report_lists_the_caveats() {
    let dir = TestDir::new();
    if !has_kvm(&doctor(&dir)) {
        return;
    }
    dir.guest(&[bare::print("hello\n"), bare::power_off()]);
    let file = cluster(&dir);
    let output = dir.run(&[file, "--out", "out", "--check-determinism", "all"]);
    assert_exit(&output, 0, &[]);
    let report = report(&dir);
    assert_eq!(report["run"]["engine"], "kvm");
    let caveats = report["run"]["caveats"].to_string();
    assert!(caveats.contains("n1, n2: RDTSC"), "{caveats}");
    assert_exit(&dir.run(&["check-determinism", file, "-n", "3"]), 0, &[]);
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_plan_whose_guest_never_exits_is_nondeterminism_unless_that_is_allowed() {
    let dir = TestDir::new();
    if !has_kvm(&doctor(&dir)) {
        return;
    }
    dir.guest(&[bare::print("hello\n"), bare::spin()]);
    let file = cluster(&dir);
    let run = [file, "--out", "out", "--check-determinism", "none"];
    let refused = dir.run(&[&run[..], &["--patience", "20"]].concat());
    assert_exit(&refused, 6, &[]);
    let properties = report(&dir)["properties"].to_string();
    assert!(properties.contains("not deterministic"), "{properties}");
    assert!(properties.contains("0x1000"), "{properties}");
    let allowed = dir.run(&[&run[..], &["--allow-nondeterminism"]].concat());
    assert_exit(&allowed, 0, &[]);
    let caveats = report(&dir)["run"]["caveats"].to_string();
    assert!(
        caveats.contains("this run is not deterministic"),
        "{caveats}"
    );
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_linux_plan_is_refused_where_kvm_cannot_run_it() {
    let dir = TestDir::new();
    let report = doctor(&dir);
    if report["runs_linux"] == true {
        not_checked(HostFeature::LimitedKvm, "this host's KVM runs Linux");
        return;
    }
    // If KVM is missing or not accessible, the message is a different one.
    let cannot = match report["runs_bare"].as_bool().unwrap() {
        true => "cannot run Linux",
        false => "cannot run any guest",
    };
    dir.guest(&[bare::power_off(), b"Linux version 6.12".to_vec()]);
    let file = cluster(&dir);
    for command in [vec![file], vec!["check-determinism", file]] {
        let output = dir.run(&command);
        assert_exit(&output, 69, &["`n1` of `bare`", cannot, "exact"]);
    }
}

/// Runs `script` in private user and mount namespaces, where it can replace /dev; `$CHAOSRUN` is
/// the binary. Returns `None` if the host does not allow such namespaces.
fn run_with_private_dev(dir: &TestDir, script: &str) -> Option<Output> {
    let mut command = program::command_of("unshare");
    command
        .args(["--user", "--map-root-user", "--mount", "sh", "-ec", script])
        .env("CHAOSRUN", program::BINARY)
        .env("XDG_CACHE_HOME", dir.path("cache"))
        .current_dir(dir.directory.path());
    let able = Command::new("unshare")
        .args([
            "--user",
            "--map-root-user",
            "--mount",
            "mount",
            "-t",
            "tmpfs",
            "none",
            "/mnt",
        ])
        .output();
    if !able.is_ok_and(|output| output.status.success()) {
        not_checked(HostFeature::Kvm, "this host does not allow user namespaces");
        return None;
    }
    Some(command.output().unwrap())
}

/// Shell commands that replace /dev with one that contains only /dev/null.
const WITHOUT_KVM: &str = "touch null; mount --bind /dev/null null; mount -t tmpfs none /dev; \
                           touch /dev/null; mount --bind null /dev/null; ";

#[test]
fn without_kvm_doctor_reports_it_and_the_kvm_engine_is_refused() {
    let dir = TestDir::new();
    dir.guest(&[bare::print("hello\n"), bare::power_off()]);
    let file = cluster(&dir);
    let run = |rest: &str| run_with_private_dev(&dir, &format!("{WITHOUT_KVM} $CHAOSRUN {rest}"));
    let Some(output) = run("doctor --json") else {
        return;
    };
    assert_exit(&output, 0, &[]);
    let report: Value = serde_json::from_str(&stdout(&output)).unwrap();
    assert_eq!(report["findings"].as_array().unwrap().len(), 1);
    assert_eq!(
        (&report["runs_bare"], &report["auto"]),
        (&false.into(), &"exact".into())
    );
    let table = run("doctor").unwrap();
    assert_exit(&table, 0, &[]);
    assert!(
        stdout(&table).contains("/dev/kvm does not exist"),
        "{}",
        stdout(&table)
    );
    let boot = run("boot ./guest --engine kvm").unwrap();
    assert_exit(&boot, 69, &["/dev/kvm does not exist"]);
    assert_exit(
        &run("boot ./guest --engine auto").unwrap(),
        0,
        &["powered off"],
    );
    let plan = run(file).unwrap();
    assert_exit(
        &plan,
        69,
        &["cannot run any guest", "/dev/kvm does not exist"],
    );
}

#[test]
fn a_device_that_is_not_kvm_and_a_host_without_devices_do_not_confuse_the_doctor() {
    let dir = TestDir::new();
    let lying = "touch kvm; mount --bind /dev/null kvm; mount -t tmpfs none /dev; \
                 touch /dev/null /dev/kvm; mount --bind kvm /dev/null; mount --bind kvm /dev/kvm; \
                 $CHAOSRUN doctor --json";
    for (script, expected) in [
        (lying, "reports KVM API version"),
        (
            "mount -t tmpfs none /dev; $CHAOSRUN doctor --json",
            "cannot start the KVM test process",
        ),
    ] {
        let Some(output) = run_with_private_dev(&dir, script) else {
            return;
        };
        assert_exit(&output, 0, &[]);
        let report: Value = serde_json::from_str(&stdout(&output)).unwrap();
        assert_eq!(report["auto"], "exact");
        let measured = report["findings"][0]["measured"].as_str().unwrap();
        assert!(measured.contains(expected), "{measured}");
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn concurrent_kvm_processes_do_not_interfere() {
    let dir = TestDir::new();
    if !has_kvm(&doctor(&dir)) {
        return;
    }
    let guest = dir.guest(&[bare::print(&"hello\n".repeat(200)), bare::power_off()]);
    let spawn = |args: &[&str]| {
        let mut command = dir.command(args);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    };
    let boot = ["boot", guest, "--engine", "kvm"];
    let alone = dir.run(&boot);
    let doctors = [spawn(&["doctor", "--json"]), spawn(&["doctor", "--json"])];
    let guests: Vec<_> = (0..4).map(|_| spawn(&boot)).collect();
    let hash = |output: &Output| {
        stderr(output)
            .rsplit_once("state hash")
            .unwrap()
            .1
            .to_owned()
    };
    for child in guests {
        let output = child.wait_with_output().unwrap();
        assert_exit(&output, 0, &["powered off"]);
        assert_eq!(
            (stdout(&output), hash(&output)),
            (stdout(&alone), hash(&alone))
        );
    }
    for child in doctors {
        let output = child.wait_with_output().unwrap();
        assert_exit(&output, 0, &[]);
        let report: Value = serde_json::from_str(&stdout(&output)).unwrap();
        assert_eq!(report["runs_bare"], true);
    }
}
