//! The numbered folders in `findings/`. A finding can cost hours of search, so one from an earlier
//! invocation is never deleted unless the user asks: it moves to `earlier-N/`. That is at the same depth,
//! so its scenario's `include` and its shared payload are still found.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::{DOCUMENTS, Manifest, Places, SCENARIO, SEARCH_FILES, Unwritable};
use super::{adopt, manifest, writing};
use crate::cli::progress::say;
use crate::cli::reproduce;
use crate::outcome::time::counted;
use crate::recording;

const FOLDER: &str = "findings";

/// A finding that an earlier invocation left.
pub(in crate::cli) struct Earlier {
    /// Its scenario.
    pub text: String,
    /// The hash of its plan, empty if it has no recording.
    pub plan: String,
    pub seed: u64,
    /// The properties that fail in it.
    pub failed: BTreeSet<String>,
}

pub(in crate::cli) struct FindingDirs<'a> {
    places: &'a Places,
    earlier: BTreeMap<usize, Earlier>,
    /// The numbers of the earlier findings that are still in `findings/`.
    untouched: RefCell<BTreeSet<usize>>,
    /// Whether the user asked to delete earlier findings instead of moving them.
    discard: bool,
    /// The `earlier-N` of this invocation, once it is needed.
    archive: OnceCell<PathBuf>,
}

impl<'a> FindingDirs<'a> {
    /// The findings of an output folder, to be continued.
    pub fn open(places: &'a Places, discard: bool) -> Result<Self, Unwritable> {
        let folder = places.folder.join(FOLDER);
        if folder.is_symlink() {
            return writing(&folder, || Err(manifest::foreign()));
        }
        places.remove_run_findings()?;
        let mut earlier = BTreeMap::new();
        for (number, path) in numbered(&folder) {
            if is_ours(&path) {
                earlier.insert(number, Earlier::read(&path));
            } else {
                places.ensure_free([format!("{}/{SCENARIO}", name(number))])?;
            }
        }
        Ok(Self {
            places,
            untouched: RefCell::new(earlier.keys().copied().collect()),
            earlier,
            discard,
            archive: OnceCell::new(),
        })
    }

    /// Clears the way for a new search. The findings of the last one move aside with its state, unless
    /// the user asked to `discard` them.
    pub fn for_new_search(places: &'a Places, discard: bool) -> Result<Self, Unwritable> {
        places.ensure_free(SEARCH_FILES)?;
        let mut dirs = Self::open(places, discard)?;
        dirs.truncate(0)?;
        if let Some(archive) = dirs.archive.get() {
            let manifest = writing(archive, || Manifest::open(archive))?;
            for name in SEARCH_FILES {
                let from = places.folder.join(name);
                if places.manifest.owns(name) {
                    writing(&from, || fs::rename(&from, manifest.claim(name)?))?;
                }
            }
        }
        places.remove(SEARCH_FILES)?;
        dirs.earlier.clear();
        Ok(dirs)
    }

    /// The earlier findings, by number.
    pub fn earlier(&self) -> &BTreeMap<usize, Earlier> {
        &self.earlier
    }

    /// The folder of a finding.
    pub fn path(&self, number: usize) -> PathBuf {
        self.places.folder.join(name(number))
    }

    /// Creates the folder of a finding, so that relative paths through it resolve.
    pub fn create(&self, number: usize) -> Result<PathBuf, Unwritable> {
        Ok(self.places.subfolder(&name(number))?.folder)
    }

    /// The folder for the finding with this scenario. An earlier finding that differs moves aside.
    pub fn replace(&self, number: usize, text: &str) -> Result<Places, Unwritable> {
        if self.untouched.borrow_mut().remove(&number) && self.earlier[&number].text != text {
            self.move_aside(&[number])?;
        }
        let places = self.places.subfolder(&name(number))?;
        places.remove(DOCUMENTS)?;
        Ok(places)
    }

    /// Leaves the first `count` findings. Of the others, earlier ones move aside, and this invocation's
    /// are deleted: they are drafts that minimizing has merged.
    pub fn truncate(&self, count: usize) -> Result<(), Unwritable> {
        let surplus = self.untouched.borrow_mut().split_off(&(count + 1));
        self.move_aside(&Vec::from_iter(surplus))?;
        let folder = self.places.folder.join(FOLDER);
        for (number, path) in numbered(&folder) {
            if number > count && (manifest::is_in(&path) || is_ours(&path)) {
                delete(&path)?;
            }
        }
        Ok(())
    }

    fn move_aside(&self, numbers: &[usize]) -> Result<(), Unwritable> {
        if self.discard || numbers.is_empty() {
            return numbers
                .iter()
                .try_for_each(|number| delete(&self.path(*number)));
        }
        let archive = self.archive.get_or_init(|| {
            let mut names = (1..).map(|n| self.places.folder.join(format!("earlier-{n}")));
            let free = names.find(|path| path.symlink_metadata().is_err());
            free.expect("there is no end to numbers")
        });
        writing(archive, || fs::create_dir_all(archive))?;
        for &number in numbers {
            let (from, to) = (self.path(number), archive.join(format!("{number:03}")));
            // Outside `findings/`, a folder without a manifest would not be recognised in full.
            writing(&from, || Manifest::open(&from))?;
            writing(&to, || fs::rename(&from, &to))?;
        }
        let moved = counted(numbers.len() as u64, "earlier finding", "earlier findings");
        say(&format!("chaosrun: moved {moved} to {}", archive.display()));
        Ok(())
    }
}

impl Earlier {
    fn read(folder: &Path) -> Self {
        let recording = recording::read(&folder.join(reproduce::NAME)).ok();
        let recording = recording.as_ref();
        let failed = recording.iter().flat_map(|it| it.failed());
        Self {
            text: fs::read_to_string(folder.join(SCENARIO)).unwrap_or_default(),
            plan: recording.map(|it| it.plan.hash()).unwrap_or_default(),
            seed: recording.map_or(0, |it| it.tape.seed()),
            failed: failed.map(str::to_owned).collect(),
        }
    }
}

fn delete(folder: &Path) -> Result<(), Unwritable> {
    writing(folder, || Manifest::open(folder)?.remove_all())
}

fn name(number: usize) -> String {
    format!("{FOLDER}/{number:03}")
}

/// Whether chaosrun wrote a finding to this folder.
fn is_ours(folder: &Path) -> bool {
    let has = |name: &str| folder.join(name).is_file();
    has(reproduce::NAME) || has(SCENARIO) && (manifest::is_in(folder) || adopt::has_results(folder))
}

/// The folders in `folder` that are named like findings.
fn numbered(folder: &Path) -> Vec<(usize, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    let number = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let number: usize = name.parse().ok().filter(|number| *number > 0)?;
        (format!("{number:03}") == name).then(|| (number, entry.path()))
    };
    folders.filter_map(number).collect()
}
