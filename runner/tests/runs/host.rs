//! Failures on the host: sources that do not compile, missing files, unwritable directories, a full
//! disk, and closed output streams.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::program;
use crate::runs::harness::{
    HOST_ERROR, INVALID_SCENARIO, PASSED, PROPERTY_FAILED, Project, cluster,
};

const SHORT: &str = r#"run duration="200ms""#;

/// Returns the directory of a generated test crate. The path is fixed, so that test runs do not
/// keep adding cache entries.
pub fn crate_dir(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(name)
}

fn package(name: &str, main: &str, build: &str) -> PathBuf {
    let dir = crate_dir(name);
    fs::create_dir_all(dir.join("src")).expect("create a directory");
    let manifest = format!(
        "[package]\nname = \"{name}\"\nversion = \"0.1.0\"\nedition = \"2024\"\n\n[workspace]\n"
    );
    let lock = format!("version = 4\n\n[[package]]\nname = \"{name}\"\nversion = \"0.1.0\"\n");
    let write = |file: &str, text: &str| fs::write(dir.join(file), text).expect("write the file");
    write("Cargo.toml", &manifest);
    write("Cargo.lock", &lock);
    write("src/main.rs", main);
    write("build.rs", build);
    dir
}

/// Writes a crate and returns a one-node scenario that runs it.
pub fn crate_scenario(name: &str, main: &str, build: &str) -> String {
    let dir = package(name, main, build);
    format!(
        r#"scenario "test" schema=1 {{
    kernel "tiny"
    guest "g" crate="{}"
    node "n1" {{ guest "g"; }}
    run duration="1s"
}}"#,
        dir.display()
    )
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_crate_that_does_not_compile_shows_what_cargo_says() {
    let main = "fn main() { let x: u32 = \"no number\"; }";
    let project = Project::new(&crate_scenario(
        "chaosrun-test-broken",
        main,
        "fn main() {}",
    ));
    let result = project.run(&[]);
    result.exits(HOST_ERROR);
    result.prints("mismatched types").prints("src/main.rs:1");
}

#[test]
fn a_missing_kernel_is_a_scenario_error() {
    let text = cluster("calm", "", SHORT).replace("\"tiny\"", "\"no/such/kernel\"");
    let project = Project::new(&text);
    let result = project.run(&[]);
    result.exits(INVALID_SCENARIO).prints("no/such/kernel");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_file_at_the_output_path_is_reported_before_anything_runs() {
    let project = Project::new(&cluster("calm", "", SHORT));
    fs::write(project.path("taken"), "mine").expect("write the file");
    for out in ["taken", "taken/below"] {
        let result = project.run(&["--out", out]);
        result
            .exits(HOST_ERROR)
            .prints("chaosrun::run::unwritable")
            .prints("taken");
        assert!(!result.stderr.contains(" started"), "{}", result.stderr);
    }
    assert_eq!(
        fs::read(project.path("taken")).expect("the path exists"),
        b"mine"
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_killed_run_leaves_no_stale_report() {
    let project = Project::new(&cluster("exit 0", "", SHORT));
    project.run(&[]).exits(PASSED);
    assert!(project.path("out/report.json").exists());
    // The next run is killed before it finishes.
    let endless = cluster("spin", "", r#"run duration="1000s""#);
    fs::write(project.path("test.kdl"), endless).expect("write the file");
    let mut child = project
        .command(&[])
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("start the command");
    crate::runs::signals::wait_for(&mut child, " started");
    child.kill().expect("kill the child");
    child.wait().expect("wait for the child");
    assert!(!project.path("out/report.json").exists());
    assert!(!project.path("out/junit.xml").exists());
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_full_disk_loses_only_the_files_that_do_not_fit() {
    let text = cluster("console", "", r#"run duration="300ms""#);
    let project = Project::new(&text);
    // Limit files to 100 blocks of 512 bytes, which the console log exceeds.
    let result = project.execute(&mut project.limited("ulimit -f 100", &[]));
    result.exits(HOST_ERROR).prints("consoles/bad.log");
    let error = result.error("chaosrun::run::unwritable");
    assert!(error.contains("consoles/bad.log"), "{error}");
    assert_eq!(result.report()["verdict"], "inconclusive");
    result.has_verdict("the calm node goes on", "pass");
    result.file("consoles/calm.log");
    result.file("junit.xml");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_failure_keeps_its_exit_code_when_its_report_cannot_be_written() {
    let more = r#"ready within="500ms"; run duration="1s""#;
    let project = Project::new(&cluster("silent", "", more));
    let result = project.run(&["--junit", "/dev/full"]);
    result
        .exits(PROPERTY_FAILED)
        .prints("/dev/full")
        .prints("no-hang");
    let project = Project::new(&cluster("exit 0", "", SHORT));
    let result = project.run(&["--junit", "/dev/full"]);
    result
        .exits(HOST_ERROR)
        .prints("/dev/full")
        .prints("properties passed");
    result.file("junit.xml");
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn reports_are_written_when_stdout_and_stderr_are_broken() {
    let project = Project::new(&cluster("exit 0", "", SHORT));
    let inner = project.command(&[]);
    let mut shell = program::command_of("sh");
    shell.current_dir(project.path(".")).args([
        "-c",
        "\"$0\" \"$@\" 2>&1 >/dev/full | true; \"$0\" \"$@\" 2>/dev/full | true",
    ]);
    shell.arg(inner.get_program()).args(inner.get_args());
    let result = project.execute(&mut shell);
    assert_eq!(result.report()["verdict"], "pass");
    // Neither a closed stdout nor a full disk under stderr changes the exit code.
    let mut shell = program::command_of("sh");
    shell
        .current_dir(project.path("."))
        .args(["-c", "\"$0\" \"$@\" 2>/dev/full >&-"]);
    shell.arg(inner.get_program()).args(inner.get_args());
    project.execute(&mut shell).exits(PASSED);
}
