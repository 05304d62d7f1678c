//! Untrusted recordings, snapshots and search directories: they must not run commands on the host
//! or write outside the output directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use chaosrun::explore::checkpoint::SearchCheckpoint;
use chaosrun::recording::{self, Recording};

use crate::runs::exploring::lossy_store;
use crate::runs::harness::{HOST_ERROR, PASSED, PROPERTY_FAILED, Project};
use crate::runs::output_dir::failing;

const USAGE: Option<i32> = Some(2);

fn edit(project: &Project, from: &str, change: impl FnOnce(&mut Recording)) {
    let mut recording = recording::read(&project.path(from)).unwrap();
    change(&mut recording);
    recording::write(&project.path("forged.crr"), &recording).unwrap();
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_recording_without_programs_starts_neither_cargo_nor_rustc_in_its_crate() {
    let project = Project::new(
        r#"scenario "test" schema=1 {
            kernel "tiny"
            guest "g" crate="app"
            node "n1" { guest "g"; memory "64MiB"; }
            ready after="100ms"
            run duration="100ms"
        }"#,
    );
    let marker = project.path("marker");
    fs::create_dir_all(project.path("app/src")).unwrap();
    let manifest = "[package]\nname = \"app\"\nedition = \"2024\"\n[workspace]\n";
    let build = format!("fn main() {{ std::fs::write({marker:?}, \"\").unwrap(); }}");
    for (name, text) in [
        ("Cargo.toml", manifest),
        ("src/main.rs", "fn main() {}"),
        ("build.rs", &build),
    ] {
        fs::write(project.path("app").join(name), text).unwrap();
    }
    project.run(&["--record"]).exits(PASSED);
    fs::remove_file(&marker).unwrap();
    // Strip the bundle, as in a recording of release 678e370, and point to a copy of the crate that
    // is not cached.
    fs::rename(project.path("app"), project.path("theirs")).unwrap();
    edit(&project, "out/recording.crr", |recording| {
        let mut value = serde_json::to_value(&*recording).unwrap();
        value.as_object_mut().unwrap().remove("bundle");
        *recording = serde_json::from_value(value).unwrap();
        recording
            .files
            .values_mut()
            .for_each(|path| *path = project.path("theirs"));
    });

    // Wrappers that create the marker if they are started in the crate.
    fs::create_dir(project.path("bin")).unwrap();
    let path = std::env::var("PATH").unwrap();
    for tool in ["cargo", "rustc"] {
        let script = format!(
            "#!/bin/sh\n[ ! -e Cargo.toml ] || : >{marker:?}\nPATH='{path}' exec {tool} \"$@\"\n"
        );
        let file = project.path("bin").join(tool);
        fs::write(&file, script).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let run = |subcommand: &str, allow: &str| {
        let mut command = project.chaosrun(&[subcommand, "forged.crr"]);
        command.env("PATH", format!("{}:{path}", project.path("bin").display()));
        project.execute(command.env("CHAOSRUN_ALLOW_BUILD", allow))
    };
    for subcommand in ["reproduce", "triage", "debug", "events"] {
        run(subcommand, "")
            .exits(HOST_ERROR)
            .prints("CHAOSRUN_ALLOW_BUILD");
    }
    fs::rename(project.path("theirs/Cargo.lock"), project.path("lock")).unwrap();
    run("reproduce", "").exits(HOST_ERROR);
    assert!(!marker.exists());

    fs::rename(project.path("lock"), project.path("theirs/Cargo.lock")).unwrap();
    run("reproduce", "1").exits(PASSED);
    assert!(marker.exists());
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_without_its_start_snapshot_runs_no_build_command() {
    let project = lossy_store("400ms", r#"run duration="1s"; explore rounds=1 branches=2"#);
    project.run(&[]);
    fs::remove_file(project.path("out/start.snap")).unwrap();
    let scenario = format!(
        r#"scenario "test" schema=1 {{
            kernel "tiny"
            guest "g" binary="/bin/sh" {{ file "/x" build="touch {} $OUT"; }}
            node "n1" {{ guest "g"; }}
            run duration="1s"
        }}"#,
        project.path("marker").display()
    );
    fs::write(project.path("test.kdl"), scenario).unwrap();
    let mut saved = SearchCheckpoint::read(&project.path("out")).unwrap();
    saved.plan = project
        .invoke(&["plan", "--hash", "test.kdl"])
        .stdout
        .trim()
        .to_owned();
    saved.write(&project.path("out")).unwrap();
    project
        .invoke(&["resume", "out"])
        .exits(HOST_ERROR)
        .prints("not_run");
    assert!(!project.path("marker").exists());
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_forged_recording_neither_names_a_path_nor_includes_a_file_of_the_host() {
    let project = Project::new(&failing());
    project.run(&[]).exits(PROPERTY_FAILED);
    edit(&project, "out/recording.crr", |recording| {
        recording.plan.networks[0].name = "../../escape".to_owned();
    });
    project
        .invoke(&["minimize", "forged.crr"])
        .exits(USAGE)
        .prints("../../escape");

    let private = project.path("private.kdl");
    fs::rename(project.path("test.kdl"), &private).unwrap();
    edit(&project, "out/recording.crr", |recording| {
        let text = format!("scenario \"test\" schema=1 {{ include {private:?}; }}");
        recording.texts.insert(recording.file.clone(), text);
    });
    project
        .invoke(&["minimize", "forged.crr"])
        .exits(HOST_ERROR)
        .prints("other_include");
}
