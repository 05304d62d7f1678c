//! Disk faults: their kinds, their triggers and their counters.

use std::collections::BTreeMap;

use chaosrun_chance::Chance;
use serde::{Deserialize, Serialize};

use crate::tape::Stream;
use crate::validate::{Validity, require_counters};

/// The kind of a disk fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskFaultKind {
    /// A read fails.
    ReadError,
    /// A write fails, with nothing written.
    WriteError,
    /// A write is partially persisted, if it is in flight at power-off or unflushed at a power
    /// loss.
    Torn,
    /// A write succeeds, but at another offset.
    Misdirected,
    /// Bits flip on the medium within the range that an operation reads or writes. Reads see the
    /// damage until the range is overwritten.
    BitFlip {
        /// The number of bits to flip.
        bits: u64,
    },
    /// A flush reports success and makes nothing durable.
    LostFlush,
    /// A write to never-written pages fails, as in an exhausted thin pool.
    Full,
    /// An operation takes longer.
    Slow {
        /// The minimum added latency in nanoseconds.
        min: u64,
        /// The maximum added latency in nanoseconds.
        max: u64,
    },
}

/// A disk fault, which stays armed until it is disarmed or has triggered `times` times.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFault {
    /// The kind of fault.
    pub kind: DiskFaultKind,
    /// The probability per matching operation.
    pub chance: Chance,
    /// The maximum number of triggers, if limited.
    pub times: Option<u64>,
    /// The start of the byte range that an operation must overlap. A flush overlaps every range.
    pub offset: u64,
    /// The length of that range; `None` extends it to the end of the disk.
    pub length: Option<u64>,
}

impl DiskFault {
    /// A fault that hits every operation of its kind.
    pub fn always(kind: DiskFaultKind) -> Self {
        Self {
            kind,
            chance: Chance::ALWAYS,
            times: None,
            offset: 0,
            length: None,
        }
    }
}

/// The ID of the fault that fails a sync. Callers count theirs from zero.
const FAILING_SYNC: u64 = u64::MAX;

impl super::VirtualDisk {
    /// Fails the next write, unless [`Self::end_failing_sync`] comes first.
    pub(crate) fn begin_failing_sync(&mut self) {
        self.arm(
            FAILING_SYNC,
            DiskFault {
                times: Some(1),
                ..DiskFault::always(DiskFaultKind::WriteError)
            },
        );
    }

    pub(crate) fn end_failing_sync(&mut self) {
        self.disarm(FAILING_SYNC);
    }
}

/// Operation and fault counters of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCounters {
    /// Read requests.
    pub reads: u64,
    /// Write requests, including discard and write-zeroes.
    pub writes: u64,
    /// Flush requests.
    pub flushes: u64,
    /// Bytes read successfully.
    pub bytes_read: u64,
    /// Bytes written successfully.
    pub bytes_written: u64,
    /// Injected read errors.
    pub read_errors: u64,
    /// Injected write errors.
    pub write_errors: u64,
    /// Partially persisted writes.
    pub torn: u64,
    /// Writes that went to the wrong offset.
    pub misdirected: u64,
    /// Flipped bits.
    pub bits_flipped: u64,
    /// Flushes that did nothing.
    pub lost_flushes: u64,
    /// Writes that failed because the disk was full.
    pub full: u64,
    /// Operations that were slowed down.
    pub slowed: u64,
    /// Unflushed pages that were lost, wholly or partly, at a power loss.
    pub lost_pages: u64,
}

impl DiskCounters {
    pub(super) fn validate(&self) -> Validity {
        require_counters(&[
            self.reads,
            self.writes,
            self.flushes,
            self.bytes_read,
            self.bytes_written,
            self.read_errors,
            self.write_errors,
            self.torn,
            self.misdirected,
            self.bits_flipped,
            self.lost_flushes,
            self.full,
            self.slowed,
            self.lost_pages,
        ])
    }
}

/// A fault with its remaining number of triggers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ArmedDiskFault {
    fault: DiskFault,
    left: Option<u64>,
}

/// The faults that are armed, by their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ArmedDiskFaults {
    armed: BTreeMap<u64, ArmedDiskFault>,
}

/// The byte range of an operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct DiskExtent {
    pub offset: u64,
    pub len: u64,
}

impl DiskExtent {
    /// The whole disk, as for a flush.
    pub const ALL: Self = Self {
        offset: 0,
        len: u64::MAX,
    };
}

impl ArmedDiskFaults {
    pub fn arm(&mut self, id: u64, fault: DiskFault) {
        let left = fault.times;
        self.armed.insert(id, ArmedDiskFault { fault, left });
    }

    pub fn disarm(&mut self, id: u64) -> bool {
        self.armed.remove(&id).is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.armed.is_empty()
    }

    /// Returns the first armed fault that `wanted` selects and that triggers on `extent`. Each
    /// candidate draws one decision from `stream`.
    pub fn trigger<T>(
        &mut self,
        extent: DiskExtent,
        stream: &mut Stream,
        wanted: impl FnMut(DiskFaultKind) -> Option<T>,
    ) -> Option<T> {
        self.trigger_all(extent, stream, wanted).next()
    }

    /// Like [`Self::trigger`], but lazily continues with the later faults.
    pub fn trigger_all<T>(
        &mut self,
        extent: DiskExtent,
        stream: &mut Stream,
        mut wanted: impl FnMut(DiskFaultKind) -> Option<T>,
    ) -> impl Iterator<Item = T> {
        self.armed.values_mut().filter_map(move |armed| {
            let kind = wanted(armed.fault.kind)?;
            let struck = armed.left != Some(0)
                && touches(&armed.fault, extent)
                && stream.happens(armed.fault.chance);
            if struck && let Some(left) = &mut armed.left {
                *left -= 1;
            }
            struck.then_some(kind)
        })
    }
}

fn touches(fault: &DiskFault, extent: DiskExtent) -> bool {
    let end = fault
        .length
        .map_or(u64::MAX, |length| fault.offset.saturating_add(length));
    extent.offset < end && extent.offset.saturating_add(extent.len.max(1)) > fault.offset
}
