//! `--no-build`, and the list of what a scenario does on the host.

use std::sync::atomic::{AtomicBool, Ordering};

use super::ScenarioFile;
use crate::scenario::access::host_access;
use crate::scenario::{self, LoadedFile};

/// One setting for the whole process, so that no subcommand can forget to pass it on.
static NO_BUILD: AtomicBool = AtomicBool::new(false);

/// The options that limit what scenarios may do on the host.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TrustArgs {
    /// Refuse scenarios that run code on the host (`build` commands, crates) or read files from outside
    /// their folder.
    #[arg(long, global = true, display_order = 900)]
    no_build: bool,
}

impl TrustArgs {
    /// Applies the options to every scenario that is loaded from now on.
    pub fn apply(&self) {
        NO_BUILD.store(self.no_build, Ordering::Relaxed);
    }
}

/// Whether `--no-build` was given.
pub(in crate::cli) fn no_build() -> bool {
    NO_BUILD.load(Ordering::Relaxed)
}

/// Reads a scenario, as far as `--no-build` allows.
pub(in crate::cli) fn load(file: &ScenarioFile) -> LoadedFile {
    match (no_build(), file.in_directory) {
        (true, in_folder) => scenario::load_confined(&file.path, in_folder),
        (false, true) => scenario::load_found(&file.path),
        (false, false) => scenario::load(&file.path),
    }
}

/// What a scenario does on the host, one line each, without a final line break. Empty if it does nothing
/// there, and with `--no-build`, which reports each as an error.
pub(in crate::cli) fn host_access_list(loaded: &LoadedFile) -> String {
    let found = if no_build() {
        Vec::new()
    } else {
        host_access(loaded)
    };
    let lines = found.iter().map(|access| {
        let file = loaded.sources.get(access.span.file);
        let file = file.map_or("", |source| &source.name).escape_debug();
        let (line, _) = loaded.sources.line_column(access.span);
        format!("{file}:{line}: on the host: {}", access.value)
    });
    lines.collect::<Vec<_>>().join("\n")
}
