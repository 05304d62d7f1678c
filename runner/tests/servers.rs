//! The scenarios in `scenarios/services` and `scenarios/published`, which run real servers. Each sound
//! configuration must pass all seeds, and each unsound one must fail for the expected reason.

mod controls;
mod found;
mod tls;

use std::path::{Path, PathBuf};

use chaosrun_test_support::ScratchDir;
use serde_json::{Map, Value};

use crate::program::{self, output_text};

const SQL_GENERATORS: &str =
    "register cas-register set counter bank list-append rw-register queue unique-ids";

fn scenario(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../scenarios/{name}.kdl"))
}

/// Runs seeds until one fails, asserts the exit code, and returns the output.
fn sweep(file: &Path, variant: &str, seeds: &str, code: i32) -> String {
    let out = ScratchDir::new();
    let mut command = program::command();
    command.arg("run").arg(file).arg("--out").arg(out.path());
    command.args([
        "--seeds",
        seeds,
        "--fail-fast",
        "--jobs",
        "1",
        "--check-determinism",
        "none",
    ]);
    let json = out.path().join("all.json");
    let output = command
        .args(["-E", &format!("scenario({variant})"), "--json-report"])
        .arg(&json)
        .output()
        .unwrap();
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(code), "{text}");
    if code == 0 && seeds == "1..20" {
        assert_every_action_succeeded(
            &serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap(),
        );
    }
    text
}

fn assert_every_action_succeeded(document: &Value) {
    let reports = document["reports"].as_array().unwrap().iter();
    let actions =
        Vec::from_iter(reports.filter_map(|it| it["exercised"]["faults"]["actions"].as_object()));
    for name in actions.iter().flat_map(|counts| counts.keys()) {
        let succeeded = |counts: &&Map<_, _>| {
            counts
                .get(name)
                .is_some_and(|it: &Value| it["effective"] != 0)
        };
        assert!(actions.iter().any(succeeded), "`{name}` never succeeded");
    }
}

fn assert_told_apart(name: &str, [sound, unsound]: [&str; 2], expected: &str) {
    sweep(&scenario(name), sound, "1..20", 0);
    let text = sweep(&scenario(name), unsound, "1..20", 1);
    assert!(text.contains(expected), "{text}");
}

fn assert_service(name: &str, unsound: &str, expected: &str) {
    assert_told_apart(&format!("services/{name}"), ["right", unsound], expected);
}

/// The short form of [`assert_service`].
fn assert_service_briefly(name: &str, unsound: &str, expected: &str) {
    let file = scenario(&format!("services/{name}"));
    sweep(&file, "right", "1..1", 0);
    let text = sweep(&file, unsound, "1..20", 1);
    assert!(text.contains(expected), "{text}");
}

fn assert_published(name: &str, expected: &str) {
    assert_told_apart(
        &format!("published/{name}"),
        ["fixed", "affected"],
        expected,
    );
}

/// Runs all of a client's generators at once against a sound service. `client` has the workloads' keys.
fn assert_generators_pass(name: &str, client: &str, generators: &str) {
    let workload = |generator| {
        format!(
            "workload {generator} concurrency=4 rate=\"25/s\" maintenance=#true client={client}\n"
        )
    };
    let workloads: String = generators.split(' ').map(workload).collect();
    let base = scenario(&format!("services/{name}"));
    let file = tempfile::NamedTempFile::with_suffix(".kdl").unwrap();
    let text = format!("scenario every schema=1 {{\ninclude {base:?} variant=right\n{workloads}}}");
    std::fs::write(&file, text).unwrap();
    sweep(file.path(), "every", "1..1", 0);
}

/// A member of Galera that has lost its quorum refuses the query with which the client checks its role.
#[test]
#[ignore = "takes a minute"]
fn a_committed_write_has_not_failed_if_the_next_query_does() {
    let base = scenario("benchmark/current/galera");
    let file = tempfile::NamedTempFile::with_suffix(".kdl").unwrap();
    let text = format!(
        r#"scenario evicted schema=1 {{
            include {base:?} without="faults,run"
            workload set rate="100/s" concurrency=12 reads="20%" timeout="5s" maintenance=#false
            faults {{
                at "0s" {{ latency from=n2 to=n1 by="30ms"; latency from=n3 to=n1 by="30ms" }}
                at "1s" {{ pause n1 for="1600ms" }}
                quiet "12s"
            }}
            run duration="15s"
        }}"#
    );
    std::fs::write(&file, text).unwrap();
    sweep(file.path(), "evicted", "1..3", 0);
}

#[test]
#[ignore = "takes minutes"]
fn etcd() {
    assert_service("etcd", "local-reads", "✗ history");
    // Depending on what the power loss drops, a write is lost or a member cannot restart.
    sweep(&scenario("services/etcd"), "without-fsync", "1..20", 1);
    assert_generators_pass("etcd", "etcd", "register cas-register set unique-ids lock");
}

#[test]
#[ignore = "takes minutes"]
fn etcd_watches_are_sound_only_in_a_later_release() {
    let base = scenario("services/etcd");
    assert!(sweep(&base, "watches", "1..20", 1).contains("✗ history: log"));
    let file = tempfile::NamedTempFile::with_suffix(".kdl").unwrap();
    let text =
        format!("scenario later schema=1 {{ include {base:?} variant=watches; suite forky }}");
    std::fs::write(&file, text).unwrap();
    sweep(file.path(), "later", "1..4", 0);
}

#[test]
#[ignore = "merge: builds a client"]
fn etcd_with_one_seed() {
    sweep(&scenario("services/etcd"), "right,batch=4", "1..1", 0);
}

#[test]
#[ignore = "merge: builds a client"]
fn mariadb_with_one_seed() {
    sweep(&scenario("services/mariadb"), "right,pool=8M", "1..1", 0);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn postgresql_with_few_seeds() {
    assert_service_briefly("postgresql", "asynchronous-commit", "✗ history");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_lost_commit_of_postgresql_is_minimized_in_a_few_runs() {
    let out = ScratchDir::new();
    let mut command = program::command();
    command.arg("explore").arg(scenario("services/postgresql"));
    command.args(["-E", "scenario(asynchronous-commit,buffers=32MB)"]);
    command.args(["--stop-after=1", "--jobs=1", "--out"]);
    let output = command.arg(out.path()).output().unwrap();
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    let claim = regex::Regex::new(r"needs 1 of \d+ faults .*\(\d runs tried\)").unwrap();
    assert!(claim.is_match(&text), "{text}");
}

#[test]
#[ignore = "takes minutes"]
fn postgresql() {
    assert_service("postgresql", "asynchronous-commit", "✗ history");
    assert_generators_pass("postgresql", "postgres", SQL_GENERATORS);
}

#[test]
#[ignore = "takes minutes"]
fn mariadb() {
    assert_service("mariadb", "lazy-log", "acknowledged element");
    assert_generators_pass("mariadb", "mysql", SQL_GENERATORS);
}

#[test]
#[ignore = "takes minutes"]
fn sqlite() {
    assert_service("sqlite", "normal", "acknowledged element");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn sqlite_with_few_seeds() {
    let file = scenario("services/sqlite");
    sweep(&file, "right,pages=10", "1..1", 0);
    assert!(sweep(&file, "normal,pages=500", "1..20", 1).contains("acknowledged element"));
}

#[test]
#[ignore = "builds another client"]
fn nats() {
    assert_service("nats", "one-copy", "✗ history");
}

#[test]
#[ignore = "builds another client"]
fn redis_with_sentinels() {
    assert_service("redis-sentinel", "without-wait", "✗ history");
    let generators =
        "register cas-register set counter list-append rw-register queue log unique-ids lock";
    assert_generators_pass("redis-sentinel", "redis { options wait=\"2\" }", generators);
}

#[test]
#[ignore = "takes minutes"]
fn valkey_in_cluster_mode() {
    assert_service("valkey-cluster", "without-wait", "✗ history");
    let generators =
        "register cas-register counter list-append rw-register queue log unique-ids lock";
    let client = r#"valkey { options wait="1" wait-aof="true" }"#;
    assert_generators_pass("valkey-cluster", client, generators);
}

#[test]
#[ignore = "builds another client"]
fn a_web_service() {
    assert_service("web", "off", "✗ history");
}

#[test]
#[ignore = "takes minutes"]
fn zookeeper() {
    assert_service("zookeeper", "local-reads", "✗ history");
    assert_generators_pass(
        "zookeeper",
        "zookeeper",
        "register cas-register set unique-ids lock",
    );
}

#[test]
#[ignore = "takes minutes"]
fn rabbitmq() {
    assert_service("rabbitmq", "classic-queue", "✗ history");
}

#[test]
#[ignore = "takes minutes"]
fn maelstrom_nodes() {
    assert_service("maelstrom", "remembers", "✗ linearizable: lin-kv");
}

#[test]
#[ignore = "takes minutes"]
fn postgresql_with_a_replica() {
    let file = scenario("services/postgresql-replica");
    // Its client starts a process for each request, which is too slow for more seeds.
    sweep(&file, "right", "1..1", 0);
    assert!(sweep(&file, "asynchronous", "1..5", 1).contains("✗ what was committed stays"));
}

#[test]
#[ignore = "takes minutes"]
fn mariadb_loses_updates_at_repeatable_read() {
    assert_published("mariadb-lost-update", "lost update");
}

#[test]
#[ignore = "takes minutes"]
fn hashicorp_raft_diverges_after_a_heartbeat_of_a_new_term() {
    assert_published("hashicorp-raft-695", "is missing from a later read");
}

#[test]
#[ignore = "takes minutes"]
fn hashicorp_raft_refuses_writes_after_a_blocked_transfer() {
    assert_published("hashicorp-raft-696", "leadership transfer in progress");
}

#[test]
#[ignore = "takes minutes"]
fn etcd_repeats_the_events_of_a_watch_after_a_snapshot() {
    let file = scenario("published/etcd-15271");
    sweep(&file, "fixed", "1..20", 0);
    // Most earlier seeds fail on issue 15220.
    let text = sweep(&file, "affected", "5..5", 1);
    assert!(text.contains("nonmonotonic poll"), "{text}");
}

#[test]
#[ignore = "takes minutes"]
fn etcd_hangs_if_it_defragments_while_it_installs_a_snapshot() {
    let file = scenario("published/etcd-20271");
    sweep(&file, "fixed", "1..1", 0);
    assert!(sweep(&file, "affected", "1..1", 1).contains("✗ replicas-agree"));
}

#[test]
#[ignore = "takes minutes"]
fn zookeeper_loses_writes_after_a_kill_during_a_catch_up() {
    let file = scenario("published/zookeeper-4785");
    sweep(&file, "fixed", "1..1", 0);
    assert!(sweep(&file, "affected", "1..1", 1).contains("was lost"));
}

#[test]
#[ignore = "takes minutes"]
fn hashicorp_raft_installs_one_snapshot_again_and_again() {
    assert_published("hashicorp-raft-697", "Installed remote snapshot");
}

#[test]
#[ignore = "takes minutes"]
fn nats_does_not_load_its_streams_from_a_full_disk() {
    assert_told_apart(
        "found/nats-full-disk",
        ["explicit-limit", "affected"],
        "✗ writes-resume",
    );
}

#[test]
#[ignore = "takes minutes"]
fn mariadb_loses_a_table_definition_unless_its_directory_is_synced() {
    assert_told_apart(
        "found/mariadb-alter-table",
        ["synced-directories", "affected"],
        "is corrupted",
    );
}

#[test]
#[ignore = "takes minutes"]
fn etcd_loses_a_received_snapshot_unless_its_directory_is_synced() {
    assert_told_apart(
        "found/etcd-snapshot",
        ["synced-directories", "affected"],
        "is missing from a later read",
    );
}

/// Servers that the scenarios install with micromamba.
mod conda {
    use super::*;

    #[test]
    #[ignore = "needs micromamba"]
    fn valkey_does_not_restart_with_zeros_in_its_log() {
        let text = sweep(&scenario("found/valkey-aof-tail"), "valkey", "1..20", 1);
        assert!(text.contains("Bad file format"), "{text}");
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn rclone_loses_its_configuration() {
        found::assert_fails(
            "rclone",
            &[
                ("failed-sync", "could not parse line"),
                ("renames", "not found - using defaults"),
            ],
        );
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn garage_has_the_listed_bugs() {
        found::assert_fails(
            "garage",
            &[
                ("failed-write", "reads fail on store"),
                ("layout", "Layout not ready"),
                ("node-key", "panicked at src/rpc/system.rs"),
                ("failed-accept", "Too many open files"),
                ("last-commit", "was lost"),
            ],
        );
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn garage_does_not_repair_on_reads() {
        found::assert_fails("garage-read-repair", &[("affected", "only n1 has")]);
    }

    #[test]
    #[ignore = "needs micromamba, and builds Tansu"]
    fn tansu_lets_a_consumer_skip_a_record() {
        found::assert_fails("tansu", &[("skipped-record", "a consumer skipped record")]);
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn seaweedfs_loses_objects() {
        found::assert_fails(
            "seaweedfs",
            &[
                ("s3-fsync", "reads fail on store"),
                ("index", "404 Not Found"),
                ("lost-reply", "reads fail on store"),
            ],
        );
    }

    #[test]
    #[ignore = "needs micromamba, and builds Tansu"]
    fn tansu() {
        assert_service("tansu", "in-memory", "UnknownTopicOrPartition");
        sweep(&scenario("services/tansu"), "queue", "1..3", 0);
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn mongodb() {
        assert_service("mongodb", "w1", "✗ history");
        assert_generators_pass(
            "mongodb",
            "mongodb",
            "register cas-register set counter list-append rw-register",
        );
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn garage() {
        assert_service("garage", "without-fsync", "NoSuchBucket");
        let client = format!(
            "s3 port=3900 {{ options user=GK{0:024} password=\"{0:064}\" }}",
            0
        );
        assert_generators_pass("garage", &client, "register set");
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn postgresql_12_3_is_not_serializable() {
        assert_published("postgresql-g2-item", "serializable: G2-item");
    }

    #[test]
    #[ignore = "needs micromamba"]
    fn etcd_3_4_16_loses_acknowledged_writes() {
        assert_published("etcd-14370", "acknowledged element");
    }
}
