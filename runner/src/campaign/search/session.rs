//! One invocation of a search: starts the executor, runs rounds until a stop rule applies, and keeps
//! `checkpoint.json` up to date so that the search survives any interruption.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chaosrun_language::plan::Plan;
use chaosrun_language::plan::model::{CoverageSource, ExploreSpec};
use chaosrun_outcome::outcome::time::counted;
use chaosrun_protocol::port::COVERAGE_KERNEL;
use chaosrun_simulator::executor::{
    BranchExecutor, ClusterSpec, ExecutorError, RootState, StopCheck,
};
use chaosrun_simulator::host_memory::snapshot_budget;
use chaosrun_simulator::run::suspects::SuspectedFaults;
use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use chaosrun_vmm::engine::{CoverageScope, EngineOptions};
use chaosrun_vmm::tape::Tape;

use super::budget::SearchBudget;
use super::failed;
use super::islands::IslandCoordinator;
use super::reporter::{FindingReporter, is_exposed};
use super::start::start_for_cache;
use crate::campaign::command::first_checkpoint;
use crate::campaign::known::KnownFindings;
use crate::campaign::output::finding_dirs::FindingDirs;
use crate::campaign::remote::{Dispatcher, WorkerFleet};
use crate::campaign::sweep::Sweep;
use crate::campaign::{CampaignError, CampaignEvent, SearchEvent, clock};
use crate::explore::UNLIMITED_ROUNDS;
use crate::explore::checkpoint::{self, SearchCheckpoint};
use crate::explore::driver::{RoundCallback, drive_search};
use crate::explore::islands::epoch::EpochExecutor;
use crate::explore::islands::schedule::IslandProgress;
use crate::explore::search::portfolio::Portfolio;
use crate::explore::search::{Search, SearchSettings};
use crate::explore::strategy::Strategy;

/// The minimum host time between two writes of the checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// A search of a stack that is given more timelines runs them all, whatever they cost.
const DEFAULT_STACK_TIMELINES: u64 = 12;

/// How an invocation of a search has ended.
pub(super) struct SessionEnd {
    /// The final state. There is none if the cluster never became ready.
    pub search: Option<Search>,
    /// The reason why the search stopped.
    pub reason: String,
    /// The start of the cluster, if it did not make the nodes ready.
    pub unready_start: Option<Box<RunOutcome>>,
}

impl SessionEnd {
    const fn new(search: Option<Search>, reason: String) -> Self {
        Self {
            search,
            reason,
            unready_start: None,
        }
    }
}

/// A search that starts or resumes in this process.
pub(super) struct SearchSession<'a> {
    sweep: &'a Sweep<'a>,
    explore: &'a ExploreSpec,
    dirs: &'a FindingDirs<'a>,
    checkpoint: SearchCheckpoint,
    budget: &'a SearchBudget,
}

impl<'a> SearchSession<'a> {
    pub fn new(
        sweep: &'a Sweep<'a>,
        explore: &'a ExploreSpec,
        resumed: Option<&SearchCheckpoint>,
        dirs: &'a FindingDirs<'a>,
        budget: &'a SearchBudget,
    ) -> Self {
        let mut checkpoint = first_checkpoint(sweep.selected, sweep.seeds[0]);
        if let Some(resumed) = resumed {
            checkpoint.kept_findings = match resumed.policies == checkpoint.policies {
                true => resumed.kept_findings,
                false => dirs.earlier().keys().last().copied().unwrap_or(0),
            };
            checkpoint.search.clone_from(&resumed.search);
            checkpoint.policies.clone_from(&resumed.policies);
        }
        Self {
            sweep,
            explore,
            dirs,
            checkpoint,
            budget,
        }
    }

    /// The number of findings that come from a search with other policies.
    pub const fn kept_findings(&self) -> usize {
        self.checkpoint.kept_findings
    }

    /// Takes the resumed search if other policies chose its faults, so that its snapshots are out of reach.
    fn take_outdated_search(&mut self) -> Option<Search> {
        let policies = chaosrun_simulator::run::policies_id(&self.sweep.selected.compiled.plan);
        let earlier = std::mem::replace(&mut self.checkpoint.policies, policies.to_owned());
        let outdated = self.checkpoint.search.take_if(|_| earlier != policies)?;
        self.sweep.campaign.note(
            "this version may choose other faults, so the search keeps its findings, and continues from \
             the ready cluster instead of its earlier snapshots",
        );
        Some(outdated)
    }

    /// Runs the search until it stops.
    pub fn run(mut self, strategies: Vec<Strategy>) -> Result<SessionEnd, CampaignError> {
        let (sweep, explore) = (self.sweep, self.explore);
        let plan = sweep.selected.plan();
        let stop = stop_check(sweep, explore, self.budget);
        let tape = chaosrun_simulator::run::tape(plan, sweep.seeds[0]);
        let mut spec = sweep.cluster(&tape);
        // From here on, the search can be resumed however it ends.
        self.persist();
        let outdated = self.take_outdated_search();
        let nodes = counted(plan.nodes.len() as u64, "node", "nodes");
        let start = || self.start_executor(&mut spec, explore.coverage, &stop);
        let mut executor = match sweep
            .campaign
            .waiting_for(&format!("waiting for {nodes} to become ready"), start)
        {
            Ok(Ok(executor)) => executor,
            Ok(Err(outcome)) => return Ok(self.end_unready(outcome)),
            Err(ExecutorError::Stopped(reason)) => {
                return Ok(SessionEnd::new(self.checkpoint.search, reason));
            }
            Err(ExecutorError::Failed(error)) => return Err(failed(sweep, error)),
        };
        let progress = IslandProgress::new(
            explore.islands,
            sweep.site.shard().map(|shard| shard.manifest.id),
        );
        let mut search = self.checkpoint.search.take().unwrap_or_else(|| {
            let islands = (explore.islands.count > 1).then_some(progress);
            self.new_search(strategies, executor.root(), &tape, islands)
        });
        let islands = search
            .islands
            .map(|_| IslandCoordinator::open(sweep))
            .transpose()?;
        if let Some(outdated) = outdated {
            let unrecorded =
                FindingReporter::continuing(sweep, self.dirs, &outdated).first_pending(&outdated);
            search.inherit(outdated, unrecorded);
            islands
                .as_ref()
                .map_or(Ok(()), IslandCoordinator::forget_jobs)?;
        }
        let fleet = sweep.site.fleet();
        let end_timing = self.budget.time_first_branch();
        let on_branch = |search: &Search| {
            end_timing();
            if !search.is_between_rounds() {
                sweep
                    .campaign
                    .emit(CampaignEvent::Search(SearchEvent::Branch { search }));
            }
        };
        let (reason, cache_misses) = if let Some(islands) = &islands {
            let root = executor.root().clone();
            let count = progress.islands_from(0).count();
            let mut local = EpochExecutor::new(executor, count);
            let reason = self.run_rounds(&mut search, Some(islands), |search, on_round| {
                let mut executor = Dispatcher::new(fleet, spec, &mut local);
                islands.drive(
                    search,
                    (&mut executor, &root),
                    explore.rounds,
                    on_round,
                    &stop,
                )
            })?;
            (reason, local.cache_misses())
        } else {
            let reason = self.run_rounds(&mut search, None, |search, on_round| {
                let mut executor = Dispatcher::new(fleet, spec, &mut executor);
                drive_search(search, &mut executor, on_round, &on_branch, &stop)
                    .map_err(|error| failed(sweep, error))
            })?;
            (reason, executor.cache_misses())
        };
        tracing::info!(search.branches, cache_misses, reason, "search stopped");
        Ok(SessionEnd::new(Some(search), reason))
    }

    /// The end of a search whose cluster did not become ready.
    fn end_unready(self, outcome: Option<Box<RunOutcome>>) -> SessionEnd {
        let (search, reason) = match outcome.as_ref().map(|it| &it.end) {
            Some(RunEndReason::Stopped(reason)) => (self.checkpoint.search, reason.clone()),
            // The report of the scenario's own run says why.
            _ => (None, "the cluster never became ready".to_owned()),
        };
        SessionEnd {
            search,
            reason,
            unready_start: outcome,
        }
    }

    fn new_search(
        &self,
        strategies: Vec<Strategy>,
        root: &RootState,
        tape: &Tape,
        islands: Option<IslandProgress>,
    ) -> Search {
        let sweep = self.sweep;
        let explore = self.explore;
        let plan = self.sweep.selected.plan();
        let expects_failures = sweep
            .known
            .is_some_and(|known| known.suppressing_store().is_some());
        Search::new(
            settings(plan, explore, strategies, root, sweep.seeds[0]),
            Portfolio::new(plan, explore, &sweep.seeds, expects_failures),
            islands,
            tape.without_boot_seed(),
            root.ready_ns,
            &root.observed,
        )
    }

    /// Starts an executor that collects `coverage`. If guests are expected to report coverage but
    /// have not done so by the time the cluster is ready, it falls back to the coverage that the
    /// emulated CPU collects. `spec` becomes that of the executor. The inner error means that the
    /// cluster did not become ready, and has the outcome if that start can be reported.
    fn start_executor<'p>(
        &self,
        spec: &mut ClusterSpec<'p>,
        coverage: CoverageSource,
        stop: StopCheck<'_>,
    ) -> Result<Result<BranchExecutor<'p>, Option<Box<RunOutcome>>>, ExecutorError> {
        let scope = match coverage {
            CoverageSource::None => CoverageScope::Nothing,
            CoverageSource::Sancov | CoverageSource::Kcov => CoverageScope::Reported,
            CoverageSource::Cpu if spec.plan.guests.values().any(|guest| guest.covered) => {
                CoverageScope::Chosen
            }
            CoverageSource::Cpu => CoverageScope::Programs,
            CoverageSource::Kernel => CoverageScope::Kernel,
        };
        let covered = ClusterSpec {
            engine_options: EngineOptions {
                coverage: scope,
                ..spec.engine_options
            },
            // A cached ready cluster does not say whether its guests reported coverage during startup.
            ready: if scope == CoverageScope::Reported {
                None
            } else {
                spec.ready
            },
            ..*spec
        };
        if let Some(outcome) = start_for_cache(self.sweep, covered, stop)? {
            return Ok(Err(Some(Box::new(outcome))));
        }
        let jobs = self.sweep.local_jobs();
        let executor = BranchExecutor::new(covered, jobs, snapshot_budget(), stop)?;
        let executor = executor.map_err(|_| None);
        let lacks = |kind| {
            executor.as_ref().is_ok_and(|executor| {
                let mut ids = executor
                    .root()
                    .coverage
                    .iter()
                    .filter_map(|hit| hit.guest_id());
                !ids.any(|id| id & COVERAGE_KERNEL == kind)
            })
        };
        let (fallback, note) = match coverage {
            CoverageSource::Sancov if lacks(0) => (
                CoverageSource::Cpu,
                "no program is built with `sancov`, so coverage is `cpu`",
            ),
            CoverageSource::Kcov if lacks(COVERAGE_KERNEL) => (
                CoverageSource::Kernel,
                "no node has the kernel `tiny-kcov`, so coverage is `kernel`",
            ),
            _ => {
                *spec = covered;
                return Ok(executor);
            }
        };
        self.sweep.campaign.note(note);
        drop(executor);
        self.start_executor(spec, fallback, stop)
    }

    /// Runs rounds until the search stops, and returns the reason.
    fn run_rounds(
        &mut self,
        search: &mut Search,
        islands: Option<&IslandCoordinator<'_>>,
        drive: impl FnOnce(&mut Search, RoundCallback<'_>) -> Result<String, CampaignError>,
    ) -> Result<String, CampaignError> {
        let sweep = self.sweep;
        let campaign = self.sweep.campaign;
        let explore = self.explore;
        let emit = |event: SearchEvent<'_>| campaign.emit(CampaignEvent::Search(event));
        let (wall, cpu) = sweep.deadline.left();
        let limit = Duration::from_nanos(explore.wall_limit_ns);
        emit(SearchEvent::TimeLimit {
            left: wall.map_or(limit, |wall| wall.min(limit)),
            cpu_left: cpu,
        });
        emit(SearchEvent::Started {
            plan: &self.sweep.selected.compiled.plan,
            max_rounds: explore.rounds,
            search,
        });
        self.save(search, islands);
        let mut persisted = clock::now();
        let mut reporter = FindingReporter::continuing(self.sweep, self.dirs, search);
        let mut on_round = |search: &Search| {
            if islands.is_some() || search.is_between_rounds() {
                emit(SearchEvent::Round { search });
            }
            if persisted.elapsed() > CHECKPOINT_INTERVAL {
                self.save(search, islands);
                persisted = clock::now();
            }
            self.budget
                .set_must_minimize(explore.minimize && new_failures(search, sweep) > 0);
            let reason = stop_reason(search, explore, sweep);
            if reason.is_none() && !search.found.is_empty() {
                reporter.report_new(search);
            }
            reason
        };
        let stopped = drive(search, &mut on_round);
        let mut stopped = sweep.site.check().and(stopped);
        self.save(search, islands);
        if let Some(islands) = islands
            && stop_reason(search, explore, sweep).is_none()
        {
            stopped = islands.admit_remaining(search).and(stopped);
        }
        // Write new findings now if the final report is far off (minimizing) or will never come (an error).
        // The final report of a costly timeline is ready sooner than another run of it.
        let is_costly = search
            .failure_candidates()
            .iter()
            .all(|it| it.suspects.is_some_and(SuspectedFaults::is_costly));
        if stopped.is_err() || explore.minimize && !campaign.is_cancelled() && !is_costly {
            reporter.report_new(search);
        }
        let reason = stopped?;
        emit(SearchEvent::Finished {
            search,
            reason: &reason,
        });
        Ok(reason)
    }

    fn save(&mut self, search: &Search, islands: Option<&IslandCoordinator<'_>>) {
        let saved = self.checkpoint.search.insert(search.clone());
        saved.suspects.extend(
            self.sweep
                .site
                .fleet()
                .into_iter()
                .flat_map(WorkerFleet::suspects),
        );
        if self.persist() {
            islands.iter().for_each(|islands| islands.prune(search));
        }
    }

    /// Writes the checkpoint, and returns whether that worked. A failure does not stop the search.
    fn persist(&self) -> bool {
        let written = self.checkpoint.write(self.sweep.out_dir.path());
        if let Err(error) = &written {
            let file = checkpoint::FILE_NAME;
            (self.sweep.campaign).note(&format!(
                "cannot save the search's progress to {file}: {error}"
            ));
        }
        written.is_ok()
    }
}

fn settings(
    plan: &Plan,
    explore: &ExploreSpec,
    strategies: Vec<Strategy>,
    root: &RootState,
    run_seed: u64,
) -> SearchSettings {
    SearchSettings {
        branches: explore.branches,
        depth: explore.depth,
        min_branch_ns: explore.checkpoint_every_ns,
        grid_ns: plan.run.hash_every_ns.max(1),
        end_ns: root.end_ns,
        quiet_ns: match plan.faults.schedule.is_empty() && plan.faults.random.is_empty() {
            true => root.end_ns,
            false => root.ready_ns.saturating_add(plan.faults.quiet_from_ns),
        },
        seed: search_seed(plan, explore, run_seed),
        strategies,
        goals: explore.goals.clone(),
    }
}

/// Each combination of settings gets a seed of its own. Otherwise they would repeat each other's branches. So
/// would the searches from two seeds that share their start-up.
fn search_seed(plan: &Plan, explore: &ExploreSpec, run_seed: u64) -> u64 {
    let offset = match plan.ready.seed {
        Some(_) => run_seed
            .wrapping_sub(plan.run.seed_first)
            .wrapping_mul(1_000_003),
        None => 0,
    };
    let values = plan
        .settings
        .drawn
        .values()
        .flat_map(|value| value.bytes().chain([0]));
    values.fold(explore.seed.wrapping_add(offset), |seed, byte| {
        seed.wrapping_mul(257).wrapping_add(byte.into())
    })
}

/// The number of distinct failures that the findings store does not have.
fn new_failures(search: &Search, sweep: &Sweep<'_>) -> u64 {
    search.distinct_failures(|failure| {
        let stored = |known: &KnownFindings<'_>| {
            known
                .explaining(failure.property, failure.observed.as_ref())
                .is_some()
        };
        is_exposed(sweep, failure) && !sweep.known.is_some_and(stored)
    })
}

/// The stop rules that depend on the host.
fn stop_check(
    sweep: &Sweep<'_>,
    explore: &ExploreSpec,
    budget: &SearchBudget,
) -> impl Fn() -> Option<String> + Sync {
    let started = clock::now();
    let wall_limit = Duration::from_nanos(explore.wall_limit_ns);
    let cancelled = sweep.campaign.start_running();
    move || match cancelled.load(Ordering::Relaxed) {
        true => Some("the search was interrupted".to_owned()),
        false if budget.is_up() => Some("its time was up".to_owned()),
        false => {
            (started.elapsed() > wall_limit).then(|| "the `wall-limit` was reached".to_owned())
        }
    }
}

/// The deterministic stop rules, which are checked between rounds and after each finding.
fn stop_reason(search: &Search, explore: &ExploreSpec, sweep: &Sweep<'_>) -> Option<String> {
    if search.is_exhausted() {
        return Some("every planned fault was tried".to_owned());
    }
    if search.has_finished_trials() && explore.rounds != UNLIMITED_ROUNDS {
        return Some("every trial on its list has run".to_owned());
    }
    if search.rounds.len() as u64 >= explore.rounds {
        return Some("all rounds were completed".to_owned());
    }
    // One round often breaks several tests, and a second search would cost far more than its rest. A stack
    // has as many faults in one timeline.
    let plan = sweep.selected.plan();
    let may_stop = search.is_between_rounds() || !plan.has_checks() || plan.is_tested_stack();
    if may_stop && explore.stop_after > 0 && new_failures(search, sweep) >= explore.stop_after {
        return Some(super::STOP_AFTER_REACHED.to_owned());
    }
    let planned = explore.rounds.saturating_mul(explore.branches);
    if planned <= DEFAULT_STACK_TIMELINES && search.has_spent_stack_budget() {
        return Some("its timelines are costly".to_owned());
    }
    // Other shards may still be finding something.
    let plateau = explore
        .plateau
        .filter(|limit| sweep.site.shard().is_none() && search.plateau() >= *limit)?;
    Some(format!(
        "{} found nothing new",
        counted(plateau, "round", "rounds")
    ))
}
