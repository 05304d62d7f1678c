//! The global options `--no-build` and `--no-sandbox`, and the functions that find and compile scenarios.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Failure;
use crate::campaign::CheckedFile;
use crate::campaign::check::{CheckOptions, check_files};
pub(super) use crate::campaign::files::is_directory;
use crate::campaign::files::{self, ScenarioFile};
use crate::scenario::vocab::NEWEST_MODEL;

/// One setting for the whole process, so that no command can forget to pass it on.
static NO_BUILD: AtomicBool = AtomicBool::new(false);
static SANDBOX: AtomicBool = AtomicBool::new(false);

/// The options that limit what scenarios may do on the host.
#[derive(Debug, clap::Args)]
pub(super) struct TrustArgs {
    /// Refuse scenarios that run code on the host or read files outside their directory.
    ///
    /// `build` commands and crates run code on the host.
    #[arg(long, global = true, display_order = 900)]
    no_build: bool,
    /// Run guests without the sandbox that limits chaosrun's access to the host.
    #[arg(long, global = true, display_order = 900)]
    no_sandbox: bool,
}

impl TrustArgs {
    /// Applies the options to every scenario that is loaded from now on.
    pub fn apply(&self, may_confine: bool) {
        SANDBOX.store(may_confine && !self.no_sandbox, Ordering::Relaxed);
        NO_BUILD.store(self.no_build, Ordering::Relaxed);
    }
}

/// Whether guests run in the sandbox.
pub(super) fn sandbox() -> bool {
    SANDBOX.load(Ordering::Relaxed)
}

/// Whether `--no-build` was given.
pub(super) fn no_build() -> bool {
    NO_BUILD.load(Ordering::Relaxed)
}

/// Expands files and directories into a list of scenario files.
pub(super) fn find(paths: &[PathBuf]) -> Result<Vec<ScenarioFile>, Failure> {
    Ok(files::find(paths, no_build())?)
}

/// Compiles scenario files. With `presence_only`, the files that they refer to are not hashed.
pub(super) fn check_all(files: &[ScenarioFile], presence_only: bool) -> Vec<CheckedFile> {
    check_files(
        files,
        CheckOptions {
            presence_only,
            model: NEWEST_MODEL,
            no_build: no_build(),
            ignores_lock: false,
        },
    )
}
