//! Compose stacks from inside their containers, and `--load` and `--check`.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use serde_json::json;
use tar::{Builder, EntryType, Header};

use crate::program;
use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult};
use crate::runs::images::entry;

const EXPECTED: &str = include_str!("stack_probe/expected.txt");

/// Lines on which podman differs from Docker. podman-compose starts one replica and joins names with `_`,
/// and podman has another DNS domain.
/// Under Docker, `--network container:` also shares the DNS server.
const NOT_AS_IN_DOCKER: [&str; 4] = [
    "app name web.",
    "app name replica",
    "app name probe-replica-2",
    "sidecar name",
];

/// A container engine that has one image.
pub const ENGINE: &str = r#"#!/bin/sh
case $1 in
    image) printf '[{"Id": "sha256:%.64s", "Os": "linux", "Architecture": "amd64"}]' \
        "$(sha256sum "$0.tar")" ;;
    save) cp "$0.tar" "$3" ;;
esac
"#;

pub fn busybox_image() -> Vec<u8> {
    let busybox = chaosrun_testkit::packages::busybox();
    let mut layer = Builder::new(Vec::new());
    for (path, mode, content) in [
        ("bin/", 0o755, &b""[..]),
        ("bin/busybox", 0o755, &fs::read(busybox).unwrap()),
        ("etc/", 0o755, b""),
        (
            "etc/passwd",
            0o644,
            b"root:x:0:0::/:/bin/sh\napp:x:1000:1000::/srv/app:/bin/sh\n",
        ),
        ("etc/group", 0o644, b"root:x:0:\napp:x:1000:\n"),
        ("tmp/", 0o1777, b""),
    ] {
        entry(&mut layer, path, mode, (0, 0), content);
    }
    let applets =
        String::from_utf8(Command::new(busybox).arg("--list").output().unwrap().stdout).unwrap();
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        layer
            .append_link(&mut header, format!("bin/{applet}"), "busybox")
            .unwrap();
    }
    let layer = layer.into_inner().unwrap();
    let digest = String::from_iter(
        <sha2::Sha256 as sha2::Digest>::digest(&layer)
            .iter()
            .map(|it| format!("{it:02x}")),
    );
    let config = json!({
        "architecture": "amd64", "os": "linux", "config": {"Env": ["PATH=/bin", "FROM_IMAGE=1"]},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{digest}")]},
    });
    let tags = ["localhost/chaosrun-probe:1"];
    let manifest = json!([{"Config": "config.json", "Layers": ["layer.tar"], "RepoTags": tags}]);
    let mut image = Builder::new(Vec::new());
    entry(&mut image, "layer.tar", 0o644, (0, 0), &layer);
    for (name, json) in [("config.json", config), ("manifest.json", manifest)] {
        entry(&mut image, name, 0o644, (0, 0), json.to_string().as_bytes());
    }
    image.into_inner().unwrap()
}

pub fn write(project: &Project, name: &str, mode: u32, content: impl AsRef<[u8]>) {
    let path = project.path(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// A project whose scenario has `compose.yaml` and `more`.
pub fn stack(more: &str) -> Project {
    let project = Project::new(&format!(
        "scenario \"test\" schema=1 {{\n compose \"compose.yaml\"\n {more}\n}}"
    ));
    write(&project, "bin/docker", 0o755, ENGINE);
    write(&project, "bin/docker.tar", 0o644, busybox_image());
    project
}

pub fn run(project: &Project, options: &[&str]) -> RunResult {
    let path = format!(
        "{}:{}",
        project.path("bin").display(),
        std::env::var("PATH").unwrap()
    );
    project.execute(
        project
            .command(options)
            .env("PATH", path)
            .env("CHAOSRUN_CONTAINER_ENGINE", "docker"),
    )
}

fn probe_stack() -> Project {
    let project = stack(r#"run duration="12s""#);
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runs/stack_probe");
    for name in ["compose.yaml", "parts/compose.yaml", "probe.sh"] {
        write(&project, name, 0o644, fs::read(sources.join(name)).unwrap());
    }
    write(&project, "tree/private/key", 0o600, "secret");
    write(&project, "tree/tool", 0o750, "");
    for (name, mode) in [
        ("tree", 0o755),
        ("tree/empty", 0o755),
        ("tree/private", 0o750),
        ("writable", 0o755),
    ] {
        fs::create_dir_all(project.path(name)).unwrap();
        fs::set_permissions(project.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    project
}

fn seen(output: &str) -> Vec<&str> {
    output
        .lines()
        .filter_map(|line| Some(line.split_once("seen ")?.1.trim_end()))
        .collect()
}

#[test]
#[ignore = "merge: takes seconds"]
fn the_probe_sees_what_it_would_under_docker() {
    let project = probe_stack();
    let result = run(&project, &[]);
    result.exits(PASSED).prints("no test");
    let consoles = [
        result.file("consoles/app.log"),
        result.file("consoles/web.log"),
    ]
    .concat();
    assert_eq!(seen(&String::from_utf8_lossy(&consoles)), seen(EXPECTED));
}

#[test]
#[ignore = "needs root, podman with runc, netavark and aardvark-dns, and podman-compose 1.6"]
fn the_probe_sees_the_same_under_podman() {
    let project = probe_stack();
    // chaosrun gives bind mounts to the container's user, as on a desktop whose user has that ID.
    for name in ["tree/private", "tree/private/key", "writable"] {
        chown(project.path(name), Some(1000), Some(1000)).unwrap();
    }
    let state = project.path("podman");
    let state = state.display();
    let settings = format!(
        "[containers]\ndefault_ulimits=['nofile=1024:1024', 'nproc=4096:4096']\n\
         [engine]\nruntime='runc'\ncgroup_manager='cgroupfs'\nevents_logger='file'\ntmp_dir='{state}/tmp'\n\
         [network]\nnetwork_backend='netavark'\nnetwork_config_dir='{state}/networks'\n"
    );
    write(&project, "containers.conf", 0o644, settings);
    // Podman limits the length of `runroot`.
    let storage = format!(
        "[storage]\ndriver='vfs'\ngraphroot='{state}/root'\nrunroot='/run/chaosrun-probe'\n"
    );
    write(&project, "storage.conf", 0o644, storage);
    let script = "trap 'podman-compose --in-pod false down --timeout 0; podman network prune --force' EXIT
        ip link set lo up &&
        podman load --input bin/docker.tar && podman-compose --in-pod false up --detach && sleep 15 &&
        podman logs probe_app_1 && podman logs probe_sidecar_1";
    // Keeps podman's firewall rules off the host, and the probe's unknown names from the host's DNS server.
    let mut shell = Command::new("unshare");
    shell.args(["--net", "sh", "-c", script]);
    shell.current_dir(project.path(""));
    shell.env("CONTAINERS_CONF", project.path("containers.conf"));
    let output = shell
        .env("CONTAINERS_STORAGE_CONF", project.path("storage.conf"))
        .output()
        .unwrap();
    let comparable = |text: &str| {
        let is_same = |line: &&str| !NOT_AS_IN_DOCKER.iter().any(|start| line.starts_with(start));
        Vec::from_iter(seen(text).into_iter().filter(is_same).map(str::to_owned))
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        comparable(&String::from_utf8_lossy(&output.stdout)),
        comparable(EXPECTED),
        "{errors}"
    );
}

/// `db` acknowledges writes that it has not synced, on a volume that a job has prepared.
const STORE: &str = r#"
services:
  owner: { image: localhost/chaosrun-probe:1, command: chown 1000 /data, volumes: [data:/data] }
  db:
    image: localhost/chaosrun-probe:1
    mem_limit: 256m
    user: "1000"
    command: sh -c 'sleep 2; exec httpd -f -p 8080 -h /www'
    depends_on: { owner: { condition: service_completed_successfully } }
    healthcheck: { test: [CMD, pidof, httpd] }
    volumes: [data:/data, ./www:/www:ro]
  tests:
    image: localhost/chaosrun-probe:1
    mem_limit: 256m
    working_dir: /tests
    volumes: [./tests:/tests]
volumes: { data: {} }
"#;

const CHECK: &str = r#"stored=$(wget -q -O - http://db:8080/cgi-bin/count) || exit 3
echo 1..2
echo "ok 1 - db answers"
[ "$stored" -ge "$(wc -l <acknowledged)" ] && echo "ok 2 - nothing is lost" && exit
printf 'not ok 2 - nothing is lost\n  ---\n  message: a "write" <is> lost\n  ...\n'
exit 1
"#;

fn store(sync: &str) -> Project {
    let project = stack(
        r#"faults { at "3s" { power-loss "db" restart-after="100ms" }; quiet "1s" }; run duration="5s""#,
    );
    write(&project, "compose.yaml", 0o644, STORE);
    write(
        &project,
        "www/cgi-bin/add",
        0o755,
        format!("#!/bin/sh\necho x >>/data/rows; {sync}\necho; echo ok\n"),
    );
    write(
        &project,
        "www/cgi-bin/count",
        0o755,
        "#!/bin/sh\necho; cat /data/rows | wc -l\n",
    );
    write(&project, "tests/check.sh", 0o644, CHECK);
    project
}

const COMMANDS: [&str; 4] = [
    "--load",
    "tests: sleep 0.2; timeout 1 wget -q -O - http://db:8080/cgi-bin/add >>acknowledged",
    "--check",
    "tests: sh check.sh",
];

fn triage(project: &Project) -> String {
    let mut command = program::command();
    let output = command.arg("triage").arg(project.path("out")).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_title_of_a_bug_report_has_the_last_line_of_the_check() {
    let project = store("");
    let check = "--check=tests: echo counting; sh check.sh >/dev/null || ! echo 3 rows are gone";
    run(&project, &[COMMANDS[0], COMMANDS[1], check]).exits(PROPERTY_FAILED);
    let text = triage(&project);
    assert!(
        text.lines()
            .next()
            .unwrap()
            .ends_with("the check fails: 3 rows are gone"),
        "{text}"
    );
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_check_waits_for_recovery_and_each_of_its_cases_is_a_property() {
    let project = store("");
    let result = run(&project, &COMMANDS);
    result
        .exits(PROPERTY_FAILED)
        .has_verdict("db answers", "pass");
    assert_eq!(
        result.has_verdict("nothing is lost", "fail"),
        r#"a "write" <is> lost"#
    );
    result.prints("db lost power for 100 ms");
    let text = triage(&project);
    let steps = [
        "Repeat this",
        "cgi-bin/add >>",
        "Inject this fault",
        "run this check",
        "image localhost/chaosrun-probe:1 for db, owner",
    ];
    assert!(
        steps.map(|step| text.find(step).expect(&text)).is_sorted(),
        "{text}"
    );
    assert!(!text.contains("chaosrun-guest idle"), "{text}");
    run(&store("sync"), &COMMANDS)
        .exits(PASSED)
        .has_verdict("nothing is lost", "pass");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_kept_scenario_has_the_commands_and_outlives_the_output() {
    let project = store("");
    run(&project, &COMMANDS).exits(PROPERTY_FAILED);
    let minimize = |arguments: &[&str]| {
        let output = project
            .chaosrun(&["minimize"])
            .args(arguments)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), PROPERTY_FAILED, "{output:?}");
    };
    minimize(&["out", "--keep=run.kdl"]);
    minimize(&["out/minimal/findings/001", "--keep=finding.kdl"]);
    fs::rename(project.path("test.kdl"), project.path("base.kdl")).unwrap();
    for name in ["run.kdl", "finding.kdl"] {
        fs::remove_dir_all(project.path("out")).unwrap();
        let text = fs::read_to_string(project.path(name)).unwrap();
        assert!(!text.contains("To keep it"), "{text}");
        write(
            &project,
            "test.kdl",
            0o644,
            text.replace("test.kdl", "base.kdl"),
        );
        run(&project, &[])
            .exits(PROPERTY_FAILED)
            .prints("✗ nothing is lost");
    }
}

/// The time from power-on to readiness, in seconds, with one service and these `ready` settings.
fn wait_for(name: &str, command: &str, ready: &str) -> u64 {
    let project = stack(&format!("ready {ready}; run duration=\"100ms\""));
    let services = format!(
        "services: {{ {name}: {{ image: localhost/chaosrun-probe:1, command: {command} }} }}"
    );
    write(&project, "compose.yaml", 0o644, services);
    let result = run(&project, &[]);
    let ready_ns = result.exits(PASSED).report()["run"]["ready_ns"].as_u64();
    ready_ns.unwrap() / 1_000_000_000
}

#[test]
#[ignore = "merge: takes seconds"]
fn readiness_waits_for_possible_jobs() {
    let any = r#"wait-for-jobs="20s""#;
    for (name, command, ready, seconds) in [
        ("fixtures", "sleep 10", "seed=1", 10..18),
        ("worker", "sleep 600", any, 20..28),
        ("web", "httpd -f", any, 0..8),
    ] {
        let waited = wait_for(name, command, ready);
        assert!(seconds.contains(&waited), "{name} with {ready}: {waited} s");
    }
}

#[test]
#[ignore = "merge: boots four containers"]
fn dns_shuffles_replicas_and_forgets_a_stopped_service() {
    let project =
        stack(r#"faults { at "2s" { kill "db" restart-after="2s" } }; run duration="9s""#);
    let ask = "while sleep 0.2; do nslookup -type=a api | grep -A 1 ^Name | grep -m 1 ^Address; \
               if nslookup -type=a db >/dev/null; then echo known; else echo unknown; fi; done";
    let image = "image: localhost/chaosrun-probe:1, mem_limit: 256m, restart: always";
    let services = format!(
        "services:\n  api: {{ {image}, command: sleep 99, scale: 2 }}\n  \
         db: {{ {image}, command: sleep 99 }}\n  \
         user: {{ {image}, command: [sh, -c, 'grep -c api /etc/hosts; {ask}'] }}"
    );
    write(&project, "compose.yaml", 0o644, services);
    let console = run(&project, &[]).exits(PASSED).file("consoles/user.log");
    let console = String::from_utf8_lossy(&console);
    let lines = Vec::from_iter(console.lines().map(str::trim));
    let firsts = std::collections::BTreeSet::from_iter(
        lines.iter().filter(|line| line.starts_with("Address")),
    );
    let mut states = Vec::from_iter(lines.iter().copied().filter(|line| line.ends_with("known")));
    states.dedup();
    assert!(lines.contains(&"0") && firsts.len() == 2, "{console}");
    assert_eq!(states, ["known", "unknown", "known"], "{console}");
}

#[test]
#[ignore = "boots two containers"]
fn a_held_query_delays_one_lookup() {
    let project = stack(
        r#"faults { before syscall="send" on="user" port=53 start="1s" { call-hold for="2s" } }
           run duration="6s""#,
    );
    let ask = "while sleep 0.2; do time -f took-%e nslookup -type=a db >/dev/null; done";
    let image = "image: localhost/chaosrun-probe:1, mem_limit: 256m";
    let services = format!(
        "services:\n  db: {{ {image}, command: sleep 99 }}\n  \
         user: {{ {image}, command: [sh, -c, '{ask}'] }}"
    );
    write(&project, "compose.yaml", 0o644, services);
    let console = run(&project, &[]).exits(PASSED).file("consoles/user.log");
    let console = String::from_utf8_lossy(&console);
    let lines = console.lines();
    let mut seconds = Vec::from_iter(lines.filter_map(|it| it.strip_prefix("took-")?.get(..1)));
    seconds.dedup();
    assert_eq!(seconds, ["0", "2", "0"], "{console}");
}

#[test]
fn the_faults_of_a_compose_file_wait_for_a_job_that_nothing_marks_as_one() {
    let project = stack("");
    let scenario = r#"scenario "test" schema=1 {
        include "compose.yaml" without="faults"
        faults { at "100ms" { process-kill "tables" restart-after="1ms" } }
        run duration="3s"
    }"#;
    write(&project, "test.kdl", 0o644, scenario);
    let services = "services:
      tables: { image: localhost/chaosrun-probe:1, command: sh -c 'mkdir /once && sleep 40' }";
    write(&project, "compose.yaml", 0o644, services);
    run(&project, &[]).has_verdict("exit: tables", "pass");
}

#[test]
fn a_compose_file_can_change_the_default_promises() {
    let project = stack("");
    let imported = |promises: &str| {
        let services =
            "services: {a: {image: localhost/a, stop_grace_period: 90s}, b: {image: localhost/a}}";
        let text = format!("{services}\nx-chaosrun: {{check: 'a: true', {promises}}}");
        write(&project, "compose.yaml", 0o644, text);
        let mut import = program::command();
        let output = import
            .arg("import")
            .arg(project.path("compose.yaml"))
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    for (promises, parts) in [
        ("", ["deployment", "nodes=1", r#"stop-grace="1m30s""#]),
        (
            "tolerates: {down: 2, error-replies: false}",
            ["error-replies=#false", "nodes=2", "standard-faults=#false"],
        ),
        (
            "tolerates: {downtime: 1m, disks: [failing]}",
            [r#"downtime="1m""#, r#"disks "failing""#, "deployment"],
        ),
    ] {
        let text = imported(promises);
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        assert_eq!(
            text.contains("random"),
            !promises.contains("disks"),
            "{text}"
        );
    }
}

#[test]
fn a_stack_of_one_node_gets_no_network_faults() {
    let project = stack("");
    let has_partitions = |services: &str| {
        write(
            &project,
            "compose.yaml",
            0o644,
            format!("services: {{{services}}}"),
        );
        let mut import = program::command();
        let output = import
            .arg("import")
            .arg(project.path("compose.yaml"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).contains("partition")
    };
    assert!(!has_partitions("a: {image: localhost/a}"));
    assert!(has_partitions(
        "a: {image: localhost/a}, b: {image: localhost/a}"
    ));
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_test_that_fails_without_faults_is_no_finding() {
    let project = store("sync");
    let result = run(&project, &["--check", "tests: echo no such fixture; false"]);
    result.exits(INCONCLUSIVE).prints("no such fixture");
    assert!(
        result
            .error("chaosrun::run::broken_test")
            .contains("without faults")
    );
    assert_eq!(result.report()["findings"], json!([]));
}

#[test]
#[ignore = "merge: takes seconds"]
fn no_random_fault_hits_a_spared_service() {
    let project = stack(
        r#"faults { random "4/s" from="network,node,process" for="10ms..50ms"; vary #true; quiet "1s" }
        run duration="5s""#,
    );
    let service = "{ image: localhost/chaosrun-probe:1, restart: always, command: sleep 99 }";
    let services = format!(
        "services: {{ one: &a {service}, two: *a, mock: *a }}\nx-chaosrun: {{ spare: mock }}"
    );
    write(&project, "compose.yaml", 0o644, services);
    let events = String::from_utf8(run(&project, &[]).file("events.jsonl")).unwrap();
    let faults = Vec::from_iter(events.lines().filter(|it| it.contains(r#""kind":"fault""#)));
    assert!(faults.len() > 10, "{events}");
    assert!(faults.iter().all(|it| !it.contains("mock")), "{faults:#?}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_read_only_container_writes_only_to_its_mounts_and_a_core_dump_is_seen() {
    let project = stack(r#"run duration="3s""#);
    let services = r#"services:
      app:
        image: localhost/chaosrun-probe:1
        read_only: true
        restart: always
        tmpfs: /cache
        command:
          [sh, -c, 'touch /a || touch /cache/a && ! test -e /a && sh -c "kill -ABRT \$$\$$"; sleep 99']"#;
    write(&project, "compose.yaml", 0o644, services);
    let result = run(&project, &[]);
    let reason = result.has_verdict("no-crash", "fail");
    assert!(reason.contains("signal 6"), "{reason}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_load_fails_by_its_exit_code_or_its_report_and_events_have_its_status() {
    let outcome = |load: &str| {
        let project = stack(r#"run duration="3s""#);
        let services =
            "services: { app: { image: localhost/chaosrun-probe:1, command: httpd -f } }";
        write(&project, "compose.yaml", 0o644, services);
        let load = format!("--load=app: sleep 0.5; mkdir /once 2>&- || exit 0; {load}");
        let result = run(&project, &[&load]);
        let events = String::from_utf8(result.file("events.jsonl")).unwrap();
        (result, events, project)
    };
    let (result, events, _project) = outcome("exit 7");
    result.exits(PASSED);
    assert!(events.contains(r#""status":"exit code 7""#), "{events}");
    outcome("echo two carts; exit 113")
        .0
        .exits(PROPERTY_FAILED)
        .prints("wrong answer: two carts");
    let report = "<testsuite><testcase name='a'><failure message='lost'/></testcase></testsuite>";
    let (result, ..) = outcome(&format!("echo \"{report}\" >/tmp/a.xml; exit 1"));
    result
        .exits(PROPERTY_FAILED)
        .prints("wrong answer: a: lost");
}
