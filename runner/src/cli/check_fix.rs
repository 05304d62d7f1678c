//! `chaosrun check-fix RECORDING`: runs a failure's faults against the current programs.

use std::path::PathBuf;

use super::diagnostics::MessageArgs;
use super::outputs::ReportArgs;
use super::progress::say;
use super::recorded::RecordingArgs;
use super::{Exit, Failure};

/// Run a failure's faults against your changed programs.
///
/// The reports go to the directory `current` next to the recording. The exit code is that of
/// `chaosrun run`.
#[derive(Debug, clap::Args)]
pub(super) struct CheckFixArgs {
    #[command(flatten)]
    pub recorded: RecordingArgs,
    /// The scenario, if it has moved.
    #[arg(long, value_name = "FILE")]
    pub scenario: Option<PathBuf>,
    #[command(flatten)]
    pub outputs: ReportArgs,
    #[command(flatten)]
    pub messages: MessageArgs,
}

impl CheckFixArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let campaign = self.recorded.campaign(self.outputs.exports());
        let results = campaign.run_current(&self.recorded.recording, self.scenario.as_deref())?;
        let exit = super::run::publish(results, &self.outputs, &self.messages)?;
        if exit == Exit::Passed {
            say(
                "chaosrun: these faults no longer cause a failure. A change also shifts timing, so repeat \
                 the command that found it.",
            );
        }
        Ok(exit)
    }
}
