//! `chaosrun run FILE...` (also written `chaosrun FILE...`), and the options and final output that it
//! shares with `explore`, `resume` and `minimize`.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use super::diagnostics::MessageArgs;
use super::engines::EngineArgs;
use super::outputs::{ReportArgs, style};
use super::progress::say;
use super::remote::RemoteArgs;
use super::seeds::SeedsArg;
use super::suite::SuiteArgs;
use super::{Exit, Failure, OrExit, print, stdio, units};
use crate::boot::MachineEngine;
use crate::campaign::{
    BootMode, Campaign, CampaignOptions, FindingsStore, ReplayMode, RunOptions, RunResults,
    SeedChoice, SelectedScenario,
};
use crate::export::ExportedFiles;
use crate::filter::SelectionArgs;
use crate::outcome::model::{ReportDocument, ReportExitStatus};
use crate::outcome::text::{path_argument, shell_line};
use crate::report::terminal;
use crate::scenario::vocab::NEWEST_MODEL;

/// Run scenarios, check their properties and write reports.
#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Scenario files (KDL or TOML), Compose files, or directories to search for them.
    #[arg(required_unless_present = "from")]
    files: Vec<PathBuf>,
    /// Resume a snapshot from `chaosrun snapshot take` instead of booting.
    #[arg(long = "snapshot", alias = "from", value_name = "SNAPSHOT",
          conflicts_with_all = ["files", "seed", "seeds", "filtersets", "partition", "on", "findings",
                                "load", "check", "default_engine"])]
    from: Option<PathBuf>,
    /// After a pass, require that the scenario catches every canary: faults that no system survives.
    #[arg(long)]
    canaries: bool,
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
    suite: SuiteArgs,
    #[command(flatten)]
    options: CommonRunArgs,
}

/// The options shared by all commands that run scenarios and write reports.
#[derive(Debug, clap::Args)]
pub(super) struct CommonRunArgs {
    #[command(flatten)]
    selection: SelectionArgs,
    /// Run this seed instead of the scenario's seeds.
    #[arg(long, value_name = "SEED", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Run an inclusive range of seeds, e.g. `1..20`.
    #[arg(long, value_name = "A..B")]
    seeds: Option<SeedsArg>,
    /// Number of threads [default: one per CPU]. Does not affect results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// The output directory (default: `chaosrun-out/<scenario>`).
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Delete an earlier search's findings from the output directory.
    #[arg(long)]
    discard_findings: bool,
    /// Try the findings in this store first, and add new ones to it.
    #[arg(long, value_name = "DIR")]
    findings: Option<PathBuf>,
    /// Start no more runs after the first failure.
    #[arg(long)]
    fail_fast: bool,
    /// Which seeds to run twice, to compare their state hashes.
    #[arg(
        long = "check-determinism",
        alias = "replay",
        value_enum,
        default_value = "first",
        value_name = "WHICH"
    )]
    replay: ReplayMode,
    /// Write a recording of every run, not only of runs that do not pass.
    #[arg(long)]
    record: bool,
    /// Whether to restore cached boots or boot from power-on. Does not affect results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    boot: BootMode,
    /// Serve a live dashboard of the sweep or search [default: 127.0.0.1:8080].
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, require_equals = true)]
    dashboard: Option<Option<SocketAddr>>,
    #[command(flatten)]
    engine: EngineArgs,
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(flatten)]
    outputs: ReportArgs,
    #[command(flatten)]
    messages: MessageArgs,
}

impl RunArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let campaign = self.options.campaign();
        let mut options = self.options.run_options();
        options.canaries = self.canaries;
        options.time_budget = self.time.map(Duration::from_nanos);
        options.cpu_budget = self.cpu.map(Duration::from_nanos);
        if let Some(path) = &self.from {
            return self
                .options
                .publish_results(campaign.run_snapshot(path, &options)?);
        }
        let scenarios = self.options.load(
            &campaign,
            &self
                .suite
                .apply(&self.files, self.default_engine, options.out.as_deref())?,
        )?;
        if let Some(hint) = self.options.seeds.and_then(SeedsArg::hint) {
            say(&hint);
        }
        let results = campaign.run(&scenarios, &options)?;
        let next = if scenarios.len() == 1 && !self.options.messages.is_json() {
            next_command(&results.document)
        } else {
            None
        };
        let exit = self.options.publish_results(results)?;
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

impl CommonRunArgs {
    /// The campaign that these options describe.
    pub(super) fn campaign(&self) -> Campaign {
        self.campaign_exporting(Vec::new())
    }

    /// Like [`Self::campaign`], for a command that writes further files.
    pub(super) fn campaign_exporting(&self, files: ExportedFiles) -> Campaign {
        let options = CampaignOptions {
            jobs: self.jobs,
            boot: self.boot,
            engine: self.engine.options(),
            selection: self.selection.clone(),
            remote: self.remote.options(),
            exports: [files, self.outputs.exports()].concat(),
            ..CampaignOptions::default()
        };
        super::campaign::create_with(options, self.messages.clone(), self.dashboard)
    }

    pub(super) fn run_options(&self) -> RunOptions {
        RunOptions {
            seeds: self.seed_choice(),
            out: self.out.clone(),
            discard_findings: self.discard_findings,
            fail_fast: self.fail_fast,
            replay: self.replay,
            record: self.record,
            findings: self.findings.clone().map(FindingsStore::new),
            ..RunOptions::default()
        }
    }

    fn seed_choice(&self) -> SeedChoice {
        match (self.seed, self.seeds) {
            (Some(seed), _) => SeedChoice::One(seed),
            (None, Some(range)) => SeedChoice::Many(range.seeds),
            (None, None) => SeedChoice::Scenario,
        }
    }

    /// Loads the scenarios that have seeds to run in this CI partition.
    pub(super) fn load(
        &self,
        campaign: &Campaign,
        files: &[PathBuf],
    ) -> Result<Vec<SelectedScenario>, Failure> {
        Ok(campaign.load_with(files, NEWEST_MODEL, None, &self.seed_choice())?)
    }

    /// Prints the results and writes the extra reports that these options request.
    pub(super) fn publish_results(&self, results: RunResults) -> Result<Exit, Failure> {
        publish(results, &self.outputs, &self.messages)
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
