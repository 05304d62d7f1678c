//! The list of the operations around a fault.

use std::collections::BTreeSet;

use chaosrun_outcome::outcome::text::line;
use chaosrun_outcome::outcome::time::{counted, thousands};

use super::story::{FULL, SHORT};
use super::{
    CrashStory, FileAction, FileAttribute, FileOperation, OperationFate, OperationForm,
    SpaceChange, StorageFault,
};

/// The picture has so many of the last operations, and so many earlier ones that were lost.
const MAX_RECENT: usize = 11;
const MAX_EARLIER: usize = 3;
const PAGE: u64 = 4096;

impl CrashStory {
    fn verb_and_object(&self, operation: &FileOperation) -> Option<(&'static str, String)> {
        let name = self.name(&operation.path);
        Some(match &operation.action {
            &FileAction::Write {
                offset: Some(offset),
                length,
                ..
            } if operation.form == OperationForm::Mapped => {
                let pages = (offset + length).div_ceil(PAGE) - offset / PAGE;
                let start = thousands(offset / PAGE * PAGE);
                (
                    "store",
                    format!("{name}, {} at {start}", counted(pages, "page", "pages")),
                )
            }
            _ if operation.form == OperationForm::Cloned => ("clone", name),
            FileAction::Rename { from, .. } if operation.form == OperationForm::Exchange => {
                ("exchange", format!("{} ↔ {name}", self.name(from)))
            }
            FileAction::Space {
                change,
                offset,
                length,
            } => {
                let verb = match change {
                    SpaceChange::Reserve => "reserve",
                    SpaceChange::Punch => "punch",
                    SpaceChange::Zero => "zero",
                    SpaceChange::Collapse => "collapse",
                    SpaceChange::Insert => "insert",
                };
                (
                    verb,
                    format!(
                        "{name}, {} at {}",
                        counted(*length, "byte", "bytes"),
                        thousands(*offset)
                    ),
                )
            }
            FileAction::Metadata(FileAttribute::Mode, _) => ("chmod", name),
            FileAction::Metadata(FileAttribute::Owner, _) => ("chown", name),
            FileAction::Metadata(FileAttribute::Times, _) => ("utime", name),
            FileAction::Metadata(FileAttribute::Extended, _) => ("xattr", name),
            FileAction::Metadata(FileAttribute::Flags, _) => ("chattr", name),
            FileAction::Open => ("open", name),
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
        })
    }

    fn row(&self, operation: &FileOperation) -> Option<String> {
        let (verb, object) = self.verb_and_object(operation)?;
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
            StorageFault::KillInWrite => ("the process is killed in that write", self.hit + 1),
            StorageFault::PowerLoss { is_during } => {
                ("the power fails", self.hit + usize::from(is_during))
            }
            StorageFault::Error(ref error) if error == FULL => {
                ("the disk is full from that call on", self.hit + 1)
            }
            StorageFault::Error(ref error) if error == SHORT => {
                ("the call above ends early", self.hit + 1)
            }
            StorageFault::Error(_) => ("the call above fails", self.hit + 1),
        };
        let mut rows = Vec::new();
        let mut next = 0;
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
