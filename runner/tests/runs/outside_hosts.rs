//! Outside hosts of a Compose stack, as a client that verifies certificates sees them.

use std::process::Command;

use crate::runs::harness::{PASSED, Project};
use crate::runs::stacks::{run, stack, write};

/// The shop retries each charge until it succeeds. The mock counts those that it has made twice.
const PROGRAM: &str = r#"package main

import ("fmt"; "net/http"; "os"; "sync"; "time")

func charge(order int64) bool {
    client := http.Client{Timeout: time.Second}
    reply, err := client.Post(fmt.Sprint("https://api.pay.example/charge?", order), "", nil)
    if err != nil {
        fmt.Println("seen", err)
        return false
    }
    reply.Body.Close()
    fmt.Println("seen", reply.StatusCode)
    return reply.StatusCode == 200
}

func main() {
    for order := time.Now().UnixNano(); os.Args[1] == "shop"; time.Sleep(200 * time.Millisecond) {
        if charge(order) { order++ }
    }
    var lock sync.Mutex
    charged, twice := map[string]bool{}, 0
    http.HandleFunc("/", func(out http.ResponseWriter, request *http.Request) {
        lock.Lock()
        defer lock.Unlock()
        if request.Method == "POST" {
            if charged[request.URL.RawQuery] && os.Args[1] != "idempotent" { twice++ }
            charged[request.URL.RawQuery] = true
        }
        fmt.Fprintln(out, twice)
    })
    time.Sleep(2 * time.Second)
    http.ListenAndServe(":8080", nil)
}
"#;

const COMPOSE: &str = r#"
x-service: &service
  image: localhost/chaosrun-probe:1
  mem_limit: 256m
  restart: always
  volumes: ["./app:/app:ro"]
services:
  shop: { <<: *service, command: /app shop }
  mock: { <<: *service, command: /app MODE }
  tests: { <<: *service, profiles: [test] }
x-chaosrun:
  outside: { api.pay.example: mock:8080 }
  tolerates: { downtime: 0s }
"#;

fn shop(settings: &str, mode: &str) -> Project {
    let project = stack(settings);
    write(
        &project,
        "compose.yaml",
        0o644,
        COMPOSE.replace("MODE", mode),
    );
    write(&project, "app.go", 0o644, PROGRAM);
    let mut build = Command::new("go");
    build.args(["build", "app.go"]).env("CGO_ENABLED", "0");
    assert!(
        build
            .current_dir(project.path(""))
            .status()
            .unwrap()
            .success()
    );
    project
}

#[test]
#[ignore = "builds a Go program, and fetches socat"]
fn a_client_trusts_the_host_from_its_start_and_gets_an_error_reply() {
    let project = shop(
        r#"faults { at "1s" { http-error "api-pay-example" to="mock" status=503 } }; run duration="4s""#,
        "plain",
    );
    let console = run(&project, &[]).exits(PASSED).file("consoles/shop.log");
    let console = String::from_utf8_lossy(&console);
    let seen = console
        .lines()
        .filter_map(|it| Some(it.split_once("seen ")?.1.trim()));
    let mut seen = Vec::from_iter(seen);
    seen.dedup();
    assert_eq!(seen, ["200", "503", "200"], "{console}");
}

#[test]
#[ignore = "takes minutes"]
fn the_default_faults_find_a_retry_that_charges_twice() {
    for (mode, verdict, text) in [
        ("plain", "fail", "`POST /charge` from api-pay-example"),
        (
            "idempotent",
            "pass",
            "api-pay-example → mock: POST /charge: all 7 faults",
        ),
    ] {
        let project = shop("", mode);
        let scenario = r#"scenario "test" schema=1 { include "compose.yaml" }"#;
        write(&project, "test.kdl", 0o644, scenario);
        let check = "wget -q -O - http://mock:8080/ | grep -x 0";
        let result = run(&project, &[&format!("--check=tests: {check}")]);
        result
            .prints(text)
            .has_verdict(&format!("check: {check}"), verdict);
    }
}
