//! Compares each operation with the files that a power loss has left.

use super::{
    FileAction, FileHandle, FileOperation, OperationFate, OperationForm, SpaceChange,
    SurvivingFiles,
};

const SECTOR: u64 = 512;
const PAGE: u64 = 4096;

/// Sets the fates of `operations`, all of which the kernel has seen.
pub(crate) fn assign_fates(operations: &mut [FileOperation], files: &SurvivingFiles) {
    for index in 0..operations.len() {
        if let Some(handle) = created_file(operations, index, files) {
            operations[index].handle = Some(handle.clone());
        }
    }
    for index in 0..operations.len() {
        operations[index].fate = fate(operations, index, files);
    }
}

/// The file that a creation has made. Its own handle comes from a trial of the call, in which the inode can
/// get another generation.
fn created_file<'a>(
    operations: &'a [FileOperation],
    index: usize,
    files: &'a SurvivingFiles,
) -> Option<&'a FileHandle> {
    let own = Some(&operations[index]).filter(|own| own.action == FileAction::Create)?;
    let uses_name = |it: &&FileOperation| it.path == own.path || it.has_source(&own.path);
    match operations[index + 1..].iter().find(uses_name) {
        // The name then belongs to another file.
        Some(next)
            if next.path == own.path
                && matches!(next.action, FileAction::Create | FileAction::Rename { .. }) =>
        {
            None
        }
        Some(next) => next.handle.as_ref(),
        // The name may have survived with an earlier file.
        None if operations[..index].iter().any(|it| uses_name(&it)) => None,
        None => files.names.get(&own.path),
    }
}

fn fate(
    operations: &[FileOperation],
    index: usize,
    files: &SurvivingFiles,
) -> Option<OperationFate> {
    use FileAction::{Create, Metadata, Remove, Rename, Space, Sync, Truncate};
    use OperationFate::{Kept, Lost};
    let own = Some(&operations[index]).filter(|own| own.is_change())?;
    let handle = own.handle.as_ref()?;
    let later = operations[index + 1..].iter().filter(|it| it.is_change());
    let exists = files.names.values().any(|other| other == handle);
    let has_name = files.names.get(&own.path) == Some(handle);
    let mut names = vec![&own.path];
    let is_deleted = later.clone().any(|other| match other.action {
        Rename { .. } if other.has_file_of(own) => {
            names.push(&other.path);
            false
        }
        Rename { .. } if other.form == OperationForm::Exchange => false,
        Rename { .. } | Remove => names.last() == Some(&&other.path),
        _ => false,
    });
    let is_renamed = names.len() > 1;
    match &own.action {
        Remove if has_name => Some(Lost),
        Remove => {
            // It may be absent because its creation was lost too.
            let mut earlier = operations[..index]
                .iter()
                .rev()
                .take_while(|it| !matches!(it.action, Sync(_)));
            (!earlier.any(|it| it.action == Create && it.has_file_of(own))).then_some(Kept)
        }
        Rename { .. } if has_name => Some(Kept),
        Rename { .. } => (!is_deleted && !is_renamed).then_some(Lost),
        _ if !exists => (files.is_complete && !is_deleted).then_some(Lost),
        Create => Some(Kept),
        Truncate(length) => match *files.sizes.get(handle)? {
            _ if own.old_size == Some(*length) => None,
            size if size == *length => Some(Kept),
            size => (Some(size) == own.old_size && !later.clone().any(|it| it.has_file_of(own)))
                .then_some(Lost),
        },
        Space {
            change: SpaceChange::Collapse | SpaceChange::Insert,
            ..
        } => {
            let is_last = !later.clone().any(|it| it.has_file_of(own));
            let has_old_size = *files.sizes.get(handle)? == own.old_size?;
            is_last.then_some(if has_old_size { Lost } else { Kept })
        }
        // The data of a copy between two files is unknown.
        FileAction::Write {
            offset,
            length: 1..,
            data,
        } if data.is_empty() => {
            let is_cut = later
                .clone()
                .any(|it| it.has_file_of(own) && matches!(it.action, Truncate(_)));
            (!is_cut && *files.sizes.get(handle)? <= (*offset)?).then_some(Lost)
        }
        Metadata(attribute, value) => {
            let is_same =
                |it: &FileOperation| matches!(it.action, Metadata(other, _) if other == *attribute);
            let is_hidden = later.clone().any(|it| it.has_file_of(own) && is_same(it));
            if is_hidden {
                return None;
            }
            let found = files.attributes.get(&(handle.clone(), *attribute))?;
            Some(if *found == (*value)? { Kept } else { Lost })
        }
        _ => content_fate(operations, index, files.ranges.get(&index)?),
    }
}

/// The fate of a change of some bytes, which are `found` after the power loss.
fn content_fate(operations: &[FileOperation], index: usize, found: &[u8]) -> Option<OperationFate> {
    use FileAction::{Space, Write};
    use OperationFate::{Kept, Lost};
    let own = &operations[index];
    match &own.action {
        Space {
            change: SpaceChange::Punch | SpaceChange::Zero,
            offset,
            length,
        } => {
            let hidden = later_ranges(operations, index);
            if hidden
                .iter()
                .any(|it| it.start < offset.saturating_add(*length) && *offset < it.end)
            {
                return None;
            }
            Some(if found.iter().all(|byte| *byte == 0) {
                Kept
            } else {
                Lost
            })
        }
        Write { offset, data, .. } => {
            let fate = write_fate((*offset)?, data, found, &later_ranges(operations, index))?;
            match fate {
                // Other bytes in the place of a durable write have come through a memory mapping.
                _ if fate != Kept && is_durable(operations, index) => None,
                // The sectors between two stores never differed.
                OperationFate::Torn if own.form == OperationForm::Mapped => {
                    Some(OperationFate::Partial)
                }
                _ => Some(fate),
            }
        }
        _ => None,
    }
}

/// The ranges of an operation's file that later ones have changed.
fn later_ranges(operations: &[FileOperation], index: usize) -> Vec<std::ops::Range<u64>> {
    let later = operations[index + 1..].iter();
    let changes = later.filter(|it| it.is_change() && it.has_file_of(&operations[index]));
    let ranges = changes.filter_map(|other| match other.action {
        _ if other.form == OperationForm::Cloned => Some(0..u64::MAX),
        FileAction::Write { offset, length, .. } => Some(offset?..offset?.saturating_add(length)),
        FileAction::Truncate(length) => Some(length..u64::MAX),
        FileAction::Space {
            change,
            offset,
            length,
        } => match change {
            SpaceChange::Reserve => None,
            SpaceChange::Punch | SpaceChange::Zero => Some(offset..offset.saturating_add(length)),
            SpaceChange::Collapse | SpaceChange::Insert => Some(offset..u64::MAX),
        },
        _ => None,
    });
    ranges.collect()
}

/// Whether a sync has stored this write. The last sync of its file may not have finished.
fn is_durable(operations: &[FileOperation], index: usize) -> bool {
    let syncs = operations[index + 1..].iter().filter(|it| {
        it.has_file_of(&operations[index])
            && matches!(it.action, FileAction::Sync("fsync" | "fdatasync"))
    });
    syncs.take(2).filter(|it| it.error.is_none()).count() == 2
}

/// Compares a write with what is `found` in its place, apart from ranges that later operations changed.
fn write_fate(
    offset: u64,
    data: &[u8],
    found: &[u8],
    hidden: &[std::ops::Range<u64>],
) -> Option<OperationFate> {
    let mut sectors = Vec::new();
    let end = offset.checked_add(data.len() as u64)?;
    let mut start = offset;
    while start < end {
        let until = (start / SECTOR + 1).saturating_mul(SECTOR).min(end);
        let part = (start - offset) as usize..(until - offset) as usize;
        let is_kept = found.get(part.clone()) == Some(&data[part.clone()]);
        // Zeros are also what a lost write leaves.
        let is_telling = !is_kept || data[part].iter().any(|byte| *byte != 0);
        if is_telling
            && !hidden
                .iter()
                .any(|range| range.start < until && start < range.end)
        {
            sectors.push((start / PAGE, is_kept));
        }
        start = until;
    }
    let is_torn = sectors
        .windows(2)
        .any(|pair| pair[0].0 == pair[1].0 && pair[0].1 != pair[1].1);
    Some(
        match (
            sectors.iter().any(|it| it.1),
            sectors.iter().any(|it| !it.1),
        ) {
            (false, false) => return None,
            (true, false) => OperationFate::Kept,
            (false, true) => OperationFate::Lost,
            (true, true) if is_torn => OperationFate::Torn,
            (true, true) => OperationFate::Partial,
        },
    )
}
