//! `chaosrun resume DIR`: a search goes on where it ended or was ended.

use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

use super::edits::tell_edits;
use super::progress::say;
use super::run::Options;
use super::{Exit, Failure, OrExit, units};
use crate::explore::saved::{NAME, Saved, SavedError, hash_of};
use crate::recording::named_in;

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
            "the scenario, a program or a kernel has changed since, so that the same way leads elsewhere; \
             `chaosrun explore` begins anew"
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
        let file = named_in(&saved.folder, &saved.file);
        let Some(selected) = self.options.select(&[file])? else {
            return Ok(Exit::InvalidScenario);
        };
        if selected.is_empty() {
            say(
                "chaosrun: nothing is selected; `resume` needs no filter to find what was explored",
            );
            return Ok(Exit::NothingSelected);
        }
        let same = selected.into_iter().find(|one| {
            let plan = &one.compiled.plan;
            plan.name == saved.scenario
                && plan.variant == saved.variant
                && hash_of(plan) == saved.plan
        });
        let Some(mut same) = same else {
            let (scenario, file) = (saved.scenario, saved.file);
            return Err(ResumeError::Other { scenario, file }).or_exit(Exit::HostCannot);
        };
        same.compiled.plan.explore = Some(saved.explore.clone());
        self.options.resume(folder, saved)?;
        self.options.search_all(&[same])
    }
}
