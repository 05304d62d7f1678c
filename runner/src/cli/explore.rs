//! The `chaosrun explore` command: options that override a scenario's `explore` block, and the call to
//! [`Campaign::search`](crate::campaign::Campaign::search).

use std::path::PathBuf;
use std::time::Duration;

use chaosrun_language::plan::model::{CoverageSource, ExploreMode, SearchTechnique};
use clap::builder::PossibleValuesParser;

use super::engines::KvmArgs;
use super::run::ScenarioArgs;
use super::{Exit, Failure, units};
use crate::campaign::{ResumeOptions, RunOptions, SearchOptions};
use crate::explore::UNLIMITED_ROUNDS;
use crate::explore::islands::MAX_ISLANDS;

/// Ten years.
const NO_WALL_LIMIT_NS: u64 = 10 * 365 * 24 * 3600 * 1_000_000_000;

/// The time that a search may take.
#[derive(Debug, clap::Args)]
pub(super) struct BudgetArgs {
    /// Search and minimize for this much host time, such as `10m`, instead of a number of rounds.
    #[arg(long = "for", id = "for", value_name = "TIME", value_parser = units::duration)]
    time: Option<u64>,
    /// Like `--for`, but in CPU time, so that other load on the host does not shorten the search.
    #[arg(long, value_name = "TIME", value_parser = units::duration, conflicts_with = "on")]
    cpu: Option<u64>,
}

impl BudgetArgs {
    /// Sets the budget, and returns the limits with which nothing else ends the search.
    pub fn apply(&self, options: &mut RunOptions) -> ResumeOptions {
        options.cpu_budget = self.cpu.map(Duration::from_nanos);
        options.time_budget = self.time.map(Duration::from_nanos);
        let has_budget = self.time.or(self.cpu).is_some();
        ResumeOptions {
            rounds: has_budget.then_some(UNLIMITED_ROUNDS),
            stop_after: (has_budget && !options.fail_fast).then_some(0),
            wall_limit_ns: self.time.or(self.cpu.map(|_| NO_WALL_LIMIT_NS)),
        }
    }
}

/// Search scenarios for runs that violate a property.
///
/// The search forks snapshots of the cluster and continues them with other faults, inputs or vCPU
/// schedules, guided by new states and code coverage. Each failure is minimized and written as a scenario.
/// The options override the scenario's `explore` block.
#[derive(Debug, clap::Args)]
pub(super) struct ExploreArgs {
    /// Scenario files in KDL or TOML, Compose files, or directories to search for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// The seed of the run that the search starts from.
    #[arg(long, value_name = "SEED")]
    seed: Option<u64>,
    #[command(flatten)]
    scenarios: ScenarioArgs,
    /// Maximum number of rounds.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rounds: Option<u64>,
    /// Number of branches in each round, which also limits the parallelism of an island.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=65_536))]
    branches: Option<u64>,
    /// Divide the search into this many islands, about two for each core. A round is then one epoch of each.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=MAX_ISLANDS))]
    islands: Option<u64>,
    /// The guest instructions that an island executes in one epoch.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    epoch_instructions: Option<u64>,
    /// Keep islands from adopting each other's snapshots, as `--partition` requires.
    #[arg(long)]
    no_exchange: bool,
    /// Which random decisions the search changes.
    #[arg(long, value_enum, value_name = "MODE")]
    mode: Option<ExploreModeArg>,
    /// Use only these techniques, separated by commas.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(SearchTechnique::ALL.map(SearchTechnique::name)))]
    techniques: Option<Vec<String>>,
    #[command(flatten)]
    budget: BudgetArgs,
    /// Which code coverage guides the search.
    #[arg(long, value_enum, value_name = "SOURCE")]
    coverage: Option<CoverageArg>,
    /// Seed for the search's own random choices.
    #[arg(long, value_name = "SEED")]
    search_seed: Option<u64>,
    /// Stop after this many findings; 0 means no limit, and is the default with `--for` and `--cpu`.
    #[arg(long, value_name = "N")]
    stop_after: Option<u64>,
    /// Stop after this many consecutive rounds that find nothing new.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    plateau: Option<u64>,
    /// Stop after this much host time, such as `10m`.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    wall_limit: Option<u64>,
}

/// The values of `--mode`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum ExploreModeArg {
    /// Faults, inputs and vCPU scheduling.
    Hybrid,
    /// Faults, and random network and disk behavior.
    Faults,
    /// The guests' random numbers.
    Inputs,
    /// vCPU scheduling.
    Schedule,
    /// No guidance: only whole runs with new seeds.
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

/// The values of `--coverage`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum CoverageArg {
    /// Edges in user programs, collected by the emulated CPU.
    Cpu,
    /// Like `cpu`, plus kernel code outside interrupt handlers.
    Kernel,
    /// Edges reported by programs built with SanitizerCoverage.
    Sancov,
    /// Kernel coverage reported by the `tiny-kcov` kernel.
    Kcov,
    /// No coverage guidance.
    None,
}

impl From<CoverageArg> for CoverageSource {
    fn from(coverage: CoverageArg) -> Self {
        match coverage {
            CoverageArg::Cpu => Self::Cpu,
            CoverageArg::Kernel => Self::Kernel,
            CoverageArg::Sancov => Self::Sancov,
            CoverageArg::Kcov => Self::Kcov,
            CoverageArg::None => Self::None,
        }
    }
}

impl ExploreArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut options = self.scenarios.run_options(self.seed);
        let limits = self.budget.apply(&mut options);
        let search = SearchOptions {
            rounds: self.rounds.or(limits.rounds),
            techniques: self.techniques.map(|names| {
                let all = SearchTechnique::ALL.into_iter();
                all.filter(|technique| names.iter().any(|name| name == technique.name()))
                    .collect()
            }),
            branches: self.branches,
            islands: self.islands,
            epoch_instructions: self.epoch_instructions,
            exchange: self.no_exchange.then_some(false),
            mode: self.mode.map(Into::into),
            coverage: self.coverage.map(Into::into),
            seed: self.search_seed,
            stop_after: self.stop_after.or(limits.stop_after),
            plateau: self.plateau,
            wall_limit_ns: self.wall_limit.or(limits.wall_limit_ns),
        };
        let campaign = self.scenarios.campaign(KvmArgs::default());
        let scenarios = self
            .scenarios
            .load(&campaign, &self.files, None, &options.seeds)?;
        let results = campaign.search(scenarios, &search, &options)?;
        let exit = self.scenarios.sweep.common.publish(results)?;
        super::costs::show();
        Ok(exit)
    }
}
