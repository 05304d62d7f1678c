//! The determinism log: a compact binary trace of a machine's interrupts, device accesses and
//! scheduling.
//!
//! Comparing the logs of two runs that should be identical finds the first differing event, which
//! is much more precise than the first differing state hash.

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
