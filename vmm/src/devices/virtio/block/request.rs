//! Parsing and execution of virtio block requests (virtio 1.2, 5.2.6).

use chaosrun_x86::CpuMemory;
use serde::{Deserialize, Serialize};

use crate::devices::virtio::queue::{
    BufferSegment, DescriptorChain, VirtqueueError, gather, scatter, subrange, total_len,
};
use crate::disk::{DiskIoError, DiskOperation, OPERATION_MAX, SECTOR, SERIAL_MAX, VirtualDisk};

const HEADER: u64 = 16;
/// The maximum sectors of one discard or write-zeroes request.
pub(super) const ZERO_SECTORS_MAX: u32 = 1 << 18;
/// The size in bytes of a discard or write-zeroes range descriptor (5.2.6.2).
const RANGE: u64 = 16;
const UNMAP: u32 = 1;

/// Values of the status byte.
const STATUS_OK: u8 = 0;
const STATUS_IO_ERROR: u8 = 1;
const STATUS_UNSUPPORTED: u8 = 2;

/// The request type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum BlockRequestKind {
    Read,
    Write,
    Flush,
    Serial,
    /// A discard or write-zeroes request.
    Zero {
        /// The flags that the request may have.
        flags: u32,
    },
    Unsupported,
}

/// An in-flight request. Its data stays in guest RAM until it completes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BlockRequest {
    /// The head descriptor index, which identifies the request in the used ring.
    pub head: u16,
    kind: BlockRequestKind,
    /// The disk offset in bytes.
    offset: u64,
    data: Vec<BufferSegment>,
    /// The address of the status byte.
    status: u64,
}

/// A write that was in flight at power-off.
pub(super) struct InterruptedWrite {
    pub offset: u64,
    pub bytes: Vec<u8>,
}

impl BlockRequest {
    pub fn is_flush(&self) -> bool {
        self.kind == BlockRequestKind::Flush
    }

    /// Parses a descriptor chain.
    ///
    /// # Errors
    /// If the chain is too short for a header and a status byte.
    pub fn parse(memory: &CpuMemory, chain: &DescriptorChain) -> Result<Self, VirtqueueError> {
        let header = gather(memory, &chain.readable, HEADER)?;
        let [t0, t1, t2, t3, _, _, _, _, sector @ ..] =
            <[u8; HEADER as usize]>::try_from(header).map_err(|_| VirtqueueError)?;
        let last = chain.writable.last().ok_or(VirtqueueError)?;
        let outgoing = subrange(&chain.readable, HEADER, u64::MAX);
        let incoming = subrange(&chain.writable, 0, total_len(&chain.writable) - 1);
        let (kind, data) = match u32::from_le_bytes([t0, t1, t2, t3]) {
            0 => (BlockRequestKind::Read, incoming),
            1 => (BlockRequestKind::Write, outgoing),
            4 => (BlockRequestKind::Flush, Vec::new()),
            8 => (BlockRequestKind::Serial, incoming),
            11 => (BlockRequestKind::Zero { flags: 0 }, outgoing),
            13 => (BlockRequestKind::Zero { flags: UNMAP }, outgoing),
            _ => (BlockRequestKind::Unsupported, Vec::new()),
        };
        let sector = u64::from_le_bytes(sector);
        Ok(Self {
            head: chain.head,
            kind,
            // Saturate, so that an out-of-range sector does not wrap into range.
            offset: sector.saturating_mul(SECTOR) & !(SECTOR - 1),
            data,
            status: last.gpa + u64::from(last.len) - 1,
        })
    }

    /// How long the request takes on `disk`, in nanoseconds.
    pub fn service_time(&self, memory: &CpuMemory, disk: &mut VirtualDisk) -> u64 {
        let len = total_len(&self.data).min(OPERATION_MAX);
        match self.kind {
            BlockRequestKind::Read => disk.service_time(DiskOperation::Read, self.offset, len),
            BlockRequestKind::Write => disk.service_time(DiskOperation::Write, self.offset, len),
            BlockRequestKind::Flush => disk.service_time(DiskOperation::Flush, 0, 0),
            BlockRequestKind::Zero { .. } => {
                let offset = self.range(memory).map_or(0, |range| range.offset);
                disk.service_time(DiskOperation::Write, offset, 0)
            }
            BlockRequestKind::Serial | BlockRequestKind::Unsupported => 0,
        }
    }

    /// Executes the request; with `through`, writes are durable immediately. Returns the number of
    /// bytes written to guest buffers.
    ///
    /// # Errors
    /// If a buffer is outside RAM.
    pub fn complete(
        &self,
        memory: &mut CpuMemory,
        disk: &mut VirtualDisk,
        through: bool,
    ) -> Result<u32, VirtqueueError> {
        let mut written = 0;
        let status = match self.kind {
            BlockRequestKind::Read => self.read(memory, disk, &mut written)?,
            BlockRequestKind::Write => self.write(memory, disk, through)?,
            BlockRequestKind::Flush => status_of(disk.flush()),
            BlockRequestKind::Serial => {
                let mut serial = [0; SERIAL_MAX];
                serial[..disk.serial().len()].copy_from_slice(disk.serial().as_bytes());
                written = scatter(memory, &self.data, &serial)?;
                STATUS_OK
            }
            BlockRequestKind::Zero { flags } => match self.range(memory) {
                Some(range) if range.flags & !flags != 0 => STATUS_UNSUPPORTED,
                Some(range) if range.is_within_limit() => {
                    status_of(disk.zero(range.offset, range.len, through))
                }
                _ => STATUS_IO_ERROR,
            },
            BlockRequestKind::Unsupported => STATUS_UNSUPPORTED,
        };
        if !memory.write(self.status, &[status]) {
            return Err(VirtqueueError);
        }
        Ok(written + 1)
    }

    /// The data of this request if it is a write, for a power-off before completion.
    pub fn interrupted(&self, memory: &CpuMemory) -> Option<InterruptedWrite> {
        let write = self.kind == BlockRequestKind::Write && total_len(&self.data) <= OPERATION_MAX;
        let bytes = gather(memory, &self.data, OPERATION_MAX).ok()?;
        write.then_some(InterruptedWrite {
            offset: self.offset,
            bytes,
        })
    }

    fn read(
        &self,
        memory: &mut CpuMemory,
        disk: &mut VirtualDisk,
        written: &mut u32,
    ) -> Result<u8, VirtqueueError> {
        let len = total_len(&self.data);
        if len > OPERATION_MAX {
            return Ok(STATUS_IO_ERROR);
        }
        let mut bytes = vec![0; len as usize];
        let result = disk.read(self.offset, &mut bytes);
        if result.is_ok() {
            *written = scatter(memory, &self.data, &bytes)?;
        }
        Ok(status_of(result))
    }

    fn write(
        &self,
        memory: &CpuMemory,
        disk: &mut VirtualDisk,
        through: bool,
    ) -> Result<u8, VirtqueueError> {
        if total_len(&self.data) > OPERATION_MAX {
            return Ok(STATUS_IO_ERROR);
        }
        let bytes = gather(memory, &self.data, OPERATION_MAX)?;
        Ok(status_of(disk.write(self.offset, &bytes, through)))
    }

    /// Parses the single range of a discard or write-zeroes request.
    fn range(&self, memory: &CpuMemory) -> Option<ZeroRange> {
        if total_len(&self.data) != RANGE {
            return None;
        }
        let bytes = gather(memory, &self.data, RANGE).ok()?;
        let (sector, rest) = bytes.split_first_chunk::<8>()?;
        let (sectors, flags) = rest.split_first_chunk::<4>()?;
        Some(ZeroRange {
            offset: u64::from_le_bytes(*sector).saturating_mul(SECTOR) & !(SECTOR - 1),
            len: u64::from(u32::from_le_bytes(*sectors)) * SECTOR,
            flags: u32::from_le_bytes(*flags.first_chunk()?),
        })
    }
}

struct ZeroRange {
    offset: u64,
    len: u64,
    flags: u32,
}

impl ZeroRange {
    fn is_within_limit(&self) -> bool {
        self.len <= u64::from(ZERO_SECTORS_MAX) * SECTOR
    }
}

fn status_of(result: Result<(), DiskIoError>) -> u8 {
    match result {
        Ok(()) => STATUS_OK,
        Err(DiskIoError) => STATUS_IO_ERROR,
    }
}
