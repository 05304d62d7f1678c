//! `chaosrun pack RECORDING`: writes a self-contained copy of a recording.

use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

use super::recorded::RecordingArgs;
use super::{Exit, Failure, OrExit, print};
use crate::recording::{self, RecordingFileError};

/// Make a recording self-contained, for replay without a network.
///
/// The copy also embeds the Debian kernels and packages that a plain recording only names.
#[derive(Debug, clap::Args)]
pub(super) struct PackArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The packed recording, usable wherever a recording is accepted.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

#[derive(Debug, Error, Diagnostic)]
#[error("cannot write `{}`", path.display())]
#[diagnostic(code(chaosrun::recording::unwritable))]
struct PackWriteError {
    path: PathBuf,
    source: RecordingFileError,
}

impl PackArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let mut opened = self.recorded.open()?;
        let path = self.output;
        let bundle = opened.inputs.pack(&opened.recording);
        let written = bundle.map_err(RecordingFileError::from).and_then(|bundle| {
            opened.recording.embed(&bundle);
            recording::write(&path, &opened.recording)
        });
        written
            .map_err(|source| PackWriteError {
                path: path.clone(),
                source,
            })
            .or_exit(Exit::HostCannot)?;
        let size = std::fs::metadata(&path).map_or(0, |file| file.len());
        print(&format!(
            "{}: {} KiB\n",
            path.display(),
            size.div_ceil(1024)
        ));
        Ok(Exit::Passed)
    }
}
