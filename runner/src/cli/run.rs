//! `chaosrun run FILE...` (also written `chaosrun FILE...`), the options that it shares with `explore`, and
//! the final output of every command that writes reports.

use std::path::PathBuf;
use std::time::Duration;

use chaosrun_judge::report::terminal;
use chaosrun_language::scenario::vocab::NEWEST_MODEL;
use chaosrun_outcome::outcome::model::{ReportDocument, ReportExitStatus};
use chaosrun_outcome::outcome::text::{path_argument, shell_line};

use super::common::SweepArgs;
use super::diagnostics::MessageArgs;
use super::engines::KvmArgs;
use super::outputs::{ReportArgs, style};
use super::progress::say;
use super::seeds::SeedsArg;
use super::suite::SuiteArgs;
use super::{Exit, Failure, OrExit, print, stdio, units};
use crate::boot::MachineEngine;
use crate::campaign::{
    Campaign, CampaignOptions, RunOptions, RunResults, SeedChoice, SelectedScenario,
};
use crate::filter::SelectionArgs;

/// Run scenarios, check their properties and write reports.
#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Scenario files (KDL or TOML), Compose files, or directories to search for them.
    #[arg(required_unless_present = "snapshot")]
    files: Vec<PathBuf>,
    /// Resume a snapshot from `chaosrun snapshot take` instead of booting.
    #[arg(long, value_name = "SNAPSHOT",
          conflicts_with_all = ["files", "seed", "seeds", "filtersets", "partition", "on", "findings",
                                "load", "check", "default_engine"])]
    snapshot: Option<PathBuf>,
    /// Run this seed instead of the scenario's seeds.
    #[arg(long, value_name = "SEED", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run an inclusive range of seeds, e.g. `1..20`.
    #[arg(long, value_name = "A..B")]
    seeds: Option<SeedsArg>,
    /// The execution engine of the nodes that do not name their own.
    #[arg(long = "engine", value_enum, value_name = "ENGINE")]
    default_engine: Option<MachineEngine>,
    /// Stop after about this much host time, such as `10m`: a search ends, and no further seed starts.
    #[arg(long = "for", id = "for", value_name = "TIME", value_parser = units::duration)]
    time: Option<u64>,
    /// Like `--for`, but in CPU time, so that other load on the host does not shorten the run.
    #[arg(long, value_name = "TIME", value_parser = units::duration, conflicts_with = "on")]
    cpu: Option<u64>,
    #[command(flatten)]
    kvm: KvmArgs,
    #[command(flatten)]
    scenarios: ScenarioArgs,
}

/// The options of the commands that start from scenario files.
#[derive(Debug, clap::Args)]
pub(super) struct ScenarioArgs {
    /// The output directory (default: `chaosrun-out/<scenario>`).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Start no more runs after the first failure.
    #[arg(long)]
    fail_fast: bool,
    /// After a pass, require that the scenario catches every canary: faults that no system survives.
    #[arg(long)]
    canaries: bool,
    #[command(flatten)]
    suite: SuiteArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    #[command(flatten)]
    pub sweep: SweepArgs,
}

impl RunArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let common = &self.scenarios.sweep.common;
        let campaign = self.scenarios.campaign(self.kvm);
        let mut options = self.scenarios.run_options(self.seed);
        if let Some(range) = self.seeds {
            options.seeds = SeedChoice::Many(range.seeds);
        }
        options.time_budget = self.time.map(Duration::from_nanos);
        options.cpu_budget = self.cpu.map(Duration::from_nanos);
        if let Some(path) = &self.snapshot {
            return common.publish(campaign.run_snapshot(path, &options)?);
        }
        let scenarios =
            self.scenarios
                .load(&campaign, &self.files, self.default_engine, &options.seeds)?;
        if let Some(hint) = self.seeds.and_then(SeedsArg::hint) {
            say(&hint);
        }
        let results = campaign.run(&scenarios, &options)?;
        let next = if scenarios.len() == 1 && !common.messages.is_json() {
            next_command(&results.document)
        } else {
            None
        };
        let exit = common.publish(results)?;
        if let (Exit::Passed, Some(next)) = (exit, next) {
            say(&format!("        to search other timelines: {next}"));
        }
        super::costs::show();
        Ok(exit)
    }
}

/// The search to suggest after plain runs with faults.
fn next_command(document: &ReportDocument) -> Option<String> {
    let report = document.reports.first()?;
    let file = path_argument(&report.run.scenario_file);
    (report.exploration.is_none()
        && report.run.engine == "exact"
        && !report.faults_injected.is_empty())
    .then(|| shell_line(&["chaosrun", "explore", &file, "--for", "10m"]))
}

impl ScenarioArgs {
    pub fn campaign(&self, kvm: KvmArgs) -> Campaign {
        self.sweep.campaign(CampaignOptions {
            engine: kvm.options(),
            selection: self.selection.clone(),
            ..CampaignOptions::default()
        })
    }

    pub fn run_options(&self, seed: Option<u64>) -> RunOptions {
        RunOptions {
            seeds: seed.map_or(SeedChoice::Scenario, SeedChoice::One),
            out: self.out.clone(),
            fail_fast: self.fail_fast,
            canaries: self.canaries,
            ..self.sweep.run_options()
        }
    }

    /// Loads the scenarios that have seeds to run in this CI partition.
    pub fn load(
        &self,
        campaign: &Campaign,
        files: &[PathBuf],
        engine: Option<MachineEngine>,
        seeds: &SeedChoice,
    ) -> Result<Vec<SelectedScenario>, Failure> {
        let no_build = campaign.options().no_build;
        let files = self
            .suite
            .apply(files, engine, self.out.as_deref(), no_build)?;
        Ok(campaign.load_with(&files, NEWEST_MODEL, None, seeds)?)
    }
}

/// Prints the results, writes the extra reports in `outputs`, and determines the exit code.
pub(super) fn publish(
    results: RunResults,
    outputs: &ReportArgs,
    messages: &MessageArgs,
) -> Result<Exit, Failure> {
    let RunResults {
        document,
        dirs,
        mut unwritten,
    } = results;
    let variable = |name: &str| std::env::var(name).ok();
    let annotations = outputs
        .publish(&document, variable)
        .unwrap_or_else(|error| {
            unwritten.get_or_insert(error.into());
            String::new()
        });
    if messages.is_json() {
        let json = serde_json::to_string(&document).unwrap_or_default();
        print(&(json + "\n"));
    } else {
        let style = style(messages.color, super::terminal_width(), variable);
        // Several scenarios have sibling directories.
        let dir = match &dirs[..] {
            [first, _, ..] => first.with_file_name("*"),
            _ => dirs.first().cloned().unwrap_or_default(),
        };
        let page = dir.join("report.html").display().to_string();
        let page = unwritten.is_none().then_some(page);
        let text = terminal::render(&document, style, page.as_deref());
        match outputs.uses_stdout() {
            true => stdio::print_colored_to_stderr(&text),
            false => stdio::print_colored(&text),
        }
    }
    stdio::print_annotations(&annotations);
    match (exit_of(&document), unwritten) {
        (exit, None) => Ok(exit),
        // A failure of the system under test takes precedence over a report that could not be written.
        (exit @ (Exit::PropertyFailed | Exit::Nondeterminism), Some(error)) => {
            Err(error).or_exit(exit)
        }
        (_, Some(error)) => Err(error).or_exit(Exit::HostCannot),
    }
}

fn exit_of(document: &ReportDocument) -> Exit {
    match document.exit_status() {
        ReportExitStatus::Passed => Exit::Passed,
        ReportExitStatus::PropertyFailed => Exit::PropertyFailed,
        ReportExitStatus::Inconclusive => Exit::Inconclusive,
        ReportExitStatus::Nondeterminism => Exit::Nondeterminism,
        ReportExitStatus::HostCannot => Exit::HostCannot,
        ReportExitStatus::Internal => Exit::Internal,
    }
}
