//! Tests of the steps of trials.

use super::replay::trapped_call;
use super::*;
use crate::trials::{MomentKind, TrialAim, TrialFault, TrialRecord, TrialStep};
use chaosrun_language::scenario::vocab::ClockKind;
use chaosrun_vmm::trace::{CallPhase, TRAP_STOP_NS};
use chaosrun_vmm::world::OperationCommand;

fn promising(tolerates: &str) -> Plan {
    plan(&format!(
        "quiet \"5s\" }}\n tolerates {tolerates}\n properties {{"
    ))
}

fn single(fault: TrialFault) -> TrialStep {
    TrialStep::new(fault, 0, TrialAim::Leader)
}

struct Trial {
    /// The stages of the faults with their times.
    stages: Vec<(u64, FaultTransition, FaultEvent)>,
    quiet_ns: u64,
    record: TrialRecord,
}

impl Trial {
    /// The indices of the steps that have struck, without their sequels.
    fn struck(&self) -> Vec<usize> {
        Vec::from_iter(self.record.injected.iter().filter_map(|it| it.step))
    }

    /// When the faults with this name have begun.
    fn starts_of(&self, name: &str) -> Vec<u64> {
        let stages = self.stages.iter();
        let own =
            stages.filter(|(_, stage, it)| *stage == FaultTransition::Begin && it.name == name);
        Vec::from_iter(own.map(|(at, ..)| *at))
    }
}

/// `guests` reports what has happened before each deadline.
fn trial(
    plan: &Plan,
    seed: u64,
    steps: &[TrialStep],
    guests: impl Fn(&mut FaultInjector<'_>, u64),
) -> Trial {
    let mut tape = tape(plan, seed);
    tape.hints.dense = true;
    tape.hints.trial = steps.iter().map(|&step| step.into()).collect();
    let mut injector = FaultInjector::new(plan, &tape, None);
    (0..plan.nodes.len()).for_each(|node| injector.on_init_listening(0, node));
    let mut stages = Vec::new();
    while let Some(at) = injector.executor.next_deadline().filter(|at| *at <= 30 * S) {
        guests(&mut injector, at);
        for action in injector.advance(at) {
            match action {
                FaultAction::Record { stage, fault, .. } => stages.push((at, stage, fault)),
                FaultAction::World(WorldCommand::Start { node }) => {
                    injector.on_init_listening(at, node);
                }
                _ => {}
            }
        }
    }
    Trial {
        stages,
        quiet_ns: injector.executor.quiet_from_ns(),
        record: injector.trial().unwrap().record(),
    }
}

fn serving_from(from_ns: u64) -> impl Fn(&mut FaultInjector<'_>, u64) {
    move |injector, at| {
        if at >= from_ns || at < 200 * MS {
            injector.executor.acknowledgements.on_success(at);
        }
    }
}

/// Lets a node make the call of a trap that has been armed since the last deadline, and still is.
fn fire_a_trap(injector: &mut FaultInjector<'_>, at: u64) {
    let mut armed = BTreeMap::new();
    for operation in injector.take_operations() {
        match operation {
            OperationCommand::ArmTrap { id, node, .. } => _ = armed.insert(id, node),
            OperationCommand::Disarm { id } => _ = armed.remove(&id),
            _ => {}
        }
    }
    if let Some((id, node)) = armed.pop_first() {
        injector.input(|it, _| it.on_trap(at, trapped_call(at, node, id)));
    }
}

#[test]
fn steps_take_turns_and_the_quiet_period_follows_the_last_recovery() {
    let steps = [TrialFault::Isolate, TrialFault::Wait, TrialFault::PAUSE].map(single);
    let mut sequels = 0;
    for seed in 0..20 {
        let trial = trial(&promising(""), seed, &steps, serving_from(0));
        assert_eq!(trial.struck(), [0, 1, 2], "seed {seed}");
        let (last_ns, ..) = trial.stages.last().unwrap();
        assert!((*last_ns..last_ns + 4 * S).contains(&trial.quiet_ns));
        sequels += trial.record.injected.len() - steps.len();
    }
    assert!(sequels >= 5, "{sequels}");
}

#[test]
fn most_outages_wait_for_the_failover_and_some_end_before_it() {
    let (steps, failover_ns) = ([single(TrialFault::Isolate)], 3_200 * MS);
    let plan = promising("outage=\"3s\"; workload set client=redis");
    let trials = (0..300).map(|seed| trial(&plan, seed, &steps, serving_from(failover_ns)));
    let alone = trials.filter(|it| it.record.injected.len() == 1);
    let ends = Vec::from_iter(alone.map(|it| it.stages[1].0));
    let (waiting, brief): (Vec<u64>, Vec<u64>) = ends.iter().partition(|ns| **ns >= failover_ns);
    assert!(waiting.len() > brief.len() && !brief.is_empty(), "{ends:?}");
    assert!(brief.iter().all(|ns| *ns < 1_400 * MS), "{ends:?}");
}

#[test]
fn some_lags_end_with_a_crash_of_all_peers_that_spares_the_member() {
    let plan = promising("; workload set client=redis");
    let steps = [TrialFault::Lag(0), TrialFault::KILL].map(single);
    let ends_so = |seed: &u64| {
        let trial = trial(&plan, *seed, &steps, serving_from(0));
        let kills = trial.starts_of("process-kill");
        let together = kills.iter().filter(|it| **it == kills[0]).count();
        assert!(matches!(together, 0 | 1 | 4), "seed {seed}: {kills:?}");
        together == 4
    };
    assert!((8..25).contains(&(0..40).filter(ends_so).count()));
}

#[test]
fn a_stuck_system_gets_no_step_that_could_revive_it() {
    let steps = [TrialFault::Blackout, TrialFault::POWER_LOSS].map(single);
    let mut trials =
        (0..20).map(|seed| trial(&promising(""), seed, &steps, serving_from(u64::MAX)));
    let alone = trials.find(|it| it.record.injected.len() == 1).unwrap();
    assert!(
        (5 * S..6 * S).contains(&alone.quiet_ns),
        "{}",
        alone.quiet_ns
    );
}

#[test]
fn a_rare_step_interrupts_the_reaction_to_another_and_the_moment_is_recorded() {
    let interruption = TrialStep {
        aim: TrialAim::Line(7),
        is_rare: true,
        ..single(TrialFault::PAUSE)
    };
    let steps = [interruption, single(TrialFault::LongestIsolation)];
    let trial = trial(&promising(""), 1, &steps, |injector, at| {
        serving_from(0)(injector, at);
        if at == 5_010 * MS {
            let (text, rare_class) = ("became leader", Some(7 << 32));
            injector.observe(Some(at), 3, GuestOutput::Activity { text, rare_class });
        }
    });
    assert_eq!(trial.struck(), [1, 0]);
    let is_pause =
        |(at, _, fault): &&(u64, _, FaultEvent)| *at >= 5 * S && fault.name.ends_with("pause");
    let (at, _, pause) = trial.stages.iter().find(is_pause).unwrap();
    assert!(
        *at < 5_300 * MS && pause.affected_nodes == ["n4"],
        "{at} {pause:?}"
    );
    let [seen] = trial.record.moments[..] else {
        panic!("{:?}", trial.record);
    };
    assert_eq!(
        (seen.moment.node, seen.moment.kind, seen.moment.id),
        (0, MomentKind::Line, 7)
    );
    assert!(seen.cause.is_some() && (seen.intervals, seen.calm_intervals) == (1, 0));
}

#[test]
fn an_interruption_that_is_alone_keeps_others_out_of_its_reaction() {
    let struck = |is_alone| {
        let at_line = |template| TrialStep {
            aim: TrialAim::Line(template),
            is_rare: true,
            is_alone,
            ..single(TrialFault::CutLink)
        };
        let steps = [at_line(7), at_line(8), single(TrialFault::Wait)];
        let trial = trial(&promising(""), 1, &steps, |injector, at| {
            // The system stops serving at the first line.
            if at < 1_010 * MS {
                injector.executor.acknowledgements.on_success(at);
            }
            for (ms, node, template) in [(1_010, 2, 7), (1_310, 3, 8)] {
                let (text, rare_class) = ("a line", Some(template << 32));
                if at == ms * MS {
                    injector.observe(Some(at), node, GuestOutput::Activity { text, rare_class });
                }
            }
        });
        trial.struck()
    };
    assert_eq!((struck(true), struck(false)), (vec![2, 0], vec![2, 0, 1]));
}

#[test]
fn a_local_fault_recurs_beside_the_turns_but_only_while_writes_succeed() {
    let skew = single(TrialFault::Kind(FaultKind::Clock(ClockKind::ClockSkew)));
    let hold = TrialStep::new(TrialFault::HOLD, 0, TrialAim::Call(7, CallPhase::Before));
    let plan = promising(r#"clock-skew="1s""#);
    for (step, name) in [(skew, "clock-skew"), (hold, "call-hold")] {
        let mut steps = vec![step, single(TrialFault::EndOfCrashes)];
        steps.extend([single(TrialFault::Wait); 12]);
        let starts = |seed, serves_until_ns| {
            let trial = trial(&plan, seed, &steps, |injector, at| {
                if at < serves_until_ns {
                    injector.executor.acknowledgements.on_success(at);
                }
                fire_a_trap(injector, at);
            });
            assert_eq!(trial.record.recurrences.len(), trial.starts_of(name).len());
            trial.starts_of(name)
        };
        for seed in 0..10 {
            assert!(starts(seed, u64::MAX).len() >= 2, "{name} {seed}");
            let late = starts(seed, 4 * S).into_iter().filter(|at| *at >= 4 * S);
            assert!(late.count() <= 1, "{name} {seed}");
        }
    }
}

#[test]
fn faults_at_routine_calls_leave_a_system_most_of_its_time() {
    let hold = |site| TrialStep::new(TrialFault::HOLD, 0, TrialAim::Call(site, CallPhase::Before));
    let mut steps = Vec::from_iter((0..8).map(hold));
    steps.push(single(TrialFault::EndOfCrashes));
    steps.extend([single(TrialFault::Wait); 6]);
    for seed in 0..10 {
        let trial = trial(&promising(""), seed, &steps, |injector, at| {
            serving_from(0)(injector, at);
            fire_a_trap(injector, at);
        });
        let holds = trial
            .stages
            .iter()
            .filter(|(_, stage, _)| *stage == FaultTransition::Begin);
        let holds = Vec::from_iter(holds.map(|(at, _, it)| (*at, it.max_duration_ns.unwrap())));
        // A second trap can stop a node before the first has struck.
        let (stops, holds): (Vec<_>, Vec<_>) =
            holds.into_iter().partition(|it| it.1 == TRAP_STOP_NS);
        assert!(holds.len() >= 2.max(stops.len()), "{holds:?} {stops:?}");
        for [(began_ns, length_ns), (next_ns, _)] in holds.array_windows() {
            assert!(*next_ns >= began_ns + 4 * length_ns, "{holds:?}");
        }
        let (began_ns, length_ns) = holds[holds.len() - 1];
        assert!(began_ns + length_ns <= trial.quiet_ns, "{holds:?}");
    }
}

#[test]
fn a_split_can_leave_several_servers_on_each_side() {
    let smaller_side = |seed| {
        let trial = trial(
            &promising(""),
            seed,
            &[single(TrialFault::Split)],
            serving_from(0),
        );
        let sides = trial.stages[0].2.details.named["sides"].as_array().unwrap();
        assert_eq!(sides.len(), 2);
        sides
            .iter()
            .map(|side| side.as_array().unwrap().len())
            .min()
    };
    assert_eq!(
        BTreeSet::from_iter((0..20).flat_map(smaller_side)),
        [1, 2].into()
    );
}

#[test]
fn the_pause_of_a_peer_spares_the_node_that_has_the_moment() {
    let step = TrialStep::new(TrialFault::PausePeer, 0, TrialAim::Line(7));
    for seed in 0..20 {
        let steps = [step, single(TrialFault::Wait)];
        let trial = trial(&promising(""), seed, &steps, |injector, at| {
            serving_from(0)(injector, at);
            if at == 510 * MS {
                let (text, rare_class) = ("a line", Some(7 << 32));
                injector.observe(Some(at), 2, GuestOutput::Activity { text, rare_class });
            }
        });
        let (.., first) = &trial.stages[0];
        assert!(
            first.name.ends_with("pause") && first.affected_nodes != ["n3"],
            "{first:?}"
        );
    }
}

#[test]
fn a_paused_program_can_have_the_slowest_clock() {
    let (plan, steps) = (
        promising(r#"clock-drift="50%""#),
        [single(TrialFault::PAUSE)],
    );
    let has_slow_clock = |seed| {
        let trial = trial(&plan, seed, &steps, serving_from(0));
        let (began_ns, _, pause) = &trial.stages[0];
        let mut beside = trial.stages.iter().filter(|(at, ..)| at == began_ns);
        pause.name == "process-pause"
            && beside.any(|(.., it)| {
                it.name == "clock-drift"
                    && it.affected_nodes == pause.affected_nodes
                    && it.details.named["by"].to_string().contains('-')
            })
    };
    assert!((0..20).any(has_slow_clock));
}

#[test]
fn some_outages_last_for_many_writes() {
    // An outage that waits only for a failover ends within 3 s and a tick here.
    let steps = [single(TrialFault::Isolate)];
    let trials = (0..100).map(|seed| trial(&promising(""), seed, &steps, serving_from(0)));
    let mut alone = trials.filter(|it| it.record.injected.len() == 1);
    assert!(alone.any(|it| it.stages[1].0 - it.stages[0].0 > 4 * S));
}

#[test]
fn no_crash_follows_the_end_of_crashes() {
    use TrialFault as F;
    let steps = [F::EndOfCrashes, F::Isolate, F::KILL, F::PAUSE].map(single);
    for seed in 0..20 {
        let trial = trial(&promising(""), seed, &steps, serving_from(0));
        assert_eq!(trial.struck(), [1, 3]);
        assert!(trial.record.injected.iter().all(|it| !it.fault.is_crash()));
    }
}

#[test]
fn only_promised_classes_are_permitted_or_injected() {
    let least = promising("power-loss=#false");
    let most = promising(r#"clock-drift="10%" { disks "failing" "lost" }"#);
    use TrialFault as F;
    let unpromised = [F::POWER_LOSS, F::Blackout, F::NODE_KILL, F::ERROR];
    for fault in unpromised {
        assert!(F::permitted(&most, 0).contains(&fault), "{fault:?}");
        assert!(!F::permitted(&least, 0).contains(&fault), "{fault:?}");
        assert!(
            trial(&least, 1, &[single(fault)], serving_from(0))
                .stages
                .is_empty()
        );
    }
    assert!(!F::permitted(&promising("down=1"), 0).contains(&F::Blackout));

    let steps = [F::KILL, F::Isolate, F::PAUSE, F::KILL, F::CutLink].map(single);
    let trials = (0..40).map(|seed| trial(&least, seed, &steps, serving_from(0)));
    let names = trials
        .flat_map(|it| it.stages)
        .map(|(_, _, fault)| fault.name);
    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter(names)),
        ["partition", "pause", "process-kill", "process-pause"]
    );
}

#[test]
fn faults_keep_to_the_durations_that_their_block_states() {
    let plan =
        plan(r#"random rate="1/1000h" from="partition,pause" for="200ms..300ms"; quiet "5s""#);
    let steps = [
        TrialFault::LongestIsolation,
        TrialFault::PAUSE,
        TrialFault::Isolate,
    ]
    .map(single);
    for seed in 0..20 {
        let trial = trial(&plan, seed, &steps, serving_from(0));
        let times = |wanted| {
            let stages = trial
                .stages
                .iter()
                .filter(move |(_, stage, _)| *stage == wanted);
            Vec::from_iter(stages.map(|(at, ..)| *at))
        };
        let (begins, ends) = (times(FaultTransition::Begin), times(FaultTransition::End));
        assert!(begins.len() >= 2 && begins.len() == ends.len());
        for (begin, end) in begins.iter().zip(ends) {
            assert!(
                (200 * MS..=300 * MS).contains(&(end - begin)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn each_step_survives_its_stored_form() {
    let mut aims = vec![TrialAim::Leader, TrialAim::Follower, TrialAim::Line(3)];
    aims.extend([TrialAim::Request, TrialAim::Peer(1), TrialAim::Lasting(45)]);
    aims.push(TrialAim::Replica(2));
    let phases = [CallPhase::Before, CallPhase::After, CallPhase::Flush(1)];
    aims.extend(phases.map(|phase| TrialAim::Call(u32::MAX, phase)));
    for fault in (0..).map_while(|number| TrialFault::try_from(number).ok()) {
        for (&aim, is_rare) in aims.iter().zip([false, true].into_iter().cycle()) {
            let step = TrialStep {
                is_rare,
                is_alone: !is_rare,
                max_skip: 7,
                ..TrialStep::new(fault, 2, aim)
            };
            assert_eq!(TrialStep::try_from(<[u32; 4]>::from(step)), Ok(step));
        }
    }
    assert!(TrialStep::try_from([u32::MAX, 0, 0, 0]).is_err());
    assert!(TrialStep::try_from([1, 0, 40, 0]).is_err());
}
