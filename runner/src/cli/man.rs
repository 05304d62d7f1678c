//! `chaosrun man FOLDER`.

use std::io;
use std::path::PathBuf;

use clap::CommandFactory;
use miette::Diagnostic;
use thiserror::Error;

use super::{Cli, Exit, Failure, OrExit};

/// Write manual pages for chaosrun and each of its commands.
///
/// For yourself: `chaosrun man ~/.local/share/man/man1`, and then `man chaosrun-run`
#[derive(Debug, clap::Args)]
pub(super) struct ManArgs {
    /// The folder for them, which is made if it is not there.
    folder: PathBuf,
}

#[derive(Debug, Error, Diagnostic)]
#[error("can't write manual pages to `{}`", folder.display())]
#[diagnostic(code(chaosrun::man::write))]
struct ManError {
    folder: PathBuf,
    source: io::Error,
}

impl ManArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let Self { folder: dir } = self;
        std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &dir))
            .map_err(|source| ManError {
                folder: dir,
                source,
            })
            .or_exit(Exit::Usage)?;
        Ok(Exit::Passed)
    }
}
