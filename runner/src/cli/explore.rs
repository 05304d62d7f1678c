//! `chaosrun explore FILE...`, which `chaosrun FILE...` does as well where a scenario has an `explore` block.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use chaosrun_protocol::port::COVERAGE_KERNEL;
use chaosrun_vmm::engine::{self, EngineOptions};
use miette::Diagnostic;
use thiserror::Error;

use super::findings::FindingReporter;
use super::out::finding_dirs::FindingDirs;
use super::progress::say;
use super::resume;
use super::run::CommonRunArgs;
use super::searching::{SearchProgress, Stopwatch};
use super::sweep::{Sweep, SweepResult, mark_interrupted};
use super::units;
use super::{Exit, Failure, OrExit, gaps, interrupt};
use crate::explore::checkpoint::{self, SearchCheckpoint, plan_hash};
use crate::explore::ground::{ClusterSpec, ExecutorError, Ground, StopCheck};
use crate::explore::search::{Search, SearchSettings};
use crate::explore::strategy::Strategy;
use crate::explore::summary::summary;
use crate::outcome::model::{ErrorCause, RunReport, ToolError};
use crate::outcome::time::counted;
use crate::plan::default_explore;
use crate::plan::model::{CoverageSource, EngineSetting, ExploreMode, ExploreSpec, Plan};
use crate::run::RunEndReason;
use crate::run::batch::TaskError;
use crate::run::host_memory::{is_shortage, snapshot_budget};

/// How often it is written down how far a search came, in nanoseconds of the host's clock.
const CHECKPOINT_INTERVAL_NS: u64 = 2_000_000_000;

/// Search other timelines of scenarios: fork the cluster at checkpoints, and change faults, inputs or the
/// turns of vCPUs.
#[derive(Debug, clap::Args)]
pub(super) struct ExploreArgs {
    /// Scenario files, in KDL or TOML, and folders that are searched for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    #[command(flatten)]
    options: CommonRunArgs,
    /// How many rounds of forking and judging.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rounds: Option<u64>,
    /// How many branches each round forks.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=65_536))]
    branches: Option<u64>,
    /// What is changed.
    #[arg(long, value_enum, value_name = "MODE")]
    mode: Option<ExploreModeArg>,
    /// Whether code that was not executed before counts as new ground.
    #[arg(long, value_enum, value_name = "OF")]
    coverage: Option<CoverageArg>,
    /// The seed of the search.
    #[arg(long, value_name = "SEED")]
    search_seed: Option<u64>,
    /// Stop after so many findings; 0 goes on to the last round.
    #[arg(long, value_name = "N")]
    stop_after: Option<u64>,
    /// Stop after so many rounds in a row that brought nothing new.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    plateau: Option<u64>,
    /// How long the search may take on the host's clock, as in `10m`.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    wall_limit: Option<u64>,
}

/// [`ExploreMode`] on the command line.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ExploreModeArg {
    /// All of the below.
    Hybrid,
    /// Faults, and the weather on networks and disks.
    Faults,
    /// The guests' random numbers.
    Inputs,
    /// The turns of vCPUs.
    Schedule,
    /// Fresh seeds only.
    Random,
}

impl From<ExploreModeArg> for ExploreMode {
    fn from(mode: ExploreModeArg) -> Self {
        match mode {
            ExploreModeArg::Hybrid => Self::Hybrid,
            ExploreModeArg::Faults => Self::Faults,
            ExploreModeArg::Inputs => Self::Inputs,
            ExploreModeArg::Schedule => Self::Schedule,
            ExploreModeArg::Random => Self::Random,
        }
    }
}

/// [`CoverageSource`] on the command line.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum CoverageArg {
    /// Branches of all programs, as the processor sees them.
    Cpu,
    /// Those of kernels as well, but for handlers of interrupts.
    Kernel,
    /// What programs tell that were built with SanitizerCoverage.
    Sancov,
    /// What the kernel `tiny-kcov` tells.
    Kcov,
    /// It does not count.
    None,
}

impl From<CoverageArg> for CoverageSource {
    fn from(covered: CoverageArg) -> Self {
        match covered {
            CoverageArg::Cpu => Self::Cpu,
            CoverageArg::Kernel => Self::Kernel,
            CoverageArg::Sancov => Self::Sancov,
            CoverageArg::Kcov => Self::Kcov,
            CoverageArg::None => Self::None,
        }
    }
}

/// A scenario can't be explored.
#[derive(Debug, Error, Diagnostic)]
enum SearchError {
    /// Only the exact engine can go back.
    #[error("`{scenario}` has nodes on the host's KVM, whose runs can't be forked exactly")]
    #[diagnostic(
        code(chaosrun::explore::kvm),
        help("write `engine \"exact\"`, or run it without exploring: `--seeds 1..20`")
    )]
    Kvm {
        /// The scenario.
        scenario: String,
    },
    /// Its seeds change on the way already.
    #[error(
        "`{scenario}` says from when on other seeds decide, so that it is one timeline already"
    )]
    #[diagnostic(
        code(chaosrun::explore::forked),
        help("explore the scenario that it includes, or take `fork` out of `run`")
    )]
    Forked {
        /// The scenario.
        scenario: String,
    },
    /// There is nothing that this mode changes.
    #[error("`{scenario}` has nothing that exploring by `{mode}` could change")]
    #[diagnostic(code(chaosrun::explore::nothing_to_change), help("{help}"))]
    Nothing {
        /// The scenario.
        scenario: String,
        /// The mode.
        mode: String,
        /// What to add.
        help: &'static str,
    },
    /// The search failed.
    #[error("exploring `{scenario}` failed")]
    #[diagnostic(code(chaosrun::explore::failed))]
    Failed {
        /// The scenario.
        scenario: String,
        /// Why.
        source: TaskError,
    },
}

impl ExploreArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let Some(mut selected) = self.options.select(&self.files)? else {
            return Ok(Exit::InvalidScenario);
        };
        if selected.is_empty() {
            say("chaosrun: nothing is selected; `chaosrun list FILE...` shows what there is");
            return Ok(Exit::NothingSelected);
        }
        for one in &mut selected {
            self.apply_overrides(&mut one.compiled.plan);
        }
        self.options.search_all(&selected)
    }

    /// Writes into the plan what the command line says of the search.
    fn apply_overrides(&self, plan: &mut Plan) {
        let explore = plan.explore.get_or_insert_with(default_explore);
        let set = |node: &mut u64, value: Option<u64>| *node = value.unwrap_or(*node);
        set(&mut explore.rounds, self.rounds);
        set(&mut explore.branches, self.branches);
        set(&mut explore.seed, self.search_seed);
        set(&mut explore.stop_after, self.stop_after);
        set(&mut explore.wall_limit_ns, self.wall_limit);
        explore.plateau = self.plateau.or(explore.plateau);
        if let Some(mode) = self.mode {
            explore.mode = mode.into();
        }
        if let Some(coverage) = self.coverage {
            explore.coverage = coverage.into();
        }
    }
}

/// Searches, and reports what was found; if that is nothing, the run that the scenario itself says.
pub(super) fn run(
    sweep: &Sweep<'_>,
    explore: &ExploreSpec,
    resumed: Option<&SearchCheckpoint>,
    discard_findings: bool,
) -> Result<SweepResult, Failure> {
    let arms = strategies(&sweep.selected.compiled.plan, explore)?;
    let findings = match resumed {
        Some(_) => FindingDirs::open(sweep.out_dir, discard_findings),
        None => FindingDirs::for_new_search(sweep.out_dir, discard_findings),
    };
    let findings = findings.or_exit(Exit::HostCannot)?;
    if sweep.selected.recorded.is_none() {
        resume::write_start(sweep);
    }
    sweep
        .out_dir
        .claim(checkpoint::FILE_NAME)
        .or_exit(Exit::HostCannot)?;
    let (searched, ended) = search(sweep, explore, arms, resumed, &findings)?;
    let cut = interrupt::is_set();
    let mut reports = match &searched {
        Some(search) => {
            let most = match explore.stop_after {
                0 => usize::MAX,
                most => most as usize,
            };
            FindingReporter::new(sweep, &findings).report_all(search, explore.minimize, most)?
        }
        None => Vec::new(),
    };
    if reports.is_empty() {
        let tally = searched.as_ref().map(|search| search.tally.clone());
        let plain = Sweep {
            other_runs: tally.unwrap_or_default(),
            seeds: vec![sweep.seeds[0]],
            ..*sweep
        };
        reports = plain.reports()?;
    }
    let mut unwritten = None;
    if let (Some(search), Some(report)) = (&searched, reports.first_mut()) {
        report.exploration = Some(summary(search, explore, &ended));
        unwritten = gaps::add_to_report(search, sweep, report).err();
        if cut {
            let left = explore.rounds.saturating_sub(search.rounds.len() as u64);
            mark_interrupted(report, &format!("{left} of {} rounds", explore.rounds));
        }
        if is_shortage(&ended) {
            out_of_memory(report, &ended);
        }
    }
    if searched.as_ref().is_none_or(|search| search.branches == 0) {
        reports.iter_mut().for_each(|one| unexplored(one, &ended));
    }
    // The page shows them. What the one run that is reported showed of them is a part of it.
    if let Some(search) = &searched {
        let all = search.assertions.properties();
        let all: Vec<_> = all.iter().collect();
        unwritten = unwritten.or(sweep.out_dir.write_assertions(&all).err());
    }
    let written = sweep.out_dir.write_documents(&reports);
    let unwritten = unwritten.or(written.err());
    Ok(SweepResult { reports, unwritten })
}

/// Keeps a search that ran out of memory from passing.
fn out_of_memory(report: &mut RunReport, why: &str) {
    report.errors.push(ToolError {
        cause: ErrorCause::Interrupted,
        code: "chaosrun::explore::out_of_memory".to_owned(),
        message: format!("the search ended early: {why}"),
        help: Some("free some memory or use fewer jobs, then run `chaosrun resume`".to_owned()),
    });
    *report = report.clone().finish();
}

/// Keeps the scenario's own run from passing for a search that had no branch.
fn unexplored(report: &mut RunReport, why: &str) {
    if report.totals.failed > 0 || !report.errors.is_empty() {
        return;
    }
    report.errors.push(ToolError {
        cause: ErrorCause::Interrupted,
        code: "chaosrun::explore::no_branch".to_owned(),
        message: format!("the search ended before its first branch: {why}"),
        help: Some("`wall-limit` counts from power-on, with boots and getting ready".to_owned()),
    });
    *report = report.clone().finish();
}

/// What the search changes.
fn strategies(plan: &Plan, explore: &ExploreSpec) -> Result<Vec<Strategy>, Failure> {
    let scenario = plan.name.clone();
    if plan
        .nodes
        .iter()
        .any(|node| node.engine == EngineSetting::Kvm)
    {
        return Err(SearchError::Kvm { scenario }).or_exit(Exit::HostCannot);
    }
    if !plan.run.forks.is_empty() {
        return Err(SearchError::Forked { scenario }).or_exit(Exit::InvalidScenario);
    }
    let strategies = Strategy::for_mode(explore.mode, plan);
    if strategies.is_empty() && explore.mode != ExploreMode::Random {
        let help = match explore.mode {
            ExploreMode::Schedule => {
                "give a node `vcpus 2` or more and `interleave \"races\"`, so that there are turns to draw"
            }
            _ => "add a `faults` block or a network, or explore by `hybrid` or `random`",
        };
        let mode = format!("{:?}", explore.mode).to_lowercase();
        let error = SearchError::Nothing {
            scenario,
            mode,
            help,
        };
        return Err(error).or_exit(Exit::InvalidScenario);
    }
    if explore.branches == 1 && !strategies.is_empty() {
        say(
            "chaosrun: the only branch of each round is that of a fresh seed; forking takes two or more",
        );
    }
    Ok(strategies)
}

/// Runs the search, and tells why it ended. There is none if the nodes were never ready, so that there was
/// nothing to go on from.
fn search(
    sweep: &Sweep<'_>,
    explore: &ExploreSpec,
    strategies: Vec<Strategy>,
    resumed: Option<&SearchCheckpoint>,
    findings: &FindingDirs<'_>,
) -> Result<(Option<Search>, String), Failure> {
    let plan = &sweep.selected.compiled.plan;
    let watch = Stopwatch::new(explore.wall_limit_ns);
    let interrupted = interrupt::watch();
    let stop = || {
        let by_user = interrupted.load(Ordering::Relaxed);
        let by_user = by_user.then(|| "it was interrupted".to_owned());
        by_user.or_else(|| {
            watch
                .is_over()
                .then(|| "its `wall-limit` was reached".to_owned())
        })
    };
    let tape = crate::run::tape(plan, sweep.seeds[0]);
    let source = ClusterSpec {
        plan,
        images: sweep.images,
        tape: &tape,
        engine_options: sweep.engine_options,
        boots: sweep.boots,
        ready: sweep.ready,
    };
    let broken = |source| {
        let scenario = plan.name.clone();
        Failure::new(Exit::of(&source), SearchError::Failed { scenario, source })
    };
    let mut checkpoint = saved(sweep, explore, resumed);
    // Whatever ends it from now on, it can go on.
    persist(&checkpoint, sweep);
    let mut ground = match ground(source, explore.coverage, sweep.jobs, &stop) {
        Ok(Ok(ground)) => ground,
        // The run that is reported says why.
        Ok(Err(_)) => return Ok((None, "the nodes were not ready".to_owned())),
        Err(ExecutorError::Stopped(why)) => return Ok((checkpoint.search, why)),
        Err(ExecutorError::Failed(error)) => return Err(broken(error)),
    };
    let settings = settings(plan, explore, strategies, ground.span_ns);
    let new = || {
        Search::new(
            settings,
            tape.without_boot_seed(),
            ground.span_ns.0,
            &ground.sights,
        )
    };
    let search = checkpoint.search.take().unwrap_or_else(new);
    let ended =
        rounds(search, &mut checkpoint, &mut ground, sweep, findings, &stop).map_err(broken)?;
    Ok((checkpoint.search, ended))
}

/// What is kept of a search that begins or goes on now.
fn saved(
    sweep: &Sweep<'_>,
    explore: &ExploreSpec,
    resumed: Option<&SearchCheckpoint>,
) -> SearchCheckpoint {
    let compiled = &sweep.selected.compiled;
    SearchCheckpoint {
        file: sweep.selected.file.display().to_string(),
        folder: std::env::current_dir().unwrap_or_default(),
        texts: compiled.origins.texts.clone(),
        scenario: compiled.plan.name.clone(),
        variant: compiled.plan.variant.clone(),
        plan: plan_hash(&compiled.plan),
        seed: sweep.seeds[0],
        explore: explore.clone(),
        search: resumed.and_then(|checkpoint| checkpoint.search.clone()),
    }
}

/// Writes beside the reports how far a search came.
fn persist(checkpoint: &SearchCheckpoint, sweep: &Sweep<'_>) {
    if let Err(error) = checkpoint.write(sweep.out_dir.path()) {
        say(&format!(
            "chaosrun: how far the search came was not written: {error}"
        ));
    }
}

/// What a search does, given when nodes are ready and when runs end, in nanoseconds since power-on.
fn settings(
    plan: &Plan,
    explore: &ExploreSpec,
    strategies: Vec<Strategy>,
    (ready_ns, end_ns): (u64, u64),
) -> SearchSettings {
    SearchSettings {
        branches: explore.branches,
        depth: explore.depth,
        stretch_ns: explore.checkpoint_every_ns,
        grid_ns: plan.run.hash_every_ns.max(1),
        end_ns,
        quiet_ns: match plan.faults.schedule.is_empty() && plan.faults.random.is_empty() {
            true => end_ns,
            false => ready_ns.saturating_add(plan.faults.quiet_from_ns),
        },
        seed: explore.seed,
        arms: strategies,
        goals: explore.goals.clone(),
    }
}

/// Machines whose coverage is noted. Where guests are to tell it and don't, the processor looks itself.
fn ground<'a>(
    source: ClusterSpec<'a>,
    coverage: CoverageSource,
    jobs: usize,
    stop: StopCheck<'_>,
) -> Result<Result<Ground<'a>, RunEndReason>, ExecutorError> {
    let engine_options = EngineOptions {
        coverage: match coverage {
            CoverageSource::None => engine::CoverageScope::Nothing,
            CoverageSource::Sancov | CoverageSource::Kcov => engine::CoverageScope::Told,
            CoverageSource::Cpu if source.plan.guests.values().any(|guest| guest.covered) => {
                engine::CoverageScope::Chosen
            }
            CoverageSource::Cpu => engine::CoverageScope::Programs,
            CoverageSource::Kernel => engine::CoverageScope::Kernel,
        },
        ..source.engine_options
    };
    // Whether guests tell their coverage is seen while they get ready.
    let is_told = engine_options.coverage == engine::CoverageScope::Told;
    let made = Ground::new(
        ClusterSpec {
            engine_options,
            ready: source.ready.filter(|_| !is_told),
            ..source
        },
        jobs,
        snapshot_budget(),
        stop,
    )?;
    let lacks = |kind| {
        made.as_ref().is_ok_and(|made| {
            let mut told = made.coverage.iter().filter_map(|gone| gone.guest_id());
            !told.any(|node| node & COVERAGE_KERNEL == kind)
        })
    };
    let (instead, why) = match coverage {
        CoverageSource::Sancov if lacks(0) => (
            CoverageSource::Cpu,
            "no program is built with `sancov`, so coverage is `cpu`",
        ),
        CoverageSource::Kcov if lacks(COVERAGE_KERNEL) => (
            CoverageSource::Kernel,
            "no node has the kernel `tiny-kcov`, so coverage is `kernel`",
        ),
        _ => return Ok(made),
    };
    say(&format!("chaosrun: {why}"));
    drop(made);
    ground(source, instead, jobs, stop)
}

/// Why a search that is between two rounds ends, if it does.
fn stop_reason(search: &Search, explore: &ExploreSpec) -> Option<String> {
    if search.rounds.len() as u64 >= explore.rounds {
        return Some("all rounds were done".to_owned());
    }
    if explore.stop_after > 0 && search.found.len() as u64 >= explore.stop_after {
        return Some("enough was found".to_owned());
    }
    let plateau = explore.plateau.filter(|most| search.plateau() >= *most)?;
    Some(format!(
        "{} brought nothing new",
        counted(plateau, "round", "rounds")
    ))
}

/// Goes on with a search until it ends, and tells why it did. How far it came is kept beside the reports,
/// so that it can go on from there whatever happens.
fn rounds(
    mut search: Search,
    checkpoint: &mut SearchCheckpoint,
    ground: &mut Ground<'_>,
    sweep: &Sweep<'_>,
    findings: &FindingDirs<'_>,
    stop: StopCheck<'_>,
) -> Result<String, TaskError> {
    let explore = checkpoint.explore.clone();
    let summary = SearchProgress::new(&sweep.selected.compiled.plan, &explore, &search);
    let mut kept = Stopwatch::new(CHECKPOINT_INTERVAL_NS);
    let mut reporter = FindingReporter::continuing(sweep, findings);
    let mut between = |search: &Search| {
        summary.round(search);
        if kept.is_over() {
            checkpoint.search = Some(search.clone());
            persist(checkpoint, sweep);
            kept = Stopwatch::new(CHECKPOINT_INTERVAL_NS);
        }
        let end = stop_reason(search, &explore);
        if end.is_none() {
            reporter.report_new(search);
        }
        end
    };
    let ended = ground.search(&mut search, &mut between, stop);
    checkpoint.search = Some(search.clone());
    persist(checkpoint, sweep);
    // To reduce takes its time, and after an error nothing more is reported.
    if ended.is_err() || explore.minimize && !interrupt::is_set() {
        reporter.report_new(&search);
    }
    let ended = ended?;
    summary.finish(&search, &ended);
    Ok(ended)
}
