//! The numbered directories in `findings/`.
//!
//! A finding can cost hours of search, so one from an earlier invocation is deleted only on
//! request. Otherwise it moves to `earlier-N/`. That directory is at the same depth, so the
//! finding's `include` path and shared payload still resolve.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use chaosrun_outcome::outcome::signature::FailureSignature;
use chaosrun_outcome::outcome::time::counted;

use super::job_files::ISLANDS_DIR;
use super::{
    DOCUMENTS, OutputDir, OutputError, OutputManifest, RECORDING_FILE, SCENARIO, SEARCH_FILES,
    adopt, manifest, writing,
};
use crate::campaign::context::Campaign;
use crate::recording;

const FINDINGS_DIR: &str = "findings";

/// A finding from an earlier invocation.
pub(crate) struct EarlierFinding {
    /// The text of its scenario.
    pub text: String,
    /// The hash of its plan; empty if it has no recording.
    pub plan: String,
    pub seed: u64,
    /// The properties that fail in it.
    pub failed: BTreeSet<String>,
}

/// The failure in a finding that a running search has written unminimized.
pub(crate) struct DraftFinding {
    pub property: String,
    pub signature: FailureSignature,
}

pub(crate) struct FindingDirs<'a> {
    campaign: &'a Campaign,
    out_dir: &'a OutputDir,
    earlier: BTreeMap<usize, EarlierFinding>,
    /// The numbers of the earlier findings that are still in `findings/`.
    untouched: RefCell<BTreeSet<usize>>,
    /// This invocation's drafts, by number.
    drafts: RefCell<BTreeMap<usize, DraftFinding>>,
    /// Whether the user asked to delete earlier findings instead of moving them.
    discard: bool,
    /// This invocation's `earlier-N` directory, chosen on first use.
    archive: OnceCell<PathBuf>,
}

impl<'a> FindingDirs<'a> {
    /// Opens the findings of an output directory, to add to them.
    pub fn open(
        campaign: &'a Campaign,
        out_dir: &'a OutputDir,
        discard: bool,
    ) -> Result<Self, OutputError> {
        let dir = out_dir.dir.join(FINDINGS_DIR);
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
            campaign,
            out_dir,
            untouched: RefCell::new(earlier.keys().copied().collect()),
            earlier,
            drafts: RefCell::default(),
            discard,
            archive: OnceCell::new(),
        })
    }

    /// Prepares for a new search. The previous search's findings and state are archived, or deleted
    /// if `discard` is set.
    pub fn for_new_search(
        campaign: &'a Campaign,
        out_dir: &'a OutputDir,
        discard: bool,
    ) -> Result<Self, OutputError> {
        out_dir.ensure_free(SEARCH_FILES)?;
        let mut dirs = Self::open(campaign, out_dir, discard)?;
        dirs.truncate(0)?;
        if let Some(archive) = dirs.archive.get() {
            let manifest = writing(archive, || OutputManifest::open(archive))?;
            for name in SEARCH_FILES {
                let from = out_dir.dir.join(name);
                if out_dir.manifest.owns(name) {
                    writing(&from, || fs::rename(&from, manifest.claim(name)?))?;
                }
            }
        }
        out_dir.remove(SEARCH_FILES)?;
        let islands = out_dir.dir.join(ISLANDS_DIR);
        if !islands.is_symlink() && manifest::exists_in(&islands) {
            match dirs.archive.get() {
                Some(archive) => {
                    writing(&islands, || fs::rename(&islands, archive.join(ISLANDS_DIR)))?
                }
                None => delete(&islands)?,
            }
        }
        dirs.earlier.clear();
        Ok(dirs)
    }

    /// The earlier findings, by number.
    pub fn earlier(&self) -> &BTreeMap<usize, EarlierFinding> {
        &self.earlier
    }

    /// The directory of a finding.
    pub fn path(&self, number: usize) -> PathBuf {
        self.out_dir.dir.join(name(number))
    }

    /// Creates the directory of a finding, so that relative paths through it resolve.
    pub fn create(&self, number: usize) -> Result<PathBuf, OutputError> {
        Ok(self.out_dir.subdirectory(&name(number))?.dir)
    }

    /// Opens the directory for a finding whose scenario is `text`. An earlier finding with this
    /// number and a different scenario is archived.
    pub fn replace(&self, number: usize, text: &str) -> Result<OutputDir, OutputError> {
        if self.untouched.borrow_mut().remove(&number) && self.earlier[&number].text != text {
            self.move_aside(&[number])?;
        }
        self.out_dir.subdirectory(&name(number))
    }

    /// Removes the reports that a finding had during the search.
    pub fn remove_early_reports(&self, number: usize) -> Result<(), OutputError> {
        self.out_dir.subdirectory(&name(number))?.remove(DOCUMENTS)
    }

    /// Records that the finding with this number is a draft.
    pub fn add_draft(&self, number: usize, draft: DraftFinding) {
        self.drafts.borrow_mut().insert(number, draft);
    }

    /// Deletes the drafts after the first `count` findings, unless they still wait for their final report.
    /// Once minimization has merged two findings, the later ones move to lower numbers, and their drafts
    /// would list them twice.
    pub fn remove_finished_drafts(
        &self,
        count: usize,
        is_waiting: impl Fn(&DraftFinding) -> bool,
    ) -> Result<(), OutputError> {
        let mut drafts = self.drafts.borrow_mut();
        let mut finished = drafts.extract_if(count + 1.., |_, draft| !is_waiting(draft));
        finished.try_for_each(|(number, _)| delete(&self.path(number)))
    }

    /// Keeps the first `count` findings. Of the rest, those from earlier invocations are archived.
    /// Those from this invocation are deleted, because they are drafts that minimization has
    /// merged.
    pub fn truncate(&self, count: usize) -> Result<(), OutputError> {
        let surplus = self.untouched.borrow_mut().split_off(&(count + 1));
        self.move_aside(&Vec::from_iter(surplus))?;
        let dir = self.out_dir.dir.join(FINDINGS_DIR);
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
            let mut names = (1..).map(|n| self.out_dir.dir.join(format!("earlier-{n}")));
            let free = names.find(|path| path.symlink_metadata().is_err());
            free.expect("the range is unbounded")
        });
        writing(archive, || fs::create_dir_all(archive))?;
        for &number in numbers {
            let (from, to) = (self.path(number), archive.join(format!("{number:03}")));
            // Create the manifest first: outside `findings/`, not all of the files would be
            // recognized without it.
            writing(&from, || OutputManifest::open(&from))?;
            writing(&to, || fs::rename(&from, &to))?;
        }
        let moved = counted(numbers.len() as u64, "earlier finding", "earlier findings");
        self.campaign
            .note(&format!("moved {moved} to {}", archive.display()));
        Ok(())
    }
}

impl EarlierFinding {
    fn read(dir: &Path) -> Self {
        let recording = recording::read(&dir.join(RECORDING_FILE)).ok();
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

/// Whether chaosrun wrote a finding to this directory.
fn is_ours(dir: &Path) -> bool {
    let has = |name: &str| dir.join(name).is_file();
    has(RECORDING_FILE) || has(SCENARIO) && (manifest::exists_in(dir) || adopt::has_results(dir))
}

/// The subdirectories of `dir` that are named like findings (`001`, `002`, ...), with their
/// numbers.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::campaign::CampaignOptions;

    #[test]
    fn a_draft_is_deleted_once_its_failure_is_reported_under_a_lower_number() {
        let temporary = tempfile::tempdir().unwrap();
        let campaign = Campaign::new(CampaignOptions::default());
        let out_dir = OutputDir::create(temporary.path()).unwrap();
        let dirs = FindingDirs::for_new_search(&campaign, &out_dir, false).unwrap();
        for (number, property) in (1..).zip(["first", "merged", "moved", "waiting"]) {
            dirs.create(number).unwrap();
            let draft = DraftFinding {
                property: property.to_owned(),
                signature: FailureSignature::default(),
            };
            dirs.add_draft(number, draft);
        }

        // The final report of "moved" has replaced the draft of "merged".
        dirs.remove_finished_drafts(2, |draft| draft.property == "waiting")
            .unwrap();

        let exists = [1, 2, 3, 4].map(|number| dirs.path(number).exists());
        assert_eq!(exists, [true, true, false, true]);
    }
}
