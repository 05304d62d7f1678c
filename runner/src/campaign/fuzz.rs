//! Entry points for the `chaosrun-fuzz` package.
//!
//! Jobs and results are passed as JSON, and framed and compressed here as they are between hosts.

use std::error::Error;
use std::io;
use std::path::Path;

use chaosrun_simulator::executor::wire::{pack, unpack};
use serde_bytes::ByteBuf;
use serde_json::value::RawValue;
use serde_json::{from_str, to_string};

use super::output::OutputDir;
pub use super::remote::codec::JobKind;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::ExploreSpec;
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_simulator::executor::{
    BranchExecutor, BranchRequest, BranchResult, ClusterSpec, Executor, RootState, RunExecutor,
    RunRequest, StopCheck, TrialExecutor, execute_all,
};
use chaosrun_simulator::run::RunOutcome;

use super::remote::codec::{ExecutorSetup, PortableRequest, frame};
use crate::explore::islands::epoch::{EpochExecutor, EpochRequest, EpochResult, IslandState};
use crate::explore::islands::schedule::{EpochSchedule, IslandProgress};
use crate::explore::search::exchange::EpochReport;
use crate::explore::search::portfolio::Portfolio;
use crate::explore::search::{Search, SearchSettings};

/// The result of an entry point. An error means that the input was refused.
pub type FuzzResult<T = ()> = Result<T, Box<dyn Error>>;

/// Enough for a few branches.
const EPOCH_INSTRUCTIONS: u64 = 10_000_000;

fn packed(json: &str) -> FuzzResult<ByteBuf> {
    Ok(pack(&from_str::<&RawValue>(json)?).into())
}

fn unpacked(bytes: &[u8]) -> io::Result<Box<RawValue>> {
    unpack(bytes)
}

/// A new search with all the techniques of `explore`.
pub fn new_search(
    settings: SearchSettings,
    plan: &Plan,
    explore: &ExploreSpec,
    root: &RootState,
) -> Search {
    let islands = (explore.islands.count > 1).then(|| IslandProgress::new(explore.islands, None));
    let portfolio = Portfolio::new(plan, explore, &[1], false);
    Search::new(
        settings,
        portfolio,
        islands,
        root.tape.clone(),
        root.ready_ns,
        &root.observed,
    )
}

/// Schedules the next epoch of a search with islands, and returns the initial state of its island.
pub fn next_island(search: &Search, root: &RootState) -> FuzzResult<String> {
    let progress = search.islands.ok_or("no islands")?;
    let job = EpochSchedule::new(progress, u64::MAX, |_| false)
        .take()
        .ok_or("no epoch")?;
    let state = IslandState::initial(search.new_island(job.island, progress, root));
    Ok(unpacked(&state)?.to_string())
}

/// The setup that a coordinator sends with each job.
pub fn job_setup(kind: JobKind, spec: ClusterSpec<'_>) -> FuzzResult<String> {
    Ok(to_string(&ExecutorSetup {
        kind,
        plan: spec.plan.clone(),
        tape: spec.tape.clone(),
        engine: spec.engine_options,
        use_boot_cache: false,
        use_ready_cache: false,
    })?)
}

fn epoch_request(state: ByteBuf, imports: Vec<ByteBuf>) -> EpochRequest {
    EpochRequest {
        island: 0,
        instructions: EPOCH_INSTRUCTIONS,
        state,
        imports,
    }
}

/// Runs a job on the images of `host` as a worker does, if `admit` accepts its plan. An epoch's request is
/// `[state, imports]`, and its result is `[state, published, report]`.
pub fn serve_job(
    [setup, request]: [&str; 2],
    host: ClusterSpec<'_>,
    admit: fn(&Plan) -> FuzzResult,
    stop: StopCheck<'_>,
) -> FuzzResult<String> {
    let setup: ExecutorSetup = unpack(&packed(setup)?)?;
    let plan = &setup.plan;
    plan.validate()?;
    admit(plan)?;
    let spec = ClusterSpec {
        plan,
        tape: &setup.tape,
        engine_options: setup.engine,
        ..host
    };
    let branches = || -> FuzzResult<_> {
        Ok(BranchExecutor::new(spec, 1, u64::MAX, stop)?.or(Err("never ready"))?)
    };
    let bytes = packed(request)?;
    Ok(match setup.kind {
        JobKind::Run => to_string(&execute(
            &mut RunExecutor::new(spec.run_task(), 1),
            &bytes,
            plan,
            stop,
        )?)?,
        JobKind::Branch => to_string(&execute(&mut branches()?, &bytes, plan, stop)?)?,
        JobKind::Trial => {
            let mut trials = TrialExecutor::new(spec, 1, stop)?.or(Err("never ready"))?;
            to_string(&execute(&mut trials, &bytes, plan, stop)?)?
        }
        JobKind::Epoch => {
            let (state, imports): (&RawValue, Vec<&RawValue>) = from_str(request)?;
            let imports = imports.iter().map(|import| pack(import).into()).collect();
            let bytes = epoch_request(pack(&state).into(), imports).encode();
            let result = execute(&mut EpochExecutor::new(branches()?, 1), &bytes, plan, stop)?;
            to_string(&[
                unpacked(&result.state)?,
                unpacked(&result.published)?,
                unpacked(&result.report)?,
            ])?
        }
    })
}

fn execute<R: PortableRequest + 'static>(
    executor: &mut dyn Executor<R>,
    bytes: &[u8],
    plan: &Plan,
    stop: StopCheck<'_>,
) -> FuzzResult<R::Output> {
    let mut request = R::decode(bytes, plan)?;
    let temporary = tempfile::tempdir()?;
    if let Some(dir) = request.output_dir() {
        temporary.path().clone_into(dir);
    }
    Ok(execute_all(executor, &[request], stop, &|output| output)?.remove(0))
}

/// Decodes a worker's result of a run, with one compressed packet capture, which it writes to `dir`.
pub fn receive_run(
    outcome: &str,
    capture: &[u8],
    plan: &Plan,
    dir: &Path,
) -> FuzzResult<RunOutcome> {
    let request = RunRequest {
        capture_dir: Some(dir.to_owned()),
        ..RunRequest::new(chaosrun_simulator::run::tape(plan, 1))
    };
    Ok(request.decode_output(&frame(&(packed(outcome)?, vec![capture])), plan)?)
}

/// Decodes a worker's result of a branch.
pub fn receive_branch(
    request: &BranchRequest,
    result: &str,
    plan: &Plan,
) -> FuzzResult<BranchResult> {
    Ok(request.decode_output(&packed(result)?, plan)?)
}

/// Decodes a worker's report of an epoch, and admits it.
pub fn receive_epoch(search: &mut Search, report: &str, plan: &Plan) -> FuzzResult {
    let sent = EpochResult {
        state: ByteBuf::new(),
        published: ByteBuf::new(),
        report: packed(report)?,
    };
    let result = epoch_request(ByteBuf::new(), Vec::new()).decode_output(&frame(&sent), plan)?;
    let job = search.islands.ok_or("no islands")?.next;
    search.admit_epoch(job, EpochReport::decode(&result.report, search)?);
    Ok(())
}

/// Writes all files of a run to a temporary output directory, which `run` may put captures in.
pub fn write_outputs(
    plan: &Plan,
    run: impl FnOnce(&Path) -> FuzzResult<(RunOutcome, RunReport)>,
) -> FuzzResult {
    let temporary = tempfile::tempdir()?;
    let dir = OutputDir::create(temporary.path())?;
    for name in super::output::capture_names(plan) {
        dir.claim(&name)?;
    }
    let (outcome, mut report) = run(dir.path())?;
    let mut written = dir.write_run(plan, &outcome);
    report.attachments = written.attachments;
    dir.write_verdicts(&report, &mut written.failures);
    dir.write_documents(&[report], &|_| None)?;
    written
        .failures
        .pop()
        .map_or(Ok(()), |error| Err(error.into()))
}
