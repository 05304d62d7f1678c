//! `chaosrun profile RECORDING NODE`: where a node's programs and kernel spend their time.

use std::path::PathBuf;

use super::debug::{command_failed, export, session_at};
use super::recorded::RecordingArgs;
use super::stdio::print_json;
use super::{Exit, Failure, OrExit, print};
use crate::export::ExportKind;

/// Show where a node's programs and kernel spend their CPU time.
#[derive(Debug, clap::Args)]
pub(super) struct ProfileArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The node.
    node: String,
    /// The start of the interval, as for `chaosrun shell --at`.
    #[arg(long, value_name = "TIME", default_value = "ready")]
    from: String,
    /// The end of the interval.
    #[arg(long, value_name = "TIME", default_value = "end")]
    until: String,
    /// Write folded stacks, which flame graph tools read.
    #[arg(long, value_name = "FILE")]
    folded: Option<PathBuf>,
    /// Print all stacks as JSON.
    #[arg(long)]
    json: bool,
}

impl ProfileArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let campaign = self
            .recorded
            .campaign(ExportKind::Report.file(self.folded.as_ref()));
        let opened = campaign.open_recording(&self.recorded.recording)?;
        let mut session = session_at(&opened, None)?;
        super::interrupt::exit_on_signal();
        let profile = session.profile(&self.node, &self.from, &self.until);
        let profile = profile
            .map_err(|source| command_failed("profile", source))
            .or_exit(Exit::Usage)?;
        match self.json {
            true => print_json(&profile),
            false => print(&profile.summary()),
        }
        if let Some(path) = &self.folded {
            export(path, profile.folded().as_bytes())?;
        }
        Ok(Exit::Passed)
    }
}
