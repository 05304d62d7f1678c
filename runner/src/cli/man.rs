//! `chaosrun man DIR`: generates man pages from the clap definition.

use std::io;
use std::path::PathBuf;

use miette::Diagnostic;
use thiserror::Error;

use super::{Exit, Failure, OrExit, help};

/// Write man pages for chaosrun and its commands.
///
/// To install them for your user: `chaosrun man ~/.local/share/man/man1`. Then try
/// `man chaosrun-run`.
#[derive(Debug, clap::Args)]
pub(super) struct ManArgs {
    /// The output directory. It is created if necessary.
    dir: PathBuf,
}

#[derive(Debug, Error, Diagnostic)]
#[error("cannot write man pages to `{}`", dir.display())]
#[diagnostic(code(chaosrun::man::write))]
struct ManError {
    dir: PathBuf,
    source: io::Error,
}

impl ManArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let Self { dir } = self;
        std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(help::manual(), &dir))
            .map_err(|source| ManError { dir, source })
            .or_exit(Exit::Usage)?;
        Ok(Exit::Passed)
    }
}
