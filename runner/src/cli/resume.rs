//! `chaosrun resume DIR`: a search goes on where it ended or was ended.

use std::fs;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::edits::warn_about_edits;
use super::progress::say;
use super::run::CommonRunArgs;
use super::sweep::{SelectedScenario, Sweep};
use super::{Exit, Failure, OrExit, inputs, recompile, reproduce, run, snapshot, units};
use crate::explore::checkpoint::{CheckpointError, FILE_NAME, SearchCheckpoint, plan_hash};
use crate::filter::FilterSubject;
use crate::recording::{self, RunInputs, SnapshotFile, resolve_path};
use crate::scenario::vocab::NEWEST_MODEL;

/// The file in a search's folder that has its plan and what its nodes boot: a snapshot at power-on.
pub(super) const START_SNAPSHOT: &str = "start.snap";

/// Go on with an exploration, as if it had not ended.
#[derive(Debug, clap::Args)]
pub(super) struct ResumeArgs {
    /// The folder of its reports.
    folder: PathBuf,
    /// How many rounds there are to be in all; by default as many as were asked for.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    rounds: Option<u64>,
    /// Stop after so many findings; 0 goes on to the last round.
    #[arg(long, value_name = "N")]
    stop_after: Option<u64>,
    /// How long it may go on by the host's clock, as in `10m`; by default as long as it could before.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    wall_limit: Option<u64>,
    #[command(flatten)]
    options: CommonRunArgs,
}

/// A search can't go on.
#[derive(Debug, Error, Diagnostic)]
enum ResumeError {
    /// There is none.
    #[error("`{}` has no exploration that can go on", folder.display())]
    #[diagnostic(
        code(chaosrun::resume::unusable),
        help(
            "`chaosrun explore FILE --out DIR` leaves `{FILE_NAME}` in its folder; a damaged one has to begin anew"
        )
    )]
    Unusable {
        /// The folder.
        folder: PathBuf,
        /// Why.
        source: CheckpointError,
    },
    /// The scenario is another one now.
    #[error("`{scenario}` in `{file}` is not what was explored")]
    #[diagnostic(
        code(chaosrun::resume::other_scenario),
        help(
            "this search has no `{START_SNAPSHOT}`, so it needs the scenario, the programs and the kernel as they \
             were. Its findings are untouched, and `chaosrun reproduce --current` checks each against \
             today's build"
        )
    )]
    Other {
        /// The scenario.
        scenario: String,
        /// Its file.
        file: String,
    },
}

impl ResumeArgs {
    pub(super) fn run(mut self) -> Result<Exit, Failure> {
        let dir = self.folder;
        let mut checkpoint = SearchCheckpoint::read(&dir)
            .map_err(|source| {
                let dir = dir.clone();
                ResumeError::Unusable {
                    folder: dir,
                    source,
                }
            })
            .or_exit(Exit::Usage)?;
        let explore = &mut checkpoint.explore;
        explore.rounds = self.rounds.unwrap_or(explore.rounds);
        explore.stop_after = self.stop_after.unwrap_or(explore.stop_after);
        explore.wall_limit_ns = self.wall_limit.unwrap_or(explore.wall_limit_ns);
        warn_about_edits(&checkpoint.folder, &checkpoint.texts);
        let found = match dir.join(START_SNAPSHOT).exists() {
            true => from_start_snapshot(&dir, &checkpoint, &self.options)?,
            false => from_project(&dir, &checkpoint, &self.options)?,
        };
        let mut selected = match found {
            Ok(selected) => selected,
            Err(exit) => return Ok(exit),
        };
        selected.compiled.plan.explore = Some(checkpoint.explore.clone());
        self.options.resume(dir, checkpoint)?;
        self.options.search_all(&[selected])
    }
}

fn nothing_selected() -> Exit {
    say("chaosrun: nothing is selected; `resume` needs no filter to find what was explored");
    Exit::NothingSelected
}

fn scenario_changed(checkpoint: &SearchCheckpoint) -> Failure {
    let (scenario, file) = (checkpoint.scenario.clone(), checkpoint.file.clone());
    Failure::new(Exit::HostCannot, ResumeError::Other { scenario, file })
}

/// The scenario of a search as its folder has it, or the exit code of a refusal that was printed.
fn from_start_snapshot(
    dir: &Path,
    checkpoint: &SearchCheckpoint,
    options: &CommonRunArgs,
) -> Result<Result<SelectedScenario, Exit>, Failure> {
    let path = dir.join(START_SNAPSHOT);
    let start = snapshot::read(&path)?;
    let recording = &start.recording;
    if plan_hash(&recording.plan) != checkpoint.plan {
        return Err(scenario_changed(checkpoint));
    }
    let selector = options.selection.parse().or_exit(Exit::Usage)?;
    if (selector.select(vec![&recording.plan], |plan| FilterSubject::of_plan(plan))).is_empty() {
        return Ok(Err(nothing_selected()));
    }
    if recording.model_may_differ() {
        say(&format!(
            "chaosrun: another build began this search, and machine model {} is unreleased; if it has \
             changed, earlier findings may not show again",
            recording.plan.model
        ));
    }
    let mut selected = SelectedScenario::from_snapshot(&path, &start)?;
    recompile::locate(&mut selected, &recording.folder, dir)?;
    say("chaosrun: continuing with the programs that the search began with");
    Ok(Ok(selected))
}

/// The same for a search whose folder does not have it, from the project. Release 678e370 wrote these.
fn from_project(
    dir: &Path,
    checkpoint: &SearchCheckpoint,
    options: &CommonRunArgs,
) -> Result<Result<SelectedScenario, Exit>, Failure> {
    // The checkpoint names the scenario, and both may be somebody else's.
    let store = inputs::store_for_stored_plans()?;
    let file = resolve_path(&checkpoint.folder, &checkpoint.file);
    let mut found = None;
    // The checkpoint has only the plan's hash, which covers the model.
    for model in 1..=NEWEST_MODEL {
        let files = std::slice::from_ref(&file);
        let Some(all) = options.select_with(files, model, Some(&store))? else {
            return Ok(Err(Exit::InvalidScenario));
        };
        if all.is_empty() {
            return Ok(Err(nothing_selected()));
        }
        found = (all.into_iter()).find(|one| plan_hash(&one.compiled.plan) == checkpoint.plan);
        if found.is_some() {
            break;
        }
    }
    let selected = found.ok_or_else(|| scenario_changed(checkpoint))?;
    // The plan does not cover init. With another one the findings would not show again, and be replaced.
    let images = run::images_in(&store, std::slice::from_ref(&selected))?.concat();
    for entry in fs::read_dir(dir.join("findings"))
        .into_iter()
        .flatten()
        .flatten()
    {
        if let Ok(finding) = recording::read(&entry.path().join(reproduce::RECORDING_FILE))
            && finding.images.len() == images.len()
        {
            inputs::check_recorded_images(&entry.path(), &finding, &images)?;
        }
    }
    Ok(Ok(selected))
}

/// Writes a search's plan and images to its folder, so that it can be resumed without the project.
pub(super) fn write_start(sweep: &Sweep<'_>) {
    let compiled = &sweep.selected.compiled;
    let origin = RunInputs {
        file: &sweep.selected.file.display().to_string(),
        plan: &compiled.plan,
        origins: &compiled.origins,
        images: sweep.images,
        tape: &crate::run::tape(&compiled.plan, sweep.seeds[0]),
    };
    let mut start = SnapshotFile::at_power_on(origin, &sweep.selected.hash);
    sweep.bundler.embed(&mut start.recording);
    let path = sweep
        .out_dir
        .claim(START_SNAPSHOT)
        .map_err(|error| error.to_string());
    let written = path.and_then(|path| start.write(&path).map_err(|error| error.to_string()));
    if let Err(error) = written {
        say(&format!(
            "chaosrun: cannot write {START_SNAPSHOT}, so `resume` will need the project unchanged: {error}"
        ));
    }
}
