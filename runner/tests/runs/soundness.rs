//! Correct systems must survive default searches with every kind of fault, and must notice every canary.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::runs::harness::{PASSED, Project};

/// Each generator with its operations.
const GENERATORS: [(&str, &str); 11] = [
    ("register", "read write"),
    ("cas-register", "read write cas"),
    ("set", "add read"),
    ("counter", "add read"),
    ("bank", "setup transfer read"),
    ("list-append", "txn"),
    ("rw-register", "txn"),
    ("queue", "enqueue dequeue"),
    ("log", "send poll"),
    ("unique-ids", "generate"),
    ("lock", "acquire release"),
];

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("{name}.kdl"))
}

/// Fixes each setting of an example at its first value, so that there is one report.
fn first_settings(example: &str) -> String {
    let file = path(&format!(
        "../scenarios/services/{}",
        example.replace('_', "-")
    ));
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let settings = text
        .lines()
        .filter(|line| line.trim_start().starts_with("setting "));
    settings
        .map(|line| Vec::from_iter(line.split_whitespace().take(3)).join(" ") + "; ")
        .collect()
}

/// Searches a scenario, and returns the report after checking that all of it passes.
fn search(body: &str, options: &[&str]) -> Value {
    let scenario =
        format!("scenario test schema=1 {{\n{body}\nexplore rounds=2 minimize=#false\n}}");
    let project = Project::new(&scenario);
    let result = project.run(options);
    assert_eq!(result.report()["findings"], json!([]));
    assert_eq!(result.errors(), []);
    for property in result.report()["properties"].as_array().unwrap() {
        assert_eq!(property["verdict"], "pass", "{property:#}");
    }
    result.exits(PASSED).report().clone()
}

fn assert_sound(body: &str, generator: &str) {
    assert_eq!(
        search(body, &["--canaries"])["exercised"]["canaries"]["all servers lose data"],
        json!([format!("history: {generator}")])
    );
}

/// These examples have their own clients instead of a workload.
fn assert_example_sound(name: &str, kinds: &str) {
    let base = path(&format!("../scenarios/services/{}", name.replace('_', "-")));
    let faults = path("tests/runs/soundness/faults");
    search(
        &format!("include {base:?} variant=right; include {faults:?} variant={kinds}"),
        &[],
    );
}

fn assert_reference_sound(name: &str) {
    let (generator, operations) = GENERATORS
        .iter()
        .find(|(generator, _)| generator.replace('-', "_") == name)
        .unwrap();
    let keys = r#"method=POST path="/" result="/value" fail=409"#;
    let request = |f| format!(r##"request {f} {keys} body=#"["{f}", {{key}}, {{value}}]"#;"##);
    let requests: String = operations.split(' ').map(request).collect();
    let base = path("tests/runs/soundness/reference");
    let body = format!(
        "include {base:?}; guest store {{ env GENERATOR={generator} }}
         workload {generator} client=http on=proxy {{ {requests} }}"
    );
    assert_sound(&body, generator);
}

fn assert_service_sound(name: &str, generator: &str) {
    let base = path(&format!("../scenarios/services/{}", name.replace('_', "-")));
    let faults = path("tests/runs/soundness/faults");
    // docs/BUGS.md lists what the faults of the examples can break in Garage and in NATS's replication.
    let (without, kinds, more) = match name {
        "garage" => ("without=faults", "unsynced", r#"faults { quiet "10s" }"#),
        "nats" => (
            "without=faults",
            "without-crashes",
            // A single replica has no peer to transfer its leadership to.
            r#"workload log { options replicas="1"; actions backup change-members }
               faults { quiet "40s" }"#,
        ),
        // A follower that crashes while it catches up may not restart (docs/BUGS.md).
        "zookeeper" => (
            "without=faults",
            "without-crashes",
            r#"faults { quiet "12s" }"#,
        ),
        // A crash while it creates a quorum queue can leave that unusable.
        "rabbitmq" => ("", "all-after-setup", ""),
        // Without a binary log, InnoDB lets clients read a commit before it is durable.
        "mariadb" => (
            "",
            "all",
            r#"guest mariadb { env OPTIONS="--log-bin=binlog --sync-binlog=1" }"#,
        ),
        // A Sentinel that notices a pause or a clock jump stops acting for 30 seconds.
        // Redis does not restart from the zeros that a failed write leaves (docs/BUGS.md).
        "redis_sentinel" => (
            "",
            "without-write-errors",
            r#"faults { quiet "45s" }; run duration="57s""#,
        ),
        // Debian 12's SQLite can lose commits after a rollback to a savepoint (docs/BUGS.md).
        "sqlite" => (
            "",
            "all",
            r#"workload set {
                env LD_LIBRARY_PATH="/opt/lib"
                file "/opt" build="micromamba create -qy -p $OUT -c conda-forge libsqlite=3.54.1"
            }"#,
        ),
        _ => ("", "all", ""),
    };
    assert_sound(
        &format!(
            "include {base:?} variant=right {without}; include {faults:?} variant={kinds}; {} {more}",
            first_settings(name)
        ),
        generator,
    );
}

#[test]
#[ignore = "takes 30 CPU minutes, and needs micromamba and the Go packages of .ci/run"]
fn published_bugs_notice_every_canary_once_they_are_fixed() {
    let quiet = r#"faults { quiet "10s" }"#;
    for (name, variant, more) in [
        ("published/etcd-14370", "variant=fixed", quiet),
        ("published/mariadb-lost-update", "variant=fixed", ""),
        ("published/postgresql-g2-item", "variant=fixed", ""),
        ("found/nats-full-disk", "variant=explicit-limit", quiet),
        ("found/valkey-aof-tail", "", quiet),
        ("benchmark/published/etcd-14370", "variant=fixed", quiet),
        ("benchmark/published/etcd-watches", "variant=fixed", quiet),
        ("benchmark/published/hashicorp-raft", "variant=fixed", quiet),
        (
            "benchmark/published/postgresql-g2-item",
            "variant=fixed",
            quiet,
        ),
        (
            "benchmark/published/sqlite-wal-reset",
            "variant=fixed",
            quiet,
        ),
        ("benchmark/published/zookeeper-4785", "variant=fixed", quiet),
    ] {
        let base = path(&format!("../scenarios/{name}"));
        let system = name
            .strip_prefix("benchmark/published/")
            .filter(|_| !name.ends_with("14370"));
        let settings = first_settings(
            system
                .and_then(|name| name.split('-').next())
                .unwrap_or_default(),
        );
        let project = Project::new(&format!(
            "scenario test schema=1 {{ include {base:?} {variant} without=faults; {settings} {more} }}"
        ));
        let result = project.run(&["--canaries", "--seed", "1"]);
        result
            .exits(PASSED)
            .prints(r#"canary "all servers lose data": caught by history"#);
    }
}

macro_rules! searches {
    ($check:ident: $($name:ident $($generator:literal)?),*) => {$(
        #[test]
        #[ignore = "takes minutes"]
        fn $name() {
            $check(stringify!($name) $(, $generator)?);
        }
    )*};
}

searches!(assert_reference_sound: register, cas_register, set, counter, bank, list_append, rw_register, queue,
    log, unique_ids, lock);
searches!(assert_service_sound: etcd "cas-register", garage "set", mariadb "set", mongodb "set",
    nats "log", postgresql "list-append", rabbitmq "queue", redis_sentinel "set", sqlite "set",
    web "set", zookeeper "cas-register");
// The client of `postgresql-replica` fails over once, so only the example's own crash may happen.
searches!(assert_example_sound: maelstrom "diskless", postgresql_replica "without-crashes");
