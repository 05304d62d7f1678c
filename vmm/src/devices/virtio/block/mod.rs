//! The virtio block device (virtio 1.2, 5.2), backed by a [`VirtualDisk`].
//!
//! A request completes when its service time has elapsed, so several can be in flight and complete
//! out of order. Its data is read from or written to guest RAM only at completion.

mod request;

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_model::ModelRule;
use chaosrun_x86::CpuMemory;
use serde::{Deserialize, Serialize};

use super::mmio::MmioTransport;
use super::queue::{SIZE_MAX, VirtqueueError};
use super::{ID_BLOCK, VirtioContext};
use crate::devices::DeviceDeadline;
use crate::disk::{OPERATION_MAX, SECTOR, VirtualDisk};
use crate::invariant::invariant;
use crate::model::MachineModel;
use crate::time::VirtTime;
use crate::validate::{Validity, require, require_counters};
use request::{BlockRequest, ZERO_SECTORS_MAX};

const FEATURE_SIZE_MAX: u64 = 1 << 1;
const FEATURE_SEGMENTS_MAX: u64 = 1 << 2;
const FEATURE_READ_ONLY: u64 = 1 << 5;
const FEATURE_BLOCK_SIZE: u64 = 1 << 6;
const FEATURE_FLUSH: u64 = 1 << 9;
const FEATURE_CONFIG_WCE: u64 = 1 << 11;
const FEATURE_DISCARD: u64 = 1 << 13;
const FEATURE_WRITE_ZEROES: u64 = 1 << 14;

/// The maximum data segments per request. With header and status, they fill half a queue.
const SEGMENTS_MAX: u32 = 126;
/// The largest segment, in bytes. Virtio has no limit for a whole request, so the product of this and
/// [`SEGMENTS_MAX`] has to fit into one disk operation.
const SEGMENT_BYTES_MAX: u32 = 32 << 10;
const _: () = assert!(SEGMENTS_MAX as u64 * SEGMENT_BYTES_MAX as u64 <= OPERATION_MAX);
/// The offset of the `writeback` field in the configuration space.
const WRITEBACK: usize = 32;
const CONFIG_SIZE: usize = 60;

/// The transport of a device for `disk`, after reset.
pub(super) fn transport(disk: &VirtualDisk, model: MachineModel) -> MmioTransport {
    let mut features = FEATURE_SEGMENTS_MAX | FEATURE_BLOCK_SIZE;
    if model.has(ModelRule::BlockSegmentLimit) {
        features |= FEATURE_SIZE_MAX;
    }
    if disk.read_only() {
        features |= FEATURE_READ_ONLY;
    } else {
        features |= FEATURE_DISCARD | FEATURE_WRITE_ZEROES;
    }
    if disk.writeback() {
        features |= FEATURE_FLUSH | FEATURE_CONFIG_WCE;
    }
    MmioTransport::new(ID_BLOCK, features, 1)
}

/// The state of a virtio block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockState {
    disk: usize,
    capacity: u64,
    has_cache: bool,
    /// The cache mode that the driver selected: whether writes may stay volatile until a flush.
    writeback: bool,
    /// In-flight requests, keyed by completion time and sequence number.
    pending: BTreeMap<(VirtTime, u64), BlockRequest>,
    next: u64,
}

impl BlockState {
    /// A device for `disk`, which is the machine's disk number `index`.
    pub fn new(index: usize, disk: &VirtualDisk) -> Self {
        Self {
            disk: index,
            capacity: disk.size() / SECTOR,
            has_cache: disk.writeback(),
            writeback: disk.writeback(),
            pending: BTreeMap::new(),
            next: 0,
        }
    }

    /// When the next request completes.
    pub fn deadline(&self) -> DeviceDeadline {
        self.pending.first_key_value().map(|((due, _), _)| *due)
    }

    pub(super) fn has_flush_due(&self, now: VirtTime) -> bool {
        let mut due = self.pending.iter().take_while(|((due, _), _)| *due <= now);
        due.any(|(_, request)| request.is_flush())
    }

    /// Drops the in-flight requests, which a stopped or failed device cannot complete.
    pub(super) fn reset_pending(&mut self) {
        self.pending.clear();
    }

    pub(super) fn reset(&mut self) {
        self.reset_pending();
        self.writeback = self.has_cache;
    }

    /// The bytes of the configuration space (5.2.4).
    pub(super) fn config(&self, transport: &MmioTransport) -> [u8; CONFIG_SIZE] {
        let mut config = [0; CONFIG_SIZE];
        let mut put = |at: usize, bytes: &[u8]| config[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &self.capacity.to_le_bytes());
        if transport.offers(FEATURE_SIZE_MAX) {
            put(8, &SEGMENT_BYTES_MAX.to_le_bytes());
        }
        put(12, &SEGMENTS_MAX.to_le_bytes());
        put(20, &(SECTOR as u32).to_le_bytes());
        put(WRITEBACK, &[self.writeback.into()]);
        put(36, &ZERO_SECTORS_MAX.to_le_bytes());
        put(40, &1u32.to_le_bytes());
        // The discard alignment is one disk page, the unit in which discarding frees memory.
        put(44, &8u32.to_le_bytes());
        put(48, &ZERO_SECTORS_MAX.to_le_bytes());
        put(52, &1u32.to_le_bytes());
        put(56, &[1]);
        config
    }

    /// Writes a byte of the configuration space. Only the cache mode is writable.
    pub(super) fn configure(&mut self, transport: &MmioTransport, at: usize, value: u8) {
        if at == WRITEBACK && transport.has(FEATURE_CONFIG_WCE) {
            self.writeback = value & 1 != 0;
        }
    }

    /// Starts all available requests.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub(super) fn submit(
        &mut self,
        transport: &mut MmioTransport,
        env: &mut VirtioContext<'_>,
    ) -> Result<(), VirtqueueError> {
        while let Some(chain) = transport.pop(env.memory, 0)? {
            // Rejecting a head that is already in flight bounds the requests by the queue size.
            let busy = self
                .pending
                .values()
                .any(|request| request.head == chain.head);
            if busy {
                return Err(VirtqueueError);
            }
            let request = BlockRequest::parse(env.memory, &chain)?;
            let disk = env.disks.get_mut(self.disk).ok_or(VirtqueueError)?;
            let due = env.now.after(request.service_time(env.memory, disk));
            self.pending.insert((due, self.next), request);
            self.next += 1;
            invariant!(
                self.pending.len() <= usize::from(SIZE_MAX),
                "more requests are in flight than a queue holds"
            );
        }
        Ok(())
    }

    /// Completes the requests that are due.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub(super) fn complete(
        &mut self,
        transport: &mut MmioTransport,
        env: &mut VirtioContext<'_>,
    ) -> Result<(), VirtqueueError> {
        // Without a way to flush, a driver relies on every write to be durable (5.2.6.2).
        let through = !self.writeback || !transport.has(FEATURE_FLUSH);
        while let Some(entry) = self.pending.first_entry()
            && entry.key().0 <= env.now
        {
            let request = entry.remove();
            let disk = env.disks.get_mut(self.disk).ok_or(VirtqueueError)?;
            let written = request.complete(env.memory, disk, through)?;
            transport.push(env.memory, 0, request.head, written)?;
        }
        Ok(())
    }

    /// Passes the in-flight writes to the disk as interrupted, when the machine is powered off.
    pub(super) fn interrupt(&mut self, memory: &CpuMemory, disks: &mut [VirtualDisk]) {
        let Some(disk) = disks.get_mut(self.disk) else {
            return;
        };
        for request in std::mem::take(&mut self.pending).into_values() {
            if let Some(write) = request.interrupted(memory) {
                disk.interrupt(write.offset, write.bytes);
            }
        }
    }

    pub(super) fn validate(&self) -> Validity {
        let mut heads = BTreeSet::new();
        let is_new = |request: &BlockRequest| request.head < SIZE_MAX && heads.insert(request.head);
        require(
            self.pending.values().all(is_new),
            "a disk request has an invalid descriptor",
        )?;
        require_counters(&[self.next])
    }
}
