//! The logs that a run keeps for its report: console output, events, packet captures and notes.
//!
//! Each log has a size limit, because guests can produce any amount of output. Truncating a log never
//! changes a verdict: the checkers see the output before it is dropped here.

pub mod captures;
pub(super) mod console;
pub(super) mod excerpt;
pub mod fault_log;
mod hints;
pub mod new_errors;
pub mod notes;
pub(super) mod recorder;
