//! Comparison of two determinism logs, to find the first record that differs.

use std::collections::VecDeque;
use std::fmt;
use std::io::BufRead;

use super::event::DlogRecord;
use super::format::{DlogError, DlogReader};

/// Records shown before a divergence, for context.
const CONTEXT: usize = 5;

/// The fields that a comparison ignores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DlogIgnore {
    /// Values read or written, console bytes, registers and hashes. Only the sequence of events is
    /// compared.
    pub payloads: bool,
    /// Virtual times and instruction counts.
    pub times: bool,
}

/// The first difference between two logs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DlogDivergence {
    /// The number of the first record that differs, from zero.
    pub index: u64,
    /// A short description of the difference.
    pub description: &'static str,
    /// The preceding records, common to both logs, oldest first.
    pub context: Vec<DlogRecord>,
    /// The left log's record, unless it ended.
    pub left: Option<DlogRecord>,
    /// The right log's record, unless it ended.
    pub right: Option<DlogRecord>,
}

/// Compares two logs record by record. `None` means that they are equal.
///
/// # Errors
/// If one of them can't be read up to the divergence.
pub fn diff<L: BufRead, R: BufRead>(
    left: DlogReader<L>,
    right: DlogReader<R>,
    ignore: DlogIgnore,
) -> Result<Option<DlogDivergence>, DlogError> {
    let (mut left, mut right) = (left, right);
    let mut context = VecDeque::with_capacity(CONTEXT + 1);
    for index in 0.. {
        let (a, b) = (left.next().transpose()?, right.next().transpose()?);
        let description = match (&a, &b) {
            (None, None) => return Ok(None),
            (Some(a), Some(b)) => difference(a, b, ignore),
            (None, Some(_)) => Some("the left log ends"),
            (Some(_), None) => Some("the right log ends"),
        };
        if let Some(description) = description {
            let context = context.into();
            return Ok(Some(DlogDivergence {
                index,
                description,
                context,
                left: a,
                right: b,
            }));
        }
        context.extend(a);
        if context.len() > CONTEXT {
            context.pop_front();
        }
    }
    Ok(None)
}

/// Describes how two records differ, or returns `None` if they differ only in ignored fields.
fn difference(a: &DlogRecord, b: &DlogRecord, ignore: DlogIgnore) -> Option<&'static str> {
    if !a.event.same_shape(&b.event) {
        Some("the events differ")
    } else if !ignore.times && (a.time, a.retired) != (b.time, b.retired) {
        Some("the timestamps differ")
    } else if !ignore.payloads && a.event != b.event {
        Some("the payloads differ")
    } else {
        None
    }
}

impl fmt::Display for DlogDivergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "record {}: {}", self.index, self.description)?;
        for record in &self.context {
            writeln!(f, "  {record}")?;
        }
        for (mark, record) in [('-', &self.left), ('+', &self.right)] {
            match record {
                Some(record) => writeln!(f, "{mark} {record}")?,
                None => writeln!(f, "{mark} (end of the log)")?,
            }
        }
        Ok(())
    }
}
