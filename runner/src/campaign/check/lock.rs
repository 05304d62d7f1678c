//! Finding a scenario file's lock, and applying it to the file's plans.

use std::path::PathBuf;

use chaosrun_artifact::lock::apply_lock;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_language::plan::CompiledPlan;
use chaosrun_language::plan::lock::ScenarioLock;
use chaosrun_language::scenario::codes;
use chaosrun_language::scenario::diag::Diag;
use chaosrun_language::scenario::source::SourceMap;
use chaosrun_outcome::outcome::text::{path_argument, shell_line};

use super::CheckOptions;

/// Like [`ScenarioLock::find`]. With `no_build`, a lock must not be a link, which could lead to any file.
pub(crate) fn find(
    sources: &SourceMap,
    no_build: bool,
) -> Result<Option<(PathBuf, ScenarioLock)>, Box<Diag>> {
    let mut paths = sources
        .all()
        .iter()
        .map(|source| ScenarioLock::path_for(&source.path));
    match paths.find(|path| no_build && path.is_symlink()) {
        Some(link) => {
            let message = format!("the lock `{}` is a symbolic link", link.display());
            let diag = Diag::error(codes::HOST_ACCESS, message);
            Err(diag
                .help("omit `--no-build` if you trust the scenario")
                .into())
        }
        None => ScenarioLock::find(sources),
    }
}

/// Does nothing if the file that `plans` were compiled from has no lock. If only the presence of files is
/// checked, the cache is not read.
///
/// # Errors
/// The lock is invalid, or lacks something that a plan needs.
pub(super) fn apply(
    sources: &SourceMap,
    plans: &mut [CompiledPlan],
    options: CheckOptions,
) -> Result<(), Box<Diag>> {
    let Some((path, lock)) = find(sources, options.no_build)? else {
        return Ok(());
    };
    // Compiling works without a cache, so an unusable one counts as empty.
    let store = match options.presence_only {
        true => None,
        false => ArtifactStore::open(ArtifactProgress::Silent).ok(),
    };
    for compiled in plans {
        lock.check_complete(&path, &compiled.plan).map_err(|diag| {
            let command = shell_line(&["chaosrun", "lock", &path_argument(&sources.all()[0].path)]);
            diag.help(format!("`{command}` adds them"))
        })?;
        apply_lock(compiled, &lock, store.as_ref());
    }
    Ok(())
}
