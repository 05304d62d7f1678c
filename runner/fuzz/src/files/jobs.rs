//! What a coordinator and its workers send each other.

use std::sync::LazyLock;

use chaosrun::campaign::fuzz::{
    JobKind, job_setup, next_island, receive_epoch, receive_run, serve_job, write_outputs,
};
use chaosrun_distributed::fuzz::{exchange, sample_messages};
use chaosrun_simulator::executor::{
    BranchRequest, PathStep, RunRange, RunRequest, Segment, SegmentTape, TrialRequest,
};
use serde_json::json;

use super::cluster::{PLAN, report, require_small, run, sample_cluster, window_limit};
use super::document::{SampleDocument, parts};
use super::search::{GROWN, START, advance, fresh_search, invent_result, summarize};
use super::{FuzzResult, SEPARATOR, split_parts};

/// The input's parts are messages.
pub fn messages(input: &[u8]) -> FuzzResult {
    let messages = split_parts(input);
    match exchange(&messages) {
        (accepted, 1..) if accepted == messages.len() => Ok(()),
        _ => Err("a message was ignored, or no job was completed".into()),
    }
}

pub fn message_seeds() -> Vec<Vec<u8>> {
    vec![sample_messages().join(SEPARATOR)]
}

fn job(kind: JobKind, request: impl std::fmt::Display) -> String {
    format!(
        "[{},{request}]",
        job_setup(kind, sample_cluster()).expect("serialize a setup")
    )
}

fn serve(job: &str) -> FuzzResult<String> {
    let [setup, request] = parts(job)?;
    if let Ok(trial) = serde_json::from_str::<TrialRequest>(request) {
        require_small(&trial.plan)?;
    }
    serve_job(
        [setup, request],
        sample_cluster(),
        require_small,
        &window_limit(),
    )
}

/// The state, the published discoveries and the report of a real epoch.
pub static SAMPLE_EPOCH: LazyLock<[String; 3]> = LazyLock::new(|| {
    let state = next_island(&fresh_search(3), &START.0).expect("create an island");
    let epoch = |state: &str| -> [String; 3] {
        let result = serve(&job(JobKind::Epoch, format!("[{state},[]]"))).expect("run an epoch");
        parts(&result).expect("three parts").map(str::to_owned)
    };
    // The first epoch ends early, at the first failure.
    epoch(&epoch(&state)[0])
});

pub static JOBS: LazyLock<Vec<SampleDocument>> = LazyLock::new(|| {
    let tape = || sample_cluster().tape.clone();
    let segment = |until_ns| Segment {
        tape: SegmentTape::Replace(tape()),
        until_ns,
    };
    let step = PathStep {
        segment: segment(START.0.ready_ns + 1000),
        state_hash: None,
    };
    let trial = TrialRequest {
        plan: PLAN.clone(),
        tape: tape(),
        most_ns: START.0.end_ns,
    };
    let [state, published, _] = &*SAMPLE_EPOCH;
    let jobs = [
        job(JobKind::Run, json!(RunRequest::new(tape()))),
        job(
            JobKind::Branch,
            json!(BranchRequest::new(vec![step], segment(START.0.end_ns))),
        ),
        job(JobKind::Trial, json!(trial)),
        job(JobKind::Epoch, format!("[{state},[{published}]]")),
    ];
    jobs.map(|job| SampleDocument::new(job, Vec::new(), |job, _| serve(job).map(drop)))
        .into()
});

pub static RESULTS: LazyLock<Vec<SampleDocument>> = LazyLock::new(|| {
    let (outcome, capture) = run(sample_cluster(), RunRange::Whole).expect("run the cluster");
    let mut branch = invent_result(
        GROWN.planned()[0].until_ns,
        &mut fastrand::Rng::with_seed(1),
    );
    // The search ignores most of a result that has a failure or nothing new.
    branch.summary.failures.clear();
    branch.summary.observed.outcomes.insert(1);
    branch.sites[0].event.call.site = 99;
    let mut epoch: serde_json::Value = serde_json::from_str(&SAMPLE_EPOCH[2]).expect("a report");
    epoch["sites"] = json!([[branch.sites[0], [1]]]);
    vec![
        SampleDocument::new(
            serde_json::to_string(&outcome).expect("serialize an outcome"),
            capture,
            report_run,
        ),
        SampleDocument::new(json!(branch).to_string(), Vec::new(), |result, _| {
            advance(&mut GROWN.clone(), 24, Some(result))
        }),
        SampleDocument::new(epoch.to_string(), Vec::new(), admit_epoch),
    ]
});

fn report_run(outcome: &str, capture: &[u8]) -> FuzzResult {
    write_outputs(&PLAN, |dir| {
        let outcome = receive_run(outcome, &zstd::bulk::compress(capture, 1)?, &PLAN, dir)?;
        let report = report(&PLAN, &outcome);
        Ok((outcome, report))
    })
}

fn admit_epoch(report: &str, _: &[u8]) -> FuzzResult {
    let mut search = fresh_search(2);
    for report in [report, &SAMPLE_EPOCH[2], report] {
        receive_epoch(&mut search, report, &PLAN)?;
    }
    summarize(&search);
    Ok(())
}
