//! Explanations of a crash in terms of files: what a program did, and which of it reached the disk.
//!
//! This module only reasons about operations. `session/crash.rs` takes them from a replay.

mod advice;
mod fates;
mod names;
mod picture;
mod story;
#[cfg(test)]
mod tests;
mod unsynced;

use std::collections::BTreeMap;
use std::path::Path;

pub(crate) use advice::SyncAdvice;
pub(crate) use fates::assign_fates;
pub(crate) use story::{CrashStory, StorageFault};
pub(crate) use unsynced::unsynced_directories;

/// The kernel's handle for a file, which is the same under all of its names and is never used again.
pub(crate) type FileHandle = Vec<u8>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileAction {
    /// `data` is empty if it could not be read.
    Write {
        offset: Option<u64>,
        length: u64,
        data: Vec<u8>,
    },
    /// The name of the call.
    Sync(&'static str),
    Create,
    Truncate(u64),
    /// Unless the kernel describes itself, `from` is as the program gave it, and may be relative.
    Rename {
        from: String,
        is_link: bool,
    },
    Remove,
    /// What `fallocate` does to a range, unless it only extends the file.
    Space {
        change: SpaceChange,
        offset: u64,
        length: u64,
    },
    /// The attribute's new value is known if it is the mode or the owner.
    Metadata(FileAttribute, Option<u64>),
    Open,
    Read,
    /// Text for the standard output, or nothing for a message on a socket. Either may be a promise.
    Tell(Option<String>),
    /// The driver's call after the program's last one.
    Idle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpaceChange {
    Reserve,
    Punch,
    Zero,
    Collapse,
    Insert,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileAttribute {
    Mode,
    Owner,
    Times,
    Extended,
    Flags,
}

/// How a write or a rename was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperationForm {
    Plain,
    /// Stores to a mapping.
    Mapped,
    /// A write that shares the blocks of another file.
    Cloned,
    /// A rename that swaps two names.
    Exchange,
}

/// What a power loss has left of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperationFate {
    Kept,
    Lost,
    /// Some of its pages were lost.
    Partial,
    /// A page has only some of its sectors.
    Torn,
}

#[derive(Debug, Clone)]
pub(crate) struct FileOperation {
    pub action: FileAction,
    pub form: OperationForm,
    /// Empty for a call on no file or on all.
    pub path: String,
    pub handle: Option<FileHandle>,
    /// The file's size before the call.
    pub old_size: Option<u64>,
    /// The name of its error.
    pub error: Option<&'static str>,
    /// `None` if later operations hide it, or nothing was lost.
    pub fate: Option<OperationFate>,
}

/// The files after a power loss.
#[derive(Debug, Default)]
pub(crate) struct SurvivingFiles {
    pub names: BTreeMap<String, FileHandle>,
    /// Whether `names` has all files.
    pub is_complete: bool,
    pub sizes: BTreeMap<FileHandle, u64>,
    pub attributes: BTreeMap<(FileHandle, FileAttribute), u64>,
    /// The bytes in the range of each write, by the index of the operation.
    pub ranges: BTreeMap<usize, Vec<u8>>,
}

/// Gives the operations on an open file its current name. A call may be traced with the name that opened it.
pub(crate) fn follow_renames(operations: &mut [FileOperation]) {
    let mut names = BTreeMap::new();
    for operation in operations {
        let Some(handle) = &operation.handle else {
            continue;
        };
        match operation.action {
            FileAction::Rename { is_link: false, .. } if operation.error.is_none() => {
                names.insert(handle.clone(), operation.path.clone());
            }
            FileAction::Write { .. } | FileAction::Sync(_) | FileAction::Truncate(_) => {
                if let Some(name) = names.get(handle) {
                    operation.path.clone_from(name);
                }
            }
            _ => {}
        }
    }
}

/// The last component of a path.
fn file_name(path: &str) -> &str {
    path.trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or_default()
}

impl FileOperation {
    pub fn new(action: FileAction, path: &str) -> Self {
        Self {
            action,
            form: OperationForm::Plain,
            path: path.to_owned(),
            handle: None,
            old_size: None,
            error: None,
            fate: None,
        }
    }

    pub fn is_change(&self) -> bool {
        use FileAction::{Create, Metadata, Remove, Rename, Space, Truncate, Write};
        self.error.is_none()
            && matches!(
                self.action,
                Write { .. }
                    | Create
                    | Truncate(_)
                    | Rename { .. }
                    | Remove
                    | Space { .. }
                    | Metadata(..)
            )
    }

    pub fn is_lost(&self) -> bool {
        self.fate.is_some_and(|fate| fate != OperationFate::Kept)
    }

    fn has_file_of(&self, other: &Self) -> bool {
        self.handle.is_some() && self.handle == other.handle
    }

    /// Whether this is a rename or link whose old path may be `path`.
    fn has_source(&self, path: &str) -> bool {
        matches!(&self.action, FileAction::Rename { from, .. } if file_name(from) == file_name(path))
    }

    fn directory(&self) -> &str {
        Path::new(&self.path)
            .parent()
            .and_then(Path::to_str)
            .unwrap_or_default()
    }
}
