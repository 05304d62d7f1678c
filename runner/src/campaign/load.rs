//! Loading and preparing scenarios: finds and compiles the files, applies the selection, chooses the seeds,
//! and builds the images that the nodes boot.

use std::path::{Path, PathBuf};

use chaosrun_artifact::ArtifactStore;
use chaosrun_judge::report::sources::GuestSourceReader;
use chaosrun_language::plan::Plan;
use chaosrun_language::plan::guest::GuestSource;
use chaosrun_language::plan::model::Artifact;
use chaosrun_language::scenario::diag::{DiagFormat, DiagSeverity, render};
use chaosrun_language::scenario::vocab::NEWEST_MODEL;

use super::check::{CheckOptions, check_files};
use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass, ReportedError};
use super::event::CampaignEvent;
use super::files;
use super::scenario::SelectedScenario;
use crate::filter::SeedRange;

/// The most seeds in one scenario's sweep.
const MAX_SEEDS: u128 = 1_000_000;

/// The seeds to run each scenario with.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub enum SeedChoice {
    /// The seeds in the scenario's `run` block.
    #[default]
    Scenario,
    /// One seed. A scenario with an `explore` block starts its search from it.
    One(u64),
    /// A range of seeds, each as a plain run. `explore` blocks are ignored.
    Many(SeedRange),
}

#[derive(Debug, thiserror::Error, miette::Diagnostic)]
enum SeedChoiceError {
    #[error("the sweep has more than a million runs")]
    #[diagnostic(code(chaosrun::run::too_many), help("give fewer seeds"))]
    TooMany,
    #[error("seed {0} is too large for a scenario file")]
    #[diagnostic(
        code(chaosrun::run::large_seed),
        help("findings are written as scenarios, so give a seed of at most 63 bits")
    )]
    TooLarge(u64),
}

impl Campaign {
    /// Compiles scenario files, and the scenario files below directories, and returns the selected variants.
    ///
    /// Emits [`CampaignEvent::Checked`] for each file. Downloads or builds the kernels and packages that the
    /// cache lacks.
    ///
    /// # Errors
    /// Fails if no file is found, a scenario is invalid, or this host cannot run it.
    pub fn load(&self, paths: &[impl AsRef<Path>]) -> Result<Vec<SelectedScenario>, CampaignError> {
        let paths: Vec<PathBuf> = paths.iter().map(|path| path.as_ref().to_owned()).collect();
        self.load_with(&paths, NEWEST_MODEL, None, &SeedChoice::Scenario)
    }

    /// Like [`Self::load`]. `model` is the default machine model, `store` replaces the user's store for
    /// missing artifacts, and a scenario is dropped if this CI partition has none of `seeds`.
    pub(crate) fn load_with(
        &self,
        paths: &[PathBuf],
        model: u32,
        store: Option<&ArtifactStore>,
        seeds: &SeedChoice,
    ) -> Result<Vec<SelectedScenario>, CampaignError> {
        let selected = self.compile(paths, model, seeds, false)?;
        if !selected
            .iter()
            .any(|scenario| lacks_artifacts(scenario.plan()))
        {
            return Ok(selected);
        }
        // Fetch the artifacts and compile again. Otherwise these plans would differ from all later
        // ones, which identify kernels and packages by content.
        for scenario in selected
            .iter()
            .filter(|scenario| lacks_artifacts(scenario.plan()))
        {
            store.map_or_else(
                || self.images(scenario),
                |store| self.images_in(store, scenario),
            )?;
        }
        self.compile(paths, model, seeds, true)
    }

    /// Compiles against the cache as it is now. The second pass does not repeat the warnings.
    fn compile(
        &self,
        paths: &[PathBuf],
        model: u32,
        seeds: &SeedChoice,
        is_second_pass: bool,
    ) -> Result<Vec<SelectedScenario>, CampaignError> {
        let selector = self
            .options()
            .selection
            .parse()
            .classify(ErrorClass::Usage)?;
        let no_build = self.options().no_build;
        let options = CheckOptions {
            presence_only: false,
            model,
            no_build,
            ignores_lock: false,
        };
        let mut all = Vec::new();
        let mut errors = None;
        for checked in check_files(&files::find(paths, no_build)?, options) {
            if checked.count(DiagSeverity::Error) > 0 {
                let format = DiagFormat::Graphical {
                    color: false,
                    width: 100,
                };
                let text = render(&checked.sources, &checked.diags, format);
                errors.get_or_insert_with(String::new).push_str(&text);
            }
            if !is_second_pass || errors.is_some() {
                self.emit(CampaignEvent::Checked(&checked));
            }
            all.extend(SelectedScenario::from_checked(checked));
        }
        if let Some(errors) = errors {
            return Err(ReportedError::InvalidScenario(errors))
                .classify(ErrorClass::InvalidScenario);
        }
        let mut selected = selector.select_plans(all, SelectedScenario::plan);
        // Invalid seeds are reported when the scenario runs.
        selected.retain(|scenario| {
            !self
                .seeds(scenario, seeds)
                .is_ok_and(|seeds| seeds.is_empty())
        });
        let mut reader = GuestSourceReader::default();
        for scenario in &mut selected {
            self.select_engines(&mut scenario.compiled.plan)?;
            scenario.guest_sources = reader.read(&scenario.compiled);
        }
        tracing::debug!(
            scenarios = selected.len(),
            is_second_pass,
            "compiled scenarios"
        );
        Ok(selected)
    }

    /// Fails with a hint if no scenario is selected.
    pub(super) fn require_any(&self, scenarios: &[SelectedScenario]) -> Result<(), CampaignError> {
        if scenarios.is_empty() {
            self.note("nothing is selected; `chaosrun list FILE...` shows the available scenarios");
            return Err(CampaignError::nothing_selected());
        }
        Ok(())
    }

    /// The seeds of a scenario that belong to this CI partition, and that draw its settings.
    pub(super) fn seeds(
        &self,
        scenario: &SelectedScenario,
        choice: &SeedChoice,
    ) -> Result<Vec<u64>, CampaignError> {
        let plan = scenario.plan();
        let (index, count) = scenario.combination;
        let seeds = match *choice {
            SeedChoice::Scenario => SeedRange::between(plan.run.seed_first, plan.run.seed_last),
            SeedChoice::One(seed) => SeedRange::one(seed),
            SeedChoice::Many(seeds) => seeds,
        };
        if seeds.count() > MAX_SEEDS {
            return Err(SeedChoiceError::TooMany).classify(ErrorClass::Usage);
        }
        if let Some(seed) = seeds.iter().find(|seed| i64::try_from(*seed).is_err()) {
            return Err(SeedChoiceError::TooLarge(seed)).classify(ErrorClass::Usage);
        }
        // With fewer seeds than combinations, each runs with all of them.
        let draws_it = |seed: u64| {
            seeds.count() < count.into()
                || seed % u64::from(count) == u64::from((index + 1) % count)
        };
        let is_ours =
            |seed: &u64| draws_it(*seed) && self.options().selection.has_seed(plan, *seed);
        Ok(seeds.iter().filter(is_ours).collect())
    }
}

/// Whether a plan needs a kernel or packages that are not in the cache.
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
