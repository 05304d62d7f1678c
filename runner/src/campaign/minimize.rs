//! Minimizing the failures of a recording into scenarios with as few faults as possible.

mod passes;
mod suspects;
mod tester;

use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

pub(super) use self::passes::minimize_finding;
pub(super) use self::suspects::report_single_fault;
use chaosrun_language::plan::PlanOrigins;
use chaosrun_language::plan::lock::ScenarioLock;
use chaosrun_outcome::outcome::model::RunReport;
use chaosrun_outcome::outcome::signature::FailureSignature;
use chaosrun_outcome::outcome::text::short_line;

use super::bundler::ImageBundler;
use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass};
use super::finding::{FindingCandidate, failed_properties};
use super::kept_scenario::KeptScenario;
use super::load::SeedChoice;
use super::output::finding_dirs::FindingDirs;
use super::output::{OutputDir, writing};
use super::recompile;
use super::remote::WorkerFleet;
use super::run_options::{RunOptions, RunResults};
use super::scenario::SelectedScenario;
use super::site::JobSite;
use super::sweep::Sweep;
use crate::recording::{Recording, resolve_path};

/// Options of [`Campaign::minimize`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MinimizeOptions {
    /// The property to minimize. By default, every property that failed in the recording.
    pub property: Option<String>,
    /// A new file that also receives the first finding's scenario, for use as a regression test.
    pub keep: Option<PathBuf>,
}

impl MinimizeOptions {
    fn check_keep(&self, recording: &Recording) -> Result<(), MinimizeError> {
        let mut texts = recording.texts.values();
        match self.keep.clone() {
            Some(file) if file.exists() => Err(MinimizeError::KeepFileExists { file }),
            Some(_) if texts.any(|text| text.contains(crate::crash_test::HEADER)) => {
                Err(MinimizeError::KeptCrashTest)
            }
            _ => Ok(()),
        }
    }
}

/// A recording cannot be minimized.
#[derive(Debug, Error, Diagnostic)]
enum MinimizeError {
    #[error("`{}` already exists", file.display())]
    #[diagnostic(
        code(chaosrun::minimize::exists),
        help("pass the name of a new file to `--keep`")
    )]
    KeepFileExists { file: PathBuf },
    #[error(
        "a crash test's finding runs old copies of your programs, so it cannot be a regression test"
    )]
    #[diagnostic(
        code(chaosrun::minimize::crash_test),
        help("add the `chaosrun crash-test` command itself to your tests")
    )]
    KeptCrashTest,
    /// Minimized scenarios include the recorded one, so its text is needed.
    #[error("`{}` does not contain the text of its scenario", recording.display())]
    #[diagnostic(
        code(chaosrun::minimize::other_scenario),
        help(
            "a recording made by `whatif` cannot be minimized; minimize the original recording instead"
        )
    )]
    MissingScenarioText { recording: PathBuf },
    #[error("a recording can only be minimized with its own seed")]
    #[diagnostic(
        code(chaosrun::minimize::seeds),
        help(
            "leave `RunOptions::seeds` unset; to use another seed, run the scenario with it first"
        )
    )]
    OtherSeed,
}

impl Campaign {
    /// Minimizes the failures in the recording at `path`, like `chaosrun minimize`, and returns one
    /// report for each finding. They are written to `options.out`, by default to `minimal` next to
    /// the recording.
    ///
    /// # Errors
    /// The recording cannot be used, no matching property failed in it, `options` sets a seed, or the output
    /// cannot be written.
    pub(crate) fn minimize(
        &self,
        path: &Path,
        minimize: &MinimizeOptions,
        options: &RunOptions,
    ) -> Result<RunResults, CampaignError> {
        let recording = super::recording::read(path)?;
        minimize
            .check_keep(&recording)
            .classify(ErrorClass::Usage)?;
        let is_wanted = |name: &&str| {
            minimize
                .property
                .as_deref()
                .is_none_or(|wanted| wanted == *name)
        };
        let properties: Vec<&str> = recording.failed().filter(is_wanted).collect();
        if properties.is_empty() {
            self.note("no matching property failed in this run, so there is nothing to minimize");
            return Err(CampaignError::nothing_selected());
        }
        let mut scenario = self.recorded_scenario(path, &recording)?;
        if !matches!(options.seeds, SeedChoice::Scenario) {
            return Err(MinimizeError::OtherSeed).classify(ErrorClass::Usage);
        }
        let seed = recording.tape.seed();
        let out = self.minimize_dir(
            super::recording::beside(path, "minimal"),
            options.out.clone(),
        );
        let out_dir = OutputDir::create(&out).classify(ErrorClass::Host)?;
        let options = RunOptions {
            seeds: SeedChoice::One(seed),
            out: Some(out.clone()),
            ..options.clone()
        };
        recompile::locate(self, &mut scenario, &recording.working_dir, out_dir.path())?;
        let mut images = self.images(&scenario)?;
        images.prepare_node_removal(self, &scenario);
        if let Some(file) = &minimize.keep {
            prepare_keep(file)?;
        }
        let mut policy = self.policy_for([scenario.plan()]);
        policy.writable.push(out.clone());
        self.confine(policy)?;
        let boots = self.boot_cache()?;
        let bundler = ImageBundler::new(self, &scenario, &images);
        let ready = self.ready_cache()?;
        let fleet = WorkerFleet::connect(self, scenario.plan(), &images, Some(&out_dir))?;
        let sweep = Sweep {
            site: fleet.as_ref().map_or(JobSite::Local, JobSite::Workers),
            ready: ready.as_ref().map(|ready| ready as _),
            ..self.sweep(&options, &bundler, &out_dir, &boots)?
        };
        let dirs = FindingDirs::open(self, &out_dir, options.discard_findings)
            .classify(ErrorClass::Host)?;
        let original = resolve_path(&recording.working_dir, &recording.file);
        let sources = recording.texts.iter();
        let sources = Vec::from_iter(
            sources.map(|(name, text)| (resolve_path(&recording.working_dir, name), &**text)),
        );
        let keep = minimize.keep.as_deref().map(|file| KeptScenario {
            file,
            original: &original,
            sources: &sources,
        });
        let reports = minimize_all(&sweep, &dirs, &properties, &recording, keep)?;
        let unwritten = out_dir
            .write_documents(&reports, &|name| scenario.source_text(name))
            .err();
        Ok(RunResults::new(reports, vec![out], unwritten))
    }

    /// The scenario of a recording, with its recorded text and images.
    fn recorded_scenario(
        &self,
        path: &Path,
        recording: &Recording,
    ) -> Result<SelectedScenario, CampaignError> {
        self.note_edits(&recording.working_dir, &recording.texts);
        let Some(text) = recording.texts.get(&recording.file) else {
            let recording = path.to_owned();
            return Err(MinimizeError::MissingScenarioText { recording })
                .classify(ErrorClass::Host);
        };
        let hash = blake3::hash(text.as_bytes()).to_hex().to_string();
        let origins = PlanOrigins {
            files: recording.files.clone(),
            texts: recording.texts.clone(),
            image_references: recording.image_references.clone(),
            ..PlanOrigins::default()
        };
        SelectedScenario::from_recording(self, path, recording, origins, hash)
    }

    /// Chooses `out` as the output directory unless it contains the recording, which the results would then
    /// displace. `default` is next to the recording.
    fn minimize_dir(&self, default: PathBuf, mut out: Option<PathBuf>) -> PathBuf {
        let absolute = |path: &Path| {
            path.canonicalize()
                .or_else(|_| std::path::absolute(path))
                .ok()
        };
        let recording_dir = default
            .parent()
            .and_then(absolute)
            .or_else(|| absolute(&default));
        let contains_recording = |out: &mut PathBuf| {
            recording_dir
                .zip(absolute(out))
                .is_some_and(|(inner, out)| inner.starts_with(out))
        };
        if let Some(out) = out.take_if(contains_recording) {
            self.note(&format!(
                "{} contains the recording, so reports go to {}",
                out.display(),
                default.display()
            ));
        }
        out.unwrap_or(default)
    }
}

/// Does the part of `--keep` that the sandbox would forbid.
fn prepare_keep(file: &Path) -> Result<(), CampaignError> {
    let dir = file.parent().unwrap_or(file);
    writing(dir, || std::fs::create_dir_all(dir)).classify(ErrorClass::Host)?;
    // The lock of a deleted scenario with this name would apply to the new one.
    let leftover = ScenarioLock::path_for(file);
    if leftover.is_file() {
        writing(&leftover, || std::fs::remove_file(&leftover)).classify(ErrorClass::Host)?;
    }
    Ok(())
}

/// Minimizes and reports each of `properties`, which failed in the `recording` of the sweep's plan.
fn minimize_all(
    sweep: &Sweep<'_>,
    dirs: &FindingDirs<'_>,
    properties: &[&str],
    recording: &Recording,
    keep: Option<KeptScenario<'_>>,
) -> Result<Vec<RunReport>, CampaignError> {
    let seed = recording.tape.seed();
    let plan = &sweep.selected.compiled.plan;
    let mut reports: Vec<RunReport> = Vec::new();
    for property in properties {
        // A property that also fails in an earlier finding has been reported with it.
        if reports
            .iter()
            .flat_map(failed_properties)
            .any(|name| name == *property)
        {
            continue;
        }
        if let Some(keep) = keep
            && !reports.is_empty()
        {
            sweep.campaign.note(&format!(
                "{} does not test `{}`, which fails for another reason; keep that from its own finding",
                keep.file.display(), short_line(property)));
        }
        let finding = FindingCandidate {
            sweep,
            number: reports.len() + 1,
            property: (*property).to_owned(),
            signature: FailureSignature::default(),
            continued: !plan.run.stop_on_failure && properties.len() > 1,
            deadline: sweep.deadline,
            forks: plan.run.forks.clone(),
            redraws: plan.run.redraws.clone(),
            suspects: None,
            provenance: format!("It was first seen in `{}` with seed {seed}.", plan.name),
            timelines: 1,
            from_search: false,
            recorded: recording
                .faults()
                .filter(|_| recording.policies_may_differ()),
            keep: if reports.is_empty() { keep } else { None },
        };
        let minimized = minimize_finding(&finding, dirs)?;
        reports.push(finding.report(dirs, minimized.as_ref())?);
    }
    dirs.truncate(reports.len()).classify(ErrorClass::Host)?;
    Ok(reports)
}
