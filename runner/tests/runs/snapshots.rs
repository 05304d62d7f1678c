//! Snapshots: a run that is kept in a file and goes on from there, files that are no snapshots, and what
//! becomes of a file when its writer fails.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use chaosrun_vmm::envelope::EnvelopeFormat;

use crate::independence::scenario;
use crate::program::{HOST_CANNOT, PASSED, Place};
use crate::recordings::{chaosrun, said};

const USAGE: Option<i32> = Some(2);

const NONDETERMINISM: Option<i32> = Some(6);

/// What files of snapshots have in front.
const KIND: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRSNAP\r\n",
    version: 4,
};

/// Runs a subcommand that has to end so.
#[track_caller]
fn ends(folder: &Path, args: &[&str], code: Option<i32>) -> String {
    let output = chaosrun(folder, args);
    assert_eq!(output.status.code(), code, "{}", said(&output));
    said(&output)
}

#[test]
fn a_run_that_goes_on_from_a_snapshot_leaves_the_same_files() {
    let place = Place::new(&scenario());
    let whole = place.run(&[]);
    whole.exits(PASSED);
    let end_ns = whole.report()["run"]["virtual_time_ns"].as_u64().unwrap();
    // A node that was killed boots, while the network loses frames.
    let at = format!("{}ns", end_ns - 380_000_000);
    let folder = place.path("");
    ends(
        &folder,
        &["snapshot", "take", "test.kdl", "--at", &at, "-o", "a.crs"],
        PASSED,
    );
    let info = ends(&folder, &["snapshot", "info", "a.crs"], PASSED);
    assert!(
        info.contains("test seed 1") && info.contains("this one"),
        "{info}"
    );

    fs::rename(place.path("out"), place.path("whole")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    command
        .current_dir(&folder)
        .args(["run", "--from", "a.crs", "--out", "out"]);
    let part = place.ran(&mut command);
    part.exits(PASSED).says("the run went on from a snapshot");
    part.judges("replay-is-identical", "pass");
    for file in [
        "events.jsonl",
        "lan.pcapng",
        "consoles/bad.log",
        "consoles/calm.log",
    ] {
        let before = fs::read(place.path("whole").join(file)).unwrap();
        assert!(!before.is_empty() && part.file(file) == before, "{file}");
    }
    for fact in ["state_hash", "instructions", "virtual_time_ns", "plan_hash"] {
        assert_eq!(
            part.report()["run"][fact],
            whole.report()["run"][fact],
            "{fact}"
        );
    }
    assert_eq!(part.report()["networks"], whole.report()["networks"]);
    assert_eq!(part.report()["nodes"], whole.report()["nodes"]);
}

/// A node that sends a byte to a port that nothing listens at, and halts for ever.
fn bare() -> Place {
    let place = Place::new(
        r#"scenario "test" schema=1 {
            kernel path="kernel"
            node "n1" { memory "64MiB"; }
            ready within="1s"
            run duration="100ms"
        }"#,
    );
    write_kernel(&place, &[]);
    place
}

fn write_kernel(place: &Place, more: &[u8]) {
    let mut code = crate::elf::out(0x80, 1);
    // It waits with interrupts on, so that it does not end.
    code.extend([0xfb, 0xf4, 0xeb, 0xfd]);
    code.extend(more);
    fs::write(place.path("kernel"), crate::elf::executable(&code)).unwrap();
}

const TAKE: [&str; 7] = [
    "snapshot", "take", "test.kdl", "--at", "50ms", "-o", "a.crs",
];

#[test]
fn what_is_no_snapshot_is_refused_with_the_reason() {
    let place = bare();
    let folder = place.path("");
    ends(&folder, &TAKE, PASSED);
    let good = fs::read(place.path("a.crs")).unwrap();
    let refused = |bytes: &[u8], why: &str| {
        fs::write(place.path("bad.crs"), bytes).unwrap();
        for args in [
            &["snapshot", "info", "bad.crs"][..],
            &["run", "--from", "bad.crs"],
        ] {
            let said = ends(&folder, args, USAGE);
            assert!(
                said.contains(why) && said.contains("bad.crs"),
                "{why}: {said}"
            );
        }
    };
    let flipped = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 0x10;
        bytes
    };
    refused(&flipped(3), "it is a file of another kind");
    refused(&flipped(9), "of the format");
    // The hash, the length of the text, the text, and the run.
    for at in [20, 45, 60, good.len() / 3, good.len() / 2, good.len() - 1] {
        refused(&flipped(at), "it is damaged");
    }
    for length in [12, 50, good.len() / 2, good.len() - 1] {
        refused(&good[..length], "it is damaged");
    }
    refused(&[], "it is a file of another kind");
}

#[test]
fn another_build_restores_a_snapshot_by_replay_whatever_became_of_the_project() {
    let place = bare();
    let folder = place.path("");
    ends(&folder, &TAKE, PASSED);
    let good = fs::read(place.path("a.crs")).unwrap();
    fs::write(place.path("other.crs"), of_another_build(&good, &[])).unwrap();
    let said = ends(&folder, &["snapshot", "info", "other.crs"], PASSED);
    assert!(said.contains("another one"), "{said}");
    write_kernel(&place, &[0x90]);
    let hashes = ["a.crs", "other.crs"].map(|name| {
        let ran = place.ran(&mut from(&folder, name));
        assert_eq!(ran.stderr.contains("by replaying"), name == "other.crs");
        ran.report()["run"]["state_hash"].clone()
    });
    assert!(
        hashes[0].is_string() && hashes[0] == hashes[1],
        "{hashes:?}"
    );

    // A replay that leads elsewhere is not continued.
    let more_memory = (":67108864", ":134217728");
    let other = of_another_build(&good, &[more_memory]);
    fs::write(place.path("other.crs"), other).unwrap();
    let said = ends(&folder, &["run", "--from", "other.crs"], NONDETERMINISM);
    assert!(said.contains("not the recorded one"), "{said}");
    // Under a model that may have changed since, that is no nondeterminism.
    let edits = [more_memory, (r#""build":""#, r#""build":"earlier"#)];
    fs::write(place.path("other.crs"), of_another_build(&good, &edits)).unwrap();
    let expected = match chaosrun_vmm::model::MachineModel::NEWEST.is_released() {
        true => NONDETERMINISM,
        false => HOST_CANNOT,
    };
    ends(&folder, &["run", "--from", "other.crs"], expected);
}

fn from(folder: &Path, snapshot: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chaosrun"));
    command.current_dir(folder);
    command.args(["run", "--from", snapshot, "--out", "out"]);
    command
}

/// The snapshot as another build of chaosrun would have written it.
fn of_another_build(file: &[u8], edits: &[(&str, &str)]) -> Vec<u8> {
    let content = KIND.decode(file).unwrap();
    let (length, rest) = content.split_first_chunk().unwrap();
    let (text, kept) = rest.split_at(u64::from_le_bytes(*length) as usize);
    let text = String::from_utf8(zstd::decode_all(text).unwrap()).unwrap();
    let front = r#"{"build":""#;
    let rest = text.strip_prefix(front).expect("the build comes first");
    let text = format!("{front}0{}", &rest[1..]).replacen("\"0", "\"another", 1);
    let text = (edits.iter()).fold(text, |text, (from, to)| text.replace(from, to));
    let text = zstd::encode_all(text.as_bytes(), 1).unwrap();
    let length = (text.len() as u64).to_le_bytes();
    KIND.encode(&[&length, &text[..], kept].concat())
}

#[test]
fn what_can_not_be_kept_as_it_is_asked_for_is_refused() {
    let place = bare();
    let folder = place.path("");
    let args = ["snapshot", "take", "test.kdl", "--at", "60s", "-o", "a.crs"];
    let said = ends(&folder, &args, USAGE);
    assert!(said.contains("the run was over at"), "{said}");
    for (what, why) in [
        (&["kernel", "-E", "all()"][..], "`kernel` is no scenario"),
        (&["test.kdl", "kernel"], "says itself what its nodes boot"),
    ] {
        let args = [&["snapshot", "take", "--at", "1s", "-o", "a.crs"], what].concat();
        let said = ends(&folder, &args, USAGE);
        assert!(said.contains(why), "{said}");
    }
    assert!(!place.path("a.crs").exists());
}

#[test]
fn a_snapshot_stays_when_there_is_no_room_for_the_next_or_its_writer_is_killed() {
    let place = bare();
    let folder = place.path("");
    ends(&folder, &TAKE, PASSED);
    let good = fs::read(place.path("a.crs")).unwrap();
    let program = env!("CARGO_BIN_EXE_chaosrun");
    let mut full = Command::new("sh");
    full.current_dir(&folder);
    full.args(["-c", "ulimit -f 1; exec \"$0\" \"$@\"", program]);
    let output = full.args(TAKE).output().unwrap();
    assert_eq!(output.status.code(), HOST_CANNOT, "{}", said(&output));
    assert!(
        said(&output).contains("can't write `a.crs`"),
        "{}",
        said(&output)
    );
    assert!(fs::read(place.path("a.crs")).unwrap() == good);

    let count = || fs::read_dir(&folder).unwrap().count();
    let before = count();
    for _ in 0..5 {
        let mut command = Command::new(program);
        command.current_dir(&folder).args(TAKE);
        let mut child = command
            .stderr(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        while count() == before && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
        ends(
            &folder,
            &["run", "--from", "a.crs", "--out", "out"],
            Some(0),
        );
        fs::remove_dir_all(place.path("out")).unwrap();
        for entry in fs::read_dir(&folder).unwrap().flatten() {
            if entry.file_name().to_string_lossy().starts_with(".tmp") {
                fs::remove_file(entry.path()).unwrap();
            }
        }
    }
}
