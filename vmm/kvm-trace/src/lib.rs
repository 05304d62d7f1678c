//! Tracing of the host's KVM with eBPF, for any x86-64 VMM.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! [`record`] writes the KVM tracepoints that one process hits to a file. A [`KvmTraceReader`] streams that
//! file to [`compare`], [`KvmTraceStats`] or [`export_perfetto`], none of which needs privileges.
//! docs/KVM.md describes the commands and the file format.

mod compare;
mod error;
mod event;
mod file;
mod filter;
mod perfetto;
mod record;
mod stats;
#[cfg(test)]
mod tests;

pub use compare::{KvmComparison, KvmVerdict, compare};
pub use error::KvmTraceError;
pub use event::KvmEvent;
pub use file::{KvmTraceEnd, KvmTraceReader};
pub use filter::{KvmEventFilter, KvmKindFilter, kind_names};
pub use perfetto::export_perfetto;
pub use record::{KvmRecordOptions, KvmTraceTarget, record};
pub use stats::KvmTraceStats;
