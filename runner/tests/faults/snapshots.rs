//! Run snapshots, ready snapshots and executors: resumed runs and searches must match uninterrupted
//! ones.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use chaosrun::explore::driver::drive_search;
use chaosrun::explore::search::{Search, SearchSettings};
use chaosrun::explore::strategy::Strategy;
use chaosrun_language::plan::model::ForkSpec;
use chaosrun_simulator::executor::{
    BatchObserver, BranchExecutor, BranchRequest, BranchResult, CacheHint, ClusterSpec, Executor,
    PathStep, Request, RequestQueue, Response, RootState, RunExecutor, RunRange, RunRequest,
    RunTask, Segment, SegmentTape, TrialExecutor, TrialRequest, execute_all, run_batch,
};
use chaosrun_simulator::replay::compare::difference;
use chaosrun_simulator::run::{
    ReadyCache, RunEndReason, RunOutcome, RunProgress, SnapshotRequest, StoredRun,
};
use chaosrun_test_support::ScratchDir;
use chaosrun_vmm::engine::{CoverageScope, EngineOptions};
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::faults::boots::{REBOOTS, reboots_plan};
use crate::faults::pair::{MILLI, compiled, images};

/// An observer that ignores everything.
struct SilentObserver;

impl BatchObserver for SilentObserver {}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn runs_resumed_from_serialized_snapshots_match_an_uninterrupted_run() {
    let mut compiled = reboots_plan();
    // Some snapshots are taken before this fork and some after it.
    compiled.plan.run.forks.push(ForkSpec {
        at_ns: 100 * MILLI,
        faults: Some(3),
        inputs: Some(5),
        schedule: Some(7),
        ..ForkSpec::default()
    });
    let images = images(REBOOTS, &compiled);
    let tape = Tape::new(compiled.plan.run.seed_first);
    let (once, fresh) = (BootCache::enabled(None), BootCache::disabled());
    let whole = RunTask {
        plan: &compiled.plan,
        images: &images,
        tape: &tape,
        recorded: None,
        engine_options: EngineOptions::default(),
        captures: None,
        boots: &once,
        jumps: None,
        range: RunRange::Whole,
    };
    let run = |tasks: &[RunTask<'_>]| -> Vec<RunOutcome> {
        let outcomes = run_batch(tasks, 2, &SilentObserver, &|_, outcome| outcome);
        let outcomes = outcomes.into_iter().flatten();
        outcomes
            .map(|outcome| outcome.expect("no simulation error"))
            .collect()
    };
    let expected = run(&[whole]).remove(0);
    let ready = expected.ready_ns.expect("all nodes are ready");
    let times = [
        // During the first boot, a reboot, a pause, and active disk and clock faults.
        ready / 4,
        ready + 75 * MILLI,
        ready + 240 * MILLI,
        ready + 415 * MILLI,
    ];
    let requests = times.map(|at_ns| SnapshotRequest {
        at_ns,
        kept: Mutex::new(None),
    });
    let tasks: Vec<_> = requests
        .iter()
        .map(|request| RunTask {
            range: RunRange::To(request),
            ..whole
        })
        .collect();
    run(&tasks);
    let stored = requests.map(|request| {
        let stored = request.kept.into_inner().unwrap();
        stored
            .expect("the run reached the snapshot time")
            .to_bytes()
            .unwrap()
    });
    let mut tasks: Vec<_> = stored
        .iter()
        .map(|stored| RunTask {
            range: RunRange::From(stored),
            ..whole
        })
        .collect();
    // Without boot snapshots, a resumed run has to execute the boots.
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

/// Two nodes with network and disk activity. One prints `early` before all nodes are ready.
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

/// An in-memory cache of ready snapshots.
#[derive(Default)]
struct MemoryReadyCache {
    runs: Mutex<BTreeMap<String, Vec<u8>>>,
    /// The outcome of each lookup: `found`, `got ready` for a miss, or the reason for a refusal.
    lookups: Mutex<Vec<String>>,
}

impl MemoryReadyCache {
    fn note(&self, what: &str) {
        self.lookups.lock().unwrap().push(what.to_owned());
    }
}

impl ReadyCache for MemoryReadyCache {
    fn find(&self, name: &str) -> Option<Vec<u8>> {
        let found = self.runs.lock().unwrap().get(name).cloned();
        found.inspect(|_| self.note("found"))
    }

    fn wants(&self, _: u64) -> bool {
        self.note("got ready");
        true
    }

    fn keep(&self, name: &str, run: StoredRun) {
        let bytes = run.to_bytes().expect("serialize the snapshot");
        self.runs.lock().unwrap().insert(name.to_owned(), bytes);
    }

    fn refuse(&self, _: &str, why: &str) {
        self.note(why);
    }
}

#[test]
#[ignore = "takes over 10 CPU seconds"]
fn a_ready_snapshot_is_reused_if_only_later_settings_differ() {
    let stored = MemoryReadyCache::default();
    let images = images(READY, &compiled(READY));
    // Runs the scenario with and without the cache, compares the runs, and returns the cache
    // lookups.
    let same = |text: &str, seed: u64| {
        let compiled = compiled(text);
        let tape = chaosrun_simulator::run::tape(&compiled.plan, seed);
        let boots = BootCache::enabled(None);
        let run = |range: RunRange<'_>| {
            let dir = ScratchDir::new();
            let task = RunTask {
                plan: &compiled.plan,
                images: &images,
                tape: &tape,
                recorded: None,
                engine_options: EngineOptions::default(),
                captures: Some(dir.path()),
                boots: &boots,
                jumps: None,
                range,
            };
            let mut outcomes = run_batch(&[task], 1, &SilentObserver, &|_, outcome| outcome);
            let outcome = outcomes.remove(0).unwrap().expect("no simulation error");
            (
                outcome,
                std::fs::read(dir.path().join("lan.pcapng")).unwrap(),
            )
        };
        let (expected, traffic) = run(RunRange::Whole);
        let (outcome, again) = run(RunRange::Ready(&stored));
        assert_eq!(difference(&expected, &outcome), None, "{text}");
        let some = expected.end != RunEndReason::Complete || traffic.len() > 500;
        assert!(traffic == again && some, "{text}");
        std::mem::take(&mut *stored.lookups.lock().unwrap())
    };
    assert_eq!(same(READY, 1), ["got ready"]);
    assert_eq!(same(READY, 1), ["found"]);
    // Faults, duration and properties may change without invalidating the snapshot.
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
    // A run that fails before all nodes are ready finds the snapshot, but must not start from it.
    let early = later.replace("\"late\"", "\"early\"");
    let early = early.replace("seed=1", "seed=1 stop-on-failure=#true");
    assert_eq!(same(&early, 1), ["found"]);
    // Settings that affect the time before readiness do invalidate it.
    for other in [("300us", "200us"), ("seed=1", "seed=1 hash-every=\"70ms\"")] {
        assert_eq!(same(&READY.replace(other.0, other.1), 1), ["got ready"]);
    }
    assert_eq!(same(READY, 2), ["got ready"]);
    // With `ready seed=1`, all seeds share one snapshot.
    let shared = READY.replace("faults {", "ready seed=1\n faults {");
    assert_eq!(same(&shared, 1), ["got ready"]);
    assert_eq!([same(&shared, 2), same(&shared, 3)], [["found"], ["found"]]);
    for bytes in stored.runs.lock().unwrap().values_mut() {
        bytes.truncate(bytes.len() / 2);
    }
    let asked = same(READY, 1);
    assert!(
        asked.len() == 3 && asked[1].contains("is truncated"),
        "{asked:?}"
    );
}

/// Runs `rounds` rounds of a search that mutates faults, with branches of `stretch_ns`.
fn search_of(
    executor: &mut dyn Executor<BranchRequest>,
    (spec, root): (ClusterSpec<'_>, &RootState),
    rounds: usize,
    min_branch_ns: u64,
) -> Search {
    let settings = SearchSettings {
        branches: 3,
        depth: 4,
        min_branch_ns,
        grid_ns: spec.plan.run.hash_every_ns,
        end_ns: root.end_ns,
        quiet_ns: root.end_ns,
        seed: 1,
        strategies: vec![Strategy::Faults],
        goals: Vec::new(),
    };
    let tape = spec.tape.without_boot_seed();
    let mut search = Search::new(
        settings,
        Default::default(),
        None,
        tape,
        root.ready_ns,
        &root.observed,
    );
    let mut enough = |search: &Search| (search.rounds.len() == rounds).then(String::new);
    drive_search(&mut search, executor, &mut enough, &|_| {}, &|| None).unwrap();
    search
}

/// Calls `test` with a cluster that has frequent random faults, and coverage.
fn with_paused_cluster(test: impl FnOnce(ClusterSpec<'_>)) {
    let pauses = r#"faults { every "15ms" jitter="7ms" { pause "n2" for="1ms..5ms" };"#;
    let text = READY.replace("faults {", pauses);
    let compiled = compiled(&text.replace("seed=1", "seed=1 hash-every=\"10ms\""));
    test(ClusterSpec {
        recorded: None,
        plan: &compiled.plan,
        images: &images(READY, &compiled),
        tape: &chaosrun_simulator::run::tape(&compiled.plan, 1),
        engine_options: EngineOptions {
            coverage: CoverageScope::Kernel,
            ..EngineOptions::default()
        },
        boots: &BootCache::enabled(None),
        ready: None,
    });
}

fn branch_executor(
    spec: ClusterSpec<'_>,
    jobs: usize,
    memory: u64,
) -> (BranchExecutor<'_>, RootState) {
    let executor = BranchExecutor::new(spec, jobs, memory, &|| None);
    let executor = executor.unwrap().unwrap();
    let root = executor.root().clone();
    (executor, root)
}

fn execute_one<R: Request + Clone + Sync>(
    executor: &mut dyn Executor<R>,
    request: &R,
) -> Response<R> {
    let results = execute_all(executor, std::slice::from_ref(request), &|| None, &|it| it);
    results.map(|mut results| results.remove(0))
}

fn through_json<T: Serialize + DeserializeOwned>(value: T) -> T {
    serde_json::from_str(&serde_json::to_string(&value).unwrap()).unwrap()
}

/// Stands in for a remote executor: requests, results and hints all pass through JSON.
struct JsonExecutor<E>(E);

struct JsonQueue<'a, R: Request>(&'a dyn RequestQueue<R, Response<R>>);

impl<R: Request, E: Executor<R>> Executor<R> for JsonExecutor<E> {
    fn execute(&mut self, queue: &dyn RequestQueue<R, Response<R>>) {
        self.0.execute(&JsonQueue(queue));
    }
}

impl<R: Request> RequestQueue<R, Response<R>> for JsonQueue<'_, R> {
    fn next(&self) -> Option<(usize, R)> {
        self.0.next().map(through_json)
    }

    fn progress(&self, id: usize, progress: RunProgress) -> Option<String> {
        self.0.progress(id, progress)
    }

    fn complete(&self, id: usize, response: Response<R>) {
        self.0.complete(id, response.map(through_json));
    }

    fn put_back(&self, id: usize, request: R) {
        self.0.put_back(id, request);
    }

    fn remaining(&self) -> usize {
        self.0.remaining()
    }

    fn take_cache_hints(&self) -> Vec<CacheHint> {
        through_json(self.0.take_cache_hints())
    }
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_is_the_same_with_evicted_snapshots_and_through_json() {
    with_paused_cluster(|spec| {
        let (mut roomy, root) = branch_executor(spec, 1, u64::MAX);
        let expected = search_of(&mut roomy, (spec, &root), 40, 10 * MILLI);
        let mut tight = JsonExecutor(branch_executor(spec, 2, 1).0);
        assert!(expected == search_of(&mut tight, (spec, &root), 40, 10 * MILLI));
        let misses = (roomy.cache_misses(), tight.0.cache_misses());
        assert!(misses.0 == 0 && misses.1 >= 5, "{misses:?}");
    });
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_cold_executor_derives_the_same_result_and_checks_state_hashes() {
    with_paused_cluster(|spec| {
        let (mut warm, root) = branch_executor(spec, 1, u64::MAX);
        let start_ns = root.ready_ns.next_multiple_of(10 * MILLI);
        let mut request = |path: &[PathStep], seed| {
            let tape = SegmentTape::Replace(chaosrun_simulator::run::tape(spec.plan, seed));
            let until_ns = start_ns + seed * 20 * MILLI;
            let mut request = BranchRequest::new(path.to_vec(), Segment { tape, until_ns });
            (request.root_hash, request.cache_end) = (Some(root.state_hash), true);
            (execute_one(&mut warm, &request).unwrap(), request)
        };
        let mut path = Vec::new();
        for seed in 1..=2 {
            let (result, BranchRequest { segment, .. }) = request(&path, seed);
            let state_hash = Some(result.state_hash);
            path.push(PathStep {
                segment,
                state_hash,
            });
        }
        let (expected, mut last) = request(&path, 3);
        assert_eq!(warm.cache_misses(), 0);
        assert_eq!(Some(expected.start_hash), path[1].state_hash);
        assert_ne!(expected.start_hash, expected.state_hash);
        assert_eq!(through_json(last.clone()), last);
        assert_eq!(through_json::<BranchResult>(expected.clone()), expected);

        let mut cold = branch_executor(spec, 1, u64::MAX).0;
        assert_eq!(execute_one(&mut cold, &last).unwrap(), expected);
        assert_eq!(cold.cache_misses(), 2);

        last.path[0].state_hash = Some(0);
        let mut cold = branch_executor(spec, 1, u64::MAX).0;
        let error = execute_one(&mut cold, &last).unwrap_err().to_string();
        assert!(error.contains("the same path gave 0000"), "{error}");
    });
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn trials_and_whole_runs_are_the_same_through_json() {
    with_paused_cluster(|spec| {
        let trial = TrialRequest {
            plan: spec.plan.clone(),
            tape: spec.tape.clone(),
            most_ns: 40 * MILLI,
        };
        let mut trials = TrialExecutor::new(spec, 1, &|| None).unwrap().unwrap();
        let expected = execute_one(&mut trials, &trial).unwrap();
        let result = execute_one(&mut JsonExecutor(trials), &trial).unwrap();
        assert_eq!(result, expected);

        let task = RunTask {
            plan: spec.plan,
            images: spec.images,
            tape: spec.tape,
            recorded: None,
            engine_options: EngineOptions::default(),
            captures: None,
            boots: spec.boots,
            jumps: None,
            range: RunRange::Whole,
        };
        let run = RunRequest::new(chaosrun_simulator::run::tape(spec.plan, 2));
        let expected = execute_one(&mut RunExecutor::new(task, 1), &run).unwrap();
        let outcome = execute_one(&mut JsonExecutor(RunExecutor::new(task, 2)), &run).unwrap();
        assert_eq!(format!("{outcome:?}"), format!("{expected:?}"));
    });
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_panic_in_a_branch_is_an_error_of_the_search() {
    with_paused_cluster(|spec| {
        let (mut executor, root) = branch_executor(spec, 2, u64::MAX);
        let mut search = search_of(&mut executor, (spec, &root), 1, 100 * MILLI);
        // The workers poll this.
        let stop = || panic!("a bug");
        let ended = drive_search(&mut search, &mut executor, &mut |_| None, &|_| {}, &stop);
        assert_eq!(ended.unwrap_err().to_string(), "the run panicked: a bug");
    });
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn a_search_reuses_a_ready_snapshot_and_is_not_charged_for_boots() {
    let crash = r#"faults { between "10ms" "50ms" { kill "n2" restart-after="1ms" };"#;
    let compiled = compiled(&READY.replace("faults {", crash));
    let (plan, images) = (&compiled.plan, &images(READY, &compiled));
    let (stored, boots) = (MemoryReadyCache::default(), BootCache::enabled(None));
    let (tape, engine_options) = (
        &chaosrun_simulator::run::tape(plan, 1),
        EngineOptions::default(),
    );
    let covered = EngineOptions {
        coverage: CoverageScope::Kernel,
        ..engine_options
    };
    let dir = ScratchDir::new();
    let task = RunTask {
        plan,
        images,
        tape,
        recorded: None,
        engine_options,
        captures: Some(dir.path()),
        boots: &boots,
        jumps: None,
        range: RunRange::Ready(&stored),
    };
    let outcome = run_batch(&[task], 1, &SilentObserver, &|_, outcome| outcome).remove(0);
    let whole = outcome.unwrap().expect("no simulation error");
    let search = |boots: &BootCache, ready: Option<&dyn ReadyCache>| {
        let source = ClusterSpec {
            plan,
            images,
            tape,
            recorded: None,
            engine_options: covered,
            boots,
            ready,
        };
        // Only a run from power-on polls the stop callback more than once.
        let asked = AtomicBool::new(false);
        let stop = || {
            let again = asked.swap(true, Ordering::Relaxed);
            (again && ready.is_some()).then(|| "it began at power-on".to_owned())
        };
        let executor = BranchExecutor::new(source, 2, u64::MAX, &stop);
        let mut executor = executor.unwrap().unwrap();
        let root = executor.root().clone();
        search_of(&mut executor, (source, &root), 1, 200 * MILLI)
    };
    let searched = search(&boots, Some(&stored));
    assert_eq!(*stored.lookups.lock().unwrap(), ["got ready", "found"]);
    assert!(searched == search(&BootCache::disabled(), None));
    // The run has three boots and each of the three branches has one. Boots dominate the retired
    // instructions.
    let charged = searched.rounds[0].instructions;
    assert!(
        charged > 0 && charged < whole.instructions / 3,
        "{charged} of {}",
        whole.instructions
    );
}

#[test]
#[ignore = "merge: needs the tiny kernel"]
fn seeds_that_share_a_ready_seed_diverge_only_after_readiness() {
    let text = READY.replace("seed=1", "seed=1 hash-every=\"10ms\"");
    let shared = text.replace("faults {", "ready seed=1\n faults {");
    let images = images(READY, &compiled(READY));
    let run = |text: &str, seed: u64| {
        let compiled = compiled(text);
        let task = RunTask {
            plan: &compiled.plan,
            images: &images,
            tape: &chaosrun_simulator::run::tape(&compiled.plan, seed),
            recorded: None,
            engine_options: EngineOptions::default(),
            captures: None,
            boots: &BootCache::enabled(None),
            jumps: None,
            range: RunRange::Whole,
        };
        let mut outcomes = run_batch(&[task], 1, &SilentObserver, &|_, outcome| outcome);
        outcomes.remove(0).unwrap().expect("no simulation error")
    };
    let plain = run(&text, 1);
    assert_eq!(difference(&plain, &run(&shared, 1)), None);
    let ready = plain.ready_ns.expect("all nodes are ready");
    let before = |outcome: &RunOutcome| {
        let hashes = outcome.chain.iter();
        let mut before = hashes.filter(|hash| hash.time.as_nanos() <= ready).cloned();
        (
            before
                .next_back()
                .expect("there is a hash before readiness"),
            outcome.ready_ns,
        )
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
