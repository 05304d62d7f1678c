//! Output, errors and exit codes of `list`, `schema`, `man` and `completions`.

use std::path::Path;
use std::process::Output;

use chaosrun_test_support::ScratchDir;

use super::stdout;
use crate::program;

const RAFT: &str = r#"scenario "raft" schema=1 {
    tag "slow" "network"
    kernel "debian"
    guest "server" binary="server"
    network "lan"
    node "n1" "n2" {
        guest "server"
        network "lan"
    }
    faults {
        at "2s" { kill any=1 restart-after="500ms" }
        quiet "10s"
    }
    properties {
        never "no panic" console="panicked at"
    }
    run duration="30s"
}
"#;

const BOOT: &str = r#"
name = "boot"
schema = 1
kernel = "debian"

[guest.shell]
binary = "server"

[node.n1]
guest = "shell"
"#;

/// Creates a directory with two scenarios, one in KDL and one in TOML.
fn project() -> ScratchDir {
    let dir = ScratchDir::new();
    let deep = dir.path().join("scenarios/deep");
    std::fs::create_dir_all(&deep).expect("create a directory");
    write(&dir.path().join("scenarios/raft.kdl"), RAFT);
    write(&deep.join("boot.toml"), BOOT);
    for name in ["scenarios/server", "scenarios/deep/server"] {
        write(&dir.path().join(name), "\u{7f}ELF");
    }
    dir
}

fn write(path: &Path, text: &str) {
    std::fs::write(path, text).expect("write the file");
}

fn chaosrun(dir: &Path, arguments: &[&str]) -> Output {
    program::command()
        .args(arguments)
        .current_dir(dir)
        .output()
        .expect("start chaosrun")
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn list_searches_the_scenarios_directory() {
    let dir = project();
    let output = chaosrun(dir.path(), &["list"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    insta::assert_snapshot!(stdout(&output));
}

#[test]
fn list_writes_one_line_each_for_scripts() {
    let dir = project();
    let output = chaosrun(dir.path(), &["list", "--message-format", "oneline"]);
    let expected = "boot\tscenarios/deep/boot.toml\nraft\tscenarios/raft.kdl\n";
    assert_eq!(stdout(&output), expected);
}

#[test]
fn list_writes_json_of_what_the_filterset_selects() {
    let dir = project();
    let filter = "tag(slow) and fault(kill) and node(n2) and property(panic)";
    let output = chaosrun(
        dir.path(),
        &["list", "-E", filter, "--message-format", "json"],
    );
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).expect("valid JSON");
    assert_eq!(json["total"], 2);
    assert_eq!(json["scenarios"].as_array().map(Vec::len), Some(1));
    assert_eq!(json["scenarios"][0]["name"], "raft");
}

#[test]
fn nothing_selected_has_an_exit_code_of_its_own() {
    let dir = project();
    let output = chaosrun(dir.path(), &["list", "-E", "tag(absent)"]);
    assert_eq!(output.status.code(), Some(4));
    assert_eq!(stdout(&output), "0 of 2 scenarios selected\n");
}

#[test]
fn shares_of_a_partition_cover_all_scenarios_once() {
    let dir = project();
    let mut names: Vec<String> = Vec::new();
    for share in ["hash:1/3", "hash:2/3", "hash:3/3"] {
        let arguments = ["list", "--partition", share, "--message-format", "oneline"];
        names.extend(
            stdout(&chaosrun(dir.path(), &arguments))
                .lines()
                .map(str::to_owned),
        );
    }
    names.sort();
    assert_eq!(
        names,
        ["boot\tscenarios/deep/boot.toml", "raft\tscenarios/raft.kdl"]
    );
}

#[test]
fn a_wrong_filterset_is_a_usage_error_with_its_location() {
    let dir = project();
    let output = chaosrun(dir.path(), &["list", "-E", "tagg(slow)"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(output.stdout.is_empty());
    insta::assert_snapshot!(stderr(&output));
}

#[test]
fn a_wrong_partition_is_a_usage_error() {
    let dir = project();
    let output = chaosrun(dir.path(), &["list", "--partition", "hash:4/3"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(
        stderr(&output).contains("share 4 of 3 does not exist"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn an_invalid_scenario_is_reported_and_the_others_are_listed() {
    let dir = project();
    write(
        &dir.path().join("scenarios/bad.kdl"),
        "scenario \"bad\" schema=1 { nodee \"n1\" }",
    );
    let output = chaosrun(dir.path(), &["list"]);
    assert_eq!(output.status.code(), Some(3));
    assert!(stdout(&output).contains("raft"), "{}", stdout(&output));
    assert!(
        stderr(&output).contains("did you mean `node`?"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn a_missing_directory_is_a_usage_error() {
    let dir = ScratchDir::new();
    let output = chaosrun(dir.path(), &["list"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(
        stderr(&output).contains("cannot read `scenarios`"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn schema_lists_prints_and_writes_the_same_texts() {
    let dir = ScratchDir::new();
    let listed = stdout(&chaosrun(dir.path(), &["schema"]));
    insta::assert_snapshot!(listed);
    let printed = stdout(&chaosrun(dir.path(), &["schema", "report"]));
    let output = chaosrun(dir.path(), &["schema", "--write", "out"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let written = std::fs::read_to_string(dir.path().join("out/report.schema.json"));
    assert_eq!(written.expect("read the schema"), printed);
}

#[test]
fn an_unknown_schema_gets_a_suggestion() {
    let dir = ScratchDir::new();
    let output = chaosrun(dir.path(), &["schema", "reprot"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(
        stderr(&output).contains("did you mean `report`?"),
        "{}",
        stderr(&output)
    );
}

#[test]
fn there_is_a_manual_page_for_each_command() {
    let dir = ScratchDir::new();
    let output = chaosrun(dir.path(), &["man", "pages/man1"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let read = |name: &str| std::fs::read_to_string(dir.path().join("pages/man1").join(name));
    let run = read("chaosrun-run.1").expect("the path exists");
    assert!(
        run.starts_with(".ie") && run.contains("Run scenarios"),
        "{run}"
    );
    assert!(
        read("chaosrun.1")
            .expect("the path exists")
            .contains("Exit codes")
    );
    std::fs::write(dir.path().join("file"), "").expect("write the file");
    let refused = chaosrun(dir.path(), &["man", "file"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("cannot write man pages"));
}

#[test]
fn completions_know_the_subcommands() {
    let dir = ScratchDir::new();
    for shell in ["bash", "zsh", "fish"] {
        let output = chaosrun(dir.path(), &["completions", shell]);
        assert_eq!(output.status.code(), Some(0));
        assert!(stdout(&output).contains("completions"), "{shell}");
    }
    assert_eq!(
        chaosrun(dir.path(), &["completions", "dos"]).status.code(),
        Some(2)
    );
}
