//! Boot snapshots: runs that replay a cached boot must be identical to runs that execute every
//! boot.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_checkers::property::decode::decode;
use chaosrun_checkers::property::observation::{InitObservation, ObservationKind};
use chaosrun_language::plan::CompiledPlan;
use chaosrun_simulator::replay::compare::difference;
use chaosrun_simulator::replay::run_with_restores;
use chaosrun_simulator::run::{NoopObserver, RunSetup};
use chaosrun_vmm::machine::{
    BootSnapshot, Machine, MachineConfig, MachineEvent, MachineInput, MachineOutput,
    MachineOutputKind, ReplayedBoot,
};
use chaosrun_vmm::tape::{Stream, Tape};
use chaosrun_vmm::time::VirtTime;
use chaosrun_vmm::world::{
    BootCache, BootCacheStats, BootFileStore, Chance, NodeConfig, World, WorldCommand, WorldConfig,
    WorldEvent, WorldEventKind, WorldSnapshot,
};
use serde_json::Value;

use crate::faults::pair::{MILLI, compiled, forked, guest_events, images, run_with, world};

/// Two nodes with the same image, one of which reboots.
const IDENTICAL_NODES: &str = r#"
scenario "alike" schema=1 {
    kernel "tiny"
    guest "observer" crate="observer" { args "random" }
    node "n1" "n2" { guest "observer"; memory "64MiB"; }
    faults { at "50ms" { kill "n1" restart-after="20ms" } }
    run duration="300ms" seed=1
}"#;

/// Returns the random number that each boot's program got from its kernel, by node and boot.
fn random_numbers(seed: u64, boots: &BootCache) -> Vec<String> {
    let mut compiled = compiled(IDENTICAL_NODES);
    compiled.plan.run.seed_first = seed;
    let outcome = run_with(&compiled, &images(IDENTICAL_NODES, &compiled), boots);
    let events = ["n1", "n2"].map(|node| guest_events(&outcome, node, "random"));
    let number = |(_, details): &(u64, Value)| details["number"].to_string();
    events.iter().flatten().map(number).collect()
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn boots_that_share_a_snapshot_get_different_random_numbers() {
    let boots = BootCache::enabled(None);
    let first = random_numbers(1, &boots);
    let second = random_numbers(2, &boots);
    assert_eq!(
        boots.counters().executed,
        1,
        "the nodes share one boot snapshot"
    );
    let different: BTreeSet<&String> = first.iter().chain(&second).collect();
    assert_eq!(different.len(), 6, "{first:?} {second:?}");
    assert_eq!(random_numbers(1, &BootCache::disabled()), first);
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_cached_boot_executes_at_most_a_tenth_of_its_instructions() {
    let is_start = |event: &WorldEvent| match &event.kind {
        WorldEventKind::Machine(MachineEvent::Sdk(message)) => {
            let observations = decode(message).1;
            matches!(
                observations[..],
                [ObservationKind::Init(InitObservation::Started { .. })]
            )
        }
        _ => false,
    };
    // With a file system, the executed part is slightly over a tenth of the short boot of `tiny`.
    for (kernel, disk) in [
        ("tiny", ""),
        ("debian", r#"filesystem="ext4" mount="/data""#),
    ] {
        let devices = format!(r#"network "lan"; disk "data" size="16MiB" {disk};"#);
        let text = IDENTICAL_NODES
            .replace("tiny", kernel)
            .replace(r#""64MiB";"#, &format!(r#""128MiB"; {devices}"#))
            .replace("faults {", "network \"lan\"\n faults {");
        let compiled = compiled(&text);
        let (images, boots) = (images(&text, &compiled), BootCache::enabled(None));
        let mut world = world(&compiled, &images, &Tape::new(1), &boots);
        let mut started = BTreeSet::new();
        while started.len() < images.len() {
            assert!(world.now().0 < 20_000 * MILLI, "the programs did not start");
            world.step(world.now().after(MILLI / 10)).unwrap();
            let events = world.take_events().into_iter();
            started.extend(events.filter(is_start).map(|event| event.node));
        }
        let (own, all) = (world.executed(), world.retired());
        println!("{kernel}: {own} of {all} instructions");
        assert!(
            own > 0 && own * 10 <= all,
            "{kernel}: {own} of {all} instructions"
        );
    }
}

/// Steps a real machine and a replayed boot in lockstep and compares them. Returns the number of
/// steps at which all vCPUs were idle.
fn side_by_side(image: &NodeImage, vcpus: u32, rate: u64) -> u32 {
    let config = MachineConfig {
        memory: 128 << 20,
        initrd: Some(&image.initrd),
        cmdline: image.cmdline.clone(),
        identity: image.identity.clone(),
        control: true,
        entropy: true,
        external_input: true,
        vcpus,
        rate,
        ..MachineConfig::new(&image.kernel)
    };
    let recorded = BootSnapshot::record(&config).expect("no engine error");
    let recorded = recorded.expect("init requests its identity");
    let mut replayed = ReplayedBoot::new(&config, Arc::new(recorded));
    let mut machine = Machine::new(&config).expect("create the machine");
    let mut stream = Tape::new(rate).stream("moments");
    let (mut time, mut idle, mut busy) = (0, 0, 0);
    let (mut observed, mut expected) = (String::new(), String::new());
    loop {
        time += 1 + stream.below(MILLI / 10);
        machine.run_until(VirtTime(time)).expect("no engine error");
        if !replayed.advance(VirtTime(time)) {
            break;
        }
        assert_eq!(replayed.now(), machine.now());
        assert_eq!(replayed.retired(), machine.retired());
        assert_eq!(replayed.next_event(), machine.next_event(), "at {time}");
        match replayed.next_event() {
            Some(_) => idle += 1,
            None => busy += 1,
        }
        assert_eq!(replayed.components(), machine.components(false).unwrap());
        observed += &console(replayed.take_outputs());
        expected += &console(machine.take_outputs());
        assert_eq!(observed, expected);
    }
    assert!(busy > 30, "only {busy} busy steps");
    let mut replayed = replayed.into_machine(&config).expect("create the machine");
    for _ in 0..20 {
        replayed.run_until(VirtTime(time)).expect("no engine error");
        machine.run_until(VirtTime(time)).expect("no engine error");
        let hashes = [&mut replayed, &mut machine].map(|machine| machine.state_hash().unwrap());
        assert_eq!(hashes[0].differences(&hashes[1]), [""; 0]);
        observed += &console(replayed.take_outputs());
        expected += &console(machine.take_outputs());
        assert_eq!(observed, expected);
        time += MILLI;
    }
    idle
}

/// Returns the console text in `outputs`.
fn console(outputs: Vec<MachineOutput>) -> String {
    let text = |output: MachineOutput| match output.kind {
        MachineOutputKind::Event(MachineEvent::Console(bytes)) => {
            String::from_utf8_lossy(&bytes).into_owned()
        }
        _ => String::new(),
    };
    outputs.into_iter().map(text).collect()
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_replayed_boot_matches_the_machine_at_every_step() {
    let image = |text: &str| images(text, &compiled(text))[0].clone();
    // At this rate an instruction takes a fractional number of nanoseconds.
    side_by_side(&image(IDENTICAL_NODES), 2, 700);
    // Debian's kernel idles during its boot.
    let debian = IDENTICAL_NODES.replace("tiny", "debian");
    assert!(side_by_side(&image(&debian), 1, 1000) > 10);
}

/// A scenario with crashes during boots, skewed clocks, and every kind of input that can reach a
/// booting machine.
pub const REBOOTS: &str = r#"
scenario "lives" schema=1 {
    kernel "tiny"
    guest "observer" crate="observer" { args "watch" "n1" }
    guest "crier" crate="observer" { args "shout" "n1" }
    network "lan"
    node "n1" {
        guest "observer" { env LONG="DESCRIPTION"; }
        memory "64MiB"
        disk "data" size="16MiB" filesystem="ext4" mount="/data"
        network "lan"
    }
    node "n2" {
        guest "observer"
        memory "64MiB"
        disk "data" size="16MiB" filesystem="ext4" mount="/data"
        network "lan"
        clock skew="1234567ns" drift="50ppm"
    }
    node "n3" {
        guest "observer"
        memory "64MiB"
        vcpus 2
        interleave "random" min=1000 max=90000
        disk "data" size="16MiB"
        network "lan"
        clock drift="-20ppm"
        tag "last"
    }
    // Whose frames come while the others boot.
    node "n4" { guest "crier"; memory "64MiB"; network "lan"; }
    faults {
        at "50ms" { kill "n1" restart-after="20ms" }
        at "80ms" { irq "n1" line=16 }
        at "85ms" { clock-jump "n1" by="2s" }
        at "60ms" { power-loss "n3" restart-after="35ms" }
        at "105ms" { kill "n3" restart-after="10ms" }
        at "120ms" { disk-slow "data" tag="last" by="1ms..3ms" for="300ms" }
        at "130ms" { disk-read-error "data" tag="last" for="300ms" }
        at "150ms" { kill "n2" restart-after="50ms" }
        at "210ms" { pause "n2" for="60ms" }
        at "350ms" { kill "n2" restart-after="10ms" }
        at "370ms" { clock-skew "n2" by="50ms" for="100ms" }
        at "400ms" { kill "n1" restart-after="10ms" }
        at "420ms" { delayed-timer "n1" by="1ms" for="300ms" }
        at "500ms" { kill "n3" restart-after="1ms" }
        at "510ms" { throttle "n3" to="50%" for="200ms" }
    }
    run duration="2s" seed=1
}"#;

/// Compiles [`REBOOTS`] with a node identity that is too long for init to fetch in one request.
pub fn reboots_plan() -> CompiledPlan {
    compiled(&REBOOTS.replace("DESCRIPTION", &"long ".repeat(2000)))
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn runs_are_the_same_whether_boots_are_executed_again_or_not() {
    let compiled = reboots_plan();
    let images = images(REBOOTS, &compiled);
    let boots = BootCache::enabled(None);
    let fresh = run_with(&compiled, &images, &BootCache::disabled());
    let once = run_with(&compiled, &images, &boots);
    assert_eq!(difference(&fresh, &once), None);
    let counters = boots.counters();
    // Two nodes share an image. There are four initial boots and at least six after faults.
    assert_eq!(counters.executed, 3);
    let looked_at = fresh.counters.nodes[2].disks[0];
    assert!(looked_at.read_errors > 0, "only the kernel reads this disk");
    assert!(counters.begun >= 10, "{counters:?}");
    let problems: Vec<_> = fresh
        .results
        .iter()
        .filter(|j| j.failure.is_some())
        .collect();
    assert!(problems.is_empty(), "{problems:?}");
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn random_restores_do_not_change_a_run() {
    let compiled = reboots_plan();
    let images = images(REBOOTS, &compiled);
    let boots = BootCache::enabled(None);
    let whole = run_with(&compiled, &images, &BootCache::disabled());
    let tape = Tape::new(compiled.plan.run.seed_first);
    let mut all = 0;
    for number in 0..4 {
        let mut choices = Tape::new(number).stream("jumps");
        let setup = RunSetup {
            plan: &compiled.plan,
            tape: &tape,
            recorded: None,
            world: world(&compiled, &images, &tape, &boots),
        };
        let fork = |from: &WorldSnapshot| Ok(forked(&compiled, &images, &tape, &boots, from));
        let run = run_with_restores(setup, &fork, &mut choices, &mut NoopObserver);
        let (outcome, restores) = run.expect("no simulation error");
        assert_eq!(difference(&whole, &outcome), None, "round {number}");
        all += restores;
    }
    assert!(all >= 8, "only {all} restores");
}

/// In-memory boot snapshot files, and the reasons for which files were refused.
#[derive(Default)]
struct MemoryStore(
    Mutex<std::collections::BTreeMap<String, Vec<u8>>>,
    Mutex<Vec<String>>,
);

/// A handle to a [`MemoryStore`] that a `BootCache` can own.
struct SharedStore(Arc<MemoryStore>);

impl BootFileStore for SharedStore {
    fn load(&self, name: &str) -> Option<Vec<u8>> {
        self.0.0.lock().unwrap().get(name).cloned()
    }

    fn begin(&self, _name: &str) {}

    fn store(&self, name: &str, bytes: &[u8]) {
        let mut files = self.0.0.lock().unwrap();
        files.insert(name.to_owned(), bytes.to_vec());
    }

    fn refuse(&self, name: &str, why: &str) {
        let mut refused = self.0.1.lock().unwrap();
        refused.push(why.to_owned());
        self.0.0.lock().unwrap().remove(name);
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_boot_of_another_image_is_refused() {
    let compiled = reboots_plan();
    let images = images(REBOOTS, &compiled);
    let stored = Arc::new(MemoryStore::default());
    let run = || {
        let boots = BootCache::enabled(Some(Box::new(SharedStore(Arc::clone(&stored)))));
        (run_with(&compiled, &images, &boots), boots.counters())
    };
    let (first, _) = run();
    let swapped = || {
        let mut files = stored.0.lock().unwrap();
        let (names, contents): (Vec<_>, Vec<_>) = files.clone().into_iter().unzip();
        assert_eq!(names.len(), 3);
        let (first, others) = contents.split_at(1);
        let turned = others.iter().chain(first).cloned();
        *files = names.into_iter().zip(turned).collect();
    };
    swapped();
    let (second, counters) = run();
    assert_eq!(difference(&first, &second), None);
    assert_eq!((counters.executed, counters.loaded), (3, 0));
    assert_eq!(stored.1.lock().unwrap().len(), 3);
}

const SHORT: &str = r#"
scenario "short" schema=1 {
    kernel "tiny"
    guest "observer" crate="observer" { args "watch" "n1" }
    node "n1" { guest "observer"; memory "64MiB" }
    run duration="200ms" seed=1
}"#;

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn boot_snapshot_files_are_used_and_damaged_ones_are_refused() {
    let compiled = compiled(SHORT);
    let images = images(SHORT, &compiled);
    let stored = Arc::new(MemoryStore::default());
    let run = || {
        let boots = BootCache::enabled(Some(Box::new(SharedStore(Arc::clone(&stored)))));
        (run_with(&compiled, &images, &boots), boots.counters())
    };
    let counters = |executed, loaded| BootCacheStats {
        executed,
        loaded,
        begun: 1,
    };
    let fresh = run_with(&compiled, &images, &BootCache::disabled());
    let (first, executed) = run();
    assert_eq!(
        (difference(&fresh, &first), executed),
        (None, counters(1, 0))
    );
    let good = stored.0.lock().unwrap().clone();
    let (second, loaded) = run();
    assert_eq!(
        (difference(&fresh, &second), loaded),
        (None, counters(0, 1))
    );

    let mut stream = Tape::new(3).stream("damage");
    for round in 0..12 {
        *stored.0.lock().unwrap() = good.clone();
        for bytes in stored.0.lock().unwrap().values_mut() {
            let at = stream.below(bytes.len() as u64) as usize;
            match round {
                // The header holds the magic, the version and the checksum.
                0 => bytes[3] ^= 1,
                1 => bytes[8] ^= 4,
                2 => bytes[40] ^= 1,
                3 => bytes.clear(),
                4..8 => bytes.truncate(at),
                _ => bytes[at] ^= 1 << stream.below(8),
            }
        }
        let (again, counted) = run();
        assert_eq!(
            (difference(&fresh, &again), counted),
            (None, counters(1, 0))
        );
        assert_eq!(
            stored.1.lock().unwrap().len(),
            round + 1,
            "each damaged file should be refused"
        );
    }
}

/// A world's state hash after a step, and the events since the previous step.
#[derive(PartialEq, Eq)]
struct Observed {
    chain: u128,
    /// Instructions retired, and how many of them were not covered by a boot snapshot.
    instructions: (u64, u64),
    events: Vec<WorldEvent>,
}

type Step = (u64, Vec<WorldCommand>);

fn run_step(world: &mut World, (time, commands): &Step) -> Observed {
    while world.now().0 < *time {
        world.step(VirtTime(*time)).expect("no engine error");
    }
    let observed = Observed {
        chain: world.state_hash().unwrap().chain,
        instructions: (world.retired(), world.executed()),
        events: join_console_lines(world.take_events()),
    };
    for command in commands {
        world.command(command.clone()).unwrap();
    }
    observed
}

/// Joins console events into whole lines, so that the comparison does not depend on how output was
/// split.
fn join_console_lines(events: Vec<WorldEvent>) -> Vec<WorldEvent> {
    use chaosrun_vmm::machine::MachineEvent::Console;
    use chaosrun_vmm::world::WorldEventKind::Machine;
    let mut joined: Vec<WorldEvent> = Vec::new();
    for event in events {
        let node = event.node;
        let last = joined.iter_mut().rev().find(|other| other.node == node);
        match (last.map(|last| &mut last.kind), &event.kind) {
            (Some(Machine(Console(line))), Machine(Console(more))) if !line.ends_with(b"\n") => {
                line.extend_from_slice(more);
            }
            _ => joined.push(event),
        }
    }
    joined
}

/// Returns random times, many of them during boots, each with the commands to send then.
fn schedule(stream: &mut Stream) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut time = 0;
    while time < 900 * MILLI {
        time += 1 + stream.below(30 * MILLI);
        let node = stream.below(3) as usize;
        let commands = match stream.below(12) {
            0 | 1 => vec![
                WorldCommand::PowerLoss {
                    node,
                    torn: Chance::ALWAYS,
                },
                WorldCommand::Start { node },
            ],
            2 => vec![WorldCommand::Pause { node }],
            3 | 4 => vec![WorldCommand::Resume { node }],
            5 => vec![WorldCommand::SetDateOffset {
                node,
                moved_ns: stream.below(1 << 40) as i64,
            }],
            6 => vec![WorldCommand::Drift {
                node,
                ppb: stream.below(100_000) as i64 - 50_000,
            }],
            7 => vec![WorldCommand::Input {
                node,
                input: MachineInput::Irq { line: 16 },
            }],
            8 => vec![WorldCommand::Control {
                node,
                bytes: b"\n".to_vec(),
            }],
            _ => Vec::new(),
        };
        steps.push((time, commands));
    }
    steps
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn worlds_with_replayed_boots_restore_and_fork_correctly() {
    rounds(1..4);
}

#[test]
#[ignore = "takes two hours"]
fn a_thousand_worlds_with_replayed_boots_restore_and_fork_correctly() {
    for hundred in 10..20 {
        rounds(hundred * 100..(hundred + 1) * 100);
        eprintln!("{} rounds agree", (hundred - 9) * 100);
    }
}

/// For each seed, runs a world once straight through and once with random restores and forks, and
/// compares every step.
fn rounds(seeds: std::ops::Range<u64>) {
    let compiled = reboots_plan();
    let images = images(REBOOTS, &compiled);
    let boots = BootCache::enabled(None);
    for seed in seeds {
        let tape = Tape::new(seed);
        let mut stream = Tape::new(seed).stream("boots");
        let schedule = schedule(&mut stream);
        let mut fresh = world(&compiled, &images, &tape, &BootCache::disabled());
        let expected: Vec<Observed> = schedule.iter().map(|m| run_step(&mut fresh, m)).collect();
        let counters = fresh.counters();

        let mut world = world(&compiled, &images, &tape, &boots);
        let mut stored: Vec<(usize, WorldSnapshot)> = Vec::new();
        let (mut at, mut restores) = (0, 0);
        while at < schedule.len() {
            let observed = run_step(&mut world, &schedule[at]);
            let context = (seed, at, schedule[at].0, restores);
            assert_eq!(
                observed.instructions, expected[at].instructions,
                "{context:?}"
            );
            assert!(observed.events == expected[at].events, "{context:?}");
            assert_eq!(observed.chain, expected[at].chain, "{context:?}");
            at += 1;
            if stream.below(2) == 0 {
                stored.push((at, world.snapshot().unwrap()));
            }
            if restores < 12 && !stored.is_empty() && stream.below(3) == 0 {
                restores += 1;
                let (to, snapshot) = &stored[stream.below(stored.len() as u64) as usize];
                if stream.below(2) == 0 {
                    world.restore(snapshot).unwrap();
                } else {
                    world = forked(&compiled, &images, &tape, &boots, snapshot);
                }
                at = *to;
            }
        }
        assert!(restores >= 6, "only {restores} restores");
        assert!(world.counters() == counters);
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_snapshot_is_refused_if_a_node_boots_another_image() {
    let (compiled, boots) = (compiled(SHORT), BootCache::enabled(None));
    let images = images(SHORT, &compiled);
    let config = |more: &str| WorldConfig {
        tape: Tape::new(1),
        nodes: vec![NodeConfig {
            memory: 64 << 20,
            initrd: Some(Arc::clone(&images[0].initrd)),
            cmdline: images[0].cmdline.clone() + more,
            identity: images[0].identity.clone(),
            control: true,
            entropy: true,
            ..NodeConfig::new("n1", Arc::clone(&images[0].kernel))
        }],
        networks: Vec::new(),
        boots: boots.clone(),
        jobs: 1,
    };
    let mut world = World::new(config("")).unwrap();
    // Once during the replayed boot, and once after it.
    for (time, executes) in [(MILLI, false), (500 * MILLI, true)] {
        run_step(&mut world, &(time, Vec::new()));
        assert_eq!(world.executed() > 0, executes);
        let mut bytes = Vec::new();
        world.snapshot().unwrap().write(&mut bytes).unwrap();
        assert!(
            bytes.len() < 8 << 20,
            "the snapshot should not contain the boot: {} bytes",
            bytes.len()
        );
        assert!(WorldSnapshot::read(&mut &bytes[..], &config("")).is_ok());
        let refused = WorldSnapshot::read(&mut &bytes[..], &config(" loglevel=7")).err();
        assert!(
            refused
                .unwrap()
                .to_string()
                .contains("boots a different image")
        );
    }
}
