//! `chaosrun pack RECORDING`: writes a self-contained copy of a recording.

use std::path::PathBuf;

use super::recorded::RecordingArgs;
use super::{Exit, Failure, print};
use crate::export::ExportKind;

/// Make a recording self-contained, for replay without a network.
///
/// The copy also embeds the Debian kernels and packages that a plain recording only names.
#[derive(Debug, clap::Args)]
pub(super) struct PackArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The packed recording, usable wherever a recording is accepted.
    #[arg(short, long = "out", value_name = "FILE")]
    output: PathBuf,
}

impl PackArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let campaign = self
            .recorded
            .campaign(ExportKind::Recording.file(Some(&self.output)));
        let mut opened = campaign.open_recording(&self.recorded.recording)?;
        let path = self.output;
        opened.pack(&path)?;
        let size = std::fs::metadata(&path).map_or(0, |file| file.len());
        print(&format!(
            "{}: {} KiB\n",
            path.display(),
            size.div_ceil(1024)
        ));
        Ok(Exit::Passed)
    }
}
