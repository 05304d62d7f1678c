//! The arguments shared by all commands that replay a recording.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use super::Failure;
use crate::campaign::{BootMode, Campaign, CampaignOptions, OpenRecording};
use crate::export::ExportedFiles;
/// Selects a recording and how to replay it.
#[derive(Debug, clap::Args)]
pub(super) struct RecordingArgs {
    /// A recording, a run's output directory, or a scenario (which is first run with its first
    /// seed).
    pub recording: PathBuf,
    /// Number of threads [default: one per CPU]. Does not affect results.
    #[arg(short, long, value_name = "N")]
    pub jobs: Option<NonZeroUsize>,
    /// Whether to restore cached boots or boot from power-on. Does not affect results.
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    pub boot: BootMode,
}

impl RecordingArgs {
    /// The campaign that these options describe, for a command that writes `exports`.
    pub fn campaign(&self, exports: ExportedFiles) -> Campaign {
        super::campaign::create(CampaignOptions {
            jobs: self.jobs,
            boot: self.boot,
            exports,
            ..CampaignOptions::default()
        })
    }

    /// Opens the recording and restores its boot images.
    pub fn open(&self) -> Result<OpenRecording, Failure> {
        Ok(self.campaign(Vec::new()).open_recording(&self.recording)?)
    }
}
