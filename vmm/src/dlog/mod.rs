//! The determinism log: what happened in a machine and when, as a compact binary file.
//!
//! Two runs that should be equal are compared by their logs: the first record that differs tells
//! where they parted, long before a state hash could.

mod diff;
mod event;
mod format;
mod stats;
#[cfg(test)]
mod tests;

pub use diff::{DlogDivergence, DlogIgnore, diff};
pub use event::{BusTransfer, DlogEvent, DlogRecord};
pub use format::{DlogError, DlogReader, DlogWriter, MAGIC, MAJOR, MINOR, RECORD_MAX, TITLE_MAX};
pub use stats::DlogStats;
