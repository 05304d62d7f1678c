//! Tests that the `disabled` feature leaves no trace of the SDK in an executable.

use std::path::Path;
use std::process::Command;

/// The assertion messages that appear as strings in the executable. The compiler inlines the
/// example's other short strings as immediates.
const SITES: [&str; 5] = [
    "marker-always",
    "marker-compare",
    "marker-some",
    "marker-all",
    "marker-reachable",
];

/// Builds and runs the example, and returns the executable's bytes and its output.
fn example(features: &[&str]) -> (Vec<u8>, String) {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cargo");
    let built = Command::new(env!("CARGO"))
        .args([
            "build",
            "--profile=chaosrun",
            "--package",
            "chaosrun-sdk",
            "--example",
            "disabled",
        ])
        .args(features)
        .arg("--target-dir")
        .arg(&target)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "{errors}");
    let program = target.join("chaosrun/examples/disabled");
    let run = Command::new(&program).output().unwrap();
    assert!(run.status.success());
    (
        std::fs::read(program).unwrap(),
        String::from_utf8(run.stdout).unwrap(),
    )
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes
        .windows(text.len())
        .any(|window| window == text.as_bytes())
}

#[test]
#[ignore = "merge: takes seconds"]
fn disabled_sdk_leaves_nothing_behind_and_evaluates_nothing() {
    let (with, output_with) = example(&[]);
    let (without, output_without) = example(&["--features", "disabled"]);
    for site in SITES {
        assert!(contains(&with, site), "{site}");
    }
    // Not even the common prefix of the example's strings remains.
    assert!(!contains(&without, "marker-"));
    // The section in which the linker collects the sites.
    assert!(contains(&with, "linkme_SITES"));
    assert!(!contains(&without, "antithesis_assert"));
    assert_eq!(
        output_with,
        "condition\nleft side\none of them\nall of them\n"
    );
    assert_eq!(output_without, "");
}
