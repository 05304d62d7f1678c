//! The words that explain a crash or a failed call.

use chaosrun_language::plan::fault::InjectableError;
use chaosrun_outcome::outcome::text::line;

use super::names::{listed, wrapped};
use super::{FileAction, FileOperation, OperationFate, OperationForm};

pub(super) const FULL: &str = InjectableError::FULL.name;
pub(super) const SHORT: &str = InjectableError::SHORT.name;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StorageFault {
    Kill,
    /// A kill after a part of a write.
    KillInWrite,
    /// `is_during` means that the disk was flushing for the call.
    PowerLoss {
        is_during: bool,
    },
    /// The name of the error, `short` or `full`.
    Error(String),
}

#[derive(Debug, Clone)]
pub(crate) struct CrashStory {
    pub fault: StorageFault,
    pub operations: Vec<FileOperation>,
    /// The index of the operation that the fault hit. It is their number if the fault came after all of them.
    pub hit: usize,
    /// The function and source line of that operation.
    pub caller: Option<String>,
    /// Whether the run has no other fault.
    pub is_only_fault: bool,
    /// Whether a crash test's `check` had changed files before the fault.
    pub repeats_check: bool,
    /// The directory that paths are shown relative to.
    pub mount: String,
    /// What the failure says, which may name the file that matters.
    pub failure: String,
    /// The lost operations whose sync has removed the failure in a replay, if that is known.
    pub culprits: Option<Vec<usize>>,
    /// The mount points of the node, if the operations may expect them to be one file system.
    pub separate_mounts: Vec<String>,
}

impl CrashStory {
    /// The operations that did not reach the disk whole.
    pub(super) fn all_lost(&self) -> Vec<usize> {
        Vec::from_iter((0..self.operations.len()).filter(|index| self.operations[*index].is_lost()))
    }

    /// Those that probably matter. If the failure names one of their files, they are only its operations.
    pub(super) fn lost(&self) -> Vec<usize> {
        if let Some(culprits) = &self.culprits {
            return culprits.clone();
        }
        let mut all = self.all_lost();
        // Many mapped files are only shared memory, which recovery builds again.
        let is_call = |index: &usize| self.operations[*index].form != OperationForm::Mapped;
        if all.iter().any(is_call) {
            all.retain(is_call);
        }
        let named_in = |text: &str| {
            let is_named = |index: &usize| {
                let names = self
                    .operations
                    .iter()
                    .filter(|other| other.has_file_of(&self.operations[*index]));
                names
                    .filter_map(|it| it.path.rsplit('/').next())
                    .any(|name| name.len() > 3 && text.contains(name))
            };
            Some(Vec::from_iter(all.iter().copied().filter(is_named)))
                .filter(|named| !named.is_empty())
        };
        self.failure.lines().find_map(named_in).unwrap_or(all)
    }

    /// The first operation after the lost ones that is `wanted`, or else the last after some of them. Returns
    /// it with the lost ones before it.
    fn overtaker(
        &self,
        lost: &[usize],
        wanted: impl Fn(&FileOperation) -> bool,
    ) -> Option<(usize, Vec<usize>)> {
        let mut lost = lost.to_vec();
        let candidates = (lost.first()? + 1..self.operations.len())
            .filter(|index| wanted(&self.operations[*index]));
        let after_all = candidates.clone().find(|index| Some(index) > lost.last());
        let index = after_all.or(candidates.clone().next_back())?;
        lost.retain(|lost| *lost < index);
        Some((index, lost))
    }

    pub(super) fn reordering(&self, lost: &[usize]) -> Option<(usize, Vec<usize>)> {
        self.overtaker(lost, |it| it.fate == Some(OperationFate::Kept))
    }

    pub(super) fn broken_promise(&self, lost: &[usize]) -> Option<(usize, Vec<usize>)> {
        self.overtaker(lost, |it| matches!(it.action, FileAction::Tell(_)))
    }

    fn headline(&self) -> String {
        let caller = self
            .caller
            .as_ref()
            .map(|caller| format!(" ({caller})"))
            .unwrap_or_default();
        let hit = self
            .operations
            .get(self.hit)
            .filter(|hit| hit.action != FileAction::Idle);
        let when = |word| match hit {
            Some(hit) if matches!(hit.action, FileAction::Tell(_)) => {
                format!("{word} the program {}{caller}", self.describe(hit))
            }
            Some(hit) => format!("{word} {}{caller}", self.describe(hit)),
            None => "after these operations".to_owned(),
        };
        match &self.fault {
            StorageFault::Kill => format!("The process was killed {}.", when("before")),
            StorageFault::PowerLoss { is_during } => {
                format!(
                    "Power failed {}.",
                    when(if *is_during { "during" } else { "before" })
                )
            }
            StorageFault::KillInWrite => {
                format!("The process was killed {}.", when("in the middle of"))
            }
            StorageFault::Error(error) if error == FULL => {
                format!("The disk became full {}.", when("at"))
            }
            StorageFault::Error(error) if error == SHORT && self.hits_read() => {
                format!(
                    "Only a part was returned {}, and reading the rest fails.",
                    when("by")
                )
            }
            StorageFault::Error(error) if error == SHORT => {
                format!(
                    "Only a part was stored {}, as when a disk fills up.",
                    when("by")
                )
            }
            StorageFault::Error(error) => format!("The error {error} was returned {}.", when("by")),
        }
    }

    fn hits_read(&self) -> bool {
        self.operations
            .get(self.hit)
            .is_some_and(|it| it.action == FileAction::Read)
    }

    /// The rename of the file whose first write the fault has hit.
    fn renamed_while_empty(&self) -> Option<&FileOperation> {
        let is_first = |it: &&FileOperation| {
            matches!(it.action, FileAction::Write { .. }) && it.old_size == Some(0)
        };
        let hit = self.operations.get(self.hit).filter(is_first)?;
        let last = self.operations[..self.hit]
            .iter()
            .rfind(|it| it.is_change() && it.has_file_of(hit));
        last.filter(|it| matches!(it.action, FileAction::Rename { .. }))
    }

    /// What a kill has interrupted.
    fn interruption(&self) -> String {
        let Some(last) = self.operations[..self.hit]
            .iter()
            .rfind(|it| it.is_change())
        else {
            return "The program had changed nothing on a disk yet. The check must accept that state, unless \
                    a file such as a lock was left in `/tmp` or `/run`."
                .to_owned();
        };
        let is_same = self.operations.get(self.hit).is_some_and(|hit| {
            hit.has_file_of(last) && matches!(hit.action, FileAction::Write { .. })
        });
        let name = self.name(&last.path);
        let advice = "Write a new file, sync it, and rename it over the old one.";
        let replaced = self.operations.get(self.hit).filter(|hit| {
            matches!(hit.action, FileAction::Rename { .. })
                && match &last.action {
                    FileAction::Rename { is_link: false, .. } => last.has_source(&hit.path),
                    action => *action == FileAction::Remove && last.path == hit.path,
                }
        });
        if let Some(replaced) = replaced {
            return format!(
                "`{}` did not exist: the old file had lost that name. Rename the new file directly over \
                 the old one, which is atomic. Directories need `RENAME_EXCHANGE`.",
                self.name(&replaced.path)
            );
        }
        if let Some(unwritten) = self.renamed_while_empty() {
            return format!(
                "`{}` was still empty when it got that name. Write and sync a new file before its rename.",
                self.name(&unwritten.path)
            );
        }
        match last.action {
            FileAction::Truncate(0) if last.old_size > Some(0) => {
                format!(
                    "`{name}` is overwritten in place: it had been emptied, and had no new contents yet. \
                     {advice}"
                )
            }
            FileAction::Write {
                offset: Some(offset),
                ..
            } if is_same && last.old_size > Some(offset) => {
                format!(
                    "`{name}` is overwritten in place: it had only a part of its new contents. {advice}"
                )
            }
            _ => format!(
                "Its last change was {}. A kill loses no change.",
                self.describe(last)
            ),
        }
    }

    /// What the program did after a failed call with this index.
    fn reaction(&self, index: usize) -> Vec<String> {
        let failed = &self.operations[index];
        let later = &self.operations[index + 1..];
        let mut sentences = Vec::new();
        if let FileAction::Sync(_) = failed.action {
            let earlier = self.operations[..index]
                .iter()
                .enumerate()
                .rev()
                .filter(|(_, it)| it.has_file_of(failed));
            let unsynced = earlier.take_while(|(_, it)| !matches!(it.action, FileAction::Sync(_)));
            let mut writes = Vec::from_iter(
                unsynced
                    .filter(|(_, it)| matches!(it.action, FileAction::Write { .. }))
                    .map(|it| it.0),
            );
            writes.reverse();
            sentences.extend((!writes.is_empty()).then(|| {
                format!(
                    "Linux marks pages clean when it fails to write them, so no later sync stores {}.",
                    self.describe_all(&writes)
                )
            }));
        }
        if matches!(
            failed.action,
            FileAction::Read | FileAction::Open | FileAction::Create
        ) {
            let discards = |it: &&FileOperation| match it.action {
                FileAction::Truncate(length) => it.old_size > Some(length),
                FileAction::Remove | FileAction::Rename { .. } => true,
                _ => false,
            };
            let mut changes = later.iter().filter(|it| {
                it.is_change() && (it.path == failed.path || it.has_source(&failed.path))
            });
            sentences.extend(changes.find(discards).map(|it| {
                let advice = match failed.action {
                    FileAction::Read => {
                        "A failed read does not mean that a file is damaged or ends there."
                    }
                    _ => "A file that cannot be opened need not be damaged or missing.",
                };
                format!("{} followed. {advice}", self.describe(it))
            }));
        }
        let told = later
            .iter()
            .find(|it| matches!(it.action, FileAction::Tell(_)));
        sentences
            .extend(told.map(|told| format!("The program went on, and {}.", self.describe(told))));
        sentences
    }

    fn losses(&self) -> Vec<String> {
        let failed = self
            .operations
            .iter()
            .rposition(|it| it.error == Some("EIO") && matches!(it.action, FileAction::Sync(_)));
        let mut sentences = Vec::from_iter(failed.map(|it| {
            format!(
                "Earlier, {} had failed.",
                self.describe(&self.operations[it])
            )
        }));
        let verb = |lost: &[usize]| match lost
            .iter()
            .all(|index| self.operations[*index].fate == Some(OperationFate::Lost))
        {
            true => "did not",
            false => "did not, or only in part",
        };
        let lost = self.lost();
        let reordering = self.reordering(&lost);
        let promise = self.broken_promise(&lost);
        if let Some((kept, lost)) = &reordering {
            let kept = self.describe(&self.operations[*kept]);
            let all = self.describe_all(lost);
            sentences.push(format!(
                "{kept} reached the disk; {all}, made before it, {}.",
                verb(lost)
            ));
        }
        if let Some((told, lost)) = &promise {
            let told = self.describe(&self.operations[*told]);
            let all = self.describe_all(lost);
            sentences.push(format!(
                "The program had {told}, but {all} had not become durable."
            ));
        }
        if reordering.is_none() && promise.is_none() {
            for (fate, what) in [
                (
                    OperationFate::Torn,
                    "reached the disk with holes: some sectors of a page are old, and others new",
                ),
                (
                    OperationFate::Partial,
                    "reached the disk only in part: some pages are old, and others new",
                ),
                (OperationFate::Lost, "did not reach the disk"),
            ] {
                let own = Vec::from_iter(
                    lost.iter()
                        .copied()
                        .filter(|index| self.operations[*index].fate == Some(fate)),
                );
                sentences.extend(
                    (!own.is_empty()).then(|| format!("{} {what}.", self.describe_all(&own))),
                );
            }
        }
        sentences
    }

    /// The kind of fault as far as the files show it, and how ordinary that is.
    fn weakest_fault(&self) -> (&'static str, &'static str) {
        const COMMON: &str = "That happens every day.";
        const DEVICE: &str = "That takes a failing disk, or one that is thin or on a network.";
        const POWER: &str = "A crash of the kernel or of a virtual machine does the same.";
        let has = |fate| self.operations.iter().any(|it| it.fate == Some(fate));
        match &self.fault {
            StorageFault::Kill => ("a kill", COMMON),
            StorageFault::KillInWrite => ("a kill", "It must arrive during that one call."),
            StorageFault::Error(_) if self.hits_read() => (
                "one failed read",
                "That is rare, because the next read of the same data succeeds.",
            ),
            StorageFault::Error(error) if [FULL, SHORT, "ENOSPC"].contains(&&**error) => {
                ("a full disk", COMMON)
            }
            StorageFault::Error(error) if error == "EMFILE" => (
                "one failed call",
                "That takes a process without a free descriptor.",
            ),
            StorageFault::Error(_) => ("one failed call", DEVICE),
            _ if has(OperationFate::Torn) => (
                "a power loss that tears a page",
                "That is rare, and takes a disk that writes less than a page at once.",
            ),
            _ if has(OperationFate::Partial) || self.reordering(&self.lost()).is_some() => {
                ("a power loss that reorders writes", POWER)
            }
            _ => ("a power loss", POWER),
        }
    }

    pub fn explanation(&self) -> String {
        let mut sentences = vec![self.headline()];
        match self.fault {
            StorageFault::Kill => sentences.push(self.interruption()),
            StorageFault::KillInWrite => sentences.push(
                "Linux copies a write page by page, and a kill ends it between two pages."
                    .to_owned(),
            ),
            StorageFault::PowerLoss { .. } => sentences.extend(self.losses()),
            StorageFault::Error(_) => sentences.extend(self.reaction(self.hit)),
        }
        sentences.extend(self.repeats_check.then(|| {
            "`check` had changed files before the fault, and ran again after it. If it consumes what it \
             looks for, or cannot be repeated, the mistake is in the check.".to_owned()
        }));
        if !self.separate_mounts.is_empty() {
            let names = self
                .separate_mounts
                .iter()
                .map(|it| format!("`{}`", line(it, 90)));
            sentences.push(format!(
                "{} are separate file systems here, so a rename or a `syncfs` covers only one. If your \
                 machines always have them on one, keep all files in one of them for the test.",
                listed(names.collect(), "more", "more")
            ));
        }
        let (fault, frequency) = self.weakest_fault();
        sentences.push(match self.is_only_fault {
            true => format!("The weakest fault that showed this failure is {fault}. {frequency}"),
            false => format!("This is the last of several faults, and {fault}."),
        });
        Vec::from_iter(sentences.iter().map(|sentence| wrapped(sentence))).join("\n")
    }
}
