//! The names of files and operations in an explanation.

use chaosrun_outcome::outcome::text::line;
use chaosrun_outcome::outcome::time::counted;

use super::{CrashStory, FileAction, FileAttribute, FileOperation, OperationForm, SpaceChange};
use crate::wrap::wrap;

/// The most operations that one sentence lists.
const MAX_LISTED: usize = 3;
const PATH_CHARS: usize = 90;
const LINE_CHARS: usize = 100;

impl FileAttribute {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Mode => "mode",
            Self::Owner => "owner",
            Self::Times => "times",
            Self::Extended => "extended attributes",
            Self::Flags => "flags",
        }
    }
}

pub(super) fn listed(mut items: Vec<String>, one: &str, many: &str) -> String {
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
pub(super) fn wrapped(sentence: &str) -> String {
    let mut text = wrap(sentence.trim(), LINE_CHARS, "");
    text.get_mut(..1)
        .into_iter()
        .for_each(str::make_ascii_uppercase);
    text
}

impl CrashStory {
    pub(super) fn name(&self, path: &str) -> String {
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
    pub(super) fn describe(&self, operation: &FileOperation) -> String {
        let name = self.name(&operation.path);
        match &operation.action {
            _ if operation.form == OperationForm::Mapped => {
                format!("a store to the mapped file `{name}`")
            }
            _ if operation.form == OperationForm::Cloned => format!("the clone into `{name}`"),
            FileAction::Rename { from, .. } if operation.form == OperationForm::Exchange => {
                format!("the exchange of `{}` and `{name}`", self.name(from))
            }
            FileAction::Space { change, offset, .. } => {
                let what = match change {
                    SpaceChange::Reserve => "reservation of space in",
                    SpaceChange::Punch => "hole in",
                    SpaceChange::Zero => "zeroing of",
                    SpaceChange::Collapse => "removal of a range of",
                    SpaceChange::Insert => "insertion into",
                };
                format!("the {what} `{name}` at offset {offset}")
            }
            FileAction::Metadata(attribute, _) => {
                format!("the change of the {} of `{name}`", attribute.name())
            }
            FileAction::Open => format!("the opening of `{name}`"),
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

    pub(super) fn describe_all(&self, indices: &[usize]) -> String {
        let all = indices
            .iter()
            .map(|index| self.describe(&self.operations[*index]));
        listed(all.collect(), "earlier change", "earlier changes")
    }
}
