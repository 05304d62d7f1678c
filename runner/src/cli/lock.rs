//! `chaosrun lock FILE...`: fixes the versions of scenarios' Debian kernels and packages.

use std::io::Write;
use std::path::PathBuf;

use chaosrun_artifact::lock::{lock_cached, lock_newest};
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_judge::report::write::replace_file;
use chaosrun_language::plan::lock::{LockSubject, ScenarioLock};
use chaosrun_language::scenario::diag::DiagSeverity;
use chaosrun_language::scenario::vocab::NEWEST_MODEL;

use super::diagnostics::MessageArgs;
use super::files::BuildArgs;
use super::progress::say;
use super::{Exit, Failure, OrExit};
use crate::campaign::CheckedFile;
use crate::campaign::check::{CheckOptions, check_files, lock};
use crate::campaign::files::find;
use crate::campaign::output::writing;

/// Lock the versions of scenarios' Debian kernels and packages.
///
/// Writes FILE.lock beside each scenario file. The scenario then uses those versions on every host, also
/// after Debian has replaced them. An existing lock keeps its versions, and gains those that it lacks.
#[derive(Debug, clap::Args)]
pub(super) struct LockArgs {
    /// Scenario files (KDL or TOML), Compose files, or directories to search for them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Take the suite's newest versions, instead of the locked or cached ones.
    #[arg(long)]
    update: bool,
    #[command(flatten)]
    build: BuildArgs,
    #[command(flatten)]
    messages: MessageArgs,
}

impl LockArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let options = CheckOptions {
            presence_only: true,
            model: NEWEST_MODEL,
            no_build: self.build.no_build,
            ignores_lock: true,
        };
        let all = check_files(&find(&self.files, options.no_build)?, options);
        let store = ArtifactStore::open(ArtifactProgress::detect()).or_exit(Exit::HostCannot)?;
        let mut exit = Exit::Passed;
        for mut checked in all.into_iter().filter(|checked| !checked.fragment) {
            let earlier = match self.update {
                true => Ok(None),
                false => lock::find(&checked.sources, options.no_build),
            };
            match earlier {
                Ok(earlier) if checked.count(DiagSeverity::Error) == 0 => {
                    self.write(&store, &checked, &earlier.unwrap_or_default().1)?;
                    continue;
                }
                Ok(_) => {}
                Err(diag) => checked.diags.push(*diag),
            }
            exit = Exit::InvalidScenario;
            if self.messages.show(&checked).is_err() {
                return Ok(Exit::Internal);
            }
        }
        Ok(exit)
    }

    /// Writes the lock of a valid file, with one entry for each thing that any of its variants needs.
    fn write(
        &self,
        store: &ArtifactStore,
        checked: &CheckedFile,
        earlier: &ScenarioLock,
    ) -> Result<(), Failure> {
        let mut lock = ScenarioLock::default();
        let plans = checked.plans.iter();
        for (subject, _) in plans.flat_map(|compiled| LockSubject::all_of(&compiled.plan)) {
            let packages = match lock.get(subject).or(earlier.get(subject)) {
                Some(known) => Ok(known.clone()),
                None if self.update => lock_newest(store, subject),
                None => lock_cached(store, subject),
            };
            let failed = |_: &_| say(&format!("{}: not locked", checked.path.display()));
            lock.insert(
                subject,
                packages.inspect_err(failed).or_exit(Exit::HostCannot)?,
            );
        }
        let path = ScenarioLock::path_for(&checked.path);
        let text = lock.to_string();
        if lock.is_empty() && !path.exists() {
            say(&format!(
                "{}: has no Debian kernel or packages",
                checked.path.display()
            ));
        } else if std::fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
            say(&format!("{}: unchanged", path.display()));
        } else {
            let write = || replace_file(&path, |out| out.write_all(text.as_bytes()));
            writing(&path, write).or_exit(Exit::HostCannot)?;
            say(&format!("{}: written", path.display()));
        }
        Ok(())
    }
}
