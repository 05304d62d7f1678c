//! The output folder of a run or a search. All writes go through its [`OutputManifest`].

mod adopt;
pub(super) mod finding_dirs;
mod manifest;
mod run_files;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub(super) use manifest::OutputManifest;
pub(super) use run_files::{WrittenFiles, capture_names};

use super::{gaps, reproduce, resume};
use crate::artifact::{DEFAULT_OUTPUT_DIR, GITIGNORE_ALL};
use crate::dashboard::runs;
use crate::explore::checkpoint;
use crate::outcome::model::{ReportDocument, RunReport};
use crate::plan::Plan;
use crate::report::write::{ReportTargets, ReportWriteError, write_all};

/// The reports about all runs of a folder.
const DOCUMENTS: &[&str] = &[
    "report.json",
    "junit.xml",
    "report.html",
    "report.txt",
    runs::PROGRESS_FILE,
];
/// The files of every run that have fixed names.
const RUN_FILES: &[&str] = &[
    "events.jsonl",
    "trace.json",
    "assertions.json",
    reproduce::RECORDING_FILE,
];
/// The state of a search.
const SEARCH_FILES: &[&str] = &[
    checkpoint::FILE_NAME,
    resume::START_SNAPSHOT,
    gaps::FILE_NAME,
];
/// The scenario in a finding's folder.
pub(super) const SCENARIO: &str = "scenario.kdl";
/// The longest folder name that is made from a scenario's name, in bytes. File systems allow 255.
const NAME_MAX: usize = 200;

/// Something could not be written.
#[derive(Debug, thiserror::Error, miette::Diagnostic)]
#[error("can't write `{}`: {why}", path.display())]
#[diagnostic(
    code(chaosrun::run::unwritable),
    help("`--out DIR` names another folder for the reports")
)]
pub(super) struct OutputError {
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

/// An output folder.
pub(super) struct OutputDir {
    folder: PathBuf,
    manifest: OutputManifest,
    /// Where the documents are, to which the names of files are relative.
    root: PathBuf,
    /// The folder of the whole run or search, which has the object store.
    top: PathBuf,
}

impl OutputDir {
    /// The folder of a scenario's reports.
    pub fn folder(out: Option<&Path>, plan: &Plan, several: bool) -> PathBuf {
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

    /// The folders of several scenarios. Those with the same name are numbered.
    pub fn paths_for(out: Option<&Path>, plans: &[&Plan]) -> Vec<PathBuf> {
        let mut taken = BTreeSet::new();
        let unique = |plan: &&Plan| {
            let dir = Self::folder(out, plan, plans.len() > 1);
            let (mut unique, mut number) = (dir.clone(), 1);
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

    /// Creates and locks an output folder, and removes the reports of an earlier run.
    ///
    /// # Errors
    /// It is not writable, another chaosrun is using it, or the user has files where the reports go.
    pub fn create(dir: &Path) -> Result<Self, OutputError> {
        let is_new = !dir.exists();
        let busy = || io::Error::new(io::ErrorKind::ResourceBusy, "another chaosrun is using it");
        let manifest = writing(dir, || OutputManifest::open_locked(dir)?.ok_or_else(busy))?;
        let out_dir = Self {
            folder: dir.to_owned(),
            manifest,
            root: dir.to_owned(),
            top: dir.to_owned(),
        };
        if is_new {
            // It may be in a project's folder. A folder that was there before may be the project's own.
            let path = dir.join(".gitignore");
            writing(&path, || fs::write(&path, GITIGNORE_ALL))?;
        }
        out_dir.ensure_free(DOCUMENTS.iter().chain(RUN_FILES))?;
        // Should this run be killed, an old report must not be taken for its own.
        out_dir.remove(DOCUMENTS)?;
        Ok(out_dir)
    }

    /// A subfolder for the files of one run.
    pub fn subdirectory(&self, name: &str) -> Result<Self, OutputError> {
        let dir = self.folder.join(name);
        let mut between = dir.ancestors().take(Path::new(name).components().count());
        let manifest = writing(&dir, || match between.any(Path::is_symlink) {
            true => Err(manifest::foreign()),
            false => OutputManifest::open(&dir),
        })?;
        Ok(Self {
            folder: dir,
            manifest,
            root: self.root.clone(),
            top: self.top.clone(),
        })
    }

    /// The same folder, for reports that can be read without the others.
    pub fn standalone(mut self) -> Self {
        self.root.clone_from(&self.folder);
        self
    }

    /// The folder.
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// The folder of the whole run or search.
    pub fn top(&self) -> &Path {
        &self.top
    }

    /// Refuses at once if the user has a file with one of these names, instead of after the run.
    pub fn ensure_free(
        &self,
        names: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), OutputError> {
        let mut names = names.into_iter();
        match names.find(|name| self.manifest.is_foreign(name.as_ref())) {
            Some(name) => writing(
                &self.folder.join(name.as_ref()),
                || Err(manifest::foreign()),
            ),
            None => Ok(()),
        }
    }

    /// Records a file that the caller will write, and returns its path.
    pub fn claim(&self, name: &str) -> Result<PathBuf, OutputError> {
        self.write(name, |_| Ok(()))
    }

    fn write(
        &self,
        name: &str,
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<PathBuf, OutputError> {
        let path = self.folder.join(name);
        writing(&path, || write(&self.manifest.claim(name)?))?;
        Ok(path)
    }

    /// Writes a text beside the reports, and returns where it is.
    pub fn write_text(&self, name: &str, text: &str) -> Result<PathBuf, OutputError> {
        self.write(name, |path| fs::write(path, text))
    }

    /// Removes files of an earlier run, if chaosrun wrote them.
    pub fn remove(&self, names: &[&str]) -> Result<(), OutputError> {
        self.remove_where(|name| names.contains(&name))
    }

    fn remove_where(&self, unwanted: impl Fn(&str) -> bool) -> Result<(), OutputError> {
        writing(&self.folder, || self.manifest.remove(unwanted))
    }

    /// Writes what is about all seeds.
    pub fn write_documents(&self, reports: &[RunReport]) -> Result<(), OutputError> {
        let document = ReportDocument::new(env!("CARGO_PKG_VERSION"), reports.to_vec());
        let targets = ReportTargets::in_directory(&self.folder);
        let paths = [&targets.json, &targets.junit, &targets.html, &targets.text];
        for name in paths.into_iter().flatten().filter_map(|it| it.file_name()) {
            self.claim(&name.to_string_lossy())?;
        }
        Ok(write_all(&document, &targets)?)
    }
}

/// A scenario's name, which may be any text, as the name of a folder.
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

pub(super) fn writing<T>(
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
