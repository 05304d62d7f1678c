//! `chaosrun minimize RECORDING`: the fewest faults that still make a recorded run fail.

use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

use super::edits::warn_about_edits;
use super::progress::say;
use super::reproduce;
use super::run::CommonRunArgs;
use super::sweep::SelectedScenario;
use super::{Exit, Failure, OrExit};
use crate::plan::PlanOrigins;

/// Reduce a recorded failure to the faults that it needs, and write it as a scenario.
#[derive(Debug, clap::Args)]
pub(super) struct MinimizeArgs {
    /// A recording, or the folder of a run that has one.
    recording: PathBuf,
    /// Only this property; by default each that failed.
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// Write the scenario to this new file, too, as a test to keep. Of several properties it is that of the
    /// first.
    #[arg(long, value_name = "FILE")]
    keep: Option<PathBuf>,
    #[command(flatten)]
    options: CommonRunArgs,
}

/// Nothing that somebody wrote is overwritten.
#[derive(Debug, Error, Diagnostic)]
#[error("`{}` is there already", file.display())]
#[diagnostic(
    code(chaosrun::minimize::exists),
    help("give another name to the scenario that is to be kept")
)]
struct KeepFileExists {
    file: PathBuf,
}

/// Smaller scenarios are written by including the recorded one.
#[derive(Debug, Error, Diagnostic)]
#[error("`{}` does not have the text of its scenario", recording.display())]
#[diagnostic(
    code(chaosrun::minimize::other_scenario),
    help(
        "a recording made by `whatif` cannot be minimized; minimize the one that it was made from"
    )
)]
struct MissingScenarioText {
    recording: PathBuf,
}

impl MinimizeArgs {
    pub(super) fn run(mut self) -> Result<Exit, Failure> {
        if let Some(file) = self.keep.as_ref().filter(|file| file.exists()) {
            let file = file.clone();
            return Err(KeepFileExists { file }).or_exit(Exit::Usage);
        }
        let recording = reproduce::read(&self.recording)?;
        let wanted = |name: &&str| {
            self.property
                .as_deref()
                .is_none_or(|wanted| wanted == *name)
        };
        let failed: Vec<&str> = recording.failed().filter(wanted).collect();
        if failed.is_empty() {
            say(
                "chaosrun: nothing of that kind failed in this run, so that there is nothing to reduce",
            );
            return Ok(Exit::NothingSelected);
        }
        warn_about_edits(&recording.folder, &recording.texts);
        let Some(text) = recording.texts.get(&recording.file) else {
            let recording = self.recording;
            return Err(MissingScenarioText { recording }).or_exit(Exit::HostCannot);
        };
        let hash = blake3::hash(text.as_bytes()).to_hex().to_string();
        let origins = PlanOrigins {
            files: recording.files.clone(),
            texts: recording.texts.clone(),
            ..PlanOrigins::default()
        };
        let same = SelectedScenario::from_recording(&self.recording, &recording, origins, hash)?;
        let dir = reproduce::beside(&self.recording, "minimal");
        let keep = self.keep.as_deref();
        self.options.minimize(same, &recording, &failed, dir, keep)
    }
}
