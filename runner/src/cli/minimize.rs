//! `chaosrun minimize RECORDING`: the fewest faults that still make a recorded run fail.

use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

use super::edits::tell_edits;
use super::progress::say;
use super::reproduce;
use super::run::Options;
use super::{Exit, Failure, OrExit};
use crate::plan::Plan;
use crate::recording::named_in;

/// Reduce a recorded failure to the faults that it needs, and write it as a scenario.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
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
    options: Options,
}

/// Nothing that somebody wrote is overwritten.
#[derive(Debug, Error, Diagnostic)]
#[error("`{}` is there already", file.display())]
#[diagnostic(
    code(chaosrun::minimize::exists),
    help("give another name to the scenario that is to be kept")
)]
struct Exists {
    file: PathBuf,
}

/// The scenario is another one now.
#[derive(Debug, Error, Diagnostic)]
#[error("`{scenario}` in `{file}` is not what was recorded")]
#[diagnostic(
    code(chaosrun::minimize::other_scenario),
    help(
        "the scenario, a program or a kernel has changed since; run it again, and minimize what that leaves"
    )
)]
struct OtherScenario {
    scenario: String,
    file: String,
}

/// Whether a plan does what another one did. What nodes boot is compared with the recording, because a plan
/// may know the same kernel by how it is made or by what it is.
fn is_same(plan: &Plan, recorded: &Plan) -> bool {
    plan.name == recorded.name
        && plan.variant == recorded.variant
        && plan.faults == recorded.faults
        && plan.networks == recorded.networks
        && plan.properties == recorded.properties
        && plan.run == recorded.run
}

impl Args {
    pub(super) fn run(mut self) -> Result<Exit, Failure> {
        if let Some(file) = self.keep.as_ref().filter(|file| file.exists()) {
            let file = file.clone();
            return Err(Exists { file }).or_exit(Exit::Usage);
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
        tell_edits(&recording.folder, &recording.texts);
        let file = named_in(&recording.folder, &recording.file);
        let Some(selected) = self.options.select(&[file])? else {
            return Ok(Exit::InvalidScenario);
        };
        let same = selected
            .into_iter()
            .find(|one| is_same(&one.compiled.plan, &recording.plan));
        let Some(same) = same else {
            let (scenario, file) = (recording.plan.name.clone(), recording.file.clone());
            return Err(OtherScenario { scenario, file }).or_exit(Exit::HostCannot);
        };
        let folder = match self.recording.is_dir() {
            true => self.recording.clone(),
            false => self.recording.with_extension(""),
        };
        let folder = folder.join("minimal");
        let keep = self.keep.as_deref();
        self.options
            .minimize(same, &recording, &failed, folder, keep)
    }
}
