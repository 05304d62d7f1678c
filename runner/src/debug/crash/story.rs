//! The words and the picture that explain a crash or a failed call.

use std::collections::BTreeSet;

use super::{FileAction, FileOperation, OperationFate};
use crate::outcome::text::line;
use crate::outcome::time::{counted, thousands};

/// The picture has so many of the last operations, and so many earlier ones that were lost.
const MAX_RECENT: usize = 11;
const MAX_EARLIER: usize = 3;
/// The most operations that one sentence lists.
const MAX_LISTED: usize = 3;
const PATH_CHARS: usize = 90;
const LINE_CHARS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StorageFault {
    Kill,
    /// `is_during` means that the disk was flushing for the call.
    PowerLoss {
        is_during: bool,
    },
    /// The name of the error, or `short`.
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
}

fn listed(mut items: Vec<String>, one: &str, many: &str) -> String {
    if items.len() > MAX_LISTED + 1 {
        let rest = items.drain(..items.len() - MAX_LISTED).count();
        items.push(counted(rest as u64, one, many));
    }
    match items.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}

/// Capitalizes a sentence, and breaks it into lines.
fn wrapped(sentence: &str) -> String {
    let mut lines = vec![String::new()];
    for word in sentence.split(' ') {
        match lines
            .last_mut()
            .filter(|line| line.chars().count() + word.chars().count() < LINE_CHARS)
        {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(word.to_owned()),
        }
    }
    let mut text = lines.join("\n").trim().to_owned();
    text.get_mut(..1)
        .into_iter()
        .for_each(str::make_ascii_uppercase);
    text
}

impl CrashStory {
    fn name(&self, path: &str) -> String {
        let relative = path
            .strip_prefix(&self.mount)
            .and_then(|rest| rest.strip_prefix('/'));
        let chars = Vec::from_iter(line(relative.unwrap_or(path), 4096).chars());
        if chars.len() <= PATH_CHARS {
            return String::from_iter(chars);
        }
        // The end of a path tells more than its middle.
        let (start, end) = (
            &chars[..PATH_CHARS / 3],
            &chars[chars.len() - PATH_CHARS / 3 * 2..],
        );
        start.iter().chain(&['…']).chain(end).collect()
    }

    /// An operation as a noun.
    fn describe(&self, operation: &FileOperation) -> String {
        let name = self.name(&operation.path);
        match &operation.action {
            FileAction::Write {
                offset: Some(offset),
                ..
            } => format!("the write to `{name}` at offset {offset}"),
            FileAction::Write { .. } => format!("a write to `{name}`"),
            FileAction::Sync(call) if name.is_empty() => format!("`{call}`"),
            FileAction::Sync(call) => format!("{call} of `{name}`"),
            FileAction::Create => format!("the creation of `{name}`"),
            FileAction::Truncate(length) => {
                format!(
                    "the resize of `{name}` to {}",
                    counted(*length, "byte", "bytes")
                )
            }
            FileAction::Rename {
                from,
                is_link: true,
            } => format!("the link from `{}` to `{name}`", self.name(from)),
            FileAction::Rename { from, .. } => {
                format!("the rename of `{}` to `{name}`", self.name(from))
            }
            FileAction::Remove => format!("the removal of `{name}`"),
            FileAction::Read => format!("a read of `{name}`"),
            FileAction::Tell(Some(text)) => format!("printed `{}`", line(text.trim(), 40)),
            FileAction::Tell(None) => "sent a message".to_owned(),
            FileAction::Idle => String::new(),
        }
    }

    fn describe_all(&self, indices: &[usize]) -> String {
        let all = indices
            .iter()
            .map(|index| self.describe(&self.operations[*index]));
        listed(all.collect(), "earlier change", "earlier changes")
    }

    /// The operations that did not reach the disk whole. If the failure names one of their files, only those.
    fn lost(&self) -> Vec<usize> {
        let all = Vec::from_iter(
            (0..self.operations.len()).filter(|index| self.operations[*index].is_lost()),
        );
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
    fn overtaker(&self, wanted: impl Fn(&FileOperation) -> bool) -> Option<(usize, Vec<usize>)> {
        let mut lost = self.lost();
        let candidates = (lost.first()? + 1..self.operations.len())
            .filter(|index| wanted(&self.operations[*index]));
        let after_all = candidates.clone().find(|index| Some(index) > lost.last());
        let index = after_all.or(candidates.clone().next_back())?;
        lost.retain(|lost| *lost < index);
        Some((index, lost))
    }

    fn reordering(&self) -> Option<(usize, Vec<usize>)> {
        self.overtaker(|it| it.fate == Some(OperationFate::Kept))
    }

    fn broken_promise(&self) -> Option<(usize, Vec<usize>)> {
        self.overtaker(|it| matches!(it.action, FileAction::Tell(_)))
    }

    /// The operations after which an added sync may remove the failure, each with the advice for that case.
    pub fn missing_syncs(&self) -> Vec<(usize, String)> {
        let advice = |(next, lost): (usize, Vec<usize>)| {
            let target = |index: &usize| match &self.operations[*index] {
                it @ FileOperation {
                    action: FileAction::Write { .. } | FileAction::Truncate(_),
                    ..
                } => {
                    format!("`{}`", self.name(&it.path))
                }
                it => format!("the directory `{}`", self.name(it.directory())),
            };
            let targets = listed(
                Vec::from_iter(BTreeSet::from_iter(lost.iter().map(target))),
                "more",
                "more",
            );
            let (last, next) = (*lost.last()?, &self.operations[next]);
            let after = self.describe(&self.operations[last]);
            let before = match next.action {
                FileAction::Tell(_) => "the program reports success".to_owned(),
                _ if self.describe(next) == after => "the next one".to_owned(),
                _ => self.describe(next),
            };
            let order = self.sync_before_rename(&lost).unwrap_or_default();
            let text = format!(
                "Sync {targets} after {after} and before {before}. A replay with a sync there passes.{order}"
            );
            Some((last, wrapped(&text)))
        };
        [self.reordering(), self.broken_promise()]
            .into_iter()
            .flatten()
            .filter_map(advice)
            .collect()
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
            StorageFault::Error(error) if error == "short" => {
                format!("Only half was written {}.", when("by"))
            }
            StorageFault::Error(error) => format!("The error {error} was returned {}.", when("by")),
        }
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
            return "The program had changed nothing yet, so the check must accept that state."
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
        let (failed, later) = (&self.operations[index], &self.operations[index + 1..]);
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
        if failed.action == FileAction::Read {
            let discards = |it: &&FileOperation| match it.action {
                FileAction::Truncate(length) => it.old_size > Some(length),
                FileAction::Remove | FileAction::Rename { .. } => true,
                _ => false,
            };
            let mut changes = later.iter().filter(|it| {
                it.is_change() && (it.path == failed.path || it.has_source(&failed.path))
            });
            sentences.extend(changes.find(discards).map(|it| {
                let advice = "A failed read does not mean that a file is damaged or ends there.";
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
        let (lost, reordering, promise) = (self.lost(), self.reordering(), self.broken_promise());
        if let Some((kept, lost)) = &reordering {
            let (kept, all) = (
                self.describe(&self.operations[*kept]),
                self.describe_all(lost),
            );
            sentences.push(format!(
                "{kept} reached the disk; {all}, made before it, {}.",
                verb(lost)
            ));
        }
        if let Some((told, lost)) = &promise {
            let (told, all) = (
                self.describe(&self.operations[*told]),
                self.describe_all(lost),
            );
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

    /// The kind of fault, as far as the files show it.
    fn weakest_fault(&self) -> &'static str {
        let has = |fate| self.operations.iter().any(|it| it.fate == Some(fate));
        match self.fault {
            StorageFault::Kill => "a kill",
            StorageFault::Error(_) => "one failed call",
            _ if has(OperationFate::Torn) => "a power loss that tears a page",
            _ if has(OperationFate::Partial) || self.reordering().is_some() => {
                "a power loss that reorders writes"
            }
            _ => "a power loss",
        }
    }

    pub fn explanation(&self) -> String {
        let mut sentences = vec![self.headline()];
        match self.fault {
            StorageFault::Kill => sentences.push(self.interruption()),
            StorageFault::PowerLoss { .. } => sentences.extend(self.losses()),
            StorageFault::Error(_) => sentences.extend(self.reaction(self.hit)),
        }
        sentences.extend(self.repeats_check.then(|| {
            "`check` had changed files before the fault, and ran again after it. If it consumes what it \
             looks for, or cannot be repeated, the mistake is in the check.".to_owned()
        }));
        sentences.push(match self.is_only_fault {
            true => format!(
                "The weakest fault that showed this failure is {}.",
                self.weakest_fault()
            ),
            false => format!(
                "This is the last of several faults, and {}.",
                self.weakest_fault()
            ),
        });
        Vec::from_iter(sentences.iter().map(|sentence| wrapped(sentence))).join("\n")
    }

    fn row(&self, operation: &FileOperation) -> Option<String> {
        let name = self.name(&operation.path);
        let (verb, object) = match &operation.action {
            FileAction::Write { offset, length, .. } => {
                let place = offset
                    .map(|offset| format!(" at {}", thousands(offset)))
                    .unwrap_or_default();
                (
                    "write",
                    format!("{name}, {}{place}", counted(*length, "byte", "bytes")),
                )
            }
            FileAction::Sync(call) => (*call, name),
            FileAction::Create => ("create", name),
            FileAction::Truncate(length) => (
                "resize",
                format!("{name} to {}", counted(*length, "byte", "bytes")),
            ),
            FileAction::Rename { from, is_link } => (
                if *is_link { "link" } else { "rename" },
                format!("{} → {name}", self.name(from)),
            ),
            FileAction::Remove => ("remove", name),
            FileAction::Read => ("read", name),
            FileAction::Tell(Some(text)) => ("print", line(text.trim(), 60)),
            FileAction::Tell(None) => ("send", String::new()),
            FileAction::Idle => return None,
        };
        let mark = match operation.fate {
            Some(OperationFate::Kept) => "kept",
            Some(OperationFate::Lost) => "LOST",
            Some(OperationFate::Partial) => "PARTLY",
            Some(OperationFate::Torn) => "TORN",
            None => operation.error.unwrap_or_default(),
        };
        Some(
            format!("{mark:<7} {verb:<9} {object}")
                .trim_end()
                .to_owned(),
        )
    }

    /// The operations around the fault, one on each line.
    pub fn picture(&self) -> String {
        let first = self.operations.len().saturating_sub(MAX_RECENT);
        let earlier = self
            .lost()
            .into_iter()
            .filter(|index| *index < first)
            .rev()
            .take(MAX_EARLIER);
        let shown = BTreeSet::from_iter(earlier.chain(first..self.operations.len()));
        let (label, marked) = match self.fault {
            StorageFault::Kill => ("the process is killed", self.hit),
            StorageFault::PowerLoss { is_during } => {
                ("the power fails", self.hit + usize::from(is_during))
            }
            StorageFault::Error(_) => ("the call above fails", self.hit + 1),
        };
        let (mut rows, mut next) = (Vec::new(), 0);
        for index in shown.into_iter().chain([self.operations.len()]) {
            rows.extend((index > next).then(|| format!("{:<7} …", "")));
            rows.extend((index == marked).then(|| format!("─────── {label}")));
            rows.extend(
                self.operations
                    .get(index)
                    .and_then(|operation| self.row(operation)),
            );
            next = index + 1;
        }
        rows.join("\n")
    }
}
