//! The output folder of a run or a search. All writes go through its [`Manifest`].

mod adopt;
pub(super) mod finding_dirs;
mod manifest;
mod run_files;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub(super) use manifest::Manifest;
pub(super) use run_files::{Written, capture_names};

use super::{gaps, reproduce, resume};
use crate::artifact::{IGNORES_ALL, REPORTS};
use crate::dashboard::runs;
use crate::explore::saved;
use crate::outcome::model::{Document, Report};
use crate::plan::Plan;
use crate::report::write::{Targets, WriteError, write_all};

/// The reports about all runs of a folder.
const DOCUMENTS: &[&str] = &[
    "report.json",
    "junit.xml",
    "report.html",
    "report.txt",
    runs::NAME,
];
/// The files of every run that have fixed names.
const RUN_FILES: &[&str] = &[
    "events.jsonl",
    "trace.json",
    "assertions.json",
    reproduce::NAME,
];
/// The state of a search.
const SEARCH_FILES: &[&str] = &[saved::NAME, resume::START, gaps::NAME];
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
pub(super) struct Unwritable {
    path: PathBuf,
    why: io::Error,
}

impl From<WriteError> for Unwritable {
    fn from(error: WriteError) -> Self {
        Self {
            path: error.path,
            why: error.source,
        }
    }
}

/// An output folder.
pub(super) struct Places {
    folder: PathBuf,
    manifest: Manifest,
    /// Where the documents are, to which the names of files are relative.
    root: PathBuf,
    /// The folder of the whole run or search, which has the object store.
    top: PathBuf,
}

impl Places {
    /// The folder of a scenario's reports.
    pub fn folder(out: Option<&Path>, plan: &Plan, several: bool) -> PathBuf {
        let name = folder_name(&match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}-{variant}", plan.name),
        });
        match out {
            Some(out) if several => out.join(name),
            Some(out) => out.to_owned(),
            None => Path::new(REPORTS).join(name),
        }
    }

    /// The folders of several scenarios. Those with the same name are numbered.
    pub fn folders(out: Option<&Path>, plans: &[&Plan]) -> Vec<PathBuf> {
        let mut taken = BTreeSet::new();
        let unique = |plan: &&Plan| {
            let folder = Self::folder(out, plan, plans.len() > 1);
            let (mut unique, mut number) = (folder.clone(), 1);
            while !taken.insert(unique.clone()) {
                number += 1;
                let mut name = folder.file_name().unwrap_or_default().to_owned();
                name.push(format!("-{number}"));
                unique = folder.with_file_name(name);
            }
            unique
        };
        plans.iter().map(unique).collect()
    }

    /// Creates and locks an output folder, and removes the reports of an earlier run.
    ///
    /// # Errors
    /// It is not writable, another chaosrun is using it, or the user has files where the reports go.
    pub fn new(folder: &Path) -> Result<Self, Unwritable> {
        let is_new = !folder.exists();
        let busy = || io::Error::new(io::ErrorKind::ResourceBusy, "another chaosrun is using it");
        let manifest = writing(folder, || Manifest::open_locked(folder)?.ok_or_else(busy))?;
        let places = Self {
            folder: folder.to_owned(),
            manifest,
            root: folder.to_owned(),
            top: folder.to_owned(),
        };
        if is_new {
            // It may be in a project's folder. A folder that was there before may be the project's own.
            let path = folder.join(".gitignore");
            writing(&path, || fs::write(&path, IGNORES_ALL))?;
        }
        places.ensure_free(DOCUMENTS.iter().chain(RUN_FILES))?;
        // Should this run be killed, an old report must not be taken for its own.
        places.remove(DOCUMENTS)?;
        Ok(places)
    }

    /// A subfolder for the files of one run.
    pub fn subfolder(&self, name: &str) -> Result<Self, Unwritable> {
        let folder = self.folder.join(name);
        let mut between = folder
            .ancestors()
            .take(Path::new(name).components().count());
        let manifest = writing(&folder, || match between.any(Path::is_symlink) {
            true => Err(manifest::foreign()),
            false => Manifest::open(&folder),
        })?;
        Ok(Self {
            folder,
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
    ) -> Result<(), Unwritable> {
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
    pub fn claim(&self, name: &str) -> Result<PathBuf, Unwritable> {
        self.write(name, |_| Ok(()))
    }

    fn write(
        &self,
        name: &str,
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<PathBuf, Unwritable> {
        let path = self.folder.join(name);
        writing(&path, || write(&self.manifest.claim(name)?))?;
        Ok(path)
    }

    /// Writes a text beside the reports, and returns where it is.
    pub fn write_text(&self, name: &str, text: &str) -> Result<PathBuf, Unwritable> {
        self.write(name, |path| fs::write(path, text))
    }

    /// Removes files of an earlier run, if chaosrun wrote them.
    pub fn remove(&self, names: &[&str]) -> Result<(), Unwritable> {
        self.remove_where(|name| names.contains(&name))
    }

    fn remove_where(&self, unwanted: impl Fn(&str) -> bool) -> Result<(), Unwritable> {
        writing(&self.folder, || self.manifest.remove(unwanted))
    }

    /// Writes what is about all seeds.
    pub fn write_documents(&self, reports: &[Report]) -> Result<(), Unwritable> {
        let document = Document::new(env!("CARGO_PKG_VERSION"), reports.to_vec());
        let targets = Targets::in_directory(&self.folder);
        let paths = [&targets.json, &targets.junit, &targets.html, &targets.text];
        for name in paths.into_iter().flatten().filter_map(|it| it.file_name()) {
            self.claim(&name.to_string_lossy())?;
        }
        Ok(write_all(&document, &targets)?)
    }
}

/// A scenario's name, which may be any text, as the name of a folder.
fn folder_name(name: &str) -> String {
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
) -> Result<T, Unwritable> {
    write().map_err(|why| Unwritable {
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
            let folder = folder_name(&name);
            let parts: Vec<_> = Path::new(&folder).components().collect();
            prop_assert!(matches!(parts[..], [std::path::Component::Normal(_)]), "{folder}");
            prop_assert!(folder.len() <= NAME_MAX);
        }
    }

    #[test]
    fn long_names_stay_distinct() {
        let long = "a".repeat(300);
        assert_ne!(
            folder_name(&format!("{long}1")),
            folder_name(&format!("{long}2"))
        );
    }
}
