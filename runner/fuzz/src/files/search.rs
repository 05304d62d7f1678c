//! The state of a search, continued with invented results so that it needs no machines.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use chaosrun::campaign::fuzz::{new_search, next_island, receive_branch, receive_epoch};
use chaosrun::explore::checkpoint::{FILE_NAME, SearchCheckpoint};
use chaosrun::explore::driver::drive_search;
use chaosrun::explore::search::{Search, SearchSettings};
use chaosrun::explore::strategy::Strategy;
use chaosrun::explore::summary::summary;
use chaosrun_language::plan::default_explore;
use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_protocol::HIGHEST;
use chaosrun_simulator::executor::{
    BranchExecutor, BranchRequest, BranchResult, Executor, ExecutorError, RequestQueue, Response,
    RootState, Segment, SegmentTape, execute_all,
};
use chaosrun_simulator::run::observed::ObservedValue;
use chaosrun_vmm::engine::EdgeHit;
use fastrand::Rng;
use serde_json::{Value, json};

use super::FuzzResult;
use super::cluster::{PLAN, sample_cluster};
use super::document::SampleDocument;
use super::jobs::SAMPLE_EPOCH;

/// Larger rounds are valid, but slow.
const MAX_ROUND: u64 = 64;

/// The ready cluster, and the result of a real branch from it.
pub static START: LazyLock<(RootState, BranchResult)> = LazyLock::new(|| {
    let executor = BranchExecutor::new(sample_cluster(), 1, u64::MAX, &|| None);
    let mut executor = executor
        .expect("start the cluster")
        .expect("the cluster becomes ready");
    let root = executor.root().clone();
    let segment = Segment {
        tape: SegmentTape::Replace(root.tape.clone()),
        until_ns: root.end_ns,
    };
    let results = execute_all(
        &mut executor,
        &[BranchRequest::new(Vec::new(), segment)],
        &|| None,
        &|result| result,
    );
    (root, results.expect("run a branch").remove(0))
});

pub fn fresh_search(islands: u64) -> Search {
    let (root, mut explore) = (&START.0, default_explore());
    explore.islands.count = islands;
    if islands > 1 {
        // An epoch is short, and only this technique gives it snapshots to report.
        explore.techniques = vec![SearchTechnique::Corpus];
    }
    let settings = SearchSettings {
        branches: 4,
        depth: 8,
        min_branch_ns: 500_000,
        grid_ns: 500_000,
        end_ns: root.end_ns,
        quiet_ns: root.end_ns,
        seed: 1,
        strategies: Strategy::for_mode(explore.mode, &PLAN),
        goals: Vec::new(),
    };
    new_search(settings, &PLAN, &explore, root)
}

/// A search that has used every technique, and whose next branch adds to the corpus.
pub static GROWN: LazyLock<Search> = LazyLock::new(|| {
    let mut search = fresh_search(1);
    while search.branches < 60 || search.planned()[0].until_ns > START.0.end_ns / 2 {
        advance(&mut search, 1, None).expect("run a round");
    }
    search
});

/// A result with coverage, published values and a call site, and sometimes a failure.
pub fn invent_result(at_ns: u64, rng: &mut Rng) -> BranchResult {
    let mut result = START.1.clone();
    let summary = &mut result.summary;
    (summary.at_ns, summary.run_ended, summary.crashes) = (at_ns, at_ns >= START.0.end_ns, 2);
    summary.failures = BTreeMap::from_iter((rng.u8(..16) == 0).then(|| ("bug".to_owned(), at_ns)));
    summary.coverage = vec![EdgeHit {
        edge: rng.u32(..20),
        times: 1,
    }];
    summary.observed.values.insert(
        format!("{HIGHEST}x"),
        [(0, ObservedValue::Number(rng.i64(0..4)))].into(),
    );
    let site = json!({"probes": 3, "count": 1, "event": {
        "node": 0, "time": at_ns.min(START.0.end_ns) / 2, "phase": "before", "unflushed_pages": 0,
        "traps": [], "call": {"kind": "fsync", "program": "app", "site": rng.u8(..3)},
    }});
    result.sites = vec![serde_json::from_value(site).expect("a call site")];
    result
}

/// Answers the first request with a worker's reply, if there is one, and the others with invented results.
struct InventingExecutor<'a> {
    reply: Option<&'a str>,
    rng: Rng,
}

impl Executor<BranchRequest> for InventingExecutor<'_> {
    fn execute(&mut self, queue: &dyn RequestQueue<BranchRequest, Response<BranchRequest>>) {
        while let Some((id, request)) = queue.next() {
            let response = match self.reply.take() {
                Some(reply) => receive_branch(&request, reply, &PLAN),
                None => Ok(invent_result(request.segment.until_ns, &mut self.rng)),
            };
            queue.complete(
                id,
                response.map_err(|error| ExecutorError::Stopped(error.to_string())),
            );
        }
    }
}

/// Runs rounds until `branches` more are admitted.
pub fn advance(search: &mut Search, branches: u64, reply: Option<&str>) -> FuzzResult {
    if search.settings.branches > MAX_ROUND {
        return Err("too costly".into());
    }
    let (goal, rng) = (search.branches + branches, Rng::with_seed(search.branches));
    let mut on_round = |search: &Search| (search.branches >= goal).then(String::new);
    let stopped = drive_search(
        search,
        &mut InventingExecutor { reply, rng },
        &mut on_round,
        &|_| {},
        &|| None,
    )?;
    summarize(search);
    Ok(stopped.is_empty().then_some(()).ok_or(stopped)?)
}

pub fn summarize(search: &Search) {
    let _ = (
        summary(search, &default_explore(), ""),
        search.assertions.properties(),
    );
}

/// The content of the `checkpoint.json` of a search.
fn checkpoint_file(search: Option<Search>) -> FuzzResult<Value> {
    let dir = tempfile::tempdir()?;
    let checkpoint = SearchCheckpoint {
        policies: String::new(),
        kept_findings: 0,
        file: "fuzz.kdl".to_owned(),
        working_dir: "/nonexistent".into(),
        texts: BTreeMap::new(),
        scenario: PLAN.name.clone(),
        variant: String::new(),
        plan: PLAN.hash(),
        seed: 1,
        explore: default_explore(),
        search,
    };
    checkpoint.write(dir.path())?;
    Ok(serde_json::from_slice(&std::fs::read(
        dir.path().join(FILE_NAME),
    )?)?)
}

pub static CHECKPOINTS: LazyLock<Vec<SampleDocument>> = LazyLock::new(|| {
    let mut combined = fresh_search(3);
    receive_epoch(&mut combined, &SAMPLE_EPOCH[2], &PLAN).expect("admit an epoch");
    let sample = |search| {
        let file = checkpoint_file(Some(search)).expect("write a checkpoint");
        SampleDocument::new(file["state"].to_string(), Vec::new(), resume)
    };
    [GROWN.clone(), combined].map(sample).into()
});

fn resume(state: &str, _: &[u8]) -> FuzzResult {
    static EMPTY: LazyLock<Value> =
        LazyLock::new(|| checkpoint_file(None).expect("write a checkpoint"));
    let (mut file, dir) = (EMPTY.clone(), tempfile::tempdir()?);
    file["blake3"] = blake3::hash(state.as_bytes()).to_string().into();
    file["state"] = Value::Null;
    std::fs::write(
        dir.path().join(FILE_NAME),
        file.to_string().replace("null", state),
    )?;
    let mut search = SearchCheckpoint::read(dir.path())?
        .search
        .ok_or("not begun")?;
    if search.settings.branches > MAX_ROUND || next_island(&search, &START.0).is_err() {
        return advance(&mut search, 24, None);
    }
    receive_epoch(&mut search, &SAMPLE_EPOCH[2], &PLAN)?;
    summarize(&search);
    Ok(())
}
