//! Machine snapshots of `chaosrun boot`, in a file or in the cache: a restored machine ends exactly
//! like an uninterrupted one.

use std::fs;
use std::process::Output;

use crate::cli::{TestDir, assert_exit, bare, stderr, stdout};

/// Returns the console output and, from the summary line of `chaosrun boot`, the virtual time,
/// instruction count and state hash.
fn summary(output: &Output) -> (String, [String; 3]) {
    let text = stderr(output);
    let fact = |before: &str, after: &str| {
        let rest = text
            .split_once(before)
            .expect("the summary line has the field")
            .1;
        rest.split(after).next().unwrap_or_default().to_owned()
    };
    let facts = [
        fact("virtual time ", ","),
        fact(" s, ", " instructions"),
        fact("state hash ", " "),
    ];
    (stdout(output), facts)
}

/// Writes a guest that prints a line about every 7 ms and then powers off.
fn printing_guest(dir: &TestDir) -> &'static str {
    let pause = bare::count(3_500_000);
    dir.guest(&[
        bare::print("one\n"),
        pause.clone(),
        bare::print("two\n"),
        pause.clone(),
        bare::print("three\n"),
        pause,
        bare::power_off(),
    ])
}

#[test]
fn a_restored_machine_ends_like_an_uninterrupted_one() {
    let dir = TestDir::new();
    let guest = printing_guest(&dir);
    let every = ["--hash-every", "3ms"];
    let boot = |args: &[&str]| dir.run(&[&["boot"], args, &every].concat());
    let whole = boot(&[guest]);
    assert_exit(&whole, 0, &["powered off"]);
    let found = boot(&[guest, "--until", "two"]);
    assert_ne!(summary(&whole), summary(&found));
    // Snapshot times on a polling boundary, on a hashing boundary, on neither, and after the end.
    for (at, before_two) in [
        ("10ms", false),
        ("6ms", true),
        ("5001us", true),
        ("12345678ns", false),
        ("1s", false),
    ] {
        assert_exit(&boot(&[guest, "--for", at, "--save", "kept"]), 0, &[]);
        let resumed = boot(&["kept"]);
        assert_exit(&resumed, 0, &["powered off", "restored from a snapshot"]);
        assert_eq!(summary(&resumed), summary(&whole), "{at}");
        if before_two {
            assert_eq!(summary(&boot(&["kept", "--until", "two"])), summary(&found));
        }
    }
    let info = dir.run(&["snapshot", "info", "kept"]);
    assert!(stdout(&info).contains("this build"), "{}", stdout(&info));
}

#[test]
fn a_long_boot_is_restored_from_the_cache() {
    let dir = TestDir::new();
    let guest = dir.guest(&[bare::print("here\n"), bare::spin()]);
    let first = dir.run(&["boot", guest, "--for", "1s"]);
    assert_exit(&first, 0, &["1000000000 instructions, wall"]);
    let again = dir.run(&["boot", guest, "--for", "1s"]);
    assert_exit(&again, 0, &["1000000000 of them restored from a snapshot"]);
    assert_eq!(summary(&again), summary(&first));
    // The snapshot must not be used by a run that stops before it, by another machine, or with
    // `--boot fresh`.
    for other in [
        &["--for", "1ms"][..],
        &["--until", "here"],
        &["--for", "2ms", "--seed", "2"],
        &["--for", "1s", "--boot", "fresh"],
    ] {
        let output = dir.run(&[&["boot", guest], other].concat());
        assert!(
            !stderr(&output).contains("restored from a snapshot"),
            "{other:?}"
        );
    }
    let short = ["boot", guest, "--for", "999ms", "--seed", "3"];
    for _ in 0..2 {
        assert!(!stderr(&dir.run(&short)).contains("restored from a snapshot"));
    }
    let listed = dir.run(&["artifact", "list"]);
    assert!(stdout(&listed).contains("machines"), "{}", stdout(&listed));

    let files = fs::read_dir(dir.path("cache/chaosrun/machines")).unwrap();
    let file = files.flatten().next().expect("a snapshot is cached").path();
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let rebooted = dir.run(&["boot", guest, "--for", "1s"]);
    assert_exit(
        &rebooted,
        0,
        &[&format!("ignoring the cached snapshot {}", file.display())],
    );
    assert_eq!(summary(&rebooted), summary(&first));
}

#[test]
fn snapshot_take_accepts_a_kernel() {
    let dir = TestDir::new();
    let guest = printing_guest(&dir);
    let take = [
        "snapshot", "take", guest, "--at", "10ms", "--seed", "7", "-o", "kept",
    ];
    assert_exit(&dir.run(&take), 0, &[]);
    let late = dir.run(&["snapshot", "take", guest, "--at", "1s", "-o", "kept"]);
    assert_exit(
        &late,
        2,
        &["before the snapshot could be taken: powered off"],
    );
    let again = dir.run(&["snapshot", "take", "kept", "--at", "1s", "-o", "other"]);
    assert_exit(&again, 2, &["`chaosrun boot kept` resumes it"]);
    let resumed = dir.run(&["boot", "kept"]);
    assert_exit(&resumed, 0, &["10000000 of them restored from a snapshot"]);
    assert_eq!(
        summary(&resumed),
        summary(&dir.run(&["boot", guest, "--seed", "7"]))
    );
}

#[test]
fn unusable_machine_snapshots_are_refused_by_name() {
    let dir = TestDir::new();
    let guest = printing_guest(&dir);
    let keep = ["boot", guest, "--for", "5ms", "--save", "kept"];
    assert_exit(&dir.run(&keep), 0, &[]);
    let past = dir.run(&["boot", "kept", "--for", "1ms"]);
    assert_exit(&past, 2, &["boot::past", "already at 5 ms"]);
    let other = dir.run(&["boot", "kept", "--memory", "1GiB"]);
    assert_exit(&other, 2, &["`--memory <SIZE>` configures a new machine"]);
    let run = dir.run(&["run", "--snapshot", "kept"]);
    assert_exit(&run, 2, &["`chaosrun boot kept` resumes it"]);
    let good = fs::read(dir.path("kept")).unwrap();
    for at in [8, 20, 60, good.len() / 2, good.len() - 1] {
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(dir.path("bad"), &bad).unwrap();
        assert_exit(
            &dir.run(&["boot", "bad"]),
            2,
            &["cannot load the machine snapshot `bad`"],
        );
        fs::write(dir.path("bad"), &good[..at]).unwrap();
        assert_exit(&dir.run(&["boot", "bad"]), 2, &["`bad`"]);
    }
    let mut huge = chaosrun::recording::MachineSnapshot::from_bytes(&good)
        .unwrap()
        .unwrap();
    huge.hardware.memory = 1 << 40;
    huge.write(&dir.path("huge")).unwrap();
    let refused = dir
        .command(&["boot", "huge"])
        .env("CHAOSRUN_MEMORY", "1GiB")
        .output()
        .unwrap();
    assert_exit(&refused, 69, &["the machine", "memory"]);
    let nowhere = ["boot", guest, "--for", "5ms", "--save", "no/such/kept"];
    assert_exit(&dir.run(&nowhere), 69, &["boot::unwritable"]);
}
