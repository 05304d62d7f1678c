//! Runs that are kept in the middle of things and go on elsewhere, against one that was never stopped.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use chaosrun::explore::ground::{ClusterSpec, Ground};
use chaosrun::explore::search::{Search, SearchSettings};
use chaosrun::explore::strategy::Strategy;
use chaosrun::plan::model::ForkSpec;
use chaosrun::run::batch::{BatchObserver, RunRange, RunTask, TaskError, run_batch};
use chaosrun::run::compare::difference;
use chaosrun::run::{
    ReadyCache, RunEndReason, RunOutcome, RunProgress, SnapshotRequest, StoredRun,
};
use chaosrun_vmm::engine::{CoverageScope, EngineOptions};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;

use crate::boots::{LIVES, lives};
use crate::pair::{MILLI, compiled, images};

/// Nobody watches.
struct Unwatched;

impl BatchObserver for Unwatched {
    fn begin(&self, _: usize) {}

    fn progress(&self, _: usize, _: RunProgress) -> Option<String> {
        None
    }

    fn end(&self, _: usize, _: &Result<RunOutcome, TaskError>) -> bool {
        true
    }
}

#[test]
fn runs_that_go_on_elsewhere_come_to_the_same() {
    let mut compiled = lives();
    // Some moments are before it and some behind it.
    compiled.plan.run.forks.push(ForkSpec {
        storms: None,
        steps: None,
        ambushes: None,
        at_ns: 100 * MILLI,
        faults: Some(3),
        inputs: Some(5),
        schedule: Some(7),
    });
    let images = images(LIVES, &compiled);
    let tape = Tape::new(compiled.plan.run.seed_first);
    let (once, fresh) = (BootCache::enabled(None), BootCache::disabled());
    let whole = RunTask {
        plan: &compiled.plan,
        images: &images,
        tape: &tape,
        engine_options: EngineOptions::default(),
        captures: None,
        boots: &once,
        jumps: None,
        leg: RunRange::Whole,
    };
    let run = |tasks: &[RunTask<'_>]| -> Vec<RunOutcome> {
        let outcomes = run_batch(tasks, 2, &Unwatched, &|_, outcome| outcome);
        let outcomes = outcomes.into_iter().flatten();
        outcomes
            .map(|outcome| outcome.expect("the world works"))
            .collect()
    };
    let expected = run(&[whole]).remove(0);
    let ready = expected.ready_ns.expect("all nodes are ready");
    let moments = [
        // All boot; a node boots again; one stands still; all that goes wrong with disks and clocks.
        ready / 4,
        ready + 75 * MILLI,
        ready + 240 * MILLI,
        ready + 415 * MILLI,
    ];
    let halts = moments.map(|at_ns| SnapshotRequest {
        at_ns,
        kept: Mutex::new(None),
    });
    let tasks: Vec<_> = halts
        .iter()
        .map(|halt| RunTask {
            leg: RunRange::To(halt),
            ..whole
        })
        .collect();
    run(&tasks);
    let kept = halts.map(|halt| {
        let kept = halt.kept.into_inner().unwrap();
        kept.expect("the run came there").to_bytes().unwrap()
    });
    let mut tasks: Vec<_> = kept
        .iter()
        .map(|kept| RunTask {
            leg: RunRange::From(kept),
            ..whole
        })
        .collect();
    // Whoever has no records of boots executes them.
    for number in 0..2 {
        tasks.push(RunTask {
            boots: &fresh,
            ..tasks[number]
        });
    }
    for (number, outcome) in run(&tasks).iter().enumerate() {
        assert_eq!(difference(&expected, outcome), None, "run {number}");
    }
}

/// Two nodes with something on their network and on a disk, of which one shows `early` before all are ready.
const READY: &str = r#"
scenario "ready" schema=1 {
    kernel "tiny"
    guest "observer" crate="observer" { args "prompt" "early\n" }
    guest "crier" crate="observer" { args "shout" "n1" }
    network "lan" latency="1ms" jitter="300us"
    node "n1" { guest "observer"; memory "64MiB"; network "lan"; }
    node "n2" {
        guest "crier"
        memory "64MiB"
        network "lan"
        disk "data" size="16MiB" filesystem="ext4" mount="/data"
    }
    faults { at "50ms" { partition "lan" for="30ms" { side "n1"; side "n2"; } } }
    run duration="200ms" seed=1
}"#;

/// Runs that are kept in memory.
#[derive(Default)]
struct Memory {
    runs: Mutex<BTreeMap<String, Vec<u8>>>,
    /// What came of each question for one: `found`, `executed`, or why it was refused.
    asked: Mutex<Vec<String>>,
}

impl Memory {
    fn note(&self, what: &str) {
        self.asked.lock().unwrap().push(what.to_owned());
    }
}

impl ReadyCache for Memory {
    fn find(&self, name: &str) -> Option<Vec<u8>> {
        let found = self.runs.lock().unwrap().get(name).cloned();
        found.inspect(|_| self.note("found"))
    }

    fn wants(&self, _: u64) -> bool {
        self.note("got ready");
        true
    }

    fn keep(&self, name: &str, run: StoredRun) {
        let bytes = run.to_bytes().expect("there is room");
        self.runs.lock().unwrap().insert(name.to_owned(), bytes);
    }

    fn refuse(&self, _: &str, why: &str) {
        self.note(why);
    }
}

#[test]
fn a_run_begins_where_an_earlier_one_was_ready_whatever_comes_later() {
    let kept = Memory::default();
    let images = images(READY, &compiled(READY));
    // Runs the text in both ways, compares them, and returns what was asked for meanwhile.
    let same = |text: &str, seed: u64| {
        let compiled = compiled(text);
        let tape = chaosrun::run::tape(&compiled.plan, seed);
        let boots = BootCache::enabled(None);
        let run = |leg: RunRange<'_>| {
            let folder = tempfile::tempdir().unwrap();
            let task = RunTask {
                plan: &compiled.plan,
                images: &images,
                tape: &tape,
                engine_options: EngineOptions::default(),
                captures: Some(folder.path()),
                boots: &boots,
                jumps: None,
                leg,
            };
            let mut outcomes = run_batch(&[task], 1, &Unwatched, &|_, outcome| outcome);
            let outcome = outcomes.remove(0).unwrap().expect("the world works");
            (
                outcome,
                std::fs::read(folder.path().join("lan.pcapng")).unwrap(),
            )
        };
        let (expected, traffic) = run(RunRange::Whole);
        let (outcome, again) = run(RunRange::Ready(&kept));
        assert_eq!(difference(&expected, &outcome), None, "{text}");
        let some = expected.end != RunEndReason::Complete || traffic.len() > 500;
        assert!(traffic == again && some, "{text}");
        std::mem::take(&mut *kept.asked.lock().unwrap())
    };
    assert_eq!(same(READY, 1), ["got ready"]);
    assert_eq!(same(READY, 1), ["found"]);
    // What comes later and what is judged may change.
    let later = READY
        .replace(
            "partition \"lan\" for=\"30ms\" { side \"n1\"; side \"n2\"; }",
            "pause \"n2\" for=\"9ms\"",
        )
        .replace("200ms", "300ms")
        .replace(
            "faults {",
            "properties { never console=\"late\"; }\n faults {",
        );
    assert_eq!(same(&later, 1), ["found"]);
    // A run that ends before all are ready does not begin there.
    let early = later.replace("\"late\"", "\"early\"");
    let early = early.replace("seed=1", "seed=1 stop-on-failure=#true");
    assert_eq!(same(&early, 1), ["found"]);
    // What matters before that may not.
    for other in [("300us", "200us"), ("seed=1", "seed=1 hash-every=\"70ms\"")] {
        assert_eq!(same(&READY.replace(other.0, other.1), 1), ["got ready"]);
    }
    assert_eq!(same(READY, 2), ["got ready"]);
    // Seeds may have the beginning of another one.
    let shared = READY.replace("faults {", "ready seed=1\n faults {");
    assert_eq!(same(&shared, 1), ["got ready"]);
    assert_eq!([same(&shared, 2), same(&shared, 3)], [["found"], ["found"]]);
    for bytes in kept.runs.lock().unwrap().values_mut() {
        bytes.truncate(bytes.len() / 2);
    }
    let asked = same(READY, 1);
    assert!(
        asked.len() == 3 && asked[1].contains("ends too soon"),
        "{asked:?}"
    );
}

/// So many rounds of a search with other faults, whose branches take so many nanoseconds.
fn search_of(
    ground: &mut Ground<'_>,
    source: ClusterSpec<'_>,
    rounds: usize,
    stretch_ns: u64,
) -> Search {
    let (ready_ns, end_ns) = ground.span_ns;
    let settings = SearchSettings {
        branches: 3,
        depth: 4,
        stretch_ns,
        grid_ns: source.plan.run.hash_every_ns,
        end_ns,
        quiet_ns: end_ns,
        seed: 1,
        arms: vec![Strategy::Faults],
        goals: Vec::new(),
    };
    let mut search = Search::new(
        settings,
        source.tape.without_boot_seed(),
        ready_ns,
        &ground.sights,
    );
    let mut enough = |search: &Search| (search.rounds.len() == rounds).then(String::new);
    ground.search(&mut search, &mut enough, &|| None).unwrap();
    search
}

#[test]
fn a_search_without_room_derives_its_moments_again_and_comes_to_the_same() {
    let pauses = r#"faults { every "15ms" jitter="7ms" { pause "n2" for="1ms..5ms" };"#;
    let text = READY.replace("faults {", pauses);
    let compiled = compiled(&text.replace("seed=1", "seed=1 hash-every=\"10ms\""));
    let source = ClusterSpec {
        plan: &compiled.plan,
        images: &images(READY, &compiled),
        tape: &chaosrun::run::tape(&compiled.plan, 1),
        engine_options: EngineOptions {
            coverage: CoverageScope::Kernel,
            ..EngineOptions::default()
        },
        boots: &BootCache::enabled(None),
        ready: None,
    };
    let [(roomy, none), (tight, some)] = [u64::MAX, 1].map(|memory| {
        let mut ground = Ground::new(source, 2, memory, &|| None).unwrap().unwrap();
        (
            search_of(&mut ground, source, 40, 10 * MILLI),
            ground.derived(),
        )
    });
    assert!(
        none == 0 && some >= 5,
        "{none} and {some} were derived again"
    );
    assert!(roomy == tight);
}

#[test]
fn a_panic_in_a_branch_is_an_error_of_the_search() {
    let compiled = compiled(READY);
    let source = ClusterSpec {
        plan: &compiled.plan,
        images: &images(READY, &compiled),
        tape: &Tape::new(1),
        engine_options: EngineOptions::default(),
        boots: &BootCache::enabled(None),
        ready: None,
    };
    let mut ground = Ground::new(source, 2, u64::MAX, &|| None).unwrap().unwrap();
    let mut search = search_of(&mut ground, source, 1, 100 * MILLI);
    // Workers ask this.
    let ended = ground.search(&mut search, &mut |_| None, &|| panic!("a defect"));
    assert_eq!(ended.unwrap_err().to_string(), "the run panicked: a defect");
}

#[test]
fn a_search_begins_where_a_run_was_ready_and_is_not_charged_for_boots() {
    let crash = r#"faults { between "10ms" "50ms" { kill "n2" restart-after="1ms" };"#;
    let compiled = compiled(&READY.replace("faults {", crash));
    let (plan, images) = (&compiled.plan, &images(READY, &compiled));
    let (kept, boots) = (Memory::default(), BootCache::enabled(None));
    let (tape, engine_options) = (&chaosrun::run::tape(plan, 1), EngineOptions::default());
    let covered = EngineOptions {
        coverage: CoverageScope::Kernel,
        ..engine_options
    };
    let folder = tempfile::tempdir().unwrap();
    let task = RunTask {
        plan,
        images,
        tape,
        engine_options,
        captures: Some(folder.path()),
        boots: &boots,
        jumps: None,
        leg: RunRange::Ready(&kept),
    };
    let outcome = run_batch(&[task], 1, &Unwatched, &|_, outcome| outcome).remove(0);
    let whole = outcome.unwrap().expect("the world works");
    let search = |boots: &BootCache, ready: Option<&dyn ReadyCache>| {
        let source = ClusterSpec {
            plan,
            images,
            tape,
            engine_options: covered,
            boots,
            ready,
        };
        // Only a way from power-on asks more than once whether to go on.
        let asked = AtomicBool::new(false);
        let stop = || {
            let again = asked.swap(true, Ordering::Relaxed);
            (again && ready.is_some()).then(|| "it began at power-on".to_owned())
        };
        let mut ground = Ground::new(source, 2, u64::MAX, &stop).unwrap().unwrap();
        search_of(&mut ground, source, 1, 200 * MILLI)
    };
    let searched = search(&boots, Some(&kept));
    assert_eq!(*kept.asked.lock().unwrap(), ["got ready", "found"]);
    assert!(searched == search(&BootCache::disabled(), None));
    // The run has three boots and each of three branches has one, which is most of what they retire.
    let charged = searched.rounds[0].instructions;
    assert!(
        charged > 0 && charged < whole.instructions / 3,
        "{charged} of {}",
        whole.instructions
    );
}

#[test]
fn seeds_that_share_how_nodes_get_ready_differ_from_then_on() {
    let text = READY.replace("seed=1", "seed=1 hash-every=\"10ms\"");
    let shared = text.replace("faults {", "ready seed=1\n faults {");
    let images = images(READY, &compiled(READY));
    let run = |text: &str, seed: u64| {
        let compiled = compiled(text);
        let task = RunTask {
            plan: &compiled.plan,
            images: &images,
            tape: &chaosrun::run::tape(&compiled.plan, seed),
            engine_options: EngineOptions::default(),
            captures: None,
            boots: &BootCache::enabled(None),
            jumps: None,
            leg: RunRange::Whole,
        };
        let mut outcomes = run_batch(&[task], 1, &Unwatched, &|_, outcome| outcome);
        outcomes.remove(0).unwrap().expect("the world works")
    };
    let plain = run(&text, 1);
    assert_eq!(difference(&plain, &run(&shared, 1)), None);
    let ready = plain.ready_ns.expect("all nodes are ready");
    let before = |outcome: &RunOutcome| {
        let hashes = outcome.chain.iter();
        let mut before = hashes.filter(|hash| hash.time.as_nanos() <= ready).cloned();
        (before.next_back().expect("there is one"), outcome.ready_ns)
    };
    let others = [2, 3].map(|seed| run(&shared, seed));
    let [second, third] = &others;
    assert_eq!(
        [before(second), before(third)],
        [before(&plain), before(&plain)]
    );
    let ends = [&plain, second, third].map(|outcome| outcome.chain.last().unwrap().chain);
    assert!(ends[0] != ends[1] && ends[1] != ends[2] && ends[0] != ends[2]);
    assert_ne!(before(&run(&text, 2)), before(&plain));
}
