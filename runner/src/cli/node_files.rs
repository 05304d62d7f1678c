//! `chaosrun files RECORDING NODE PATH`: lists or copies a node's files at any time of a recorded run.

use std::path::PathBuf;

use serde_json::json;

use super::debug::{command_failed, export, print_output, session_at};
use super::recorded::RecordingArgs;
use super::{Exit, Failure, OrExit};
use crate::debug::session::DebugOutput;
use crate::export::ExportKind;

/// List or copy a node's files at any time of a recording.
///
/// If the node is down at that time, its ext4 disks are read as its next boot would find them.
#[derive(Debug, clap::Args)]
pub(super) struct NodeFilesArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The node.
    node: String,
    /// A file or directory on the node.
    path: PathBuf,
    /// A time as for `chaosrun shell` [default: the first failure, or else the end].
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Copy the file here instead of listing it. A directory is written as a tar archive.
    #[arg(short, long = "out", value_name = "FILE")]
    output: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl NodeFilesArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let campaign = self
            .recorded
            .campaign(ExportKind::Report.file(self.output.as_ref()));
        let opened = campaign.open_recording(&self.recorded.recording)?;
        let mut session = session_at(&opened, self.at.as_deref())?;
        let failed = |source| command_failed("files", source);
        let output = match &self.output {
            None => session
                .list_files(&self.node, &self.path)
                .map_err(failed)
                .or_exit(Exit::Usage)?,
            Some(file) => {
                let copied = session.copy_out(&self.node, &self.path).map_err(failed);
                let (bytes, is_archive) = copied.or_exit(Exit::Usage)?;
                export(file, &bytes)?;
                let (file, kind) = (
                    file.to_string_lossy(),
                    if is_archive { "a tar archive of " } else { "" },
                );
                DebugOutput {
                    text: format!("{file}: {kind}{} bytes\n", bytes.len()),
                    data: json!({ "output": file, "bytes": bytes.len(), "archive": is_archive }),
                }
            }
        };
        print_output(&output, self.json);
        Ok(Exit::Passed)
    }
}
