//! A command is one unit of work: interrupting, moving, sharding or distributing it keeps its verdict.

use std::fs;
use std::process::{Command, Stdio};

use super::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult};
use super::signals::{signal, within};
use super::stacks::{stack, write};
use super::workers::LoopbackNats;

/// The options that let every way of running a search do the same work.
const SEARCH: &str = "--rounds|1|--branches|2|--islands|2|--no-exchange|--epoch-instructions|1";

fn command(project: &Project, words: &str) -> Command {
    let mut command = project.chaosrun(&Vec::from_iter(words.split('|')));
    let path = format!(
        "{}:{}",
        project.path("bin").display(),
        std::env::var("PATH").unwrap()
    );
    command.env("PATH", path);
    command.env("CHAOSRUN_CONTAINER_ENGINE", "docker");
    command
}

fn run(project: &Project, words: &str) -> RunResult {
    project.execute(&mut command(project, words))
}

/// Sends a signal once `begun` parts of the command have begun, unless it has ended by then.
fn interrupt(project: &Project, words: &str, out: &str, (name, begun): (&str, usize)) {
    let mut command = command(project, &format!("{words}|--out|{out}"));
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let count = || {
        let dirs = fs::read_dir(project.path(out))
            .into_iter()
            .flatten()
            .flatten();
        dirs.filter(|dir| dir.path().join("checkpoint.json").exists())
            .count()
    };
    assert!(within(600, || count() >= begun), "{words}");
    signal(&child, name);
    child.wait().unwrap();
}

fn assert_same_verdict(project: &Project, words: &str, code: Option<i32>) {
    run(project, &format!("{words}|--out|whole")).exits(code);
    for (number, stop) in [("INT", 1), ("KILL", 1), ("INT", 2)]
        .into_iter()
        .enumerate()
    {
        let out = format!("stopped-{number}");
        interrupt(project, words, &out, stop);
        // After a kill, the parts that have not begun need the project where it was.
        let moved = if stop.0 == "INT" {
            format!("moved-{number}")
        } else {
            out.clone()
        };
        fs::rename(project.path(&out), project.path(&moved)).unwrap();
        run(project, &format!("resume|{moved}")).exits(code);
    }
    // Only a search with islands can be divided.
    if words.contains("--islands") {
        for number in 1..=2 {
            run(
                project,
                &format!("{words}|--partition|{number}/2|--out|shards/{number}"),
            );
        }
        run(project, "merge|shards|--out|merged").exits(code);
    }
    let nats = LoopbackNats::new("");
    let _worker = nats.worker("1");
    run(project, &format!("{words}|--on|{}|--out|workers", nats.url)).exits(code);
}

/// A server that prints its variant and its setting.
fn scenario(properties: &str) -> Project {
    Project::new(&format!(
        r#"scenario test schema=1 {{
            kernel tiny
            setting word one two
            guest db {{ packages busybox; ready port=80
                command sh "-c" "busybox httpd -f & while sleep 0.3; do echo $KIND-{{setting:word}}; done" }}
            node db {{ guest db; memory "64MiB" }}
            faults {{ random "2/s" from=pause for="50ms"; quiet "500ms" }}
            properties {{ {properties} }}
            run duration="2s"
            matrix {{ variant a {{ guest db {{ env KIND=a }} }}; variant b {{ guest db {{ env KIND=b }} }} }}
        }}"#
    ))
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_search_with_variants_settings_and_canaries_keeps_its_verdict() {
    let search = format!("explore|test.kdl|{SEARCH}");
    assert_same_verdict(&scenario(r#"sometimes console=one"#), &search, PASSED);
    assert_same_verdict(
        &scenario(r#"never console="b-two""#),
        &search,
        PROPERTY_FAILED,
    );
    assert_same_verdict(&scenario(""), &format!("{search}|--canaries"), INCONCLUSIVE);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_stack_with_a_check_keeps_its_verdict() {
    let more = r#"setting word one two; faults { at "200ms" { pause api for="100ms" } }; run duration="1s""#;
    let project = stack(more);
    let service = "services: { api: { image: localhost/chaosrun-probe:1, \
                   command: httpd -f, mem_limit: 256m } }";
    write(&project, "compose.yaml", 0o644, service);
    // Nothing in it would notice a canary.
    assert_same_verdict(
        &project,
        &format!("explore|test.kdl|--check|api: true|{SEARCH}"),
        INCONCLUSIVE,
    );
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_crash_test_that_fails_on_its_second_file_system_keeps_its_verdict() {
    let test = "crash-test|--filesystem|ext4,ext4-writeback|--faults|power-loss|--setup|echo 0 > counter|\
                --run|echo 1 > new && mv new counter|--check|grep . counter";
    assert_same_verdict(&Project::new(""), test, PROPERTY_FAILED);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn sweeps_decide_over_all_settings_and_a_missing_part_does_not_pass() {
    let project = scenario("sometimes console=one");
    run(&project, "run|test.kdl|--seeds|1..4|--out|whole").exits(PASSED);
    for number in 1..=2 {
        run(
            &project,
            &format!("run|test.kdl|--seeds|1..4|--partition|{number}/2|--out|shards/{number}"),
        )
        .exits(PASSED);
    }
    run(&project, "merge|shards|--out|merged").exits(PASSED);
    run(&scenario("sometimes console=three"), "run|test.kdl").exits(PROPERTY_FAILED);

    run(
        &project,
        "explore|test.kdl|--rounds|1|--branches|2|--out|search",
    )
    .exits(PASSED);
    let part = fs::read_dir(project.path("search"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap();
    fs::remove_dir_all(part.path()).unwrap();
    run(&project, "resume|search")
        .exits(INCONCLUSIVE)
        .prints("is missing");
}
