//! Machines that `chaosrun boot` kept, in a file or in the cache, go on as if nothing had happened.

use std::fs;
use std::process::Output;

use crate::{World, assert_exit, bare, stderr, stdout};

/// What a machine came to, by the last line of `chaosrun boot`.
fn facts(output: &Output) -> (String, [String; 3]) {
    let text = stderr(output);
    let fact = |before: &str, behind: &str| {
        let rest = text.split_once(before).expect("the last line has it").1;
        rest.split(behind).next().unwrap_or_default().to_owned()
    };
    let facts = [
        fact("virtual time ", ","),
        fact(" s, ", " instructions"),
        fact("state hash ", " "),
    ];
    (stdout(output), facts)
}

/// Says something about every 7 ms, and powers off.
fn talker(world: &World) -> &'static str {
    let pause = bare::count(3_500_000);
    world.guest(&[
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
fn a_machine_that_was_kept_ends_as_one_that_never_stopped() {
    let world = World::new();
    let guest = talker(&world);
    let every = ["--hash-every", "3ms"];
    let boot = |args: &[&str]| world.run(&[&["boot"], args, &every].concat());
    let whole = boot(&[guest]);
    assert_exit(&whole, 0, &["powered off"]);
    let found = boot(&[guest, "--until", "two"]);
    assert_ne!(facts(&whole), facts(&found));
    // On a beat of looking, on one of hashing, on neither, and behind the end.
    for (at, before_two) in [
        ("10ms", false),
        ("6ms", true),
        ("5001us", true),
        ("12345678ns", false),
        ("1s", false),
    ] {
        assert_exit(&boot(&[guest, "--for", at, "--keep", "kept"]), 0, &[]);
        let on = boot(&["kept"]);
        assert_exit(&on, 0, &["powered off", "by an earlier run"]);
        assert_eq!(facts(&on), facts(&whole), "{at}");
        if before_two {
            assert_eq!(facts(&boot(&["kept", "--until", "two"])), facts(&found));
        }
    }
    let info = world.run(&["snapshot", "info", "kept"]);
    assert!(stdout(&info).contains("this one"), "{}", stdout(&info));
}

#[test]
fn what_took_long_is_not_executed_again() {
    let world = World::new();
    let guest = world.guest(&[bare::print("here\n"), bare::spin()]);
    let first = world.run(&["boot", guest, "--for", "1s"]);
    assert_exit(&first, 0, &["1000000000 instructions, wall"]);
    let again = world.run(&["boot", guest, "--for", "1s"]);
    assert_exit(&again, 0, &["1000000000 of them by an earlier run"]);
    assert_eq!(facts(&again), facts(&first));
    // What does not come by there, is another machine, or is to be executed, is.
    for other in [
        &["--for", "1ms"][..],
        &["--until", "here"],
        &["--for", "2ms", "--seed", "2"],
        &["--for", "1s", "--boot", "fresh"],
    ] {
        let output = world.run(&[&["boot", guest], other].concat());
        assert!(!stderr(&output).contains("earlier"), "{other:?}");
    }
    let short = ["boot", guest, "--for", "999ms", "--seed", "3"];
    for _ in 0..2 {
        assert!(!stderr(&world.run(&short)).contains("earlier"));
    }
    let listed = world.run(&["artifact", "list"]);
    assert!(stdout(&listed).contains("machines"), "{}", stdout(&listed));

    let files = fs::read_dir(world.path("cache/chaosrun/machines")).unwrap();
    let file = files.flatten().next().expect("it is kept").path();
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let anew = world.run(&["boot", guest, "--for", "1s"]);
    assert_exit(&anew, 0, &[&format!("{} is not used", file.display())]);
    assert_eq!(facts(&anew), facts(&first));
}

#[test]
fn a_snapshot_is_taken_of_a_kernel() {
    let world = World::new();
    let guest = talker(&world);
    let take = [
        "snapshot", "take", guest, "--at", "10ms", "--seed", "7", "-o", "kept",
    ];
    assert_exit(&world.run(&take), 0, &[]);
    let late = world.run(&["snapshot", "take", guest, "--at", "1s", "-o", "kept"]);
    assert_exit(&late, 2, &["before it could be kept: powered off"]);
    let again = world.run(&["snapshot", "take", "kept", "--at", "1s", "-o", "other"]);
    assert_exit(&again, 2, &["`chaosrun boot kept` resumes it"]);
    let on = world.run(&["boot", "kept"]);
    assert_exit(&on, 0, &["10000000 of them by an earlier run"]);
    assert_eq!(
        facts(&on),
        facts(&world.run(&["boot", guest, "--seed", "7"]))
    );
}

#[test]
fn files_that_do_not_go_on_are_refused_by_name() {
    let world = World::new();
    let guest = talker(&world);
    let keep = ["boot", guest, "--for", "5ms", "--keep", "kept"];
    assert_exit(&world.run(&keep), 0, &[]);
    let past = world.run(&["boot", "kept", "--for", "1ms"]);
    assert_exit(&past, 2, &["boot::past", "already at 5 ms"]);
    let other = world.run(&["boot", "kept", "--memory", "1GiB"]);
    assert_exit(&other, 2, &["`--memory <SIZE>` is for a new machine"]);
    let run = world.run(&["run", "--from", "kept"]);
    assert_exit(&run, 2, &["`chaosrun boot kept` resumes it"]);
    let good = fs::read(world.path("kept")).unwrap();
    for at in [8, 20, 60, good.len() / 2, good.len() - 1] {
        let mut bad = good.clone();
        bad[at] ^= 1;
        fs::write(world.path("bad"), &bad).unwrap();
        assert_exit(&world.run(&["boot", "bad"]), 2, &["`bad` can't be used"]);
        fs::write(world.path("bad"), &good[..at]).unwrap();
        assert_exit(&world.run(&["boot", "bad"]), 2, &["`bad`"]);
    }
    let nowhere = ["boot", guest, "--for", "5ms", "--keep", "no/such/kept"];
    assert_exit(&world.run(&nowhere), 69, &["boot::unwritable"]);
}
