//! The syncs that may cure a failure. Each is tried by a replay before it is shown.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::names::{listed, wrapped};
use super::{CrashStory, FileAction, FileOperation, OperationForm};

/// So many files are tried alone. Each costs up to two replays.
const MAX_SINGLE_FILES: usize = 3;

/// Syncs to add after an operation, with the advice to give if they remove the failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SyncAdvice {
    /// The index of the operation.
    pub after: usize,
    /// The files and directories, as they are called then.
    pub paths: BTreeSet<String>,
    pub text: String,
    /// The lost operations that it is about.
    pub culprits: Vec<usize>,
}

impl CrashStory {
    /// The suspects by file, if there are several. Syncing any file may also store all names, so those that
    /// have lost no data come first, and then the latest.
    fn lost_by_file(&self) -> Vec<Vec<usize>> {
        let mut files: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for index in self.lost() {
            files
                .entry(&self.operations[index].handle)
                .or_default()
                .push(index);
        }
        let mut files = Vec::from_iter(files.into_values());
        files.sort_by_key(|lost| {
            let has_data = lost.iter().any(|index| !self.sync_target(*index, *index).0);
            (has_data, Reverse(lost.last().copied()))
        });
        files.truncate(if files.len() > 1 { MAX_SINGLE_FILES } else { 0 });
        files
    }

    /// The advice for single files, then for those that the failure names, and last for all lost changes.
    pub fn missing_syncs(&self) -> Vec<SyncAdvice> {
        let mut all: Vec<SyncAdvice> = Vec::new();
        for lost in self
            .lost_by_file()
            .into_iter()
            .chain([self.lost(), self.all_lost()])
        {
            let orders = [self.reordering(&lost), self.broken_promise(&lost)];
            for advice in orders
                .into_iter()
                .flatten()
                .filter_map(|it| self.advice(it, &lost))
            {
                if all.iter().all(|it| it.text != advice.text) {
                    all.push(advice);
                }
            }
        }
        all
    }

    /// Whether the operation at `index` needs the sync of a directory, and the path after that at `last`.
    fn sync_target(&self, index: usize, last: usize) -> (bool, &str) {
        let own = &self.operations[index];
        if let FileAction::Create | FileAction::Rename { .. } | FileAction::Remove = own.action {
            return (true, own.directory());
        }
        let is_new_name = |it: &&FileOperation| {
            it.is_change() && it.has_file_of(own) && matches!(it.action, FileAction::Rename { .. })
        };
        (
            false,
            &self.operations[index..=last]
                .iter()
                .rfind(is_new_name)
                .unwrap_or(own)
                .path,
        )
    }

    /// `next` is the operation that has overtaken the `lost` ones.
    fn advice(&self, (next, lost): (usize, Vec<usize>), culprits: &[usize]) -> Option<SyncAdvice> {
        // A replay can add a call only after another one.
        let last = *lost
            .last()
            .filter(|it| self.operations[**it].form != OperationForm::Mapped)?;
        let targets = BTreeSet::from_iter(lost.iter().map(|index| self.sync_target(*index, last)));
        let names = targets
            .iter()
            .map(|(is_directory, path)| match is_directory {
                true => format!("the directory `{}`", self.name(path)),
                false => format!("`{}`", self.name(path)),
            });
        let names = listed(names.collect(), "more", "more");
        let after = self.describe(&self.operations[last]);
        let next = &self.operations[next];
        let before = match next.action {
            FileAction::Tell(_) => "the program reports success".to_owned(),
            _ if self.describe(next) == after => "the next one".to_owned(),
            _ => self.describe(next),
        };
        let order = self.sync_before_rename(&lost).unwrap_or_default();
        let text = format!(
            "Sync {names} after {after} and before {before}. A replay with a sync there passes.{order}"
        );
        Some(SyncAdvice {
            after: last,
            paths: targets
                .into_iter()
                .map(|(_, path)| path.to_owned())
                .collect(),
            text: wrapped(&text),
            culprits: culprits.to_vec(),
        })
    }

    /// Further advice if a lost write precedes its file's rename. A sync after both cures only this crash.
    fn sync_before_rename(&self, lost: &[usize]) -> Option<String> {
        let mut written = BTreeSet::new();
        let operations = lost.iter().map(|index| &self.operations[*index]);
        for it in operations.filter(|it| it.handle.is_some()) {
            match &it.action {
                FileAction::Write { .. } => _ = written.insert(&it.handle),
                FileAction::Rename { from, .. } if written.contains(&it.handle) => {
                    return Some(format!(
                        " To survive an earlier crash too, sync `{}` before it gets its new name.",
                        self.name(from)
                    ));
                }
                _ => {}
            }
        }
        None
    }
}
