//! Files that released versions wrote (`../released`, made by its `make.sh`) keep working.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Output;

use chaosrun::outcome::model::ReportDocument;
use chaosrun::plan::Plan;
use chaosrun::plan::model::CoverageSource;
use serde_json::Value;

use super::{World, assert_exit, stderr, stdout};

const RELEASES: [&str; 2] = ["a544e72", "678e370"];

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        match entry.path().is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name())),
            false => drop(fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

/// A copy of a release's project, with what that release wrote in it.
fn project(release: &str) -> World {
    let fixtures = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let world = World::new();
    copy(&fixtures.join(release), &world.path(""));
    world
}

impl World {
    fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(name)).unwrap()).unwrap()
    }

    fn state_hash(&self, report: &str) -> Value {
        let hash = &self.json(report)["reports"][0]["run"]["state_hash"];
        assert!(hash.is_string(), "{report}");
        hash.clone()
    }

    fn edit(&self, name: &str, from: &str, to: &str) {
        let text = fs::read_to_string(self.path(name)).unwrap();
        assert!(text.contains(from), "{from}");
        fs::write(self.path(name), text.replace(from, to)).unwrap();
    }

    /// Makes the guest print `bun` instead of `bug`.
    fn fix_the_guest(&self) {
        let mut guest = fs::read(self.path("guest.elf")).unwrap();
        let at = guest.windows(3).position(|code| code == b"\xb0g\xee");
        guest[at.unwrap() + 1] = b'n';
        fs::write(self.path("guest.elf"), guest).unwrap();
    }

    fn remove_the_project(&self) {
        for name in ["scenario.kdl", "guest.elf"] {
            fs::remove_file(self.path(name)).unwrap();
        }
    }
}

#[track_caller]
fn assert_replayed(output: &Output) {
    assert_exit(output, 0, &[]);
    let text = stdout(output);
    assert!(
        text.contains("fails as recorded: never: prints bug"),
        "{text}"
    );
}

/// The paths of everything in `old` that `new` lacks or has as another type.
fn lost(old: &Value, new: &Value, path: &str) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let field = |(key, value): (&String, &Value)| match new.get(key) {
                Some(now) => lost(value, now, &format!("{path}.{key}")),
                None => vec![format!("{path}.{key}")],
            };
            old.iter().flat_map(field).collect()
        }
        (Value::Array(old), Value::Array(new)) => match (old.first(), new.first()) {
            (Some(old), Some(new)) => lost(old, new, &format!("{path}[0]")),
            _ => Vec::new(),
        },
        _ if std::mem::discriminant(old) == std::mem::discriminant(new) => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

#[test]
fn reports_are_read_and_new_ones_have_all_their_fields() {
    for release in RELEASES {
        let world = project(release);
        let old = world.json("report.json");
        let document: ReportDocument = serde_json::from_value(old.clone()).expect(release);
        let again = serde_json::to_value(document).unwrap();
        assert_eq!(lost(&old, &again, release), [""; 0]);

        world.edit("scenario.kdl", "ready ", "model 1; ready ");
        assert_exit(&world.run(&["scenario.kdl", "--out", "out"]), 1, &[]);
        assert_eq!(lost(&old, &world.json("out/report.json"), release), [""; 0]);
    }
}

#[test]
fn plans_are_read_as_machine_model_1() {
    for release in RELEASES {
        let stored = project(release).json("plan.json");
        let plan: Plan = serde_json::from_value(stored.clone()).expect(release);
        assert_eq!(plan.model, 1);
        assert_eq!(plan.faults.schedule.len(), 4);
        assert_eq!(
            plan.explore.as_ref().unwrap().coverage,
            CoverageSource::Sancov
        );
        if release == "678e370" {
            assert_eq!(
                serde_json::to_value(plan).unwrap(),
                stored,
                "it keeps its hash"
            );
        }
    }
}

#[test]
fn coverage_is_still_a_list() {
    let world = project("a544e72");
    world.edit(
        "plan.kdl",
        r#"coverage "sancov""#,
        r#"coverage "cpu" "sancov""#,
    );
    let output = world.run(&["plan", "plan.kdl", "--json"]);
    let plan: Plan = serde_json::from_slice(&output.stdout).expect("it is valid");
    assert_eq!(plan.explore.unwrap().coverage, CoverageSource::Cpu);
}

#[test]
fn determinism_logs_are_read_and_model_1_writes_the_same() {
    for release in RELEASES {
        let output = project(release).run(&["dlog", "dump", "boot.dlog"]);
        assert_exit(&output, 0, &[]);
        assert!(stdout(&output).contains("3f8"), "{}", stdout(&output));
    }
    let world = project("678e370");
    let boot = ["boot", "./guest.elf", "--memory", "32MiB", "--for", "1ms"];
    let output = world.run(&[&boot[..], &["--model", "1", "--dlog", "new.dlog"]].concat());
    assert_exit(&output, 0, &[]);
    let read = |name| fs::read(world.path(name)).unwrap();
    assert!(read("new.dlog") == read("boot.dlog"));
}

#[test]
fn a_scenario_that_pins_model_1_has_the_state_hash_of_the_release() {
    let world = project("678e370");
    let hash = || {
        world.run(&["scenario.kdl", "--out", "out"]);
        world.state_hash("out/report.json")
    };
    assert_ne!(hash(), world.state_hash("report.json"), "the newest model");
    world.edit("scenario.kdl", "ready ", "model 1; ready ");
    assert_eq!(hash(), world.state_hash("report.json"));
    world.edit("scenario.kdl", "model 1", "model 999");
    assert_exit(&world.run(&["scenario.kdl"]), 3, &["out_of_range"]);
}

#[test]
fn recordings_replay() {
    let world = project("678e370");
    for name in ["plain.crr", "packed.crr", "search/findings/001"] {
        assert_replayed(&world.run(&["reproduce", name]));
    }
    // Packing migrates it to the current format.
    assert_exit(&world.run(&["pack", "plain.crr", "-o", "new.crr"]), 0, &[]);
    world.remove_the_project();
    for name in ["packed.crr", "new.crr"] {
        assert_replayed(&world.run(&["reproduce", name]));
    }
}

#[test]
fn a_packed_recording_is_minimized_without_its_project() {
    let world = project("678e370");
    world.remove_the_project();
    let output = world.run(&["minimize", "packed.crr", "--keep", "kept.kdl"]);
    assert_exit(&output, 1, &["recorded text is used", "needs"]);
    assert_replayed(&world.run(&["reproduce", "packed/minimal/findings/001"]));
    let kept = fs::read_to_string(world.path("kept.kdl")).unwrap();
    assert!(kept.contains("\n    model 1\n"), "{kept}");
    assert!(kept.contains("include \"scenario.kdl\""), "{kept}");
}

#[test]
fn a_plain_recording_names_the_file_that_changed_and_offers_current() {
    let world = project("678e370");
    assert_exit(&world.run(&["reproduce", "--current", "plain.crr"]), 1, &[]);
    let current = world.state_hash("plain/current/report.json");
    assert_eq!(
        current,
        world.state_hash("report.json"),
        "nothing has changed yet"
    );
    world.fix_the_guest();
    for args in [
        &["reproduce", "plain.crr"][..],
        &["run", "--from", "run.snap"],
    ] {
        let said = ["`guest.elf` has changed", "reproduce --current"];
        assert_exit(&world.run(args), 69, &said);
        let output = world.run(&["reproduce", "--current", args[args.len() - 1]]);
        assert_exit(&output, 0, &["against today's scenario.kdl"]);
    }
}

#[test]
fn a_snapshot_continues_to_the_end_that_the_release_reached() {
    let world = project("678e370");
    let output = world.run(&["run", "--from", "run.snap", "--out", "out"]);
    assert_exit(&output, 1, &["restoring the snapshot by replaying"]);
    assert_eq!(
        world.state_hash("out/report.json"),
        world.state_hash("report.json")
    );
}

#[test]
fn a_saved_machine_continues() {
    let world = project("678e370");
    let output = world.run(&["boot", "machine.snap", "--for", "1ms"]);
    assert_exit(&output, 0, &[]);
    assert!(output.stdout == fs::read(world.path("boot.console")).unwrap());
}

#[test]
fn a_search_continues_with_its_findings_after_it_was_moved() {
    let world = project("678e370");
    let state = |folder: &str| {
        let mut file = world.json(&format!("{folder}/checkpoint.json"));
        file["state"]["search"].take()
    };
    let before = state("search");
    fs::create_dir(world.path("archive")).unwrap();
    fs::rename(world.path("search"), world.path("archive/moved")).unwrap();
    assert_exit(
        &world.run(&["resume", "archive/moved", "--rounds", "3"]),
        1,
        &[],
    );
    // From then on the folder has all that it needs.
    world.remove_the_project();
    assert_exit(
        &world.run(&["resume", "archive/moved", "--rounds", "4"]),
        1,
        &[],
    );
    let after = state("archive/moved");
    let rounds = |search: &Value| search["rounds"].as_array().unwrap().clone();
    assert_eq!((rounds(&before).len(), rounds(&after).len()), (2, 4));
    assert_eq!(rounds(&after)[..2], rounds(&before));
    let first = |search: &Value| search["found"]["never: prints bug"]["first"].clone();
    assert!(first(&before).is_object());
    assert_eq!(first(&after), first(&before));
    assert_replayed(&world.run(&["reproduce", "archive/moved/findings/001"]));
}

#[test]
fn a_search_continues_although_newer_models_lower_its_scenario_differently() {
    let world = project("678e370");
    // From model 2 on, this file is executable in the guest, which changes the plan.
    let executable = fs::Permissions::from_mode(0o755);
    fs::set_permissions(world.path("guest.elf"), executable).unwrap();
    world.edit(
        "scenario.kdl",
        "speed 10",
        "speed 10; file \"/x\" from=\"guest.elf\"",
    );
    world.edit("scenario.kdl", "ready ", "model 1; ready ");
    let search = [
        "explore",
        "scenario.kdl",
        "--out=old",
        "--rounds=1",
        "--branches=2",
    ];
    assert_exit(&world.run(&search), 1, &[]);
    // The release knew neither the key nor the file.
    world.edit("scenario.kdl", "model 1; ", "");
    fs::remove_file(world.path("old/start.snap")).unwrap();
    assert_exit(&world.run(&["resume", "old", "--rounds=2"]), 1, &[]);
}

#[test]
fn the_output_folder_of_a_release_can_be_used_again() {
    let world = project("678e370");
    let finding = |folder: &str| fs::read(world.path(folder).join("001/recording.crr")).unwrap();
    let before = finding("search/findings");
    let search = [
        "explore",
        "scenario.kdl",
        "--out=search",
        "--rounds=1",
        "--branches=2",
    ];
    assert_exit(&world.run(&search), 1, &["earlier-1"]);
    assert!(finding("search/earlier-1") == before);
    assert_exit(
        &world.run(&["resume", "search/earlier-1", "--rounds=3"]),
        1,
        &[],
    );
}

#[test]
fn a_search_whose_program_changed_keeps_its_findings() {
    let world = project("678e370");
    world.fix_the_guest();
    let finding = || fs::read(world.path("search/findings/001/recording.crr")).unwrap();
    let before = finding();
    let output = world.run(&["resume", "search", "--rounds", "3"]);
    assert_exit(&output, 69, &["other_scenario", "reproduce --current"]);
    assert!(finding() == before);
}

#[test]
fn new_files_outlive_their_project() {
    let world = project("678e370");
    let search = ["--rounds", "1", "--branches", "2", "--stop-after", "0"];
    world.run(&[&["explore", "scenario.kdl", "--out", "new"][..], &search].concat());
    assert_exit(&world.run(&["scenario.kdl", "--out", "out"]), 1, &[]);
    let take = [
        "snapshot",
        "take",
        "scenario.kdl",
        "--at",
        "100ms",
        "-o",
        "new.snap",
    ];
    assert_exit(&world.run(&take), 0, &[]);
    world.fix_the_guest();
    assert_replayed(&world.run(&["reproduce", "out"]));
    assert_exit(&world.run(&["reproduce", "--current", "out"]), 0, &[]);

    world.remove_the_project();
    assert_replayed(&world.run(&["reproduce", "out"]));
    assert_exit(
        &world.run(&["reproduce", "--current", "out"]),
        69,
        &["--current=FILE"],
    );
    assert_exit(&world.run(&["minimize", "out"]), 1, &["needs"]);
    let changed = [
        "whatif",
        "out",
        "--without-fault",
        "1",
        "--record",
        "other.crr",
    ];
    assert_exit(&world.run(&changed), 0, &[]);
    assert_exit(&world.run(&["reproduce", "other.crr"]), 0, &[]);
    assert_exit(
        &world.run(&["run", "--from", "new.snap", "--out", "on"]),
        1,
        &[],
    );
    assert_eq!(
        world.state_hash("on/report.json"),
        world.state_hash("out/report.json")
    );
    let output = world.run(&["resume", "new", "--rounds", "3"]);
    assert_exit(&output, 1, &["programs that the search began with"]);
    assert_replayed(&world.run(&["reproduce", "new/findings/001"]));
    let info = stdout(&world.run(&["info", "out"]));
    assert!(
        info.contains("model         2") && info.contains("KiB, complete"),
        "{info}"
    );
}

#[test]
fn current_refuses_a_cluster_that_lacks_what_the_faults_name() {
    let world = project("678e370");
    world.edit("scenario.kdl", r#""b""#, r#""c""#);
    let output = world.run(&["reproduce", "--current=scenario.kdl", "packed.crr"]);
    assert_exit(&output, 3, &["the node `b`"]);
}

#[test]
fn many_recordings_share_large_contents() {
    let world = project("678e370");
    let mut noise = vec![0; 24 << 20];
    let write_disk = |seed: &[u8], noise: &mut [u8]| {
        blake3::Hasher::new()
            .update(seed)
            .finalize_xof()
            .fill(noise);
        fs::write(world.path("disk.img"), noise).unwrap();
    };
    world.edit("scenario.kdl", r#"size="1MiB""#, r#"image="disk.img""#);
    let sweep = [
        "scenario.kdl",
        "--seeds",
        "1..3",
        "--record",
        "--out",
        "out",
    ];
    let objects = || {
        fs::read_dir(world.path("out/recorded-objects"))
            .unwrap()
            .count()
    };
    // Each run overwrites the recordings of the one before, whose object the next run removes.
    for (seed, count) in [(b"1", 1), (b"2", 2), (b"3", 2)] {
        write_disk(seed, &mut noise);
        assert_exit(&world.run(&sweep), 1, &[]);
        assert_eq!(objects(), count);
    }
    fs::remove_file(world.path("disk.img")).unwrap();
    fs::rename(world.path("out"), world.path("moved")).unwrap();
    let size = fs::copy(
        world.path("moved/seed-1/recording.crr"),
        world.path("alone.crr"),
    );
    assert!(size.unwrap() < 1 << 20);
    assert_replayed(&world.run(&["reproduce", "moved/seed-1"]));
    assert_exit(&world.run(&["minimize", "moved/seed-1"]), 1, &["needs"]);
    let alone = world.run(&["reproduce", "alone.crr"]);
    assert_exit(&alone, 69, &["disk.img", "recorded-objects"]);
    assert!(stderr(&alone).contains("chaosrun pack"));
}
