//! The output directory of a run, sweep or search. All writes go through its [`OutputManifest`], so
//! that files of the user are never overwritten or deleted.

mod adopt;
pub(crate) mod finding_dirs;
pub(crate) mod findings;
pub(super) mod job_files;
mod manifest;
mod run_files;

pub(crate) use manifest::OutputManifest;
pub(crate) use run_files::{WrittenFiles, capture_names, console_name};

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use chaosrun_artifact::{DEFAULT_OUTPUT_DIR, GITIGNORE_ALL};
use chaosrun_judge::report::html::{self, LoadedSources};
use chaosrun_judge::report::secrets::masked_document;
use chaosrun_judge::report::write::{ReportTargets, ReportWriteError, replace_file, write_all};
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::RunReport;

use crate::dashboard::runs;
use crate::explore::checkpoint;

/// The name of the recording in a run's output directory.
pub(crate) const RECORDING_FILE: &str = "recording.crr";
/// The name of a search's power-on snapshot, which holds its plan and boot images.
pub(crate) const START_FILE: &str = "start.snap";
pub(crate) const COMMAND_FILE: &str = "command.json";
/// The plan and images of a part that has no search under way.
pub(super) const PENDING_FILE: &str = "pending.snap";
/// The name of the scenario that repeats a search's first inconclusive branch.
pub(crate) const UNCHECKED_FILE: &str = "unjudged.kdl";
/// The reports that cover all runs in a directory.
const DOCUMENTS: &[&str] = &[
    "report.json",
    "junit.xml",
    "report.html",
    "report.txt",
    runs::PROGRESS_FILE,
];
/// The files with fixed names that each run writes.
const RUN_FILES: &[&str] = &[
    "events.jsonl",
    "trace.json",
    "assertions.json",
    RECORDING_FILE,
];
/// The files that hold the state of a search.
const SEARCH_FILES: &[&str] = &[checkpoint::FILE_NAME, START_FILE, UNCHECKED_FILE];
/// The name of the scenario file in a finding's directory.
pub(crate) const SCENARIO: &str = "scenario.kdl";
/// The maximum length in bytes of a directory name derived from a scenario name. File systems allow
/// 255.
const NAME_MAX: usize = 200;

/// A file in the output directory could not be written.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("cannot write `{}`: {why}", path.display())]
#[diagnostic(
    code(chaosrun::run::unwritable),
    help("check the directory's permissions and the free space of its file system")
)]
pub struct OutputError {
    path: PathBuf,
    why: io::Error,
}

impl From<ReportWriteError> for OutputError {
    fn from(error: ReportWriteError) -> Self {
        Self {
            path: error.path,
            why: error.source,
        }
    }
}

/// An open output directory, or a subdirectory of one.
pub(crate) struct OutputDir {
    dir: PathBuf,
    manifest: OutputManifest,
    /// The directory that holds the reports. Attachment paths are relative to it.
    root: PathBuf,
    /// The top-level output directory, which holds the shared object store.
    top: PathBuf,
}

impl OutputDir {
    /// The output directory of a scenario. `several` is true if other scenarios share `out`.
    pub fn path_for(out: Option<&Path>, plan: &Plan, several: bool) -> PathBuf {
        let name = directory_name(&match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}-{variant}", plan.name),
        });
        match out {
            Some(out) if several => out.join(name),
            Some(out) => out.to_owned(),
            None => Path::new(DEFAULT_OUTPUT_DIR).join(name),
        }
    }

    /// The output directories of several scenarios. Duplicate names get a numeric suffix.
    pub fn paths_for(out: Option<&Path>, plans: &[&Plan]) -> Vec<PathBuf> {
        let mut taken = BTreeSet::new();
        let unique = |plan: &&Plan| {
            let dir = Self::path_for(out, plan, plans.len() > 1);
            let mut unique = dir.clone();
            let mut number = 1;
            while !taken.insert(unique.clone()) {
                number += 1;
                let mut name = dir.file_name().unwrap_or_default().to_owned();
                name.push(format!("-{number}"));
                unique = dir.with_file_name(name);
            }
            unique
        };
        plans.iter().map(unique).collect()
    }

    /// Creates and locks an output directory, and removes the reports of an earlier run.
    ///
    /// # Errors
    /// Fails if the directory is not writable, is locked by another process, or has user files with
    /// the names of reports.
    pub fn create(dir: &Path) -> Result<Self, OutputError> {
        let out_dir = Self::open(dir)?;
        out_dir.ensure_free(DOCUMENTS.iter().chain(RUN_FILES))?;
        // If this run is killed, an old report must not be mistaken for its result.
        out_dir.remove(DOCUMENTS)?;
        out_dir.remove(&[crate::dashboard::WORKERS_FILE])?;
        Ok(out_dir)
    }

    /// Like [`Self::create`], but keeps the reports.
    pub fn open(dir: &Path) -> Result<Self, OutputError> {
        let is_new = !dir.exists();
        let busy = || {
            io::Error::new(
                io::ErrorKind::ResourceBusy,
                "another chaosrun process is using it",
            )
        };
        let manifest = writing(dir, || OutputManifest::open_locked(dir)?.ok_or_else(busy))?;
        let out_dir = Self {
            dir: dir.to_owned(),
            manifest,
            root: dir.to_owned(),
            top: dir.to_owned(),
        };
        if is_new {
            // The directory may be inside a repository. One that already existed may be the project
            // itself, so it gets no `.gitignore`.
            let path = dir.join(".gitignore");
            writing(&path, || fs::write(&path, GITIGNORE_ALL))?;
        }
        Ok(out_dir)
    }

    /// Opens or creates a subdirectory for the files of one run.
    pub fn subdirectory(&self, name: &str) -> Result<Self, OutputError> {
        let dir = self.dir.join(name);
        let mut between = dir.ancestors().take(Path::new(name).components().count());
        let manifest = writing(&dir, || match between.any(Path::is_symlink) {
            true => Err(manifest::foreign()),
            false => OutputManifest::open(&dir),
        })?;
        Ok(Self {
            dir,
            manifest,
            root: self.root.clone(),
            top: self.top.clone(),
        })
    }

    /// Makes attachment paths relative to this directory, for reports that are read on their own.
    pub fn standalone(mut self) -> Self {
        self.root.clone_from(&self.dir);
        self
    }

    /// The path of this directory.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// The top-level output directory that contains this one.
    pub fn top(&self) -> &Path {
        &self.top
    }

    /// Fails if the user has a file with one of these names. Call it before a run, so that the
    /// conflict is not found afterwards.
    pub fn ensure_free(
        &self,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), OutputError> {
        let mut names = names.into_iter();
        match names.find(|name| self.manifest.is_foreign(name.as_ref())) {
            Some(name) => writing(&self.dir.join(name.as_ref()), || Err(manifest::foreign())),
            None => Ok(()),
        }
    }

    /// Adds a file that the caller will write to the manifest, and returns its path.
    pub fn claim(&self, name: &str) -> Result<PathBuf, OutputError> {
        self.write(name, |_| Ok(()))
    }

    fn write(
        &self,
        name: &str,
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<PathBuf, OutputError> {
        let path = self.dir.join(name);
        writing(&path, || write(&self.manifest.claim(name)?))?;
        Ok(path)
    }

    /// Writes a text file and returns its path.
    pub fn write_text(&self, name: &str, text: &str) -> Result<PathBuf, OutputError> {
        self.write(name, |path| fs::write(path, text))
    }

    /// Removes files of an earlier run, if chaosrun wrote them.
    pub fn remove(&self, names: &[&str]) -> Result<(), OutputError> {
        self.remove_where(|name| names.contains(&name))
    }

    pub fn remove_where(&self, unwanted: impl Fn(&str) -> bool) -> Result<(), OutputError> {
        writing(&self.dir, || self.manifest.remove(unwanted))
    }

    /// Writes the JSON, JUnit, HTML and text reports that cover all seeds.
    pub fn write_documents(
        &self,
        reports: &[RunReport],
        sources: LoadedSources<'_>,
    ) -> Result<(), OutputError> {
        let document = masked_document(env!("CARGO_PKG_VERSION"), reports.to_vec());
        let mut targets = ReportTargets::in_directory(&self.dir);
        let paths = [&targets.json, &targets.junit, &targets.html, &targets.text];
        for name in paths.into_iter().flatten().filter_map(|it| it.file_name()) {
            self.claim(&name.to_string_lossy())?;
        }
        // The page comes last, so that its failure cannot cost the machine-readable reports.
        let page = targets.html.take();
        write_all(&document, &targets)?;
        page.map_or(Ok(()), |page| {
            writing(&page, || {
                replace_file(&page, |out| html::write(&document, &self.dir, sources, out))
            })
        })
    }
}

/// Converts a scenario name, which may be any text, into a single safe path component.
fn directory_name(name: &str) -> String {
    let only_dots = name.chars().all(|c| c == '.');
    let safe = |c: char| match c.is_alphanumeric() || "-_.".contains(c) && !only_dots {
        true => c,
        false => '-',
    };
    let safe: String = name.chars().map(safe).collect();
    match safe.len() {
        0 => "-".to_owned(),
        1..=NAME_MAX => safe,
        _ => {
            let start = &safe[..safe.floor_char_boundary(NAME_MAX - 9)];
            format!("{start}-{:.8}", blake3::hash(name.as_bytes()).to_hex())
        }
    }
}

pub(crate) fn writing<T>(
    path: &Path,
    write: impl FnOnce() -> io::Result<T>,
) -> Result<T, OutputError> {
    write().map_err(|why| OutputError {
        path: path.to_owned(),
        why,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(48),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_name_becomes_one_path_component(name in "[./]{0,3}|\\PC{0,300}") {
            let dir = directory_name(&name);
            let parts: Vec<_> = Path::new(&dir).components().collect();
            prop_assert!(matches!(parts[..], [std::path::Component::Normal(_)]), "{dir}");
            prop_assert!(dir.len() <= NAME_MAX);
        }
    }

    #[test]
    fn long_names_stay_distinct() {
        let long = "a".repeat(300);
        assert_ne!(
            directory_name(&format!("{long}1")),
            directory_name(&format!("{long}2"))
        );
    }
}
