//! Antithesis's released SDKs for Python and Rust, unchanged, in a guest.

use std::fs;
use std::path::Path;
use std::process::Command;

use chaosrun_test_support::ScratchDir;
use serde_json::Value;

use crate::outside::python;
use crate::program;

const PYTHON: &str = r#"
import sys, time
from antithesis import assertions, lifecycle, random
is_good = sys.argv[1] == "good"
lifecycle.setup_complete({})
lifecycle.send_event("drawn", {"choice": random.random_choice(list(range(100_000)))})
assertions.always(is_good, "holds", {})
assertions.always_less_than(3, 10, "guided", {})
if is_good:
    assertions.reachable("is reached", {})
time.sleep(100)
"#;

const RUST: &str = r#"
use antithesis_sdk::{lifecycle, random, serde_json::json};
fn main() {
    antithesis_sdk::antithesis_init();
    let is_good = std::env::args().any(|word| word == "good");
    lifecycle::setup_complete(&json!({}));
    let choices: Vec<u32> = (0..100_000).collect();
    lifecycle::send_event("drawn", &json!({ "choice": random::random_choice(&choices) }));
    antithesis_sdk::assert_always!(is_good, "holds", &json!({}));
    antithesis_sdk::assert_always_less_than!(3, 10, "guided", &json!({}));
    if is_good {
        antithesis_sdk::assert_reachable!("is reached", &json!({}));
    }
    std::thread::park();
}
"#;

const MANIFEST: &str = r#"
package = { name = "app", edition = "2021" }
dependencies = { antithesis_sdk = "=0.4.0" }
bin = [{ name = "app", path = "main.rs" }]
profile.dev = { debug = false, strip = true }
[workspace]
"#;

/// `guest` is the program's command, followed by the other keys of its guest.
fn assert_is_heard(dir: &Path, guest: &str) {
    let drawn = |argument, seed, code, verdict| {
        // Without the fallback file, only the library can deliver the messages.
        let scenario = format!(
            r#"scenario test schema=1 {{
    guest app {{
        command env "-u" ANTITHESIS_SDK_LOCAL_OUTPUT "-u" ANTITHESIS_OUTPUT_DIR {guest}
        args {argument}; user "1000:1000"
    }}
    node n {{ guest app }}
    properties {{ assertions }}
    run duration="1s" stop-on-failure=#false
}}"#
        );
        fs::write(dir.join("test.kdl"), scenario).unwrap();
        let mut chaosrun = program::command();
        chaosrun.args([
            "run",
            "test.kdl",
            "--check-determinism",
            "none",
            "--out",
            "out",
            "--seed",
            seed,
        ]);
        let output = chaosrun.current_dir(dir).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let read = |name| fs::read_to_string(dir.join("out").join(name)).unwrap();
        let report: Value = serde_json::from_str(&read("report.json")).unwrap();
        let properties = report["reports"][0]["properties"].as_array().unwrap();
        for name in ["holds", "is reached"] {
            let is_expected = |one: &Value| one["name"] == name && one["verdict"] == verdict;
            assert!(
                properties.iter().any(is_expected),
                "{name}: {properties:#?}"
            );
        }
        let events = read("events.jsonl");
        assert!(events.contains("highest:guided (x1000)"), "{events}");
        let mut events = events.lines().map(|line| line.parse::<Value>().unwrap());
        let event = events.find(|event| event["name"] == "drawn").unwrap();
        event["details"]["choice"].as_u64().unwrap()
    };
    let first = drawn("good", "1", 0, "pass");
    assert_eq!(first, drawn("bad", "1", 1, "fail"));
    assert_ne!(first, drawn("good", "2", 0, "pass"));
}

#[test]
#[ignore = "merge: needs Python"]
fn the_python_sdk_runs_unchanged() {
    let package = python::package("antithesis==0.4.0");
    let dir = ScratchDir::new();
    fs::write(dir.path().join("main.py"), PYTHON).unwrap();
    let guest = format!(
        r#"python3 "/opt/antithesis/catalog/main.py"
        packages python3; file "/opt/antithesis/catalog/main.py" from="main.py"
        file "/opt/site" from={package:?}; env PYTHONPATH="/opt/site""#
    );
    assert_is_heard(dir.path(), &guest);
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn the_rust_sdk_runs_unchanged() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("antithesis-rust");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("Cargo.toml"), MANIFEST).unwrap();
    fs::write(dir.join("main.rs"), RUST).unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--target-dir", "target"]);
    assert!(cargo.current_dir(&dir).status().unwrap().success());
    let guest = r#""/app"; packages libgcc-s1; file "/app" from="target/debug/app" mode="0755""#;
    assert_is_heard(&dir, guest);
}
