//! Resuming a search from its output directory.
//!
//! The directory has the search's state in `checkpoint.json`, and its plan and images in `start.snap`, so the
//! project is not needed. Directories of release 678e370 lack `start.snap`; their scenario is compiled again
//! and must produce the same plan.

use std::fs;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::earlier_kernel::with_earlier_kernels;
use super::error::Classify;
use super::inputs::check_recorded_images;
use super::output::{RECORDING_FILE, START_FILE};
use super::run::StartPoint;
use super::search::check_single_seed;
use super::{
    Campaign, CampaignError, ErrorClass, RunOptions, RunResults, SeedChoice, SelectedScenario,
    recompile, snapshot,
};
use crate::artifact::ArtifactError;
use crate::explore::checkpoint::{CheckpointError, FILE_NAME, SearchCheckpoint, plan_hash};
use crate::filter::FilterSubject;
use crate::recording::{self, Recording, resolve_path};
use crate::scenario::vocab::NEWEST_MODEL;

/// New limits for a resumed search. `None` keeps the limit that the search had.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResumeOptions {
    /// The total number of rounds, including those already completed.
    pub rounds: Option<u64>,
    /// Stop after this many findings. Zero means no limit.
    pub stop_after: Option<u64>,
    /// The limit on host time for this invocation, in nanoseconds.
    pub wall_limit_ns: Option<u64>,
}

/// A search cannot be resumed.
#[derive(Debug, Error, Diagnostic)]
enum ResumeError {
    #[error("`{}` contains no search that can be resumed", dir.display())]
    #[diagnostic(
        code(chaosrun::resume::unusable),
        help(
            "`chaosrun explore FILE --out DIR` writes `{FILE_NAME}` to DIR; if that file is damaged, start a \
             new search"
        )
    )]
    Unusable {
        dir: PathBuf,
        source: CheckpointError,
    },
    #[error(
        "`{scenario}` in `{file}`, or a program or package that it uses, has changed since the search began"
    )]
    #[diagnostic(
        code(chaosrun::resume::other_scenario),
        help(
            "this search has no `{START_FILE}`, so it needs the original scenario, programs and packages. \
             Its findings are untouched, and `chaosrun check-fix` checks each against the current build"
        )
    )]
    ScenarioChanged { scenario: String, file: String },
    #[error(
        "the search began with another plan, and the earlier kernels that could explain this cannot be \
         fetched"
    )]
    #[diagnostic(
        code(chaosrun::resume::other_scenario),
        help(
            "if the scenario and its programs are unchanged, try again when Debian's archives can be reached"
        )
    )]
    KernelUnknown { source: ArtifactError },
    #[error("a resumed search keeps its seed and its output directory")]
    #[diagnostic(
        code(chaosrun::resume::begun),
        help(
            "omit `--seed` and `--out`; to continue elsewhere, copy the directory and resume the copy"
        )
    )]
    SeedOrDirectory,
}

impl Campaign {
    /// Continues the search whose output directory is `dir`, like `chaosrun resume`. The results
    /// are those of a search that was never interrupted. `options` must not set a seed or an output
    /// directory.
    ///
    /// # Errors
    /// `dir` has no usable checkpoint, the scenario is no longer available, or as [`Campaign::search`].
    pub fn resume(
        &self,
        dir: &Path,
        limits: &ResumeOptions,
        options: &RunOptions,
    ) -> Result<RunResults, CampaignError> {
        let unusable = |source| ResumeError::Unusable {
            dir: dir.to_owned(),
            source,
        };
        let mut checkpoint = SearchCheckpoint::read(dir)
            .map_err(unusable)
            .classify(ErrorClass::Usage)?;
        let explore = &mut checkpoint.explore;
        explore.rounds = limits.rounds.unwrap_or(explore.rounds);
        explore.stop_after = limits.stop_after.unwrap_or(explore.stop_after);
        explore.wall_limit_ns = limits.wall_limit_ns.unwrap_or(explore.wall_limit_ns);
        self.note_edits(&checkpoint.folder, &checkpoint.texts);
        let mut scenario = match dir.join(START_FILE).exists() {
            true => self.load_start_snapshot(dir, &checkpoint)?,
            false => {
                // The images are rebuilt, and need not be the same in every byte.
                checkpoint.forget_state_hashes();
                self.load_from_project(dir, &checkpoint, &options.seeds)?
            }
        };
        scenario.compiled.plan.explore = Some(checkpoint.explore.clone());
        if matches!(options.seeds, SeedChoice::One(_)) || options.out.is_some() {
            return Err(ResumeError::SeedOrDirectory).classify(ErrorClass::Usage);
        }
        check_single_seed(options)?;
        let options = RunOptions {
            seeds: SeedChoice::One(checkpoint.seed),
            out: Some(dir.to_owned()),
            ..options.clone()
        };
        self.run_from(&[scenario], &options, StartPoint::Search(&checkpoint))
    }

    /// Loads the plan and images of a search from its `start.snap`.
    fn load_start_snapshot(
        &self,
        dir: &Path,
        checkpoint: &SearchCheckpoint,
    ) -> Result<SelectedScenario, CampaignError> {
        let path = dir.join(START_FILE);
        let start = snapshot::read(&path)?;
        let recording = &start.recording;
        if plan_hash(&recording.plan) != checkpoint.plan {
            return Err(scenario_changed(checkpoint));
        }
        let selector = self
            .options()
            .selection
            .parse()
            .classify(ErrorClass::Usage)?;
        if selector
            .select(vec![&recording.plan], |plan| FilterSubject::of_plan(plan))
            .is_empty()
        {
            return Err(self.filtered_out());
        }
        if recording.model_may_differ() {
            self.note(&format!(
                "another build began this search, and machine model {} is unreleased; if the model has \
                 changed, earlier findings may not reproduce",
                recording.plan.model
            ));
        }
        let mut scenario = SelectedScenario::from_snapshot(self, &path, &start)?;
        recompile::locate(self, &mut scenario, &recording.folder, dir)?;
        self.note("continuing with the programs that the search began with");
        Ok(scenario)
    }

    /// Compiles the scenario of a search that has no `start.snap`, and checks that it is unchanged.
    fn load_from_project(
        &self,
        dir: &Path,
        checkpoint: &SearchCheckpoint,
        seeds: &SeedChoice,
    ) -> Result<SelectedScenario, CampaignError> {
        // The checkpoint names the scenario, and neither is trusted.
        let store = self.store_for_stored_plans()?;
        let file = resolve_path(&checkpoint.folder, &checkpoint.file);
        let entries = fs::read_dir(dir.join("findings"))
            .into_iter()
            .flatten()
            .flatten();
        let findings: Vec<(PathBuf, Recording)> = entries
            .filter_map(|entry| {
                Some((
                    entry.path(),
                    recording::read(&entry.path().join(RECORDING_FILE)).ok()?,
                ))
            })
            .collect();
        let is_same = |one: &&SelectedScenario| plan_hash(one.plan()) == checkpoint.plan;
        let mut all = Vec::new();
        // The checkpoint has only the plan's hash, which covers the machine model.
        for model in 1..=NEWEST_MODEL {
            all.extend(self.load_with(std::slice::from_ref(&file), model, Some(&store), seeds)?);
            if all.is_empty() {
                return Err(self.filtered_out());
            }
            if all.iter().any(|one| is_same(&one)) {
                break;
            }
        }
        let scenario = match all.iter().find(is_same) {
            Some(same) => same.clone(),
            None => {
                let plans = Vec::from_iter(findings.iter().map(|(_, finding)| &finding.plan));
                with_earlier_kernels(&store, &all, &plans, &checkpoint.plan)
                    .map_err(|source| ResumeError::KernelUnknown { source })
                    .classify(ErrorClass::Host)?
                    .ok_or_else(|| scenario_changed(checkpoint))?
            }
        };
        // The plan does not cover init. With another init, the findings would not reproduce and be replaced.
        let images = self.images_in(&store, &scenario)?;
        for (path, finding) in &findings {
            if finding.images.len() == images.len() {
                check_recorded_images(path, finding, &images)?;
            }
        }
        Ok(scenario)
    }

    fn filtered_out(&self) -> CampaignError {
        self.note(
            "nothing is selected; `resume` needs no filter to find the scenario of the search",
        );
        CampaignError::nothing_selected()
    }
}

fn scenario_changed(checkpoint: &SearchCheckpoint) -> CampaignError {
    let (scenario, file) = (checkpoint.scenario.clone(), checkpoint.file.clone());
    CampaignError::new(
        ErrorClass::Host,
        ResumeError::ScenarioChanged { scenario, file },
    )
}
