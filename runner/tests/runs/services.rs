//! Unmodified programs as services: their configuration, readiness, files and packages, and reports
//! from scripts and other SDKs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::runs::harness::{PASSED, PROPERTY_FAILED, Project};

/// A script that checks its node's settings and uses every reporting channel. Creating `done` makes
/// it ready.
const SCRIPT: &str = r#"#!/bin/sh
chaosrun-guest always "the user is the scenario's" test "$(whoami)" = worker
chaosrun-guest always "the directory is its own" touch here
chaosrun-guest always "the disk is the user's" touch /data/file
chaosrun-guest always "a file knows the node" test "$(cat /etc/me)" = "$EXPECTED"
chaosrun-guest always "so do arguments" test "$1" = "$(hostname)"
chaosrun-guest sometimes "a number is chosen" test "$(chaosrun-guest random 2)" -lt 2
echo '{"antithesis_assert":{"hit":true,"must_hit":true,"assert_type":"always","message":"lines are heard","condition":true,"id":"x","location":{"class":"","function":"","file":"a.py","begin_line":3,"begin_column":1},"details":null}}' > "$ANTITHESIS_SDK_LOCAL_OUTPUT"
touch done
sleep 0.3
for n in 1 2 3; do
    chaosrun-guest publish count $n
    chaosrun-guest history register 1 invoke write x $n
    chaosrun-guest history register 1 ok write x $n
done
chaosrun-guest history register 1 invoke read x
chaosrun-guest history register 1 ok read x $READ
echo '{"last-words":{"n":1}}' > "$ANTITHESIS_SDK_LOCAL_OUTPUT"
exec sleep 1000
"#;

fn script_project(read: &str) -> Project {
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "script" {{
        packages "busybox"
        file "/run.sh" from="run.sh" mode="0755"
        file "/etc/me" content="{{node}} {{index}} {{ip}} {{others '{{node}}'}}"
        command "/run.sh" "{{node}}"
        env READ="{read}" EXPECTED="{{node}} {{index}} {{ip}} {{others '{{node}}'}}"
        user "worker"
        cwd "/srv/worker"
        ready {{ command "test" "-e" "done"; }}
    }}
    network "lan"
    node "a" "b" {{
        guest "script"
        memory "64MiB"
        network "lan"
        disk "data" size="20GiB" filesystem="ext4" mount="/data"
    }}
    ready within="10s"
    properties {{
        assertions
        linearizable "register" model="register"
        monotonic "count"
    }}
    run duration="1s"
}}"#
    ));
    fs::write(project.path("run.sh"), SCRIPT).unwrap();
    project
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn scripts_see_their_node_settings_and_their_reports_arrive() {
    let project = script_project("3");
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let text = result.document.to_string();
    for name in [
        "the user is the scenario's",
        "the directory is its own",
        "the disk is the user's",
        "a file knows the node",
        "so do arguments",
        "a number is chosen",
        "lines are heard",
        "linearizable: register",
        "exit: script",
    ] {
        assert!(text.contains(name), "{name}: {text}");
    }
    let events = fs::read_to_string(project.path("out/events.jsonl")).unwrap();
    assert!(events.contains("last-words"), "{events}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_history_that_a_script_records_is_checked() {
    let result = script_project("1").run(&["--seed", "1"]);
    assert_eq!(result.code, PROPERTY_FAILED, "{result:?}");
    assert!(
        result.stdout.contains("linearizable: register"),
        "{result:?}"
    );
}

/// Returns a project with one busybox guest. `guest` adds keys to the guest, and `rest` to the
/// scenario.
fn app(guest: &str, rest: &str) -> Project {
    Project::new(&format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "app" {{
        packages "busybox"
        {guest}
    }}
    node "a" {{ guest "app"; memory "64MiB"; }}
    {rest}
}}"#
    ))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_directory_is_added_recursively() {
    let project = app(
        r#"file "/srv/app" from="app"; command "/srv/app/bin/run.sh""#,
        r#"ready console="the app has its data" within="10s"; run duration="100ms""#,
    );
    let script = "#!/bin/busybox sh\ngrep 'its data' \"${0%/bin/*}/share/text\"; exec sleep 1000\n";
    for (name, text, mode) in [
        ("bin/run.sh", script, 0o755),
        ("share/text", "the app has its data\n", 0o644),
    ] {
        let path = project.path("app").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    }
    project.run(&["--seed", "1"]).exits(PASSED);
}

/// One command builds a program at a path behind a symlink; the other builds a directory.
#[test]
#[ignore = "merge: needs the tiny kernel"]
fn build_commands_produce_guest_files() {
    let project = app(
        r##"file "/bin/app" from="word" \
            build="(echo '#!/bin/sh'; echo cat /srv/$(cat word)/text) > $OUT; chmod +x $OUT"
        file "/srv" build="mkdir -p $OUT/here; echo made by a command > $OUT/here/text"
        command "app""##,
        r#"ready console="made by a command" within="10s"; run duration="100ms""#,
    );
    fs::write(project.path("word"), "here\n").unwrap();
    project.run(&["--seed", "1"]).exits(PASSED);
    // `from` may be the scenario's own directory, which also receives the reports.
    let whole =
        r#"file "/all" from="." build="ls > $OUT"; command "sh" "-c" "cat /all; exec sleep 9""#;
    let all = app(whole, r#"ready console="test.kdl"; run duration="100ms""#);
    all.run(&["--seed", "1"]).exits(PASSED);
    fs::write(project.path("word"), "there\n").unwrap();
    let other = project.run(&["--seed", "1"]);
    other.exits(PROPERTY_FAILED);
    assert!(other.stdout.contains("/srv/there/text"), "{other:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn decide_fixes_one_random_number_for_every_seed() {
    let project = app(
        r#"command "sh" "-c" \
            "chaosrun-guest ready; for n in 1 2 3; do chaosrun-guest random 1000000; done; exec sleep 9""#,
        r#"run duration="1s" { decide "a/sdk/" number=1 value=4611686018427387904; }"#,
    );
    let drawn = |seed: &str| -> Vec<String> {
        project.run(&["--seed", seed]).exits(PASSED);
        let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
        let lines = console.lines().map(str::trim);
        let numbers = lines.filter(|line| line.parse::<u32>().is_ok());
        numbers.map(str::to_owned).collect()
    };
    let (one, other) = (drawn("1"), drawn("2"));
    assert_eq!((one.len(), other.len()), (3, 3));
    // The value is 2^62, a quarter of the 64-bit range.
    assert_eq!((&*one[1], &*other[1]), ("250000", "250000"));
    assert!(
        one[0] != other[0] && one[2] != other[2],
        "{one:?} {other:?}"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_service_that_ends_by_itself_fails() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    kernel "tiny"
    guest "server" {
        packages "busybox"
        command "sh" "-c" "nc -l -p 7000 & sleep 0.2; exit 3"
        ready port=7000
    }
    node "a" { guest "server"; memory "64MiB"; }
    ready within="10s"
    run duration="1s"
}"#,
    );
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PROPERTY_FAILED, "{result:?}");
    assert!(
        result.stdout.contains("ended with exit code 3"),
        "{result:?}"
    );
}

/// A C program that gcc vectorizes with AVX2 and FMA.
const VECTORS: &str = r#"
#include <stdio.h>
static float a[1024], b[1024]; static unsigned char s[4096];
int main(void) {
    unsigned x = 1; float sum = 0; double d = 0; unsigned long bits = 0, ones = 0;
    for (int i = 0; i < 1024; i++) { x = x * 1664525 + 1013904223; a[i] = x / 1e6f; b[i] = (x >> 9) * 1e-3f; }
    for (int i = 0; i < 4096; i++) { x = x * 1664525 + 1013904223; s[i] = x >> 24; }
    for (int r = 0; r < 50; r++)
        for (int i = 0; i < 1024; i++) { a[i] = a[i] * b[i] + b[(i + r) % 1024]; a[i] = a[i] > 1e20f ? 1 : a[i]; }
    for (int i = 0; i < 1024; i++) { sum += a[i]; d += (double)a[i] * b[i]; }
    for (int i = 0; i < 4096; i++) { bits += s[i] > 100 ? s[i] : 7; ones += __builtin_popcountl(s[i] * x) + __builtin_ctz(s[i] | 256); }
    printf("result %a %a %lu %lu\n", sum, d, bits, ones);
    return 0;
}
"#;

#[test]
#[ignore = "merge: takes seconds"]
fn programs_for_x86_64_v3_compute_the_same_as_on_the_host() {
    if !crate::runs::cpu_models::host_is_v3() {
        return;
    }
    let scenario = |level: &str| {
        format!(
            r#"scenario "test" schema=1 {{
    kernel "debian"
    guest "vectors" binary="vectors"
    node "a" {{ guest "vectors"; memory "128MiB"; cpu "{level}"; }}
    ready console="result " within="10s"
    run duration="100ms"
}}"#
        )
    };
    let project = Project::new(&scenario("v3"));
    fs::write(project.path("vectors.c"), VECTORS).unwrap();
    let built = Command::new("gcc")
        .args(["-O3", "-march=x86-64-v3", "-ffast-math", "-static", "-o"])
        .args([project.path("vectors"), project.path("vectors.c")])
        .status();
    assert!(built.unwrap().success());
    let here = Command::new(project.path("vectors"))
        .output()
        .unwrap()
        .stdout;
    let here = String::from_utf8(here).unwrap();
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    assert!(console.contains(here.trim()), "{console} {here}");

    let v2_project = Project::new(&scenario("v2"));
    fs::copy(project.path("vectors"), v2_project.path("vectors")).unwrap();
    let result = v2_project.run(&["--seed", "1"]);
    assert_eq!(result.code, PROPERTY_FAILED, "{result:?}");
    assert!(result.stdout.contains("signal"), "{result:?}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_large_directory_takes_no_memory() {
    const BYTES: usize = 160 << 20;
    let project = Project::new(
        r#"scenario "test" schema=1 {
    guest "reads" {
        packages "busybox"
        file "/srv/data" from="data"
        file "/srv/data/small" content="added to it"
        command "/bin/busybox" "sh" "-c" "cat /srv/data/small; wc -c < /srv/data/large; exec sleep 9"
    }
    node "a" { guest "reads"; memory "128MiB"; }
    ready console="167772160"
    run duration="100ms"
}"#,
    );
    fs::create_dir(project.path("data")).unwrap();
    fs::write(project.path("data/large"), vec![b'x'; BYTES]).unwrap();
    project.run(&["--check-determinism", "none"]).exits(PASSED);
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    assert!(console.contains("added to it167772160"), "{console}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_large_program_takes_no_memory() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    guest "large" binary="large" { file "/copy" from="large"; }
    node "a" { guest "large"; memory "128MiB"; }
    ready console="the copy has the same 16777216 words"
    run duration="100ms"
}"#,
    );
    let source = r#"
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>
int main(int n, char **words) {
    struct stat copy;
    stat("/copy", &copy);
    printf("the copy has the same %ld words\n", (long)copy.st_size / 8);
    fflush(stdout);
    pause();
}
"#;
    fs::write(project.path("large.c"), source).unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-static", "-o"]).arg(project.path("large"));
    let compiled = compiler.arg(project.path("large.c")).status().unwrap();
    assert!(compiled.success());
    let program = fs::File::options().write(true).open(project.path("large"));
    program.unwrap().set_len(128 << 20).unwrap();
    project.run(&["--check-determinism", "none"]).exits(PASSED);
}

/// Returns a project whose node runs `units` under systemd. It also installs `tell.service`, which
/// checks its environment and redis.
fn with_systemd(units: &str) -> Project {
    let project = Project::new(&format!(
        r#"scenario "test" schema=1 {{
    guest "units" {{
        packages "systemd" "redis-server"
        command "chaosrun-guest" "systemd" {units}
        file "/etc/systemd/system/tell.service" from="tell.service"
        file "/tell.sh" from="tell.sh" mode="0755"
        env GREETING="50% of \"you\""
    }}
    node "n" {{ guest "units"; memory "256MiB" }}
    faults {{
        at "500ms" {{ process-kill "n" process="units" restart-after="100ms" }}
        at "2s" {{ kill "n" restart-after="100ms" }}
        quiet "6s"
    }}
    properties {{ assertions; progress "told" within="5s" after="quiet"; }}
    run duration="10s"
}}"#
    ));
    let unit = "[Unit]\nAfter=redis-server.service\n[Service]\nExecStart=/tell.sh\n";
    fs::write(project.path("tell.service"), unit).unwrap();
    let script = r#"#!/bin/sh
chaosrun-guest always "the environment is the guest's" test "$GREETING" = '50% of "you"'
chaosrun-guest always "redis answers" redis-cli set x 1
echo "I am told"
n=0
while sleep 0.2; do
    n=$((n + 1))
    chaosrun-guest publish told $n
done
"#;
    fs::write(project.path("tell.sh"), script).unwrap();
    project
}

#[test]
#[ignore = "merge: takes seconds"]
fn systemd_units_run_under_faults_and_their_reports_arrive() {
    let project = with_systemd(r#""redis-server" "tell""#);
    let result = project.run(&[]);
    result.exits(PASSED);
    result.has_verdict("redis answers", "pass");
    let console = result.file("consoles/n.log");
    let count = String::from_utf8_lossy(&console)
        .matches("I am told")
        .count();
    assert_eq!(count, 3, "expected one line per start of systemd");
}

#[test]
#[ignore = "merge: takes seconds"]
fn a_missing_unit_fails_the_run() {
    let project = with_systemd(r#""redis""#);
    let result = project.run(&[]);
    result
        .exits(PROPERTY_FAILED)
        .prints("there is no unit redis.service");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn guests_of_packages_share_a_node() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    kernel "tiny"
    guest "sum" { packages "bc"; command "sh" "-c" "echo 6*7 | bc && chaosrun-guest ready"; }
    guest "word" { packages "hello"; command "sh" "-c" "hello && chaosrun-guest ready"; }
    node "a" { guest "sum"; guest "word"; memory "128MiB"; }
    properties { sometimes "sum" console="sum: 42"; exit required=#true; no-hang #false; }
    run duration="1s"
}"#,
    );
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    assert!(console.contains("word: Hello, world!"), "{console}");
}

#[test]
#[ignore = "merge: takes seconds"]
fn xfs_and_btrfs_are_formatted_by_the_node_and_survive_a_power_loss() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    guest "writer" {
        packages "busybox"
        command "sh" "-c" "grep ' /[xb] ' /proc/mounts; cat /x/a /b/a; \
            for at in /x /b; do echo kept > $at/a; sync; done; chaosrun-guest ready; sleep 100"
    }
    node "a" {
        guest "writer"
        memory "256MiB"
        disk "x" size="300MiB" filesystem="xfs" mount="/x"
        disk "b" size="128MiB" filesystem="btrfs" mount="/b"
    }
    ready within="60s"
    faults { at "200ms" { power-loss "a" restart-after="100ms"; }; quiet "10s"; }
    run duration="12s"
}"#,
    );
    let result = project.run(&["--seed", "1"]);
    assert_eq!(result.code, PASSED, "{result:?}");
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    let count = |text: &str| console.matches(text).count();
    assert_eq!(
        (count(" /x xfs "), count(" /b btrfs ")),
        (2, 2),
        "{console}"
    );
    // Only the first boot finds the files missing.
    assert_eq!((count("No such file"), count("kept")), (2, 2), "{console}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn sd_notify_makes_a_program_ready() {
    let redis = |args: &str| {
        let guest = format!(
            r#"guest "redis" {{
        packages "redis-server"
        command "redis-server" {args}
        ready notify=#true
    }}"#
        );
        let rest = r#"node "a" { guest "redis"; memory "128MiB"; }
    ready within="3s"
    run duration="100ms""#;
        Project::new(&format!(
            "scenario \"test\" schema=1 {{\n    kernel \"tiny\"\n    {guest}\n    {rest}\n}}"
        ))
        .run(&["--seed", "1"])
    };
    redis(r#""--supervised" "systemd""#).exits(PASSED);
    redis("").exits(PROPERTY_FAILED).prints("not ready");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_exception_message_is_shown_instead_of_the_end_of_its_stack_trace() {
    let script =
        "echo Exception: no room; for n in $(seq 30); do echo; echo \"  at call $n\"; done; exit 1";
    let project = app(
        &format!(r##"command "sh" "-c" #"{script}"#; ready port=80"##),
        r#"run duration="1s""#,
    );
    let result = project.run(&[]);
    result
        .exits(PROPERTY_FAILED)
        .prints("Exception: no room")
        .prints("at call 1\n");
    assert!(!result.stdout.contains("at call 2"), "{result:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn an_exception_message_is_shown_when_programs_share_a_console() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    kernel "tiny"
    guest "server" {
        packages "busybox"
        command "sh" "-c" "echo Panic: no room; for n in $(seq 30); do echo \"  at call $n\"; done; exit 1"
        ready port=80
    }
    guest "other" { packages "busybox"; command "sleep" "100"; }
    node "a" { guest "server"; guest "other"; memory "64MiB"; }
    ready within="2s"
}"#,
    );
    let result = project.run(&[]);
    result
        .exits(PROPERTY_FAILED)
        .prints("server: Panic: no room")
        .prints("at call 1\n");
    assert!(!result.stdout.contains("at call 2\n"), "{result:?}");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn the_hosts_umask_does_not_affect_built_guest_files() {
    let project = app(
        r##"file "/srv" from="new" build="mkdir -p $OUT/here; cp new $OUT/here/text"
        command "sh" "-c" "stat -c '%a %n' /srv/here /srv/here/text; exec sleep 9""##,
        r#"ready console="644 /srv/here/text" within="10s"; run duration="100ms""#,
    );
    // Make the input unique, so that the build is not cached from an earlier test run.
    let new = project.path(".").display().to_string();
    fs::write(project.path("new"), new).unwrap();
    let result = project.execute(&mut project.limited("umask 077", &["--seed", "1"]));
    result.exits(PASSED);
    let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
    assert!(console.contains("755 /srv/here"), "{console}");
    // The umask still applies to the reports.
    let report = fs::metadata(project.path("out/report.json")).unwrap();
    assert_eq!(report.permissions().mode() & 0o777, 0o600);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn guests_have_a_locale_a_linker_cache_and_a_passwd_file() {
    let check =
        "test $(locale charmap) = UTF-8 && ldconfig -p | grep -q libc.so.6 && getent passwd root";
    let project = app(
        &format!(r#"command "sh" "-c" "{check} && exec sleep 9"; env LANG="C.UTF-8""#),
        r#"ready console="root:x:0:0" within="10s"; run duration="100ms""#,
    );
    project.run(&["--seed", "1"]).exits(PASSED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn names_are_served_to_programs_that_read_no_hosts_file() {
    let asks = |resolv: &str| {
        let project = Project::new(&format!(
            r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "asker" {{
        packages "busybox"
        {resolv}
        command "sh" "-c" "grep -c 0B00007F:0035 /proc/net/udp; for name in b nobody 10.1.0.2; do \
            getent -s hosts:dns hosts $name || echo none; done; chaosrun-guest ready; sleep 9"
    }}
    network "lan"
    node "a" "b" {{ guest "asker"; network "lan"; memory "64MiB"; }}
    run duration="100ms"
}}"#
        ));
        project.run(&["--seed", "1"]).exits(PASSED);
        let console = fs::read_to_string(project.path("out/consoles/a.log")).unwrap();
        let lines = console.lines().filter(|line| !line.starts_with('['));
        let words = lines.flat_map(str::split_whitespace);
        words.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(asks(""), "1 10.1.0.2 b none 10.1.0.2 b");
    // A guest with its own resolv.conf keeps it, and port 53 stays free.
    let own = asks(r#"file "/etc/resolv.conf" content="nameserver 127.0.0.1""#);
    assert_eq!(own, "0 none none none");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_node_that_never_idles_gets_a_hint_about_speed() {
    let run = |command: &str| {
        let project = app(
            &format!(r#"command "sh" "-c" "chaosrun-guest ready; {command}""#),
            r#"run duration="5s""#,
        );
        project.run(&["--seed", "1", "--check-determinism", "none"])
    };
    let hint = "a was almost never idle";
    let busy = run("while :; do :; done");
    busy.exits(PASSED).prints(hint).prints("`speed 200`");
    let idle = run("exec sleep 100");
    assert!(!idle.exits(PASSED).stdout.contains(hint), "{idle:?}");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn missing_packages_are_reported_at_their_source_location() {
    let project = |packages: &str| {
        Project::new(&format!(
            r#"scenario "test" schema=1 {{
    guest "redis-servr" {{ packages {packages}; command "sh"; }}
    node "a" {{ guest "redis-servr"; }}
}}"#
        ))
        .run(&[])
    };
    project(r#""busybox" "redis-servr""#)
        .exits(Some(69))
        .prints("did you mean `redis-server`?")
        .prints("package not found");
    project(r#""hello=0.1""#)
        .exits(Some(69))
        .prints("there is no version `0.1` of `hello`; available versions: ")
        .prints("package not found");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_service_that_daemonizes_gets_a_hint() {
    let project = app(
        r#"command "sh" "-c" "sleep 100 &"; ready port=80"#,
        r#"ready within="3s"; run duration="100ms""#,
    );
    let result = project.run(&["--seed", "1", "--check-determinism", "none"]);
    result
        .exits(PROPERTY_FAILED)
        .prints("app on a ended with exit code 0 and left background processes: run it");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_program_that_just_exits_is_not_ready_unless_the_scenario_says_so() {
    let command = r#"command "sh" "-c" "echo hello""#;
    let project = app(command, r#"run duration="100ms""#);
    let result = project.run(&["--seed", "1", "--check-determinism", "none"]);
    result
        .exits(PROPERTY_FAILED)
        .prints("if app is meant to exit, use `ready after=\"0s\"`");
    let project = app(command, r#"ready after="0s"; run duration="100ms""#);
    project
        .run(&["--seed", "1", "--check-determinism", "none"])
        .exits(PASSED);
}

#[test]
fn files_of_images_can_be_put_into_zip_archives() {
    for root in ["memory", "disk"] {
        let project = Project::new(&format!(
            r#"scenario "test" schema=1 {{
    guest "app" {{
        packages "busybox"
        command "sh" "-c" "date -u -r /bin/busybox; exec sleep 9"
        root "{root}"
    }}
    node "a" {{ guest "app"; }}
    ready console="Jan  1 00:00:00 UTC 2023" within="10s"
    run duration="100ms"
}}"#
        ));
        project
            .run(&["--seed", "1", "--check-determinism", "none"])
            .exits(PASSED);
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn python_finds_its_modules_compiled() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
    guest "app" {
        packages "python3"
        command "sh" "-c" "python3 -v -c 'import json' 2>&1 | grep ' matches .*/json/'; exec sleep 9"
    }
    node "a" { guest "app"; }
    ready console=".pyc matches /usr/lib/python3" within="10s"
    run duration="100ms"
}"#,
    );
    project
        .run(&["--seed", "1", "--check-determinism", "none"])
        .exits(PASSED);
}
