//! One invocation of a search: starts the executor, runs rounds until a stop rule applies, and keeps
//! `checkpoint.json` up to date so that the search survives any interruption.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chaosrun_protocol::port::COVERAGE_KERNEL;
use chaosrun_vmm::engine::{CoverageScope, EngineOptions};

use super::reporter::FindingReporter;
use crate::campaign::output::finding_dirs::FindingDirs;
use crate::campaign::sweep::Sweep;
use crate::campaign::{CampaignError, CampaignEvent, ErrorClass, SearchEvent, clock};
use crate::executor::{
    BranchExecutor, ClusterSpec, ExecutorError, RootState, StopCheck, TaskError,
};
use crate::explore::checkpoint::{self, SearchCheckpoint, plan_hash};
use crate::explore::driver::drive_search;
use crate::explore::search::{Portfolio, Search, SearchSettings};
use crate::explore::strategy::Strategy;
use crate::host_memory::snapshot_budget;
use crate::outcome::time::counted;
use crate::plan::Plan;
use crate::plan::model::{CoverageSource, ExploreSpec};
use crate::run::RunEndReason;

/// The minimum host time between two writes of the checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);

/// A world failed during a search.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("the search of `{scenario}` failed")]
#[diagnostic(code(chaosrun::explore::failed))]
struct SearchFailed {
    scenario: String,
    source: TaskError,
}

/// A search that starts or resumes in this process.
pub(super) struct SearchSession<'a> {
    sweep: &'a Sweep<'a>,
    explore: &'a ExploreSpec,
    dirs: &'a FindingDirs<'a>,
    checkpoint: SearchCheckpoint,
}

impl<'a> SearchSession<'a> {
    pub fn new(
        sweep: &'a Sweep<'a>,
        explore: &'a ExploreSpec,
        resumed: Option<&SearchCheckpoint>,
        dirs: &'a FindingDirs<'a>,
    ) -> Self {
        let compiled = &sweep.selected.compiled;
        let checkpoint = SearchCheckpoint {
            file: sweep.selected.file.display().to_string(),
            folder: std::env::current_dir().unwrap_or_default(),
            texts: compiled.origins.texts.clone(),
            scenario: compiled.plan.name.clone(),
            variant: compiled.plan.variant.clone(),
            plan: plan_hash(&compiled.plan),
            seed: sweep.seeds[0],
            explore: explore.clone(),
            search: resumed.and_then(|checkpoint| checkpoint.search.clone()),
        };
        Self {
            sweep,
            explore,
            dirs,
            checkpoint,
        }
    }

    /// Runs the search, and returns its final state and the reason why it stopped. There is no state if the
    /// cluster never became ready.
    pub fn run(
        mut self,
        strategies: Vec<Strategy>,
    ) -> Result<(Option<Search>, String), CampaignError> {
        let (sweep, explore) = (self.sweep, self.explore);
        let plan = &sweep.selected.compiled.plan;
        let (started, wall_limit) = (clock::now(), Duration::from_nanos(explore.wall_limit_ns));
        let cancelled = sweep.campaign.start_running();
        let stop = || match cancelled.load(Ordering::Relaxed) {
            true => Some("the search was interrupted".to_owned()),
            false if sweep.is_out_of_time() => Some("its time was up".to_owned()),
            false => {
                (started.elapsed() > wall_limit).then(|| "the `wall-limit` was reached".to_owned())
            }
        };
        let failed = |source| {
            let scenario = plan.name.clone();
            CampaignError::new(
                ErrorClass::of_task(&source),
                SearchFailed { scenario, source },
            )
        };
        let tape = crate::run::tape(plan, sweep.seeds[0]);
        let spec = ClusterSpec {
            plan,
            images: sweep.images,
            tape: &tape,
            engine_options: sweep.engine_options,
            boots: sweep.boots,
            ready: sweep.ready,
        };
        // From here on, the search can be resumed however it ends.
        self.persist();
        let mut executor = match self.start_executor(spec, explore.coverage, &stop) {
            Ok(Ok(executor)) => executor,
            // The report of the scenario's own run says why.
            Ok(Err(_)) => return Ok((None, "the cluster never became ready".to_owned())),
            Err(ExecutorError::Stopped(reason)) => return Ok((self.checkpoint.search, reason)),
            Err(ExecutorError::Failed(error)) => return Err(failed(error)),
        };
        let mut search = self.checkpoint.search.take().unwrap_or_else(|| {
            let root = executor.root();
            let settings = settings(plan, explore, strategies, root);
            Search::with_portfolio(
                settings,
                Portfolio::new(plan, explore, &sweep.seeds),
                tape.without_boot_seed(),
                root.ready_ns,
                &root.observed,
            )
        });
        let reason = self
            .run_rounds(&mut search, &mut executor, &stop)
            .map_err(failed)?;
        Ok((Some(search), reason))
    }

    /// Starts an executor that collects `coverage`. If guests are expected to report coverage but
    /// have not done so by the time the cluster is ready, it falls back to the coverage that the
    /// emulated CPU collects.
    fn start_executor<'p>(
        &self,
        spec: ClusterSpec<'p>,
        coverage: CoverageSource,
        stop: StopCheck<'_>,
    ) -> Result<Result<BranchExecutor<'p>, RunEndReason>, ExecutorError> {
        let scope = match coverage {
            CoverageSource::None => CoverageScope::Nothing,
            CoverageSource::Sancov | CoverageSource::Kcov => CoverageScope::Told,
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
            ready: spec.ready.filter(|_| scope != CoverageScope::Told),
            ..spec
        };
        let executor = BranchExecutor::new(covered, self.sweep.jobs, snapshot_budget(), stop)?;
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
            _ => return Ok(executor),
        };
        self.sweep.campaign.note(note);
        drop(executor);
        self.start_executor(spec, fallback, stop)
    }

    /// Runs rounds until the search stops, and returns the reason.
    fn run_rounds(
        &mut self,
        search: &mut Search,
        executor: &mut BranchExecutor<'_>,
        stop: StopCheck<'_>,
    ) -> Result<String, TaskError> {
        let (campaign, explore) = (self.sweep.campaign, self.explore);
        let emit = |event: SearchEvent<'_>| campaign.emit(CampaignEvent::Search(event));
        emit(SearchEvent::Started {
            plan: &self.sweep.selected.compiled.plan,
            max_rounds: explore.rounds,
            search,
        });
        let mut persisted = clock::now();
        let mut reporter = FindingReporter::continuing(self.sweep, self.dirs);
        let mut on_round = |search: &Search| {
            if search.is_between_rounds() {
                emit(SearchEvent::Round { search });
            }
            if persisted.elapsed() > CHECKPOINT_INTERVAL {
                self.checkpoint.search = Some(search.clone());
                self.persist();
                persisted = clock::now();
            }
            let reason = stop_reason(search, explore);
            if reason.is_none() {
                reporter.report_new(search);
            }
            reason
        };
        let stopped = drive_search(search, executor, &mut on_round, stop);
        self.checkpoint.search = Some(search.clone());
        self.persist();
        // Write new findings now if the final report is far off (minimizing) or will never come (an error).
        if stopped.is_err() || explore.minimize && !campaign.is_cancelled() {
            reporter.report_new(search);
        }
        let reason = stopped?;
        tracing::info!(
            search.branches,
            cache_misses = executor.cache_misses(),
            reason,
            "search stopped"
        );
        emit(SearchEvent::Finished {
            search,
            reason: &reason,
        });
        Ok(reason)
    }

    /// Writes the checkpoint. A failure is reported but does not stop the search.
    fn persist(&self) {
        if let Err(error) = self.checkpoint.write(self.sweep.out_dir.path()) {
            let file = checkpoint::FILE_NAME;
            (self.sweep.campaign).note(&format!(
                "cannot save the search's progress to {file}: {error}"
            ));
        }
    }
}

fn settings(
    plan: &Plan,
    explore: &ExploreSpec,
    strategies: Vec<Strategy>,
    root: &RootState,
) -> SearchSettings {
    SearchSettings {
        branches: explore.branches,
        depth: explore.depth,
        stretch_ns: explore.checkpoint_every_ns,
        grid_ns: plan.run.hash_every_ns.max(1),
        end_ns: root.end_ns,
        quiet_ns: match plan.faults.schedule.is_empty() && plan.faults.random.is_empty() {
            true => root.end_ns,
            false => root.ready_ns.saturating_add(plan.faults.quiet_from_ns),
        },
        seed: explore.seed,
        arms: strategies,
        goals: explore.goals.clone(),
    }
}

/// The deterministic stop rules, which are checked between rounds and after each finding.
fn stop_reason(search: &Search, explore: &ExploreSpec) -> Option<String> {
    if search.rounds.len() as u64 >= explore.rounds {
        return Some("all rounds were completed".to_owned());
    }
    if explore.stop_after > 0 && search.found.len() as u64 >= explore.stop_after {
        return Some("the `stop-after` limit was reached".to_owned());
    }
    let plateau = explore.plateau.filter(|limit| search.plateau() >= *limit)?;
    Some(format!(
        "{} found nothing new",
        counted(plateau, "round", "rounds")
    ))
}
