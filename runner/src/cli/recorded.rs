//! The arguments shared by all commands that replay a recording.

use std::path::PathBuf;

use super::Failure;
use super::common::ExecutionArgs;
use crate::campaign::{Campaign, CampaignOptions, OpenRecording};
use crate::export::ExportedFiles;

/// Selects a recording and how to replay it.
#[derive(Debug, clap::Args)]
pub(super) struct RecordingArgs {
    /// The directory of a finding or a run, a recording, or a scenario to run first.
    pub recording: PathBuf,
    #[command(flatten)]
    pub execution: ExecutionArgs,
}

impl RecordingArgs {
    /// The campaign that these options describe, for a command that writes `exports`.
    pub fn campaign(&self, exports: ExportedFiles) -> Campaign {
        self.execution.campaign(CampaignOptions {
            exports,
            ..CampaignOptions::default()
        })
    }

    /// Like [`Self::open`], for a command that may run programs on the nodes.
    pub fn open_with_shell(&self, needs_shell: bool) -> Result<OpenRecording, Failure> {
        let campaign = self.execution.campaign(CampaignOptions {
            needs_shell,
            ..CampaignOptions::default()
        });
        Ok(campaign.open_recording(&self.recording)?)
    }

    /// Like [`Self::open`], for a bug report.
    pub fn open_for_triage(&self, tries_scripts: bool) -> Result<OpenRecording, Failure> {
        let campaign = self.execution.campaign(CampaignOptions {
            tries_scripts,
            ..CampaignOptions::default()
        });
        Ok(campaign.open_recording(&self.recording)?)
    }

    /// Opens the recording and restores its boot images.
    pub fn open(&self) -> Result<OpenRecording, Failure> {
        self.open_with_shell(false)
    }
}
