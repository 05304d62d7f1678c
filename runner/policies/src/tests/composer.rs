//! Tests of the test command scheduler.

use chaosrun_protocol::control::{Action as GuestAction, Command as Told, TestCommands};

use super::*;
use chaosrun_checkers::property::observation::{InitObservation, ProcessExitStatus};
use chaosrun_outcome::outcome::Verdict;

/// The requests to run a program, as node, request ID and process name.
fn runs(actions: &[FaultAction]) -> Vec<(usize, u64, String)> {
    let run = |action: &FaultAction| {
        let FaultAction::World(WorldCommand::Control { node, bytes }) = action else {
            return None;
        };
        let request =
            Told::from_line(&String::from_utf8_lossy(bytes)).expect("requests are well-formed");
        match request.action {
            GuestAction::Run { process, .. } => Some((*node, request.id, process)),
            _ => None,
        }
    };
    actions.iter().filter_map(run).collect()
}

fn verdicts(actions: &[FaultAction]) -> Vec<bool> {
    let verdict = |action: &FaultAction| match action {
        FaultAction::Assert { ended, .. } => Some(ended.as_ref()?.succeeded),
        _ => None,
    };
    actions.iter().filter_map(verdict).collect()
}

fn listing(names: &[&str]) -> TestCommands {
    TestCommands {
        like: "app".to_owned(),
        tests: BTreeMap::from([(
            String::new(),
            names.iter().map(|name| format!("/t/{name}")).collect(),
        )]),
    }
}

/// The results of a simulated test of 30 seconds.
struct TestRunSummary {
    /// The commands that were started, with their times.
    started: Vec<(u64, String)>,
    power_losses: Vec<u64>,
    /// The reasons of all inconclusive results.
    inconclusive: String,
    notes: String,
}

/// Runs commands on the first node, each for its number of seconds. The node lists them at `listed_at`.
fn play_test(model: u32, faults: &str, listed_at: u64, commands: &[(&str, u64)]) -> TestRunSummary {
    let mut plan = plan(faults);
    plan.model = model;
    plan.guests
        .values_mut()
        .for_each(|guest| guest.tests = Some("/t".to_owned()));
    let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
    for node in 0..5 {
        injector.on_disks_mounted(node);
        injector.on_init_listening(0, node);
    }
    (1..5).for_each(|node| injector.on_test_commands(node, listing(&[])));
    let names: Vec<&str> = commands.iter().map(|(name, _)| *name).collect();
    let (mut started, mut power_losses) = (Vec::new(), Vec::new());
    let mut running: Vec<(u64, String, u32)> = Vec::new();
    for now in (0..=30 * S).step_by(10 * MS as usize) {
        if now == listed_at {
            injector.on_test_listing(now, 0, listing(&names).into());
        }
        for (_, process, pid) in running.extract_if(.., |(end, ..)| *end <= now) {
            let status = ProcessExitStatus::Code(0);
            injector.on_process_report(
                now,
                0,
                &InitObservation::Ended {
                    process,
                    pid,
                    status,
                    by_fault: false,
                },
            );
        }
        let actions = injector.advance(now);
        for (_, id, process) in runs(&actions) {
            let (_, seconds) = commands.iter().find(|(name, _)| *name == process).unwrap();
            running.push((now + seconds * S, process.clone(), id as u32));
            started.push((now, process.clone()));
            injector.on_process_report(
                now,
                0,
                &InitObservation::Started {
                    process,
                    pid: id as u32,
                },
            );
        }
        for action in actions {
            match action {
                FaultAction::World(WorldCommand::PowerLoss { .. }) => {
                    running.clear();
                    power_losses.push(now);
                }
                FaultAction::World(WorldCommand::Start { node }) => {
                    injector.on_init_listening(now, node)
                }
                _ => {}
            }
        }
    }
    let results = injector.executor.driver.check_tests().into_iter();
    let gaps = results
        .filter(|j| j.verdict != Verdict::Pass)
        .map(|j| j.reason);
    let (gaps, notes) = (
        gaps.collect(),
        injector.executor.driver.test_notes(30 * S).join("\n"),
    );
    TestRunSummary {
        started,
        power_losses,
        inconclusive: gaps,
        notes,
    }
}

const CRASH: &str = r#"at "2s" { kill "n1" restart-after="1s" }; quiet "10s""#;

#[test]
fn faults_wait_for_the_listing_and_for_first_from_model_2_on() {
    let commands = [("first_a", 5), ("serial_driver_a", 1)];
    let played = play_test(2, CRASH, 3 * S, &commands);
    assert_eq!(played.started[0], (3 * S, "first_a".to_owned()));
    assert_eq!(
        (played.power_losses, &*played.inconclusive),
        (vec![8 * S], "")
    );
    let released = play_test(1, CRASH, 0, &commands);
    assert_eq!(
        (released.power_losses, &*released.inconclusive),
        (vec![2 * S], "first_a was killed")
    );
}

#[test]
fn a_set_up_that_leaves_no_time_for_faults_is_inconclusive() {
    let played = play_test(2, CRASH, 0, &[("first_a", 25), ("eventually_a", 1)]);
    assert_eq!((played.power_losses.len(), played.started.len()), (0, 1));
    assert!(
        played.inconclusive.contains("no fault was injected"),
        "{}",
        played.inconclusive
    );
    assert!(
        played.inconclusive.contains("eventually_a did not run"),
        "{}",
        played.inconclusive
    );
}

#[test]
fn finally_does_not_run_after_a_killed_driver_from_model_2_on() {
    let commands = [
        ("singleton_driver_a", 5),
        ("finally_a", 1),
        ("eventually_a", 1),
    ];
    let last = |played: &TestRunSummary| played.started.last().unwrap().1.clone();
    let skipped = play_test(2, CRASH, 0, &commands[..2]);
    assert_eq!(last(&skipped), "singleton_driver_a");
    assert!(
        skipped
            .inconclusive
            .contains("finally_a did not run, because singleton_driver_a was killed")
    );
    let replaced = play_test(2, CRASH, 0, &commands);
    assert_eq!(
        (&*last(&replaced), &*replaced.inconclusive),
        ("eventually_a", "")
    );
    assert!(
        replaced
            .notes
            .contains("did not run with this seed: finally_a")
    );
    let undisturbed = play_test(2, r#"quiet "10s""#, 0, &commands[..2]);
    assert_eq!(
        (&*last(&undisturbed), &*undisturbed.inconclusive),
        ("finally_a", "")
    );
    assert_eq!(last(&play_test(1, CRASH, 0, &commands[..2])), "finally_a");
}

#[test]
fn a_check_that_does_not_finish_is_inconclusive_with_the_cause() {
    let quiet = r#"quiet "10s""#;
    type Commands<'a> = &'a [(&'a str, u64)];
    let cases: [(&str, Commands<'_>, &str); 6] = [
        (
            "",
            &[("serial_driver_a", 1), ("eventually_a", 1)],
            "there is no quiet period",
        ),
        (
            "",
            &[("serial_driver_a", 1), ("finally_a", 1)],
            "there is no quiet period",
        ),
        (
            quiet,
            &[("serial_driver_a", 99), ("finally_a", 1)],
            "still waited for serial_driver_a",
        ),
        (
            quiet,
            &[("eventually_a", 99)],
            "eventually_a was still running",
        ),
        (
            "",
            &[("singleton_driver_a", 99)],
            "singleton_driver_a was still running",
        ),
        (
            "",
            &[("serial_driver_a", 1), ("anytime_a", 99)],
            "never finished: anytime_a",
        ),
    ];
    for (faults, commands, cause) in cases {
        let gaps = play_test(2, faults, 0, commands).inconclusive;
        assert!(gaps.contains(cause), "{commands:?}: {gaps}");
    }
    let never_listed = play_test(2, "", u64::MAX, &[]).inconclusive;
    assert!(
        never_listed.contains("app on n1 did not list"),
        "{never_listed}"
    );
    let repeated = play_test(2, "", 0, &[("serial_driver_a", 7)]);
    assert_eq!(repeated.inconclusive, "");
    assert!(
        repeated
            .notes
            .contains("still running at the end: serial_driver_a")
    );
}

#[test]
fn a_command_that_cannot_start_fails_and_the_test_continues() {
    let mut plan = plan("quiet \"1s\"");
    let guest = plan
        .guests
        .values_mut()
        .next()
        .expect("the plan has a guest");
    guest.tests = Some("/t".to_owned());
    let mut injector = FaultInjector::new(&plan, &Tape::new(1), None);
    for node in 0..5 {
        injector.on_disks_mounted(node);
        injector.on_init_listening(0, node);
        injector.on_test_commands(node, listing(&[]));
    }
    injector.on_test_commands(0, listing(&["first_a", "helper"]));
    injector.on_test_commands(1, listing(&["serial_driver_b"]));
    let began = injector.advance(0);
    let [(0, first, name)] = &runs(&began)[..] else {
        panic!("{began:?}");
    };
    assert_eq!(name, "first_a");
    // A reply from another node is ignored.
    injector.on_init_reply(MS, 1, *first, Some("no such thing"));
    assert!(runs(&injector.advance(MS)).is_empty());
    injector.on_init_reply(MS, 0, *first, Some("no such thing"));
    let next = injector.advance(MS);
    assert_eq!(verdicts(&next), [false]);
    let [(1, _, name)] = &runs(&next)[..] else {
        panic!("{next:?}");
    };
    let process = name.clone();
    assert_eq!(process, "serial_driver_b");
    // A serial driver runs alone until it ends.
    let later = injector.advance(2 * S);
    assert!(runs(&later).is_empty(), "{later:?}");
    let started = InitObservation::Started {
        process: process.clone(),
        pid: 7,
    };
    injector.on_process_report(2 * S, 1, &started);
    let (pid, status) = (7, ProcessExitStatus::Code(0));
    let ended = InitObservation::Ended {
        process,
        pid,
        status,
        by_fault: false,
    };
    injector.on_process_report(2 * S, 1, &ended);
    let next = injector.advance(3 * S);
    assert_eq!((verdicts(&next), runs(&next).len()), (vec![true], 1));
}
