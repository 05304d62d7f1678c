//! `chaosrun check-fix RECORDING`: runs a failure's faults against the current programs.

use std::path::PathBuf;

use super::diagnostics::MessageArgs;
use super::outputs::ReportArgs;
use super::recorded::RecordingArgs;
use super::{Exit, Failure, campaign};
use crate::campaign::CampaignOptions;

/// Check that your changed programs no longer have a recorded failure.
///
/// It runs the recorded faults, and then variations of them on both the recorded and the current programs.
/// The reports go to the directory `current` next to the recording. The exit code is that of
/// `chaosrun run`.
#[derive(Debug, clap::Args)]
pub(super) struct CheckFixArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The scenario, if it has moved.
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    #[command(flatten)]
    outputs: ReportArgs,
    #[command(flatten)]
    messages: MessageArgs,
}

impl CheckFixArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let execution = &self.recorded.execution;
        let options = execution.apply(CampaignOptions {
            exports: self.outputs.exports(),
            ..CampaignOptions::default()
        });
        let campaign = campaign::create_with(
            options,
            execution.sandbox,
            self.messages.clone(),
            Default::default(),
        );
        let results = campaign.run_current(&self.recorded.recording, self.scenario.as_deref())?;
        super::run::publish(results, &self.outputs, &self.messages)
    }
}
