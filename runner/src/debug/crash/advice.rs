//! The syncs that may cure a failure. Each is tried by a replay before it is shown.

use std::collections::BTreeSet;

use super::names::{listed, wrapped};
use super::{CrashStory, FileAction, FileOperation, OperationForm};

/// Syncs to add after an operation, with the advice to give if they remove the failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SyncAdvice {
    /// The index of the operation.
    pub after: usize,
    /// The files and directories, as they are called then.
    pub paths: BTreeSet<String>,
    pub text: String,
}

impl CrashStory {
    /// The advice for the files that the failure names comes before that for all lost changes.
    pub fn missing_syncs(&self) -> Vec<SyncAdvice> {
        let mut all: Vec<SyncAdvice> = Vec::new();
        for lost in [self.lost(), self.all_lost()] {
            let orders = [self.reordering(&lost), self.broken_promise(&lost)];
            for advice in orders
                .into_iter()
                .flatten()
                .filter_map(|it| self.advice(it))
            {
                if !all.contains(&advice) {
                    all.push(advice);
                }
            }
        }
        all
    }

    /// What to sync for the operation at `index`, once that at `last` is made. Also says if it is a directory.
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
    fn advice(&self, (next, lost): (usize, Vec<usize>)) -> Option<SyncAdvice> {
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
        let (after, next) = (
            self.describe(&self.operations[last]),
            &self.operations[next],
        );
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
        })
    }

    /// Further advice if a lost write precedes its file's rename. A sync after both cures only this crash.
    fn sync_before_rename(&self, lost: &[usize]) -> Option<String> {
        let (mut written, operations) = (
            BTreeSet::new(),
            lost.iter().map(|index| &self.operations[*index]),
        );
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
