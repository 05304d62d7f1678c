//! The search of a stack: faults between its services, and the short way to a minimized finding.

use crate::runs::harness::{INCONCLUSIVE, PASSED, PROPERTY_FAILED, Project, RunResult};
use crate::runs::stacks::{run, stack, write};

const COMPOSE: &str = r#"
x-service: &service
  image: localhost/chaosrun-probe:1
  command: httpd -f -p 8080 -h /www
  restart: always
  volumes: ["./www:/www:ro"]
  healthcheck: { test: "netstat -ltn | grep -q :8080" }
services:
  orders: *service
  payments: *service
  tests:
    image: localhost/chaosrun-probe:1
    profiles: [test]
    volumes: ["./tests:/tests:ro"]
"#;

const CHECK: &str = r#"
set -e
wget -q -O /tmp/paid http://payments:8080/cgi-bin/list
wget -q -O /tmp/orders http://orders:8080/cgi-bin/list
for order in $(cat /tmp/placed /tmp/orders); do
    grep -q $order /tmp/paid || { echo "error: $order is unpaid"; exit 1; }
done
"#;

const STORE: &str = "echo $QUERY_STRING >>/tmp/rows";
const CHARGE: &str =
    "timeout 1 wget -q -O /dev/null http://payments:8080/cgi-bin/pay?$QUERY_STRING || exit";
const LOAD: &str = "--load=tests: sleep 0.2; o=o$RANDOM$RANDOM; \
    timeout 2 wget -q -O - http://orders:8080/cgi-bin/order?$o && echo $o >>/tmp/placed";

/// A shop that takes these steps for each order.
fn shop(steps: [&str; 2]) -> Project {
    let project = stack(
        r#"faults { random rate="1/3s" from="process-kill" target="role:service"; quiet "2s" }
           run duration="6s"; explore rounds=1 branches=2"#,
    );
    write(&project, "compose.yaml", 0o644, COMPOSE);
    write(&project, "tests/check.sh", 0o644, CHECK);
    let script = |name, body: &str| {
        write(
            &project,
            &format!("www/cgi-bin/{name}"),
            0o755,
            format!("#!/bin/sh\n{body}\n"),
        );
    };
    script("order", &format!("{}\necho; echo ok", steps.join("\n")));
    script("pay", &format!("{STORE}; echo; echo ok"));
    script("list", "echo; cat /tmp/rows");
    project
}

#[test]
#[ignore = "merge: searches three containers"]
fn a_dual_write_is_reduced_to_one_fault_without_a_replay() {
    let result = run(
        &shop([STORE, CHARGE]),
        &[LOAD, "--check=tests: sh /tests/check.sh"],
    );
    result
        .exits(PROPERTY_FAILED)
        .prints("the tests have passed without faults")
        .prints("whole search: 1 branch");
    let finding = &result.report()["findings"][0];
    assert!(
        finding["summary"].as_str().unwrap().ends_with("is unpaid"),
        "{finding}"
    );
    assert_eq!(finding["faults"]["steps"].as_array().unwrap().len(), 1);
    assert!(
        finding["faults"]["minimal"] == true
            && finding["faults"]["original_count"].as_u64() > Some(4)
    );
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_same_shop_passes_if_it_charges_first() {
    run(
        &shop([CHARGE, STORE]),
        &[LOAD, "--check=tests: sh /tests/check.sh"],
    )
    .exits(PASSED);
}

#[test]
#[ignore = "merge: boots three containers"]
fn a_misspelled_script_is_named_after_one_short_run() {
    let result = run(
        &shop([STORE, CHARGE]),
        &[LOAD, "--check=tests: sh /tests/chekc.sh"],
    );
    result
        .exits(INCONCLUSIVE)
        .prints("`/tests/chekc.sh` is neither in the image nor in a bind mount");
    assert!(result.report()["run"]["virtual_time_ns"].as_u64() < Some(14_000_000_000));
}

const QUEUE: &str = r#"
x-service: &service
  image: localhost/chaosrun-probe:1
  restart: always
  mem_limit: 256m
  volumes: ["./www:/www:ro"]
services:
  queue: { <<: *service, command: httpd -f -p 8080 -h /www }
  worker: { <<: *service, command: sh /www/worker.sh, depends_on: [queue] }
  tests: { <<: *service, profiles: [test] }
x-chaosrun:
  load: "tests: sleep 1; timeout 2 wget -q -O /dev/null http://queue:8080/cgi-bin/add"
  check: "tests: sleep 4; wget -q -O - http://queue:8080/cgi-bin/left | grep -x 0"
"#;

/// Searches a queue with its default faults. Its worker first runs `start`, and gives up after these `tries`.
fn search_queue(start: &str, tries: u64) -> (RunResult, Project) {
    let project = queue(start, tries);
    (run(&project, &[]), project)
}

fn queue(start: &str, tries: u64) -> Project {
    let project = stack("");
    write(
        &project,
        "test.kdl",
        0o644,
        r#"scenario "test" schema=1 { include "compose.yaml" }"#,
    );
    write(&project, "compose.yaml", 0o644, QUEUE);
    for (name, body) in [
        ("add", "echo job >>/tmp/jobs"),
        ("work", ": >/tmp/jobs"),
        ("left", "cat /tmp/jobs | wc -l"),
    ] {
        let script = format!("#!/bin/sh\necho; {body}\n");
        write(&project, &format!("www/cgi-bin/{name}"), 0o755, script);
    }
    let worker = format!(
        "trap exit TERM
        work() {{ timeout 2 wget -q -O /dev/null http://queue:8080/cgi-bin/work; }}
        {start}
        while [ $((failures += 1)) -le {tries} ]; do work && failures=0; sleep 1; done
        exec sleep 9999"
    );
    write(&project, "www/worker.sh", 0o644, worker);
    project
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_pass_lists_slow_lookups_and_a_retry_without_a_delay() {
    let project = queue(
        "while :; do until work; do sleep 0.02; done; sleep 0.3; done",
        0,
    );
    let compose = format!("{QUEUE}  tolerates: {{ downtime: 0s }}\n");
    write(&project, "compose.yaml", 0o644, compose);
    run(&project, &[])
        .exits(PASSED)
        .prints("worker → DNS: slow lookup")
        .prints("worker → queue: GET /cgi-bin/work: retried");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_default_faults_outlast_a_limit_of_retries() {
    let (result, _project) = search_queue("", 30);
    result
        .exits(PROPERTY_FAILED)
        .prints("queue was killed for 45 s");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_default_faults_let_a_dependency_hang() {
    // Only timeouts count. `wget` exits with 1 if the queue is down.
    let count_timeouts = "while [ $((timeouts += 1)) -le 10 ]; do
        work; [ $? -le 1 ] && timeouts=0; sleep 1; done";
    let (result, _project) = search_queue(count_timeouts, 0);
    result
        .exits(PROPERTY_FAILED)
        .prints("queue was paused for 45 s");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_default_faults_start_a_service_without_its_dependency() {
    let (result, _project) = search_queue("work || exec sleep 9999", 9_999);
    result.exits(PROPERTY_FAILED).prints("worker was killed");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_worker_that_keeps_trying_passes_with_each_fault_at_its_request() {
    let (result, _project) = search_queue("", 9_999);
    (result.exits(PASSED)).prints("worker → queue: GET /cgi-bin/work: all 12 faults");
}
