//! The numbered folders in `findings/`. A finding can cost hours of search, so one from an earlier
//! invocation is never deleted unless the user asks: it moves to `earlier-N/`. That is at the same depth,
//! so its scenario's `include` and its shared payload are still found.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::{DOCUMENTS, OutputDir, OutputError, OutputManifest, SCENARIO, SEARCH_FILES};
use super::{adopt, manifest, writing};
use crate::cli::progress::say;
use crate::cli::reproduce;
use crate::outcome::time::counted;
use crate::recording;

const FINDINGS_DIR: &str = "findings";

/// A finding that an earlier invocation left.
pub(in crate::cli) struct EarlierFinding {
    /// Its scenario.
    pub text: String,
    /// The hash of its plan, empty if it has no recording.
    pub plan: String,
    pub seed: u64,
    /// The properties that fail in it.
    pub failed: BTreeSet<String>,
}

pub(in crate::cli) struct FindingDirs<'a> {
    out_dir: &'a OutputDir,
    earlier: BTreeMap<usize, EarlierFinding>,
    /// The numbers of the earlier findings that are still in `findings/`.
    untouched: RefCell<BTreeSet<usize>>,
    /// Whether the user asked to delete earlier findings instead of moving them.
    discard: bool,
    /// The `earlier-N` of this invocation, once it is needed.
    archive: OnceCell<PathBuf>,
}

impl<'a> FindingDirs<'a> {
    /// The findings of an output folder, to be continued.
    pub fn open(out_dir: &'a OutputDir, discard: bool) -> Result<Self, OutputError> {
        let dir = out_dir.folder.join(FINDINGS_DIR);
        if dir.is_symlink() {
            return writing(&dir, || Err(manifest::foreign()));
        }
        out_dir.remove_run_findings()?;
        let mut earlier = BTreeMap::new();
        for (number, path) in numbered(&dir) {
            if is_ours(&path) {
                earlier.insert(number, EarlierFinding::read(&path));
            } else {
                out_dir.ensure_free([format!("{}/{SCENARIO}", name(number))])?;
            }
        }
        Ok(Self {
            out_dir,
            untouched: RefCell::new(earlier.keys().copied().collect()),
            earlier,
            discard,
            archive: OnceCell::new(),
        })
    }

    /// Clears the way for a new search. The findings of the last one move aside with its state, unless
    /// the user asked to `discard` them.
    pub fn for_new_search(out_dir: &'a OutputDir, discard: bool) -> Result<Self, OutputError> {
        out_dir.ensure_free(SEARCH_FILES)?;
        let mut dirs = Self::open(out_dir, discard)?;
        dirs.truncate(0)?;
        if let Some(archive) = dirs.archive.get() {
            let manifest = writing(archive, || OutputManifest::open(archive))?;
            for name in SEARCH_FILES {
                let from = out_dir.folder.join(name);
                if out_dir.manifest.owns(name) {
                    writing(&from, || fs::rename(&from, manifest.claim(name)?))?;
                }
            }
        }
        out_dir.remove(SEARCH_FILES)?;
        dirs.earlier.clear();
        Ok(dirs)
    }

    /// The earlier findings, by number.
    pub fn earlier(&self) -> &BTreeMap<usize, EarlierFinding> {
        &self.earlier
    }

    /// The folder of a finding.
    pub fn path(&self, number: usize) -> PathBuf {
        self.out_dir.folder.join(name(number))
    }

    /// Creates the folder of a finding, so that relative paths through it resolve.
    pub fn create(&self, number: usize) -> Result<PathBuf, OutputError> {
        Ok(self.out_dir.subdirectory(&name(number))?.folder)
    }

    /// The folder for the finding with this scenario. An earlier finding that differs moves aside.
    pub fn replace(&self, number: usize, text: &str) -> Result<OutputDir, OutputError> {
        if self.untouched.borrow_mut().remove(&number) && self.earlier[&number].text != text {
            self.move_aside(&[number])?;
        }
        let out_dir = self.out_dir.subdirectory(&name(number))?;
        out_dir.remove(DOCUMENTS)?;
        Ok(out_dir)
    }

    /// Leaves the first `count` findings. Of the others, earlier ones move aside, and this invocation's
    /// are deleted: they are drafts that minimizing has merged.
    pub fn truncate(&self, count: usize) -> Result<(), OutputError> {
        let surplus = self.untouched.borrow_mut().split_off(&(count + 1));
        self.move_aside(&Vec::from_iter(surplus))?;
        let dir = self.out_dir.folder.join(FINDINGS_DIR);
        for (number, path) in numbered(&dir) {
            if number > count && (manifest::exists_in(&path) || is_ours(&path)) {
                delete(&path)?;
            }
        }
        Ok(())
    }

    fn move_aside(&self, numbers: &[usize]) -> Result<(), OutputError> {
        if self.discard || numbers.is_empty() {
            return numbers
                .iter()
                .try_for_each(|number| delete(&self.path(*number)));
        }
        let archive = self.archive.get_or_init(|| {
            let mut names = (1..).map(|n| self.out_dir.folder.join(format!("earlier-{n}")));
            let free = names.find(|path| path.symlink_metadata().is_err());
            free.expect("there is no end to numbers")
        });
        writing(archive, || fs::create_dir_all(archive))?;
        for &number in numbers {
            let (from, to) = (self.path(number), archive.join(format!("{number:03}")));
            // Outside `findings/`, a folder without a manifest would not be recognised in full.
            writing(&from, || OutputManifest::open(&from))?;
            writing(&to, || fs::rename(&from, &to))?;
        }
        let moved = counted(numbers.len() as u64, "earlier finding", "earlier findings");
        say(&format!("chaosrun: moved {moved} to {}", archive.display()));
        Ok(())
    }
}

impl EarlierFinding {
    fn read(dir: &Path) -> Self {
        let recording = recording::read(&dir.join(reproduce::RECORDING_FILE)).ok();
        let recording = recording.as_ref();
        let failed = recording.iter().flat_map(|it| it.failed());
        Self {
            text: fs::read_to_string(dir.join(SCENARIO)).unwrap_or_default(),
            plan: recording.map(|it| it.plan.hash()).unwrap_or_default(),
            seed: recording.map_or(0, |it| it.tape.seed()),
            failed: failed.map(str::to_owned).collect(),
        }
    }
}

fn delete(dir: &Path) -> Result<(), OutputError> {
    writing(dir, || OutputManifest::open(dir)?.remove_all())
}

fn name(number: usize) -> String {
    format!("{FINDINGS_DIR}/{number:03}")
}

/// Whether chaosrun wrote a finding to this folder.
fn is_ours(dir: &Path) -> bool {
    let has = |name: &str| dir.join(name).is_file();
    has(reproduce::RECORDING_FILE)
        || has(SCENARIO) && (manifest::exists_in(dir) || adopt::has_results(dir))
}

/// The folders in `folder` that are named like findings.
fn numbered(dir: &Path) -> Vec<(usize, PathBuf)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let number = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let number: usize = name.parse().ok().filter(|number| *number > 0)?;
        (format!("{number:03}") == name).then(|| (number, entry.path()))
    };
    dirs.filter_map(number).collect()
}
