//! The high-level API for searches: validates a scenario, runs the search, and writes its findings
//! and reports.
//!
//! The algorithm itself is in [`crate::explore`]. This module adds everything that touches the host: stop
//! rules, the checkpoint, the output directory and progress events.

mod budget;
mod evidence;
mod islands;
mod reporter;
mod session;
mod start;

use chaosrun_language::plan::default_explore;
use chaosrun_language::plan::model::{
    CoverageSource, EngineSetting, ExploreMode, ExploreSpec, SearchTechnique,
};
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_simulator::executor::TaskError;
use chaosrun_simulator::host_memory::monitor::is_shortage;
use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use miette::Diagnostic;
use thiserror::Error;

use self::budget::SearchBudget;
use self::reporter::FindingReporter;
use self::session::{SearchSession, SessionEnd};
use super::ReplayMode;
use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass};
use super::load::SeedChoice;
use super::output::START_FILE;
use super::output::finding_dirs::FindingDirs;
use super::run_options::{RunOptions, RunResults};
use super::scenario::SelectedScenario;
use super::shard::STOP_AFTER_REACHED;
use super::site::JobSite;
use super::start_point::StartPoint;
use super::sweep::{Sweep, SweepResult};
use super::verdict::{CommandEvidence, Omission, SearchEvidence};
use crate::explore::UNLIMITED_ROUNDS;
use crate::explore::checkpoint::{self, SearchCheckpoint};
use crate::explore::islands::MAX_ISLANDS;
use crate::explore::search::Search;
use crate::explore::strategy::Strategy;
use crate::explore::summary::summary;

/// Overrides for a scenario's `explore` block. `None` keeps the scenario's value, or the default if the
/// scenario has no such block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchOptions {
    /// The maximum number of rounds.
    pub rounds: Option<u64>,
    /// The number of branches in a round, from 1 to 65,536.
    pub branches: Option<u64>,
    /// The number of islands, from 1 to 16,384.
    pub islands: Option<u64>,
    /// The guest instructions that an island executes in one epoch.
    pub epoch_instructions: Option<u64>,
    /// Whether islands adopt snapshots that other islands have found.
    pub exchange: Option<bool>,
    /// Which random decisions the search mutates.
    pub mode: Option<ExploreMode>,
    /// The techniques to use.
    pub techniques: Option<Vec<SearchTechnique>>,
    /// Which code coverage guides the search.
    pub coverage: Option<CoverageSource>,
    /// The seed of the search's own random choices.
    pub seed: Option<u64>,
    /// Stop after this many findings. Zero means no limit.
    pub stop_after: Option<u64>,
    /// Stop after this many consecutive rounds that find nothing new.
    pub plateau: Option<u64>,
    /// The limit on host time, in nanoseconds.
    pub wall_limit_ns: Option<u64>,
}

impl SearchOptions {
    fn apply(&self, explore: &mut ExploreSpec) {
        explore.rounds = self.rounds.unwrap_or(explore.rounds);
        explore.branches = self.branches.unwrap_or(explore.branches);
        let islands = &mut explore.islands;
        islands.count = self.islands.unwrap_or(islands.count);
        islands.epoch_instructions = self
            .epoch_instructions
            .unwrap_or(islands.epoch_instructions);
        islands.exchange = self.exchange.unwrap_or(islands.exchange);
        explore.mode = self.mode.unwrap_or(explore.mode);
        if let Some(techniques) = &self.techniques {
            explore.techniques.clone_from(techniques);
        }
        explore.coverage = self.coverage.unwrap_or(explore.coverage);
        explore.seed = self.seed.unwrap_or(explore.seed);
        explore.stop_after = self.stop_after.unwrap_or(explore.stop_after);
        explore.plateau = self.plateau.or(explore.plateau);
        explore.wall_limit_ns = self.wall_limit_ns.unwrap_or(explore.wall_limit_ns);
    }
}

/// The maximum number of branches in a round, as in the scenario language.
const MAX_BRANCHES: u64 = 65_536;

/// A search cannot start.
#[derive(Debug, Error, Diagnostic)]
enum SearchRefused {
    #[error("a search takes a single seed, not a range of seeds")]
    #[diagnostic(
        code(chaosrun::explore::seeds),
        help("give the search one seed, or run plain seeds with `Campaign::run`")
    )]
    SeedRange,
    #[error("a round cannot have {0} branches")]
    #[diagnostic(
        code(chaosrun::explore::failed),
        help("choose a number from 1 to {MAX_BRANCHES}")
    )]
    Branches(u64),
    #[error("a search cannot have {0} islands")]
    #[diagnostic(
        code(chaosrun::explore::failed),
        help("choose a number from 1 to {MAX_ISLANDS}")
    )]
    Islands(u64),
    #[error(
        "cannot search `{scenario}`: it has nodes on KVM, whose runs cannot be forked deterministically"
    )]
    #[diagnostic(
        code(chaosrun::explore::kvm),
        help("set `engine \"exact\"`, or run plain seeds with `--seeds 1..20`")
    )]
    Kvm { scenario: String },
    #[error("cannot search `{scenario}`: its `fork` entries already select one specific timeline")]
    #[diagnostic(
        code(chaosrun::explore::forked),
        help("explore the scenario that it includes, or remove `fork` from `run`")
    )]
    Forked { scenario: String },
    #[error("`{scenario}` has nothing that the search mode `{mode}` can change")]
    #[diagnostic(code(chaosrun::explore::nothing_to_change), help("{help}"))]
    NothingToChange {
        scenario: String,
        mode: String,
        help: &'static str,
    },
}

/// A world failed during a search.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("the search of `{scenario}` failed")]
#[diagnostic(code(chaosrun::explore::failed))]
struct SearchFailed {
    scenario: String,
    source: TaskError,
}

fn failed(sweep: &Sweep<'_>, source: TaskError) -> CampaignError {
    let scenario = sweep.selected.plan().name.clone();
    CampaignError::new(
        ErrorClass::of_task(&source),
        SearchFailed { scenario, source },
    )
}

impl Campaign {
    /// Searches each scenario for runs that violate a property, like `chaosrun explore`.
    ///
    /// The result has one report for each finding, or the report of the scenario's own run if
    /// nothing was found. Progress arrives as [`SearchEvent`](super::SearchEvent)s. A cancelled
    /// search can be [resumed](Self::resume).
    ///
    /// # Errors
    /// The options are invalid, a scenario cannot be searched, its images cannot be built, the output
    /// directory cannot be written, or a world failed. A failed property is a result, not an error.
    pub fn search(
        &self,
        scenarios: Vec<SelectedScenario>,
        search: &SearchOptions,
        options: &RunOptions,
    ) -> Result<RunResults, CampaignError> {
        self.search_from(scenarios, search, options, StartPoint::PowerOn)
    }

    pub(super) fn search_from(
        &self,
        mut scenarios: Vec<SelectedScenario>,
        search: &SearchOptions,
        options: &RunOptions,
        start: StartPoint<'_>,
    ) -> Result<RunResults, CampaignError> {
        self.require_any(&scenarios)?;
        check_single_seed(options)?;
        if let Some(branches) = search.branches.filter(|n| !(1..=MAX_BRANCHES).contains(n)) {
            return Err(SearchRefused::Branches(branches)).classify(ErrorClass::Usage);
        }
        if let Some(islands) = search.islands.filter(|n| !(1..=MAX_ISLANDS).contains(n)) {
            return Err(SearchRefused::Islands(islands)).classify(ErrorClass::Usage);
        }
        for scenario in &mut scenarios {
            search.apply(
                scenario
                    .compiled
                    .plan
                    .explore
                    .get_or_insert_with(default_explore),
            );
        }
        self.run_from(&scenarios, options, start)
    }
}

pub(super) fn check_single_seed(options: &RunOptions) -> Result<(), CampaignError> {
    match options.seeds {
        SeedChoice::Many(_) => Err(SearchRefused::SeedRange).classify(ErrorClass::Usage),
        _ => Ok(()),
    }
}

const RERUN_NOTE: &str =
    "running each finding once more for the reports; a second Ctrl-C leaves them in findings/";

/// Runs or resumes the search of one scenario, and reports its findings. Without findings, it reports the
/// scenario's own run. It calls `begin` once the directory has no other search.
pub(super) fn run(
    sweep: &Sweep<'_>,
    explore: &ExploreSpec,
    resumed: Option<&SearchCheckpoint>,
    discard_findings: bool,
    begin: impl FnOnce() -> Result<(), CampaignError>,
) -> Result<SweepResult, CampaignError> {
    let (campaign, out_dir) = (sweep.campaign, sweep.out_dir);
    let strategies = strategies(sweep, explore)?;
    note_idle_cores(sweep, explore);
    let dirs = prepare_directory(sweep, resumed.is_some(), discard_findings, begin)?;
    let budget = SearchBudget::new(sweep.deadline);
    let session = SearchSession::new(sweep, explore, resumed, &dirs, &budget);
    let kept_findings = session.kept_findings();
    let SessionEnd {
        search,
        reason,
        unready_start,
    } = session.run(strategies)?;
    // Read before minimizing, whose cancellation does not make the search itself incomplete.
    let was_cancelled = campaign.is_cancelled();
    let has_findings = search.as_ref().is_some_and(|it| !it.found.is_empty());
    if was_cancelled && has_findings {
        campaign.note(RERUN_NOTE);
    }
    let mut reporter = FindingReporter::new(sweep, &dirs);
    let mut reports = reporter.report_kept(kept_findings)?;
    if let Some(search) = &search {
        reports = reporter.report_all(search, explore, &budget, reports)?;
    }
    // Suppressed findings must not stand in for the scenario's own run, or excuse an incomplete search.
    let is_suppressed =
        |report: &mut RunReport| sweep.known.is_some_and(|known| known.is_suppressed(report));
    let suppressed: Vec<RunReport> = reports.extract_if(.., is_suppressed).collect();
    if reports.is_empty() {
        reports = match unready_start.filter(|it| is_reportable(it, sweep) && search.is_none()) {
            Some(outcome) => vec![sweep.report_unready_start(*outcome)?],
            None => own_reports(sweep, search.as_ref(), was_cancelled)?,
        };
    }
    let mut unwritten = None;
    let mut omissions = Vec::new();
    let mut seen = SearchEvidence {
        ended: reason.clone(),
        ..SearchEvidence::default()
    };
    if let (Some(search), Some(report)) = (&search, reports.first_mut()) {
        report.exploration = Some(summary(search, explore, &reason));
        seen = evidence::collect(search, sweep, explore, &reason, report.totals.failed == 0);
        unwritten = evidence::add_unchecked(search, sweep, &mut seen).err();
        sweep.warn_of_unsynced_names(report);
        omissions
            .extend(was_cancelled.then(|| Omission::Interrupted(rounds_left(search, explore))));
        omissions.extend(is_shortage(&reason).then(|| Omission::OutOfMemory(reason.clone())));
        omissions.extend(
            search
                .suspects
                .iter()
                .cloned()
                .map(Omission::ExcludedWorker),
        );
        // The HTML report shows the assertions over all branches, which include the reported run.
        let assertions = search.assertions.properties();
        let written = out_dir.write_assertions(&Vec::from_iter(&assertions));
        unwritten = unwritten.or(written.err());
    }
    reports.extend(suppressed);
    note_overrun(sweep);
    let evidence = CommandEvidence {
        search: Some(seen),
        omissions,
        ..CommandEvidence::default()
    };
    Ok(SweepResult {
        reports,
        unwritten,
        evidence,
    })
}

/// Whether a start that did not make the cluster ready can stand for the scenario's own run. That would go on
/// after the search's time is up, and past a failure that a findings store suppresses.
fn is_reportable(start: &RunOutcome, sweep: &Sweep<'_>) -> bool {
    match start.end {
        RunEndReason::Stopped(_) => sweep.campaign.is_cancelled(),
        _ => sweep.known.is_none(),
    }
}

/// Readies the output directory for a search, and returns the directories of its findings.
fn prepare_directory<'a>(
    sweep: &Sweep<'a>,
    is_resumed: bool,
    discard_findings: bool,
    begin: impl FnOnce() -> Result<(), CampaignError>,
) -> Result<FindingDirs<'a>, CampaignError> {
    let (campaign, out_dir) = (sweep.campaign, sweep.out_dir);
    let dirs = match is_resumed {
        true => FindingDirs::open(campaign, out_dir, discard_findings),
        false => FindingDirs::for_new_search(campaign, out_dir, discard_findings),
    };
    let dirs = dirs.classify(ErrorClass::Host)?;
    let is_new = !is_resumed && !matches!(sweep.site, JobSite::Merge(_));
    if is_new || sweep.selected.recorded.is_none() {
        sweep.write_start_snapshot(START_FILE);
    }
    begin()?;
    out_dir
        .claim(checkpoint::FILE_NAME)
        .classify(ErrorClass::Host)?;
    Ok(dirs)
}

/// Says why a search has taken noticeably longer than its budget.
fn note_overrun(sweep: &Sweep<'_>) {
    if let seconds @ 2.. = sweep.deadline.overrun().as_secs() {
        sweep.campaign.note(&format!(
            "this took {seconds} s more than its budget, because a report needs a whole run and the first \
             finding is always minimized"
        ));
    }
}

fn rounds_left(search: &Search, explore: &ExploreSpec) -> String {
    let left = explore.rounds.saturating_sub(search.rounds.len() as u64);
    match explore.rounds {
        UNLIMITED_ROUNDS => "further rounds".to_owned(),
        all => format!("{left} of {all} rounds"),
    }
}

/// The reports of a search without findings, which are those of the scenario's own run.
fn own_reports(
    sweep: &Sweep<'_>,
    search: Option<&Search>,
    was_cancelled: bool,
) -> Result<Vec<RunReport>, CampaignError> {
    if was_cancelled && search.is_some() {
        // That run would be cancelled before it starts, and say nothing about the search.
        return Ok(vec![sweep.empty_report(sweep.seeds[0]).finish()]);
    }
    let own_run = Sweep {
        other_runs: search
            .map(|search| {
                search
                    .tally
                    .without_repeats(search.own_run_hash.is_some().into())
            })
            .unwrap_or_default(),
        earlier_hash: match search {
            Some(search) if sweep.replays == ReplayMode::First => search.own_run_hash,
            _ => None,
        },
        seeds: vec![sweep.seeds[0]],
        site: JobSite::Local,
        ..*sweep
    };
    let mut reports = own_run.reports_past_suppressed()?;
    if let Some(known) = sweep.known {
        reports.iter_mut().for_each(|report| known.suppress(report));
    }
    Ok(reports)
}

/// Says so if the plan cannot keep all cores busy. The number of islands affects the result, so it is never
/// chosen from the host.
fn note_idle_cores(sweep: &Sweep<'_>, explore: &ExploreSpec) {
    let islands = explore.islands.count;
    let branches = explore.branches;
    let jobs = sweep.jobs as u64;
    let shards = sweep
        .site
        .shard()
        .map_or(1, |shard| shard.manifest.id.shards);
    let usable = islands.div_ceil(shards) * branches;
    sweep.campaign.note(&match sweep.site {
        JobSite::Workers(_) if islands == 1 => format!(
            "without islands, this search keeps at most {branches} cores busy; add `--islands N`, with about \
             two for each core"
        ),
        JobSite::Workers(_) => format!("this search keeps at most {islands} cores busy, one for each island"),
        JobSite::Local | JobSite::Shard(_) if usable < jobs => format!(
            "this search keeps at most {usable} of {jobs} cores busy; `--islands {}` would use them all",
            jobs.saturating_mul(2 * shards).min(MAX_ISLANDS)
        ),
        _ => return,
    });
}

/// Checks that the plan can be searched, and returns the mutation strategies that apply to it.
fn strategies(sweep: &Sweep<'_>, explore: &ExploreSpec) -> Result<Vec<Strategy>, CampaignError> {
    let plan = &sweep.selected.compiled.plan;
    let scenario = plan.name.clone();
    if plan
        .nodes
        .iter()
        .any(|node| node.engine == EngineSetting::Kvm)
    {
        return Err(SearchRefused::Kvm { scenario }).classify(ErrorClass::Host);
    }
    if !plan.run.forks.is_empty() {
        return Err(SearchRefused::Forked { scenario }).classify(ErrorClass::InvalidScenario);
    }
    let strategies = Strategy::for_mode(explore.mode, plan);
    if strategies.is_empty() && explore.mode != ExploreMode::Random {
        let help = match explore.mode {
            ExploreMode::Schedule => {
                "give a node `vcpus 2` or more and `interleave \"races\"` to make its schedule random"
            }
            _ => "add a `faults` block or a network, or use the mode `hybrid` or `random`",
        };
        let mode = format!("{:?}", explore.mode).to_lowercase();
        return Err(SearchRefused::NothingToChange {
            scenario,
            mode,
            help,
        })
        .classify(ErrorClass::InvalidScenario);
    }
    if explore.branches == 1 && !strategies.is_empty() {
        sweep.campaign.note(
            "with one branch per round, the corpus only runs new seeds; forking needs at least two branches",
        );
    }
    Ok(strategies)
}
