//! `chaosrun run FILE...`, which `chaosrun FILE...` means, too.

mod minimize;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use chaosrun_vmm::world::BootCache;

use super::artifact::open_store;
use super::boots::BootMode;
use super::diagnostics::{CheckedFile, MessageArgs, check_all_with_model};
use super::inputs::ImageBundler;
use super::out::finding_dirs::FindingDirs;
use super::out::{OutputDir, OutputError};
use super::outputs::{ReportArgs, style};
use super::placed::SpannedArtifactError;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::seeds::SeedsArg;
use super::sweep::{ReplayMode, SelectedScenario, Sweep, mark_interrupted};
use super::{
    Exit, Failure, OrExit, cores, dashboard, engines, explore, files, interrupt, print, reproduce,
};
use super::{snapshot, stdio};
use crate::artifact::node_image::{NodeImage, node_images};
use crate::artifact::{ArtifactStore, DEFAULT_OUTPUT_DIR};
use crate::explore::checkpoint::SearchCheckpoint;
use crate::filter::{SeedRange, SelectionArgs};
use crate::outcome::model::{ReportDocument, ReportExitStatus, RunReport};
use crate::plan::Plan;
use crate::plan::guest::GuestSource;
use crate::plan::model::Artifact;
use crate::property::ReachabilityTally;
use crate::recording::SnapshotFile;
use crate::report::terminal;
use crate::scenario::diag::DiagSeverity;
use crate::scenario::vocab::NEWEST_MODEL;

/// Run scenarios, judge them, and write reports.
#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Scenario files, in KDL or TOML, and folders that are searched for them.
    #[arg(required_unless_present = "from")]
    files: Vec<PathBuf>,
    /// Go on from a snapshot of a run, which `chaosrun snapshot take` makes, instead of from power-on.
    #[arg(long, value_name = "SNAPSHOT",
          conflicts_with_all = ["files", "seed", "seeds", "filtersets", "partition"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    pub(super) options: CommonRunArgs,
}

/// What the subcommands that run scenarios have in common.
#[derive(Debug, clap::Args)]
pub(super) struct CommonRunArgs {
    #[command(flatten)]
    pub(super) selection: SelectionArgs,
    /// The seed, instead of the scenario's.
    #[arg(long, value_name = "SEED", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Several seeds, both ends included, as in `1..20`.
    #[arg(long, value_name = "A..B")]
    seeds: Option<SeedsArg>,
    /// How many threads to use; by default one per core. It has no effect on results.
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// The folder for reports; by default `chaosrun-out/<scenario>`.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Delete the findings of an earlier search in that folder; by default they are kept.
    #[arg(long)]
    discard_findings: bool,
    /// Begin no more runs after the first one that does not pass.
    #[arg(long)]
    fail_fast: bool,
    /// Which runs are run a second time to prove that they are functions of their inputs.
    #[arg(long, value_enum, default_value = "first", value_name = "WHICH")]
    replay: ReplayMode,
    /// Leave a recording of each run, for `chaosrun reproduce`; runs that don't pass always leave one.
    #[arg(long)]
    record: bool,
    /// Whether a boot that was executed before is executed again. It has no effect on results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    pub(super) boot: BootMode,
    /// Show searches in the browser while they go on, at 127.0.0.1:8080 or another address.
    #[arg(long, value_name = "ADDRESS:PORT", num_args = 0..=1, require_equals = true)]
    dashboard: Option<Option<SocketAddr>>,
    #[command(flatten)]
    stopping: engines::EngineArgs,
    #[command(flatten)]
    outputs: ReportArgs,
    #[command(flatten)]
    messages: MessageArgs,
    /// A search that goes on.
    #[arg(skip)]
    resumed: Option<Box<SearchCheckpoint>>,
}

/// Running was refused.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
enum RunUsageError {
    #[error("there are more than a million runs to do")]
    #[diagnostic(code(chaosrun::run::too_many), help("give fewer seeds"))]
    TooMany,
    #[error("the seed {0} is larger than any that a scenario can have")]
    #[diagnostic(
        code(chaosrun::run::large_seed),
        help("what is found is written as a scenario, so give a seed of at most 63 bits")
    )]
    LargeSeed(u64),
    #[error("a search begins with one seed, and draws all others itself")]
    #[diagnostic(
        code(chaosrun::explore::seeds),
        help(
            "`--seed` and `--search-seed` make it another search; `chaosrun FILE --seeds 1..20` runs \
             plain seeds"
        )
    )]
    Seeds,
    #[error("a search goes on with its own seed, and in its own folder")]
    #[diagnostic(
        code(chaosrun::resume::begun),
        help("leave out `--seed` and `--out`; a copy of the folder can go on by itself")
    )]
    Begun,
    #[error("a recording is reduced with the seed that it was made with")]
    #[diagnostic(
        code(chaosrun::minimize::seeds),
        help("leave out `--seed` and `--seeds`; a run with another seed leaves its own recording")
    )]
    Recorded,
    #[error("`{}` is not one valid scenario", file.display())]
    #[diagnostic(
        code(chaosrun::run::not_one),
        help(
            "of a scenario with variants run one with `--record`, and give the folder of its reports"
        )
    )]
    NotOne { file: PathBuf },
}

impl RunArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        if let Some(path) = &self.from {
            let Some((snapshot, selected)) = snapshot::open(path, &self.options)? else {
                return Ok(Exit::Inconclusive);
            };
            let seed = Some(snapshot.recording.tape.seed());
            let options = CommonRunArgs {
                seed,
                ..self.options
            };
            return options.run_from(&[selected], Some(&snapshot));
        }
        let Some(selected) = self.options.select(&self.files)? else {
            return Ok(Exit::InvalidScenario);
        };
        if selected.is_empty() {
            say("chaosrun: nothing is selected; `chaosrun list FILE...` shows what there is");
            return Ok(Exit::NothingSelected);
        }
        self.options.run_all(&selected)
    }
}

impl CommonRunArgs {
    /// The options of `chaosrun verify`, which takes one seed and writes nothing.
    pub(super) fn of_verify(
        jobs: Option<NonZeroUsize>,
        seed: Option<u64>,
        selection: SelectionArgs,
    ) -> Self {
        Self {
            selection,
            seed,
            seeds: None,
            jobs,
            out: None,
            discard_findings: false,
            fail_fast: false,
            replay: ReplayMode::None,
            record: false,
            boot: BootMode::default(),
            dashboard: None,
            stopping: engines::EngineArgs::default(),
            outputs: ReportArgs::default(),
            messages: MessageArgs::default(),
            resumed: None,
        }
    }

    /// Has a search go on, with its reports in `folder`.
    pub(super) fn resume(&mut self, dir: PathBuf, saved: SearchCheckpoint) -> Result<(), Failure> {
        if self.seed.is_some() || self.out.is_some() {
            return Err(RunUsageError::Begun).or_exit(Exit::Usage);
        }
        self.seed = Some(saved.seed);
        self.out = Some(dir);
        self.resumed = Some(Box::new(saved));
        Ok(())
    }

    /// The options of a subcommand that runs one scenario.
    pub(super) fn of_one(jobs: Option<NonZeroUsize>, selection: SelectionArgs) -> Self {
        Self::of_verify(jobs, None, selection)
    }

    /// The options of `chaosrun reproduce --current`.
    pub(super) fn of_current(recorded: &RecordingArgs, seed: u64, out: PathBuf) -> Self {
        Self {
            out: Some(out),
            boot: recorded.boot,
            ..Self::of_verify(recorded.jobs, Some(seed), SelectionArgs::default())
        }
    }

    /// Reads the files and selects plans. None if a scenario is invalid, which has been shown.
    pub(super) fn select(
        &self,
        files: &[PathBuf],
    ) -> Result<Option<Vec<SelectedScenario>>, Failure> {
        self.select_with(files, NEWEST_MODEL, None)
    }

    /// As [`CommonRunArgs::select`], for comparison with a stored plan: with its machine `model` as the default,
    /// and optionally with another store for what has to be fetched first.
    pub(super) fn select_with(
        &self,
        files: &[PathBuf],
        model: u32,
        store: Option<&ArtifactStore>,
    ) -> Result<Option<Vec<SelectedScenario>>, Failure> {
        let selected = self.compile(files, model, false)?;
        let lacks = |one: &&SelectedScenario| lacks_artifacts(&one.compiled.plan);
        let lacking: Vec<&SelectedScenario> = selected.iter().flatten().filter(lacks).collect();
        if lacking.is_empty() {
            return Ok(selected);
        }
        // Else these plans would differ from all later ones, which know kernels and packages by content.
        for one in lacking {
            let one = std::slice::from_ref(one);
            store.map_or_else(|| images(one), |store| images_in(store, one))?;
        }
        self.compile(files, model, true)
    }

    /// The same with what the cache has now. Warnings are not shown `again`.
    fn compile(
        &self,
        files: &[PathBuf],
        model: u32,
        again: bool,
    ) -> Result<Option<Vec<SelectedScenario>>, Failure> {
        let selector = self.selection.parse().or_exit(Exit::Usage)?;
        let mut all = Vec::new();
        let mut valid = true;
        for checked in check_all_with_model(&files::find(files)?, false, model) {
            valid &= checked.count(DiagSeverity::Error) == 0;
            if !(again && valid) && self.messages.show(&checked).is_err() {
                return Ok(None);
            }
            all.extend(plans_of(checked));
        }
        if !valid {
            return Ok(None);
        }
        let mut selected = selector.select_plans(all, |one| &one.compiled.plan);
        selected.retain(|one| {
            self.seeds(&one.compiled.plan)
                .map_or(true, |seeds| !seeds.is_empty())
        });
        for one in &mut selected {
            engines::select_engines(&mut one.compiled.plan)?;
        }
        Ok(Some(selected))
    }

    pub(super) fn jobs(&self) -> usize {
        cores(self.jobs)
    }

    /// The seeds to run a plan with.
    fn seeds(&self, plan: &Plan) -> Result<Vec<u64>, Failure> {
        let seeds = match (self.seed, self.seeds) {
            (Some(seed), _) => SeedRange::one(seed),
            (None, Some(given)) => given.seeds,
            (None, None) => SeedRange::between(plan.run.seed_first, plan.run.seed_last),
        };
        if seeds.count() > 1_000_000 {
            return Err(RunUsageError::TooMany).or_exit(Exit::Usage);
        }
        match seeds.iter().find(|seed| i64::try_from(*seed).is_err()) {
            Some(seed) => Err(RunUsageError::LargeSeed(seed)).or_exit(Exit::Usage),
            None => {
                let is_ours = |seed: &u64| self.selection.has_seed(plan, *seed);
                Ok(seeds.iter().filter(is_ours).collect())
            }
        }
    }

    /// As [`CommonRunArgs::run_all`], for subcommands that are nothing without a search.
    pub(super) fn search_all(&self, selected: &[SelectedScenario]) -> Result<Exit, Failure> {
        match self.seeds {
            Some(_) => Err(RunUsageError::Seeds).or_exit(Exit::Usage),
            None => self.run_all(selected),
        }
    }

    pub(super) fn run_all(&self, selected: &[SelectedScenario]) -> Result<Exit, Failure> {
        self.run_from(selected, None)
    }

    /// Runs what is selected; from a snapshot of it, if there is one.
    fn run_from(
        &self,
        selected: &[SelectedScenario],
        from: Option<&SnapshotFile>,
    ) -> Result<Exit, Failure> {
        if let Some(hint) = self.seeds.and_then(SeedsArg::hint) {
            say(&hint);
        }
        let plans: Vec<&Plan> = selected.iter().map(|one| &one.compiled.plan).collect();
        plans
            .iter()
            .try_for_each(|plan| self.seeds(plan).map(drop))?;
        let dirs = OutputDir::paths_for(self.out.as_deref(), &plans);
        // Fail before anything is built or run. Each lock is a file descriptor, so only the folder of
        // the scenario that runs next stays locked.
        let mut next = None;
        for dir in dirs.iter().rev() {
            next = Some(OutputDir::create(dir).or_exit(Exit::HostCannot)?);
        }
        let images = images(selected)?;
        // The process ends behind this, and to free boots page by page would take a tenth of a second.
        let boots = std::mem::ManuallyDrop::new(self.boot.boot_cache()?);
        let ready = self.boot.ready_cache()?;
        let mut reports: Vec<RunReport> = Vec::new();
        let mut unwritten = None;
        for (number, (one, images)) in selected.iter().zip(&images).enumerate() {
            let plan = &one.compiled.plan;
            let places = next
                .take()
                .map_or_else(|| OutputDir::create(&dirs[number]), Ok);
            let places = places.or_exit(Exit::HostCannot)?;
            let bundler = ImageBundler::new(one, images);
            let sweep = Sweep {
                from,
                ready: ready.as_ref().map(|ready| ready as _),
                ..self.sweep(&bundler, &places, &boots)?
            };
            // Whoever names seeds wants these, and whoever has a snapshot wants that.
            let whole = self.seeds.is_none() && from.is_none();
            let explore = plan.explore.as_ref().filter(|_| whole);
            match self.dashboard {
                Some(address) if explore.is_some() || sweep.seeds.len() > 1 => {
                    dashboard::spawn(places.path(), address);
                }
                Some(_) => say(&format!(
                    "chaosrun: {} is one run, of which there is a report when it is over and no dashboard",
                    plan.name
                )),
                None => {}
            }
            let swept = match explore {
                Some(explore) => explore::run(
                    &sweep,
                    explore,
                    self.resumed.as_deref(),
                    self.discard_findings,
                )?,
                None if self.discard_findings => {
                    FindingDirs::for_new_search(&places, true).or_exit(Exit::HostCannot)?;
                    sweep.run()?
                }
                None => sweep.run()?,
            };
            let failed = swept.reports.iter().any(|report| report.totals.failed > 0);
            reports.extend(swept.reports);
            unwritten = unwritten.or(swept.unwritten);
            let left = selected.len() - number - 1;
            let of = format!("{left} of {} scenarios", selected.len());
            match reports.last_mut().filter(|_| left > 0) {
                Some(last) if interrupt::is_set() => {
                    mark_interrupted(last, &of);
                    break;
                }
                Some(last) if self.fail_fast && failed => {
                    last.notes
                        .push(format!("{of} were not run, because of --fail-fast"));
                    break;
                }
                _ => {}
            }
        }
        let document = ReportDocument::new(env!("CARGO_PKG_VERSION"), reports);
        self.publish(&document, selected, unwritten)
    }

    /// How a scenario is run.
    fn sweep<'a>(
        &self,
        bundler: &'a ImageBundler<'a>,
        places: &'a OutputDir,
        boots: &'a BootCache,
    ) -> Result<Sweep<'a>, Failure> {
        let (selected, images) = (bundler.selected, bundler.images);
        Ok(Sweep {
            selected,
            images,
            bundler,
            out_dir: places,
            seeds: self.seeds(&selected.compiled.plan)?,
            other_runs: ReachabilityTally::default(),
            from: None,
            ready: None,
            jobs: self.jobs(),
            engine_options: self.stopping.options(),
            boots,
            fail_fast: self.fail_fast,
            record: self.record,
            replays: self.replay,
            quiet: false,
            interruptible: true,
        })
    }

    /// Prints the summary and writes the files that were asked for. `unwritten` is a file that could not
    /// be written before.
    fn publish(
        &self,
        document: &ReportDocument,
        selected: &[SelectedScenario],
        unwritten: Option<OutputError>,
    ) -> Result<Exit, Failure> {
        let variable = |name: &str| std::env::var(name).ok();
        let (annotations, more) = match self.outputs.publish(document, variable) {
            Ok(annotations) => (annotations, None),
            Err(error) => (String::new(), Some(OutputError::from(error))),
        };
        let unwritten = unwritten.or(more);
        if self.messages.is_json() {
            let json = serde_json::to_string(document).unwrap_or_default();
            print(&(json + "\n"));
        } else {
            let style = style(self.messages.color, super::terminal_width(), variable);
            // Each of several scenarios has a folder of its own.
            let page = match selected {
                [one] => OutputDir::folder(self.out.as_deref(), &one.compiled.plan, false)
                    .join("report.html"),
                _ => {
                    let out = self.out.as_deref().unwrap_or(Path::new(DEFAULT_OUTPUT_DIR));
                    out.join("*/report.html")
                }
            };
            let path = page.display().to_string();
            let path = unwritten.is_none().then_some(path);
            stdio::print_colored(&terminal::render(document, style, path.as_deref()));
        }
        stdio::print_annotations(&annotations);
        match (exit_of(document), unwritten) {
            (exit, None) => Ok(exit),
            // A failure of the system under test is certain, and stays one.
            (exit @ (Exit::PropertyFailed | Exit::Nondeterminism), Some(unwritten)) => {
                Err(unwritten).or_exit(exit)
            }
            (_, Some(unwritten)) => Err(unwritten).or_exit(Exit::HostCannot),
        }
    }
}

/// Runs the one scenario of a file with its first seed, and tells the folder that has its recording.
pub(super) fn record(
    file: &Path,
    jobs: Option<NonZeroUsize>,
    boot: BootMode,
) -> Result<PathBuf, Failure> {
    let mut options = CommonRunArgs {
        record: true,
        boot,
        ..CommonRunArgs::of_one(jobs, SelectionArgs::default())
    };
    let selected = options.select(&[file.to_owned()])?.unwrap_or_default();
    let [one] = &*selected else {
        let file = file.to_owned();
        return Err(RunUsageError::NotOne { file }).or_exit(Exit::Usage);
    };
    let plan = &one.compiled.plan;
    options.seed = Some(plan.run.seed_first);
    let places =
        OutputDir::create(&OutputDir::folder(None, plan, false)).or_exit(Exit::HostCannot)?;
    let images = images(&selected)?;
    let boots = options.boot.boot_cache()?;
    // Should this run leave none, that of an earlier one must not be taken for its own.
    places
        .remove(&[reproduce::RECORDING_FILE])
        .or_exit(Exit::HostCannot)?;
    let bundler = ImageBundler::new(one, &images[0]);
    options.sweep(&bundler, &places, &boots)?.run()?;
    Ok(places.path().to_owned())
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

/// Whether a plan has a kernel or packages that are not in the cache.
fn lacks_artifacts(plan: &Plan) -> bool {
    let kernels = plan.nodes.iter().map(|node| &node.kernel.image);
    let trees = plan
        .guests
        .values()
        .filter_map(|guest| match &guest.program {
            GuestSource::Packages { tree, .. } => Some(tree),
            _ => None,
        });
    kernels
        .chain(trees)
        .any(|artifact| matches!(artifact, Artifact::Recipe { .. }))
}

fn plans_of(checked: CheckedFile) -> Vec<SelectedScenario> {
    let file = checked.path;
    let text = std::fs::read(&file).unwrap_or_default();
    let hash = blake3::hash(&text).to_hex().to_string();
    let plans = checked.plans.into_iter();
    plans
        .map(|compiled| SelectedScenario {
            file: file.clone(),
            hash: hash.clone(),
            compiled,
            recorded: None,
        })
        .collect()
}

/// Fetches and builds what the plans need, before anything runs.
pub(super) fn images(selected: &[SelectedScenario]) -> Result<Vec<Vec<NodeImage>>, Failure> {
    images_in(&open_store()?, selected)
}

/// As [`images`], with a given store.
pub(super) fn images_in(
    store: &ArtifactStore,
    selected: &[SelectedScenario],
) -> Result<Vec<Vec<NodeImage>>, Failure> {
    let suited = |one: &SelectedScenario| {
        if let Some(recorded) = &one.recorded {
            return Ok(recorded.images.clone());
        }
        let images = node_images(store, &one.compiled.plan, &one.compiled.origins)
            .map_err(|error| SpannedArtifactError::new(error, &one.compiled.origins))
            .or_exit(Exit::HostCannot)?;
        engines::check_images(&one.compiled.plan, &images)?;
        Ok(images)
    };
    selected.iter().map(suited).collect()
}
