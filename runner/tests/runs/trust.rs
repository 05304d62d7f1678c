//! Recordings, snapshots and searches may be somebody else's: they run nothing on the host, and write
//! nothing outside the output folder.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use chaosrun::explore::checkpoint::SearchCheckpoint;
use chaosrun::recording::{self, Recording};

use crate::exploring::forgetful;
use crate::output_dir::{chaosrun, failing};
use crate::program::{HOST_CANNOT, PASSED, PROPERTY_FAILED, Place};

const USAGE: Option<i32> = Some(2);

fn edit(place: &Place, from: &str, change: impl FnOnce(&mut Recording)) {
    let mut recording = recording::read(&place.path(from)).unwrap();
    change(&mut recording);
    recording::write(&place.path("forged.crr"), &recording).unwrap();
}

#[test]
fn a_recording_without_programs_starts_neither_cargo_nor_rustc_in_its_crate() {
    let place = Place::new(
        r#"scenario "test" schema=1 {
            kernel "tiny"
            guest "g" crate="app"
            node "n1" { guest "g"; memory "64MiB"; }
            ready after="100ms"
            run duration="100ms"
        }"#,
    );
    let marker = place.path("marker");
    fs::create_dir_all(place.path("app/src")).unwrap();
    let manifest = "[package]\nname = \"app\"\nedition = \"2024\"\n[workspace]\n";
    let build = format!("fn main() {{ std::fs::write({marker:?}, \"\").unwrap(); }}");
    for (name, text) in [
        ("Cargo.toml", manifest),
        ("src/main.rs", "fn main() {}"),
        ("build.rs", &build),
    ] {
        fs::write(place.path("app").join(name), text).unwrap();
    }
    place.run(&["--record"]).exits(PASSED);
    fs::remove_file(&marker).unwrap();
    // As release 678e370 wrote it, beside a copy of the crate that the cache has never seen.
    fs::rename(place.path("app"), place.path("theirs")).unwrap();
    edit(&place, "out/recording.crr", |recording| {
        let mut value = serde_json::to_value(&*recording).unwrap();
        value.as_object_mut().unwrap().remove("bundle");
        *recording = serde_json::from_value(value).unwrap();
        recording
            .files
            .values_mut()
            .for_each(|path| *path = place.path("theirs"));
    });

    // Stand-ins that leave the marker if they are started in the crate.
    fs::create_dir(place.path("bin")).unwrap();
    let path = std::env::var("PATH").unwrap();
    for tool in ["cargo", "rustc"] {
        let script = format!(
            "#!/bin/sh\n[ ! -e Cargo.toml ] || : >{marker:?}\nPATH='{path}' exec {tool} \"$@\"\n"
        );
        let file = place.path("bin").join(tool);
        fs::write(&file, script).unwrap();
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let run = |subcommand: &str, allow: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
        command
            .args([subcommand, "forged.crr"])
            .current_dir(place.path("."));
        command.env("PATH", format!("{}:{path}", place.path("bin").display()));
        place.ran(command.env("CHAOSRUN_ALLOW_BUILD", allow))
    };
    for subcommand in ["reproduce", "triage", "debug", "replay"] {
        run(subcommand, "")
            .exits(HOST_CANNOT)
            .says("CHAOSRUN_ALLOW_BUILD");
    }
    fs::rename(place.path("theirs/Cargo.lock"), place.path("lock")).unwrap();
    run("reproduce", "").exits(HOST_CANNOT);
    assert!(!marker.exists());

    fs::rename(place.path("lock"), place.path("theirs/Cargo.lock")).unwrap();
    run("reproduce", "1").exits(PASSED);
    assert!(marker.exists());
}

#[test]
fn a_search_without_its_start_runs_no_build_command() {
    let place = forgetful("400ms", r#"run duration="1s"; explore rounds=1 branches=2"#);
    place.run(&[]);
    fs::remove_file(place.path("out/start.snap")).unwrap();
    let scenario = format!(
        r#"scenario "test" schema=1 {{
            kernel "tiny"
            guest "g" binary="/bin/sh" {{ file "/x" build="touch {} $OUT"; }}
            node "n1" {{ guest "g"; }}
            run duration="1s"
        }}"#,
        place.path("marker").display()
    );
    fs::write(place.path("test.kdl"), scenario).unwrap();
    let mut saved = SearchCheckpoint::read(&place.path("out")).unwrap();
    saved.plan = chaosrun(&place, &["plan", "--hash", "test.kdl"])
        .stdout
        .trim()
        .to_owned();
    saved.write(&place.path("out")).unwrap();
    chaosrun(&place, &["resume", "out"])
        .exits(HOST_CANNOT)
        .says("not_run");
    assert!(!place.path("marker").exists());
}

#[test]
fn a_forged_recording_neither_names_a_path_nor_includes_a_file_of_the_host() {
    let place = Place::new(&failing());
    place.run(&[]).exits(PROPERTY_FAILED);
    edit(&place, "out/recording.crr", |recording| {
        recording.plan.networks[0].name = "../../escape".to_owned();
    });
    chaosrun(&place, &["minimize", "forged.crr"])
        .exits(USAGE)
        .says("../../escape");

    let private = place.path("private.kdl");
    fs::rename(place.path("test.kdl"), &private).unwrap();
    edit(&place, "out/recording.crr", |recording| {
        let text = format!("scenario \"test\" schema=1 {{ include {private:?}; }}");
        recording.texts.insert(recording.file.clone(), text);
    });
    chaosrun(&place, &["minimize", "forged.crr"])
        .exits(HOST_CANNOT)
        .says("other_include");
}
