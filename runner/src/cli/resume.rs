//! `chaosrun resume DIR`: a search goes on where it ended or was ended.

use std::fs;
use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::edits::tell_edits;
use super::progress::say;
use super::run::Options;
use super::sweep::{Selected, Sweep};
use super::{Exit, Failure, OrExit, inputs, recompile, reproduce, run, snapshot, units};
use crate::explore::saved::{NAME, Saved, SavedError, hash_of};
use crate::filter::Subject;
use crate::recording::{self, Origin, Snapshot, named_in};
use crate::scenario::vocab::NEWEST_MODEL;

/// The file in a search's folder that has its plan and what its nodes boot: a snapshot at power-on.
pub(super) const START: &str = "start.snap";

/// Go on with an exploration, as if it had not ended.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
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
    options: Options,
}

/// A search can't go on.
#[derive(Debug, Error, Diagnostic)]
enum ResumeError {
    /// There is none.
    #[error("`{}` has no exploration that can go on", folder.display())]
    #[diagnostic(
        code(chaosrun::resume::unusable),
        help(
            "`chaosrun explore FILE --out DIR` leaves `{NAME}` in its folder; a damaged one has to begin anew"
        )
    )]
    Unusable {
        /// The folder.
        folder: PathBuf,
        /// Why.
        source: SavedError,
    },
    /// The scenario is another one now.
    #[error("`{scenario}` in `{file}` is not what was explored")]
    #[diagnostic(
        code(chaosrun::resume::other_scenario),
        help(
            "this search has no `{START}`, so it needs the scenario, the programs and the kernel as they \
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

impl Args {
    pub(super) fn run(mut self) -> Result<Exit, Failure> {
        let folder = self.folder;
        let mut saved = Saved::read(&folder)
            .map_err(|source| {
                let folder = folder.clone();
                ResumeError::Unusable { folder, source }
            })
            .or_exit(Exit::Usage)?;
        let explore = &mut saved.explore;
        explore.rounds = self.rounds.unwrap_or(explore.rounds);
        explore.stop_after = self.stop_after.unwrap_or(explore.stop_after);
        explore.wall_limit_ns = self.wall_limit.unwrap_or(explore.wall_limit_ns);
        tell_edits(&saved.folder, &saved.texts);
        let found = match folder.join(START).exists() {
            true => recorded(&folder, &saved, &self.options)?,
            false => rebuilt(&folder, &saved, &self.options)?,
        };
        let mut selected = match found {
            Ok(selected) => selected,
            Err(exit) => return Ok(exit),
        };
        selected.compiled.plan.explore = Some(saved.explore.clone());
        self.options.resume(folder, saved)?;
        self.options.search_all(&[selected])
    }
}

fn nothing_selected() -> Exit {
    say("chaosrun: nothing is selected; `resume` needs no filter to find what was explored");
    Exit::NothingSelected
}

fn other(saved: &Saved) -> Failure {
    let (scenario, file) = (saved.scenario.clone(), saved.file.clone());
    Failure::new(Exit::HostCannot, ResumeError::Other { scenario, file })
}

/// The scenario of a search as its folder has it, or the exit code of a refusal that was printed.
fn recorded(
    folder: &Path,
    saved: &Saved,
    options: &Options,
) -> Result<Result<Selected, Exit>, Failure> {
    let path = folder.join(START);
    let start = snapshot::read(&path)?;
    let recording = &start.recording;
    if hash_of(&recording.plan) != saved.plan {
        return Err(other(saved));
    }
    let selector = options.selection.parse().or_exit(Exit::Usage)?;
    if (selector.select(vec![&recording.plan], |plan| Subject::of_plan(plan))).is_empty() {
        return Ok(Err(nothing_selected()));
    }
    if recording.model_may_differ() {
        say(&format!(
            "chaosrun: another build began this search, and machine model {} is unreleased; if it has \
             changed, earlier findings may not show again",
            recording.plan.model
        ));
    }
    let mut selected = Selected::of_snapshot(&path, &start)?;
    recompile::locate(&mut selected, &recording.folder, folder)?;
    say("chaosrun: continuing with the programs that the search began with");
    Ok(Ok(selected))
}

/// The same for a search whose folder does not have it, from the project. Release 678e370 wrote these.
fn rebuilt(
    folder: &Path,
    saved: &Saved,
    options: &Options,
) -> Result<Result<Selected, Exit>, Failure> {
    // The checkpoint names the scenario, and both may be somebody else's.
    let store = inputs::store_for_stored_plans()?;
    let file = named_in(&saved.folder, &saved.file);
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
        found = (all.into_iter()).find(|one| hash_of(&one.compiled.plan) == saved.plan);
        if found.is_some() {
            break;
        }
    }
    let selected = found.ok_or_else(|| other(saved))?;
    // The plan does not cover init. With another one the findings would not show again, and be replaced.
    let images = run::images_in(&store, std::slice::from_ref(&selected))?.concat();
    for entry in fs::read_dir(folder.join("findings"))
        .into_iter()
        .flatten()
        .flatten()
    {
        if let Ok(finding) = recording::read(&entry.path().join(reproduce::NAME))
            && finding.images.len() == images.len()
        {
            inputs::check(&entry.path(), &finding, &images)?;
        }
    }
    Ok(Ok(selected))
}

/// Writes a search's plan and images to its folder, so that it can be resumed without the project.
pub(super) fn write_start(sweep: &Sweep<'_>) {
    let compiled = &sweep.selected.compiled;
    let origin = Origin {
        file: &sweep.selected.file.display().to_string(),
        plan: &compiled.plan,
        origins: &compiled.origins,
        images: sweep.images,
        tape: &crate::run::tape(&compiled.plan, sweep.seeds[0]),
    };
    let mut start = Snapshot::at_power_on(origin, &sweep.selected.hash);
    sweep.bundler.embed(&mut start.recording);
    let path = sweep.places.claim(START).map_err(|error| error.to_string());
    let written = path.and_then(|path| start.write(&path).map_err(|error| error.to_string()));
    if let Err(error) = written {
        say(&format!(
            "chaosrun: cannot write {START}, so `resume` will need the project unchanged: {error}"
        ));
    }
}
