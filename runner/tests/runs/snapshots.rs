//! Snapshot files: resuming a run from one, refusing invalid ones, and surviving a failed write.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use chaosrun_vmm::envelope::EnvelopeFormat;

use crate::program::{self, output_text};
use crate::runs::harness::{HOST_ERROR, PASSED, Project};
use crate::runs::independence::scenario;
use crate::runs::recordings::chaosrun;

const USAGE: Option<i32> = Some(2);

const NONDETERMINISM: Option<i32> = Some(6);

/// The header of a snapshot file.
const FORMAT: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRSNAP\r\n",
    version: 5,
};

/// Runs a subcommand, asserts its exit code, and returns its output.
#[track_caller]
fn assert_exit(dir: &Path, args: &[&str], code: Option<i32>) -> String {
    let output = chaosrun(dir, args);
    assert_eq!(output.status.code(), code, "{}", output_text(&output));
    output_text(&output)
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_run_resumed_from_a_snapshot_writes_the_same_files() {
    let project = Project::new(&scenario());
    let whole = project.run(&[]);
    whole.exits(PASSED);
    let end_ns = whole.report()["run"]["virtual_time_ns"].as_u64().unwrap();
    // At this time the killed node is rebooting and the network is losing frames.
    let at = format!("{}ns", end_ns - 380_000_000);
    let dir = project.path("");
    assert_exit(
        &dir,
        &["snapshot", "take", "test.kdl", "--at", &at, "-o", "a.crs"],
        PASSED,
    );
    let info = assert_exit(&dir, &["snapshot", "info", "a.crs"], PASSED);
    assert!(
        info.contains("test seed 1") && info.contains("this build"),
        "{info}"
    );

    fs::rename(project.path("out"), project.path("whole")).unwrap();
    let part = project.execute(&mut from(&dir, "a.crs"));
    part.exits(PASSED).prints("resumed from a snapshot");
    part.has_verdict("replay-is-identical", "pass");
    for file in [
        "events.jsonl",
        "lan.pcapng",
        "consoles/bad.log",
        "consoles/calm.log",
    ] {
        let before = fs::read(project.path("whole").join(file)).unwrap();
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

/// Returns a project with a bare-metal node that writes to an unused port and then idles forever.
fn bare() -> Project {
    let project = Project::new(
        r#"scenario "test" schema=1 {
            kernel path="kernel"
            node "n1" { memory "64MiB"; }
            ready within="1s"
            run duration="100ms"
        }"#,
    );
    write_kernel(&project, &[]);
    project
}

fn write_kernel(project: &Project, more: &[u8]) {
    let mut code = crate::runs::elf::out(0x80, 1);
    // Halt with interrupts on, which does not stop the machine.
    code.extend([0xfb, 0xf4, 0xeb, 0xfd]);
    code.extend(more);
    fs::write(project.path("kernel"), crate::runs::elf::executable(&code)).unwrap();
}

const TAKE: [&str; 7] = [
    "snapshot", "take", "test.kdl", "--at", "50ms", "-o", "a.crs",
];

#[test]
fn invalid_snapshots_are_refused_with_the_reason() {
    let project = bare();
    let dir = project.path("");
    assert_exit(&dir, &TAKE, PASSED);
    let good = fs::read(project.path("a.crs")).unwrap();
    let refused = |bytes: &[u8], why: &str| {
        fs::write(project.path("bad.crs"), bytes).unwrap();
        for args in [
            &["snapshot", "info", "bad.crs"][..],
            &["run", "--snapshot", "bad.crs"],
        ] {
            let text = assert_exit(&dir, args, USAGE);
            assert!(
                text.contains(why) && text.contains("bad.crs"),
                "{why}: {text}"
            );
        }
    };
    let flipped = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 0x10;
        bytes
    };
    refused(&flipped(3), "unexpected magic bytes");
    refused(&flipped(9), "has format version");
    // Offsets in the checksum, the JSON's length, the JSON and the saved state.
    for at in [20, 45, 60, good.len() / 3, good.len() / 2, good.len() - 1] {
        refused(&flipped(at), "the file is damaged");
    }
    for length in [12, 50, good.len() / 2, good.len() - 1] {
        refused(&good[..length], "the file is damaged");
    }
    refused(&[], "unexpected magic bytes");
}

#[test]
fn another_build_restores_a_snapshot_by_replay_even_if_the_project_changed() {
    let project = bare();
    let dir = project.path("");
    assert_exit(&dir, &TAKE, PASSED);
    let good = fs::read(project.path("a.crs")).unwrap();
    fs::write(project.path("other.crs"), of_another_build(&good, &[])).unwrap();
    let text = assert_exit(&dir, &["snapshot", "info", "other.crs"], PASSED);
    assert!(text.contains("another build"), "{text}");
    write_kernel(&project, &[0x90]);
    let hashes = ["a.crs", "other.crs"].map(|name| {
        let result = project.execute(&mut from(&dir, name));
        assert_eq!(result.stderr.contains("by replaying"), name == "other.crs");
        result.report()["run"]["state_hash"].clone()
    });
    assert!(
        hashes[0].is_string() && hashes[0] == hashes[1],
        "{hashes:?}"
    );

    // A replay that diverges from the snapshot is not continued.
    let more_memory = (":67108864", ":134217728");
    let other = of_another_build(&good, &[more_memory]);
    fs::write(project.path("other.crs"), other).unwrap();
    let text = assert_exit(&dir, &["run", "--snapshot", "other.crs"], NONDETERMINISM);
    assert!(text.contains("diverges from the recording"), "{text}");
    // If the machine model is unreleased, it may have changed between builds, so this is not
    // nondeterminism.
    let edits = [more_memory, (r#""build":""#, r#""build":"earlier"#)];
    fs::write(project.path("other.crs"), of_another_build(&good, &edits)).unwrap();
    let expected = match chaosrun_vmm::model::MachineModel::NEWEST.is_released() {
        true => NONDETERMINISM,
        false => HOST_ERROR,
    };
    assert_exit(&dir, &["run", "--snapshot", "other.crs"], expected);
}

fn from(dir: &Path, snapshot: &str) -> Command {
    let mut command = program::command();
    command.current_dir(dir);
    command.args(["run", "--snapshot", snapshot, "--out", "out"]);
    command
}

/// Rewrites a snapshot file with another build id, and applies `edits` to its JSON.
fn of_another_build(file: &[u8], edits: &[(&str, &str)]) -> Vec<u8> {
    let content = FORMAT.decode(file).unwrap();
    let (length, rest) = content.split_first_chunk().unwrap();
    let (text, state) = rest.split_at(u64::from_le_bytes(*length) as usize);
    let text = String::from_utf8(zstd::decode_all(text).unwrap()).unwrap();
    let front = r#"{"build":""#;
    let rest = text
        .strip_prefix(front)
        .expect("the JSON starts with the build id");
    let text = format!("{front}0{}", &rest[1..]).replacen("\"0", "\"another", 1);
    let text = (edits.iter()).fold(text, |text, (from, to)| text.replace(from, to));
    let text = zstd::encode_all(text.as_bytes(), 1).unwrap();
    let length = (text.len() as u64).to_le_bytes();
    FORMAT.encode(&[&length, &text[..], state].concat())
}

#[test]
fn impossible_snapshot_requests_are_refused() {
    let project = bare();
    let dir = project.path("");
    let args = ["snapshot", "take", "test.kdl", "--at", "60s", "-o", "a.crs"];
    let text = assert_exit(&dir, &args, USAGE);
    assert!(text.contains("the run ended at"), "{text}");
    for (what, why) in [
        (&["kernel", "-E", "all()"][..], "`kernel` is not a scenario"),
        (&["test.kdl", "kernel"], "does not take an initrd"),
    ] {
        let args = [&["snapshot", "take", "--at", "1s", "-o", "a.crs"], what].concat();
        let text = assert_exit(&dir, &args, USAGE);
        assert!(text.contains(why), "{text}");
    }
    assert!(!project.path("a.crs").exists());
}

#[test]
fn a_snapshot_survives_a_failed_or_killed_overwrite() {
    let project = bare();
    let dir = project.path("");
    assert_exit(&dir, &TAKE, PASSED);
    let good = fs::read(project.path("a.crs")).unwrap();
    let mut full = program::command_of("sh");
    full.current_dir(&dir);
    full.args(["-c", "ulimit -f 1; exec \"$0\" \"$@\"", program::BINARY]);
    let output = full.args(TAKE).output().unwrap();
    assert_eq!(output.status.code(), HOST_ERROR, "{}", output_text(&output));
    assert!(
        output_text(&output).contains("cannot write `a.crs`"),
        "{}",
        output_text(&output)
    );
    assert!(fs::read(project.path("a.crs")).unwrap() == good);

    let count = || fs::read_dir(&dir).unwrap().count();
    let before = count();
    for _ in 0..5 {
        let mut child = project
            .chaosrun(&TAKE)
            .stderr(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        while count() == before && child.try_wait().unwrap().is_none() {
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
        assert_exit(
            &dir,
            &["run", "--snapshot", "a.crs", "--out", "out"],
            Some(0),
        );
        fs::remove_dir_all(project.path("out")).unwrap();
        for entry in fs::read_dir(&dir).unwrap().flatten() {
            if entry
                .file_name()
                .to_string_lossy()
                .starts_with(".chaosrun-partial-")
            {
                fs::remove_file(entry.path()).unwrap();
            }
        }
    }
}
