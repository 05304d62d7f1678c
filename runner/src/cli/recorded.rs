//! The arguments shared by all commands that replay a recording.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use super::Failure;
use crate::campaign::{BootMode, Campaign, CampaignOptions, OpenRecording};
use crate::export::ExportedFiles;
/// Selects a recording and how to replay it.
#[derive(Debug, clap::Args)]
pub(super) struct RecordingArgs {
    /// The directory of a finding or a run, a recording, or a scenario to run first.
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
            exports,
            ..self.options()
        })
    }

    fn options(&self) -> CampaignOptions {
        CampaignOptions {
            jobs: self.jobs,
            boot: self.boot,
            ..CampaignOptions::default()
        }
    }

    /// Like [`Self::open`], for a command that may run programs on the nodes.
    pub fn open_with_shell(&self, needs_shell: bool) -> Result<OpenRecording, Failure> {
        Ok(super::campaign::create(CampaignOptions {
            needs_shell,
            ..self.options()
        })
        .open_recording(&self.recording)?)
    }

    /// Like [`Self::open`], for a bug report.
    pub fn open_for_triage(&self, tries_scripts: bool) -> Result<OpenRecording, Failure> {
        let options = CampaignOptions {
            tries_scripts,
            ..self.options()
        };
        Ok(super::campaign::create(options).open_recording(&self.recording)?)
    }

    /// Opens the recording and restores its boot images.
    pub fn open(&self) -> Result<OpenRecording, Failure> {
        self.open_with_shell(false)
    }
}
