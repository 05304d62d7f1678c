//! A sweep: one scenario run with each of its seeds.
//!
//! Each run's files are written as soon as it ends. Reports are built after the last run, because a
//! `sometimes` property passes if any seed satisfies it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_checkers::property::{CheckResult, ReachabilityTally};
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::Verdict;
use chaosrun_outcome::outcome::model::{
    ErrorCause, HostTiming, RunReport, SkippedProperty, ToolError,
};
use chaosrun_outcome::outcome::text::{path_argument, shell_line};
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_policies::RecordedFaults;
use chaosrun_simulator::executor::runs::execute_runs;
use chaosrun_simulator::executor::{ClusterSpec, RunExecutor, RunRange, RunRequest, TaskError};
use chaosrun_simulator::replay::compare::{ReplayPairs, ReplayResult, keep_reported_links};
use chaosrun_simulator::run::{ReadyCache, RunEndReason, RunOutcome};
use chaosrun_vmm::engine::EngineOptions;
use chaosrun_vmm::tape::Tape;
use chaosrun_vmm::world::BootCache;

use super::bundler::ImageBundler;
use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass};
use super::host::host_counter_reader;
use super::known::KnownFindings;
use super::live_nodes::LiveNodes;
use super::monitor::{BatchMonitor, MonitorOptions};
use super::output::{OutputDir, OutputError, WrittenFiles, capture_names};
use super::remote::Dispatcher;
use super::report::{ReportContext, build_report, empty_report, error_report, trim_outcome};
use super::run_options::ReplayMode;
use super::scenario::SelectedScenario;
use super::settings_reach::SettingsShare;
use super::shard_set::SavedRuns;
use super::site::JobSite;
use super::verdict::CommandEvidence;
use super::{recompile, repeats};
use crate::dashboard::runs::{self, SweepEntry, SweepHeader, SweepProgressWriter};
use crate::recording::command::seed_command;
use crate::recording::{Recording, RunInputs, SnapshotFile};

/// Why a start that has failed gets no determinism check.
const NEVER_READY: &str = "the cluster did not become ready";

/// Everything needed to run one scenario with a list of seeds and write the results.
#[derive(Clone)]
pub(super) struct Sweep<'a> {
    pub campaign: &'a Campaign,
    pub selected: &'a SelectedScenario,
    pub images: &'a [NodeImage],
    pub bundler: &'a ImageBundler<'a>,
    pub out_dir: &'a OutputDir,
    pub seeds: Vec<u64>,
    /// Property results from runs outside this sweep, such as the branches of a search. They count
    /// towards `sometimes` properties.
    pub other_runs: ReachabilityTally,
    /// The snapshot that the sweep's only run resumes. `None` starts at power-on.
    pub from: Option<&'a SnapshotFile>,
    /// The faults of the sweep's only run, if the policies are not to choose them.
    pub recorded: Option<RecordedFaults<'a>>,
    /// The cache of ready snapshots, if it is enabled.
    pub ready: Option<&'a dyn ReadyCache>,
    /// The number of threads.
    pub jobs: usize,
    pub engine_options: EngineOptions,
    /// The cache of boot snapshots.
    pub boots: &'a BootCache,
    /// Whether to start no more runs after one has failed.
    pub fail_fast: bool,
    /// Whether passing runs are recorded too.
    pub record: bool,
    pub replays: ReplayMode,
    /// The final state hash of an earlier run of the only seed, which then needs no repeat.
    pub earlier_hash: Option<u64>,
    /// Whether to suppress progress events and the dashboard's live log.
    pub quiet: bool,
    /// Whether the cancellation flag stops these runs.
    pub interruptible: bool,
    /// When searching and minimizing must stop.
    pub deadline: super::clock::Deadline,
    /// Whether no further seed starts after that.
    pub limits_seeds: bool,
    pub site: JobSite<'a>,
    /// Whether results of other shards are missing, which may reach what these runs do not.
    pub is_partial: bool,
    /// The findings of earlier campaigns, if there is a store.
    pub known: Option<&'a KnownFindings<'a>>,
    /// Set if other combinations of the scenario's settings run too.
    pub settings: Option<SettingsShare<'a>>,
}

/// The result of running one scenario.
#[derive(Default)]
pub(super) struct SweepResult {
    /// One report for each seed that ran.
    pub reports: Vec<RunReport>,
    /// The error from writing the combined reports, if any.
    pub unwritten: Option<OutputError>,
    /// What else the verdict rests on.
    pub evidence: CommandEvidence,
}

/// The run of one seed.
struct SeedRun {
    tape: Tape,
    dir: PathBuf,
    /// The index of its task in the batch.
    task: usize,
    /// The index of the task that repeats it to verify determinism.
    replay_task: Option<usize>,
}

impl SeedRun {
    /// The requests of its tasks, in order. A repeat captures no packets.
    fn requests(&self) -> impl Iterator<Item = RunRequest> {
        let request = |capture_dir| RunRequest {
            capture_dir,
            ..RunRequest::new(self.tape.clone())
        };
        let repeat = self.replay_task.map(|_| request(None));
        std::iter::once(request(Some(self.dir.clone()))).chain(repeat)
    }
}

/// The part of a finished run that its report needs.
struct FinishedRun {
    outcome: Result<RunOutcome, TaskError>,
    written: WrittenFiles,
    /// The run's behavior digest, if the sweep has several seeds.
    digest: Option<blake3::Hash>,
    /// The hash of its last state, in the form that a search's branches have.
    final_hash: Option<u64>,
}

impl FinishedRun {
    fn has_ended(&self) -> bool {
        matches!(&self.outcome, Ok(outcome) if !matches!(outcome.end, RunEndReason::Stopped(_)))
    }
}

impl Sweep<'_> {
    /// Runs all seeds and writes each run's files, but not the combined reports.
    ///
    /// # Errors
    /// Fails if a run's directory cannot be prepared.
    pub fn reports(&self) -> Result<Vec<RunReport>, CampaignError> {
        let plan = &self.selected.compiled.plan;
        let (runs, task_runs) = self.runs()?;
        let requests = Vec::from_iter(runs.iter().flat_map(SeedRun::requests));
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        let live_log = match self.quiet || runs.len() == 1 {
            true => None,
            // The live log is optional, so errors are ignored.
            false => self.start_live_log(runs.len()).ok(),
        };
        let run_of = |task: usize| task_runs.get(task).and_then(|run| runs.get((*run)?));
        // Directories are created when a run starts, so that skipped seeds leave none. An error
        // here recurs, and is reported, when the run's files are written.
        let prepare = |task, nodes: &mut LiveNodes<'_>| {
            if let Some(run) = run_of(task) {
                let _ = self.in_run_dir(run, |dir| nodes.write_to(dir));
                let _ = self.claim_captures(run);
            }
        };
        // A start that has failed is not repeated.
        let unwanted = Vec::from_iter(requests.iter().map(|_| AtomicBool::new(false)));
        let pairs = ReplayPairs::default();
        let reduce = |task: usize, outcome: Result<RunOutcome, TaskError>| {
            let run = run_of(task);
            if let Ok(outcome) = &outcome
                && run.is_none_or(|run| run.replay_task.is_some())
            {
                // A repeat is the task directly after its original run.
                pairs.add(task - usize::from(run.is_none()), &outcome.chain);
            }
            if let Some(repeat) = run.and_then(|run| run.replay_task) {
                unwanted[repeat].store(outcome.as_ref().is_ok_and(has_failed_to_start), Relaxed);
            }
            let finished = self.finish_run(run, outcome);
            if let (Some(live_log), Some(run)) = (&live_log, run) {
                let _ = live_log.add(&self.live_entry(run, &finished.outcome));
            }
            finished
        };
        let options = MonitorOptions {
            fail_fast: self.fail_fast,
            quiet: self.quiet,
            ignore_cancel: !self.interruptible,
            until_ns: None,
            deadline: self.limits_seeds.then_some(self.deadline),
            prepare: Some(&prepare),
            is_unwanted: Some(&|task| unwanted[task].load(Relaxed)),
        };
        let seeds: Vec<u64> = requests.iter().map(|request| request.tape.seed()).collect();
        let monitor = BatchMonitor::start(self.campaign, plan, &seeds, options);
        let mut finished = self.execute(&requests, &monitor, &reduce);
        let wall_times = monitor.finish();
        self.site.check()?;
        self.merge_verdicts(&runs, &mut finished);
        let mut reports = Vec::new();
        let mut digests = Vec::new();
        for run in &runs {
            if let Some(first) = finished[run.task].take() {
                digests.push(first.digest);
                let second = run
                    .replay_task
                    .map(|replay_task| finished[replay_task].take());
                let wall = wall_times.get(run.task).copied().unwrap_or_default();
                let plan = &self.selected.compiled.plan;
                let replay = match self.earlier_hash {
                    Some(hash) if first.final_hash == Some(hash) => {
                        Ok(ReplayResult::Identical { hashes: 1 })
                    }
                    Some(_) if first.has_ended() => return self.with_repeats().reports(),
                    Some(_) => Err("the run did not end".to_owned()),
                    None => replay_result(plan, &first.outcome, second, pairs.take(run.task)),
                };
                reports.push(self.report(run, first, replay, wall));
            }
        }
        repeats::note_repeats(self.campaign, &mut reports, &digests);
        Ok(reports)
    }

    /// Writes the files of a search's start that did not make the cluster ready, and returns its report.
    pub fn report_unready_start(&self, outcome: RunOutcome) -> Result<RunReport, CampaignError> {
        let sweep = Sweep {
            seeds: vec![self.seeds[0]],
            ..self.clone()
        };
        let run = &sweep.runs()?.0[0];
        let finished = sweep.finish_run(Some(run), Ok(outcome));
        let replay = Err(NEVER_READY.to_owned());
        Ok(sweep.report(run, finished, replay, HostTiming::default()))
    }

    /// The same sweep without an earlier hash. Only two whole runs can show where they differ.
    fn with_repeats(&self) -> Self {
        Self {
            earlier_hash: None,
            seeds: self.seeds.clone(),
            other_runs: self.other_runs.clone(),
            ..*self
        }
    }

    /// Merges the verdicts of `sometimes` properties across all runs, and writes the merged verdict back to
    /// each.
    fn merge_verdicts(&self, runs: &[SeedRun], finished: &mut [Option<FinishedRun>]) {
        let tasks = BTreeSet::from_iter(runs.iter().map(|run| run.task));
        let firsts = finished
            .iter_mut()
            .enumerate()
            .filter(|(task, _)| tasks.contains(task));
        let outcomes = firsts.filter_map(|(_, run)| run.as_mut()?.outcome.as_mut().ok());
        let mut results = Vec::from_iter(outcomes.map(|outcome| &mut outcome.results));
        let mut tally = self.other_runs.clone();
        results.iter().for_each(|results| tally.add(results));
        match self.settings {
            Some(share) => share.resolve(&tally, &mut results),
            None => results
                .into_iter()
                .for_each(|results| tally.resolve(results)),
        }
    }

    /// This sweep's cluster, with the given tape.
    pub fn cluster<'a>(&'a self, tape: &'a Tape) -> ClusterSpec<'a> {
        ClusterSpec {
            plan: self.selected.plan(),
            images: self.images,
            tape,
            recorded: None,
            engine_options: self.engine_options,
            boots: self.boots,
            ready: self.ready,
        }
    }

    /// The number of worlds to keep in this process. With workers, one settles their disputes.
    pub fn local_jobs(&self) -> usize {
        self.site.fleet().map_or(self.jobs, |_| 1)
    }

    fn execute(
        &self,
        requests: &[RunRequest],
        monitor: &BatchMonitor<'_>,
        reduce: &(dyn Fn(usize, Result<RunOutcome, TaskError>) -> FinishedRun + Sync),
    ) -> Vec<Option<FinishedRun>> {
        let spec = self.cluster(&requests[0].tape);
        if let JobSite::Merge(shards) = self.site {
            return execute_runs(&mut SavedRuns(shards, spec.plan), requests, monitor, reduce);
        }
        let mut template = spec.run_task();
        template.recorded = self.recorded;
        if let Some(from) = self.from {
            template.range = RunRange::From(&from.kept);
            template.recorded = from
                .recording
                .faults()
                .filter(|_| from.needs_recorded_faults);
        }
        let mut local = RunExecutor::new(template, self.jobs);
        let fleet = if self.from.is_none() {
            self.site.fleet()
        } else {
            None
        };
        let mut executor = Dispatcher::new(fleet, spec, &mut local);
        execute_runs(&mut executor, requests, monitor, &|task, outcome| {
            let shard = self.site.shard().zip(outcome.as_ref().ok());
            let saved =
                shard.map(|(shard, outcome)| shard.save_run(&requests[task], outcome, spec.plan));
            let mut finished = reduce(task, outcome);
            finished
                .written
                .failures
                .extend(saved.and_then(Result::err));
            finished
        })
    }

    /// Starts the log from which the dashboard shows runs as they finish.
    fn start_live_log(&self, runs: usize) -> std::io::Result<SweepProgressWriter> {
        let plan = &self.selected.compiled.plan;
        let name = match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}[{variant}]", plan.name),
        };
        let about = SweepHeader {
            name,
            file: self.selected.file.display().to_string(),
            runs: runs as u64,
        };
        self.out_dir
            .claim(runs::PROGRESS_FILE)
            .map_err(std::io::Error::other)?;
        SweepProgressWriter::create(self.out_dir.path(), &about)
    }

    /// The name of a seed's subdirectory. A single seed writes to the output directory itself.
    fn subdirectory(&self, seed: u64) -> Option<String> {
        (self.seeds.len() > 1).then(|| format!("seed-{seed}"))
    }

    /// Calls `write` with a run's directory, creating it if necessary.
    fn in_run_dir<T>(
        &self,
        run: &SeedRun,
        write: impl FnOnce(&OutputDir) -> T,
    ) -> Result<T, OutputError> {
        Ok(match self.subdirectory(run.tape.seed()) {
            Some(name) => write(&self.out_dir.subdirectory(&name)?),
            None => write(self.out_dir),
        })
    }

    /// Adds a run's packet capture files to the manifest. Opening its directory again before the run has
    /// created them would undo that.
    fn claim_captures(&self, run: &SeedRun) -> Result<(), OutputError> {
        let mut names = capture_names(&self.selected.compiled.plan);
        self.in_run_dir(run, |out_dir| {
            names.try_for_each(|name| out_dir.claim(&name).map(drop))
        })?
    }

    /// Returns the run of each seed, and for each task the index of its run, or `None` if the task
    /// is a repeat.
    fn runs(&self) -> Result<(Vec<SeedRun>, Vec<Option<usize>>), CampaignError> {
        let mut runs = Vec::new();
        let mut tasks = Vec::new();
        let can_repeat = self.earlier_hash.is_none()
            && host_counter_reader(&self.selected.compiled.plan).is_none();
        for (index, &seed) in self.seeds.iter().enumerate() {
            let mut dir = self.out_dir.path().to_owned();
            dir.extend(self.subdirectory(seed));
            let first = tasks.len();
            tasks.push(Some(index));
            let replay_task = (can_repeat && self.replays.includes(index)).then(|| {
                tasks.push(None);
                first + 1
            });
            let run = SeedRun {
                tape: chaosrun_simulator::run::tape(&self.selected.compiled.plan, seed),
                dir,
                task: first,
                replay_task,
            };
            // A run overwrites its capture files as it starts, so check for user files now.
            if run.dir.symlink_metadata().is_ok() {
                self.claim_captures(&run).classify(ErrorClass::Host)?;
            }
            runs.push(run);
        }
        Ok((runs, tasks))
    }

    /// Writes a run's files and trims its outcome to what the report needs. `run` is `None` for a
    /// repeat, which writes nothing.
    fn finish_run(
        &self,
        run: Option<&SeedRun>,
        mut outcome: Result<RunOutcome, TaskError>,
    ) -> FinishedRun {
        let mut written = WrittenFiles::default();
        let mut digest = None;
        let last = outcome
            .as_ref()
            .ok()
            .and_then(|outcome| outcome.chain.last());
        let final_hash = last.map(|link| link.unchained() as u64);
        if let Ok(outcome) = &mut outcome {
            if let Some(run) = run {
                let done = self.in_run_dir(run, |out_dir| {
                    written = out_dir.write_run(&self.selected.compiled.plan, outcome);
                    out_dir.write_recording(self.recording(run, outcome).as_ref(), &mut written);
                });
                written.failures.extend(done.err());
                if self.seeds.len() > 1 {
                    digest = repeats::behavior_digest(&self.selected.compiled.plan, outcome);
                }
            }
            trim_outcome(outcome);
            keep_reported_links(outcome);
        }
        FinishedRun {
            outcome,
            written,
            digest,
            final_hash,
        }
    }

    /// Builds the recording of a run that did not pass, or of any run if `record` is set.
    fn recording(&self, run: &SeedRun, outcome: &RunOutcome) -> Option<Recording> {
        // Another seed may satisfy a property that this run did not reach.
        let may_pass = |result: &CheckResult| result.verdict == Verdict::Pass || result.unreached;
        let failed = outcome.end != RunEndReason::Complete || !outcome.results.iter().all(may_pass);
        let is_complete = !matches!(outcome.end, RunEndReason::Stopped(_));
        (is_complete && (failed || self.record)).then(|| {
            let compiled = &self.selected.compiled;
            let origin = RunInputs {
                file: &self.selected.file.display().to_string(),
                plan: &compiled.plan,
                origins: &compiled.origins,
                images: self.images,
                tape: &run.tape,
            };
            let mut recording = Recording::new(origin, outcome);
            (self.bundler).attach(&mut recording, self.seeds.len(), self.out_dir.top());
            recording
        })
    }

    /// The command line that repeats this run, without the file's other seeds and variants.
    fn command(&self, seed: u64, dir: &Path) -> String {
        if recompile::is_copy(self.bundler.selected) {
            return shell_line(&["chaosrun", "reproduce", &path_argument(dir)]);
        }
        let store = self
            .known
            .and_then(KnownFindings::suppressing_store)
            .map(path_argument);
        let store = Vec::from_iter(store.iter().flat_map(|dir| ["--findings", dir]));
        let plan = &self.selected.compiled.plan;
        seed_command(&self.selected.file, plan, seed, &store)
    }

    fn context(&self, seed: u64, dir: &Path) -> ReportContext {
        ReportContext {
            scenario_file: self.selected.file.display().to_string(),
            scenario_hash: self.selected.hash.clone(),
            seed,
            command: self.command(seed, dir),
            wall: HostTiming::default(),
            replay: Err("the run has no result".to_owned()),
        }
    }

    /// The report of a seed that has no result, to which the caller adds the reason.
    pub fn empty_report(&self, seed: u64) -> RunReport {
        empty_report(
            self.selected.plan(),
            &self.context(seed, self.out_dir.path()),
        )
    }

    /// Builds the report of a run without writing anything.
    fn build_report(
        &self,
        run: &SeedRun,
        outcome: &Result<RunOutcome, TaskError>,
        wall: HostTiming,
        replay: Result<ReplayResult, String>,
    ) -> RunReport {
        let compiled = &self.selected.compiled;
        let context = ReportContext {
            wall,
            replay,
            ..self.context(run.tape.seed(), &run.dir)
        };
        match outcome {
            Ok(outcome) => build_report(&compiled.plan, &compiled.origins, outcome, &context),
            Err(error) => error_report(&compiled.plan, &context, error),
        }
    }

    /// The live log entry for a run, with a provisional verdict.
    fn live_entry(&self, run: &SeedRun, outcome: &Result<RunOutcome, TaskError>) -> SweepEntry {
        let replay = Err("other runs are still in progress".to_owned());
        let mut report = self.build_report(run, outcome, HostTiming::default(), replay);
        let results = outcome.iter().flat_map(|outcome| &outcome.results);
        // A later run may still reach the property.
        for unreached in results.filter(|result| result.unreached) {
            report
                .properties
                .retain(|property| property.name != unreached.name);
        }
        let report = report.finish();
        let decisive = report.properties.iter();
        let mut decisive = decisive.filter(|property| property.verdict == report.verdict);
        let failure = match report.verdict {
            Verdict::Pass => None,
            _ => decisive
                .next()
                .map(|property| (property.name.clone(), property.reason.clone()))
                .or_else(|| {
                    let error = report.errors.first()?;
                    Some(("error".to_owned(), error.message.clone()))
                }),
        };
        let dir = run
            .dir
            .file_name()
            .filter(|name| name.to_string_lossy().starts_with("seed-"));
        SweepEntry {
            seed: run.tape.seed().to_string(),
            dir: dir.map_or(String::new(), |name| name.to_string_lossy().into_owned()),
            verdict: report.verdict,
            problem: failure,
        }
    }

    /// Builds the final report of a run and writes its findings.
    fn report(
        &self,
        run: &SeedRun,
        first: FinishedRun,
        replay: Result<ReplayResult, String>,
        wall: HostTiming,
    ) -> RunReport {
        let FinishedRun {
            mut outcome,
            mut written,
            ..
        } = first;
        let decider = match self.settings {
            _ if self.is_partial => Some("merging all shards"),
            Some(share) if !share.is_last => Some("the last combination of settings"),
            _ => None,
        };
        let deferred = outcome
            .as_mut()
            .ok()
            .zip(decider)
            .map(|(outcome, it)| take_unreached(outcome, it));
        let mut report = self.build_report(run, &outcome, wall, replay);
        report.skipped.extend(deferred.into_iter().flatten());
        // The planned seeds decide the name, because a failure can keep the others from running.
        let all_shards = self.site.shard().map(|shard| shard.manifest.settings.seeds);
        if self.seeds.len() > 1 || all_shards.is_some_and(|(first, last)| first != last) {
            report.run.suite = Some(report.title_with_seed());
        }
        if let (Some(known), Ok(outcome)) = (self.known, &outcome) {
            report.errors.extend(known.hidden_startup_failure(outcome));
        }
        if let Some(from) = self.from {
            let at = human_duration(from.recording.end_ns);
            let note =
                format!("resumed from a snapshot at {at}; properties were checked from power-on");
            report.notes.push(note);
        }
        let done = self.in_run_dir(run, |out_dir| {
            out_dir.write_verdicts(&report, &mut written.failures)
        });
        written.failures.extend(done.err());
        report.attachments.append(&mut written.attachments);
        report
            .errors
            .extend(written.failures.iter().map(|failure| ToolError {
                cause: ErrorCause::Host,
                code: "chaosrun::run::unwritable".to_owned(),
                message: failure.to_string(),
                help: Some("only this file is missing; the run itself is not affected".to_owned()),
            }));
        report.finish()
    }
}

fn has_failed_to_start(outcome: &RunOutcome) -> bool {
    outcome.ready_ns.is_none() && !matches!(outcome.end, RunEndReason::Stopped(_))
}

/// Takes out the properties that no run has reached so far.
fn take_unreached(outcome: &mut RunOutcome, decider: &str) -> Vec<SkippedProperty> {
    let unreached = outcome.results.extract_if(.., |result| {
        result.unreached && result.verdict != Verdict::Pass
    });
    let skipped = unreached.map(|result| SkippedProperty {
        name: result.name,
        kind: result.kind,
        reason: format!("not reached here; {decider} decides it"),
    });
    skipped.collect()
}

/// The result of the determinism check, or why it was skipped. `second` is `None` if no repeat was
/// requested, and `Some(None)` if the repeat never started.
fn replay_result(
    plan: &Plan,
    first: &Result<RunOutcome, TaskError>,
    second: Option<Option<FinishedRun>>,
    compared: Option<ReplayResult>,
) -> Result<ReplayResult, String> {
    let stopped = |outcome: &RunOutcome| matches!(outcome.end, RunEndReason::Stopped(_));
    if let Some(node) = host_counter_reader(plan) {
        return Err(format!(
            "`{}` reads the host's clock; on KVM, only `tiny-kvm` repeats",
            node.name
        ));
    }
    if first.as_ref().is_ok_and(has_failed_to_start) {
        return Err(NEVER_READY.to_owned());
    }
    let Some(second) = second else {
        return Err("determinism check skipped (use `--check-determinism all`)".to_owned());
    };
    match (first, second.map(|finished| finished.outcome)) {
        (Ok(first), Some(Ok(second))) if stopped(first) || stopped(&second) => {
            Err("a run was stopped early".to_owned())
        }
        (_, Some(Err(error))) => Err(format!("the second run failed: {error}")),
        _ => compared.ok_or_else(|| "the second run did not start".to_owned()),
    }
}
