//! Tests of the log of requests: a replay repeats a run without policies, and can hand over to them.

use chaosrun_faults::InjectionLog;
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::trace::CallEvent;
use chaosrun_vmm::world::OperationCommand;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::trial_policy::PauseAtReactions;
use super::*;

/// Triggers of each kind, which wait for each other.
const FAULTS: &str = r#"
    at "1s" { kill "n1" restart-after="1s" }
    at "1s" { partition "lan" isolate="n2" for="3s" }
    at "2s" { heal }
    every "3s" jitter="1s" { spurious-timer "any" for="100ms" }
    between "5s" "15s" times=3 { process-pause "any" for="1s" }
    after event="elected" times=2 { power-loss "any" restart-after="100ms" }
    before syscall="fsync" times=4 { call-error "any" error="EIO" }
    random rate="2/1s"
    budget nodes=1 gap="20ms"
    quiet "5s""#;

/// What an injector has told the world in one window.
#[derive(Debug, PartialEq)]
struct Window {
    at: u64,
    actions: Vec<FaultAction>,
    operations: Vec<OperationCommand>,
    polls_writes: bool,
}

/// Runs an injector against nodes that boot at once, are active in turns, and reach each trap.
fn run(mut injector: FaultInjector<'_>) -> (Vec<Window>, InjectionLog) {
    const TURN: u64 = 170 * MS;
    let mut windows = Vec::new();
    let (mut at, mut booting, mut traps) = (0, Vec::from_iter(0..5), Vec::new());
    while at < 30 * S {
        injector.end_window(at);
        for node in booting.drain(..) {
            injector.on_disks_mounted(node);
            injector.on_init_listening(at, node);
        }
        if at.is_multiple_of(TURN) {
            let node = (at / TURN % 5) as usize;
            if let Some((node, id)) = traps.pop() {
                injector.input(|it, _| it.on_trap(at, trapped_call(at, node, id)));
            }
            let (text, rare_class) = ("elected", Some(1));
            injector.observe(Some(at), node, GuestOutput::Event(text));
            injector.observe(Some(at), node, GuestOutput::Activity { text, rare_class });
            injector.observe(Some(at), node, GuestOutput::Unflushed(4096));
            injector.executor.acknowledgements.on_success(at);
        }
        let (actions, operations) = (injector.advance(at), injector.take_operations());
        for action in &actions {
            if let FaultAction::World(WorldCommand::Start { node }) = action {
                booting.push(*node);
            }
        }
        for operation in &operations {
            match operation {
                OperationCommand::ArmTrap { node, id, .. } => traps.push((*node, *id)),
                OperationCommand::Disarm { id } => traps.retain(|(_, armed)| armed != id),
                _ => {}
            }
        }
        let polls_writes = injector.executor.polls_writes();
        windows.push(Window {
            at,
            actions,
            operations,
            polls_writes,
        });
        let deadline = injector.executor.next_deadline().filter(|next| *next > at);
        at = deadline.unwrap_or(u64::MAX).min((at / TURN + 1) * TURN);
    }
    (windows, injector.executor.kept_log().take().unwrap())
}

pub(super) fn trapped_call(at: u64, node: usize, trap: u64) -> CallEvent {
    let call =
        json!({ "kind": "fsync", "program": "app", "file": "/data/log", "port": null, "site": 7 });
    let event = json!({
        "node": node, "time": VirtTime(at), "call": call, "phase": "before", "unflushed_pages": 0,
        "traps": [trap],
    });
    serde_json::from_value(event).unwrap()
}

fn replay(
    plan: &Plan,
    tape: &Tape,
    log: &InjectionLog,
    until_ns: u64,
) -> (Vec<Window>, InjectionLog) {
    run(FaultInjector::new(
        plan,
        tape,
        Some(RecordedFaults { log, until_ns }),
    ))
}

/// The times and events of the faults that have started.
fn started(windows: &[Window]) -> Vec<(u64, &FaultEvent)> {
    let actions = windows
        .iter()
        .flat_map(|window| window.actions.iter().map(|it| (window.at, it)));
    Vec::from_iter(actions.filter_map(|(at, action)| match action {
        FaultAction::Record {
            stage: FaultTransition::Begin | FaultTransition::Instant,
            fault,
            ..
        } => Some((at, fault)),
        _ => None,
    }))
}

/// A tape that turns on some of the released policies, depending on its seed.
fn tape_with_policies(plan: &Plan, seed: u64) -> Tape {
    let mut tape = tape(plan, seed);
    let hints = &mut tape.hints;
    [
        hints.storms,
        hints.ambushes,
        hints.sequences,
        hints.dense,
        hints.vary,
    ] = [0, 1, 2, 3, 4].map(|bit| seed >> bit & 1 == 1);
    tape
}

#[test]
fn a_replay_repeats_each_window_although_its_plan_and_tape_would_choose_nothing() {
    let (faulty, calm) = (
        plan(FAULTS),
        plan(r#"budget nodes=1 gap="20ms"; quiet "5s""#),
    );
    for seed in 0..32 {
        let (windows, log) = run(FaultInjector::new(
            &faulty,
            &tape_with_policies(&faulty, seed),
            None,
        ));
        assert!(started(&windows).len() > 10, "seed {seed}");
        let stored = serde_json::from_slice(&serde_json::to_vec(&log).unwrap()).unwrap();
        let (replayed, _) = replay(&calm, &tape(&calm, 99), &stored, u64::MAX);
        assert!(replayed == windows, "seed {seed}");
    }
}

#[test]
fn a_trial_policy_of_50_lines_injects_faults_that_replay_without_it() {
    assert!(include_str!("trial_policy.rs").lines().count() <= 50);
    let plan = plan(r#"random rate="1/1000h" from="pause" for="10ms"; quiet "5s""#);
    let tape = tape(&plan, 1);
    assert_eq!(started(&run(FaultInjector::new(&plan, &tape, None)).0), []);

    let policy = Box::new(PauseAtReactions::default());
    let (windows, log) = run(FaultInjector::with_policies(&plan, &tape, vec![policy]));
    let pauses = started(&windows);
    // Each turn before the quiet period has one.
    assert_eq!(pauses.len(), 148);
    for (at, pause) in pauses {
        assert!(at % (170 * MS) < 5 * MS);
        assert_eq!(
            pause.affected_nodes,
            [format!("n{}", at / (170 * MS) % 5 + 1)]
        );
    }
    assert!(replay(&plan, &tape, &log, u64::MAX).0 == windows);
}

#[test]
fn policies_take_over_from_a_recording_with_the_triggers_that_are_left() {
    let plan = plan(
        r#"at "1s" { pause "n1" for="1s" }; at "20s" { kill "n2" restart-after="1s" }
        between "0s" "25s" times=6 { throttle "n3" to="50%" for="1ms" }
        every "4s" { clock-jump "n4" by="1s" }; at "9s" { pause "n5" for="1ms" name="first" }
        after follows="first" delay="3s" { restart "n5" }; quiet "5s""#,
    );
    let (windows, log) = run(FaultInjector::new(&plan, &tape(&plan, 1), None));
    let until_ns = 10 * S + 1;
    let (continued, new_log) = replay(&plan, &tape(&plan, 2), &log, until_ns);
    let (before, after) = (started(&windows), started(&continued));
    let count = before.partition_point(|(at, _)| *at < until_ns);
    assert_eq!(before[..count], after[..count]);
    assert_ne!(before, after);
    let kinds = |faults: &[(u64, &FaultEvent)]| {
        let mut kinds = Vec::from_iter(faults.iter().map(|(_, fault)| fault.name.clone()));
        kinds.sort();
        kinds
    };
    assert_eq!(kinds(&before), kinds(&after));
    assert!(replay(&plan, &tape(&plan, 3), &new_log, u64::MAX).0 == continued);
}

fn numbers_in(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Array(items) => items.iter_mut().flat_map(numbers_in).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(numbers_in).collect(),
        Value::Number(_) => vec![value],
        _ => Vec::new(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_damaged_log_ends_in_a_healed_cluster(
        seed in 0..32_u64,
        edits in prop::collection::vec(
            (any::<prop::sample::Index>(), prop::sample::select(vec![0, 1, 5, 26 * S, u64::MAX])),
            1..40,
        ),
    ) {
        let plan = plan(FAULTS);
        let tape = tape_with_policies(&plan, seed);
        let mut log = json!(run(FaultInjector::new(&plan, &tape, None)).1);
        let mut numbers = numbers_in(&mut log);
        for (index, number) in edits {
            **index.get_mut(&mut numbers) = number.into();
        }
        if let Ok(log) = serde_json::from_value(log) {
            // The executor asserts that no fault is left at that point.
            let (windows, _) = replay(&plan, &tape, &log, u64::MAX);
            prop_assert!(windows.iter().any(|window| window.actions.contains(&FaultAction::Quiet)));
        }
    }
}
