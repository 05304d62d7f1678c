//! The option `--no-build`, with the functions that find and compile scenarios under it.

use std::path::PathBuf;

use chaosrun_language::scenario::vocab::NEWEST_MODEL;

use super::Failure;
use crate::campaign::CheckedFile;
use crate::campaign::check::{CheckOptions, check_files};
use crate::campaign::files::find;

/// The option of every command that loads scenarios.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct BuildArgs {
    /// Refuse scenarios that run code on the host or read files outside their directory.
    ///
    /// `build` commands and crates run code on the host.
    #[arg(long)]
    pub no_build: bool,
}

impl BuildArgs {
    /// Compiles the scenarios in files and directories. With `presence_only`, the files that they refer to
    /// are not hashed.
    pub fn check_all(
        self,
        paths: &[PathBuf],
        presence_only: bool,
    ) -> Result<Vec<CheckedFile>, Failure> {
        let options = CheckOptions {
            presence_only,
            model: NEWEST_MODEL,
            no_build: self.no_build,
            ignores_lock: false,
        };
        Ok(check_files(&find(paths, self.no_build)?, options))
    }
}
