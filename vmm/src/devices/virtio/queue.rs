//! The device side of a split virtqueue (virtio 1.2, 2.7).
//!
//! All queue contents are guest-controlled and untrusted. Every chain walk is bounded by the queue
//! size, every buffer is checked to lie in RAM, and anything malformed is a [`VirtqueueError`].

use chaosrun_x86::CpuMemory;
use serde::{Deserialize, Serialize};

use crate::invariant::invariant;

/// The largest queue that a driver can set up.
pub const SIZE_MAX: u16 = 256;

/// The most chains that a device takes from a queue at once. No driver can offer more, but the device's own
/// writes can refill an available ring that overlaps the used ring or a buffer, without end.
pub(super) const BATCH_MAX: u16 = SIZE_MAX;

const DESCRIPTOR: u64 = 16;
const FLAG_NEXT: u16 = 1;
const FLAG_WRITE: u16 = 2;
const FLAG_INDIRECT: u16 = 4;
const AVAIL_NO_INTERRUPT: u16 = 1;

/// The driver violated the virtio protocol, so the device needs a reset (virtio 1.2, 2.1.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the guest driver violated the virtio protocol")]
pub struct VirtqueueError;

/// A contiguous buffer in guest RAM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BufferSegment {
    /// Its guest-physical address.
    pub gpa: u64,
    /// Its length in bytes, never zero.
    pub len: u32,
}

/// A descriptor chain: the buffers of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DescriptorChain {
    /// The index of the first descriptor, which identifies the chain in the used ring.
    pub head: u16,
    /// The device-readable buffers.
    pub readable: Vec<BufferSegment>,
    /// The device-writable buffers.
    pub writable: Vec<BufferSegment>,
}

/// A virtqueue's configuration and the device's ring positions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Virtqueue {
    /// The number of entries.
    pub size: u16,
    /// Whether the driver has made it ready.
    pub ready: bool,
    /// The address of the descriptor table.
    pub descriptors: u64,
    /// The address of the available ring (driver area).
    pub available: u64,
    /// The address of the used ring (device area).
    pub used: u64,
    next_available: u16,
    next_used: u16,
}

/// A table of descriptors.
#[derive(Clone, Copy)]
struct DescriptorTable {
    gpa: u64,
    count: u32,
}

struct VirtqDescriptor {
    gpa: u64,
    len: u32,
    flags: u16,
    next: u16,
}

impl Virtqueue {
    /// Whether the size and alignments that the driver configured are valid.
    pub fn is_valid(&self) -> bool {
        self.size.is_power_of_two()
            && self.size <= SIZE_MAX
            && self.descriptors.is_multiple_of(DESCRIPTOR)
            && self.available.is_multiple_of(2)
            && self.used.is_multiple_of(4)
    }

    /// Pops the next available chain, if any.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub fn pop(&mut self, memory: &CpuMemory) -> Result<Option<DescriptorChain>, VirtqueueError> {
        if !self.ready || !self.is_valid() {
            return Ok(None);
        }
        let end = read_u16(memory, self.available, 2)?;
        match end.wrapping_sub(self.next_available) {
            0 => return Ok(None),
            waiting if waiting > self.size => return Err(VirtqueueError),
            _ => {}
        }
        let slot = u64::from(self.next_available % self.size);
        let head = read_u16(memory, self.available, 4 + 2 * slot)?;
        self.next_available = self.next_available.wrapping_add(1);
        self.walk(memory, head).map(Some)
    }

    /// Adds a chain to the used ring with `written` bytes written. Returns whether the driver wants
    /// an interrupt.
    ///
    /// # Errors
    /// If the used ring is outside RAM.
    pub fn push(
        &mut self,
        memory: &mut CpuMemory,
        head: u16,
        written: u32,
    ) -> Result<bool, VirtqueueError> {
        if !self.ready || !self.is_valid() {
            return Ok(false);
        }
        let slot = u64::from(self.next_used % self.size);
        let mut element = [0; 8];
        element[..4].copy_from_slice(&u32::from(head).to_le_bytes());
        element[4..].copy_from_slice(&written.to_le_bytes());
        write(memory, self.used, 4 + 8 * slot, &element)?;
        self.next_used = self.next_used.wrapping_add(1);
        write(memory, self.used, 2, &self.next_used.to_le_bytes())?;
        let flags = read_u16(memory, self.available, 0)?;
        Ok(flags & AVAIL_NO_INTERRUPT == 0)
    }

    /// The position in the available ring, for [`Self::rewind`].
    pub fn position(&self) -> u16 {
        self.next_available
    }

    /// Undoes the pops since [`Self::position`] returned `taken`.
    pub fn rewind(&mut self, taken: u16) {
        invariant!(
            self.next_available.wrapping_sub(taken) <= SIZE_MAX,
            "rewound by more entries than a queue holds"
        );
        self.next_available = taken;
    }

    /// Follows a chain of descriptors.
    fn walk(&self, memory: &CpuMemory, head: u16) -> Result<DescriptorChain, VirtqueueError> {
        let mut chain = DescriptorChain {
            head,
            ..DescriptorChain::default()
        };
        let mut table = DescriptorTable {
            gpa: self.descriptors,
            count: self.size.into(),
        };
        let (mut index, mut indirect) = (head, false);
        // A chain is never longer than the queue (2.7.5.3.1), so this bound also breaks descriptor
        // loops.
        for _ in 0..=self.size {
            let descriptor = table.get(memory, index)?;
            if descriptor.flags & FLAG_INDIRECT != 0 {
                if indirect || descriptor.flags & FLAG_NEXT != 0 {
                    return Err(VirtqueueError);
                }
                table = descriptor.table()?;
                (index, indirect) = (0, true);
                continue;
            }
            chain.add(memory, &descriptor)?;
            if descriptor.flags & FLAG_NEXT == 0 {
                // A longer chain contains a loop and never reaches a last descriptor.
                invariant!(
                    chain.readable.len() + chain.writable.len() <= usize::from(self.size),
                    "a chain is longer than its queue"
                );
                return Ok(chain);
            }
            index = descriptor.next;
        }
        Err(VirtqueueError)
    }
}

impl DescriptorTable {
    fn get(self, memory: &CpuMemory, index: u16) -> Result<VirtqDescriptor, VirtqueueError> {
        if u32::from(index) >= self.count {
            return Err(VirtqueueError);
        }
        let mut bytes = [0; DESCRIPTOR as usize];
        read(memory, self.gpa, DESCRIPTOR * u64::from(index), &mut bytes)?;
        let [
            a0,
            a1,
            a2,
            a3,
            a4,
            a5,
            a6,
            a7,
            l0,
            l1,
            l2,
            l3,
            f0,
            f1,
            n0,
            n1,
        ] = bytes;
        Ok(VirtqDescriptor {
            gpa: u64::from_le_bytes([a0, a1, a2, a3, a4, a5, a6, a7]),
            len: u32::from_le_bytes([l0, l1, l2, l3]),
            flags: u16::from_le_bytes([f0, f1]),
            next: u16::from_le_bytes([n0, n1]),
        })
    }
}

impl VirtqDescriptor {
    /// The table that an indirect descriptor points to.
    fn table(&self) -> Result<DescriptorTable, VirtqueueError> {
        let count = u64::from(self.len) / DESCRIPTOR;
        if count == 0 || !u64::from(self.len).is_multiple_of(DESCRIPTOR) {
            return Err(VirtqueueError);
        }
        Ok(DescriptorTable {
            gpa: self.gpa,
            count: count as u32,
        })
    }
}

impl DescriptorChain {
    fn add(
        &mut self,
        memory: &CpuMemory,
        descriptor: &VirtqDescriptor,
    ) -> Result<(), VirtqueueError> {
        let VirtqDescriptor {
            gpa, len, flags, ..
        } = *descriptor;
        let write = flags & FLAG_WRITE != 0;
        // Readable descriptors must precede writable ones (2.7.4.2).
        if !write && !self.writable.is_empty() {
            return Err(VirtqueueError);
        }
        if len == 0 {
            return Ok(());
        }
        if !is_ram(memory, gpa, len) {
            return Err(VirtqueueError);
        }
        let side = if write {
            &mut self.writable
        } else {
            &mut self.readable
        };
        side.push(BufferSegment { gpa, len });
        Ok(())
    }
}

/// The total length of `segments` in bytes.
pub fn total_len(segments: &[BufferSegment]) -> u64 {
    segments.iter().map(|segment| u64::from(segment.len)).sum()
}

/// The part of `segments` that starts at byte `skip` and is at most `len` bytes long.
pub fn subrange(segments: &[BufferSegment], skip: u64, len: u64) -> Vec<BufferSegment> {
    let (mut skip, mut left) = (skip, len);
    let mut parts = Vec::new();
    for segment in segments {
        let skipped = skip.min(segment.len.into());
        skip -= skipped;
        let kept = (u64::from(segment.len) - skipped).min(left);
        left -= kept;
        if kept > 0 {
            parts.push(BufferSegment {
                gpa: segment.gpa + skipped,
                len: kept as u32,
            });
        }
    }
    parts
}

/// Reads up to `most` bytes from the start of `segments`.
///
/// # Errors
/// If a segment is outside RAM.
pub fn gather(
    memory: &CpuMemory,
    segments: &[BufferSegment],
    most: u64,
) -> Result<Vec<u8>, VirtqueueError> {
    let mut bytes = vec![0; total_len(segments).min(most) as usize];
    let mut done = 0;
    for segment in segments {
        let count = (bytes.len() - done).min(segment.len as usize);
        read(memory, segment.gpa, 0, &mut bytes[done..done + count])?;
        done += count;
    }
    Ok(bytes)
}

/// Writes as many of `bytes` to the segments as they hold, and returns how many.
///
/// # Errors
/// If a segment is not RAM.
pub fn scatter(
    memory: &mut CpuMemory,
    segments: &[BufferSegment],
    bytes: &[u8],
) -> Result<u32, VirtqueueError> {
    let mut done = 0;
    for segment in segments {
        let count = (bytes.len() - done).min(segment.len as usize);
        write(memory, segment.gpa, 0, &bytes[done..done + count])?;
        done += count;
    }
    Ok(done as u32)
}

/// Whether the `len` bytes at `gpa` are contiguous RAM.
fn is_ram(memory: &CpuMemory, gpa: u64, len: u32) -> bool {
    let last = u64::from(len.max(1)) - 1;
    let end = gpa.checked_add(last).and_then(|end| memory.offset(end));
    match (memory.offset(gpa), end) {
        (Some(start), Some(end)) => end.checked_sub(start) == Some(last),
        _ => false,
    }
}

fn read(memory: &CpuMemory, base: u64, offset: u64, into: &mut [u8]) -> Result<(), VirtqueueError> {
    let gpa = base.checked_add(offset).ok_or(VirtqueueError)?;
    if into.is_empty() || memory.read(gpa, into) {
        Ok(())
    } else {
        Err(VirtqueueError)
    }
}

fn read_u16(memory: &CpuMemory, base: u64, offset: u64) -> Result<u16, VirtqueueError> {
    let mut bytes = [0; 2];
    read(memory, base, offset, &mut bytes)?;
    Ok(u16::from_le_bytes(bytes))
}

fn write(
    memory: &mut CpuMemory,
    base: u64,
    offset: u64,
    bytes: &[u8],
) -> Result<(), VirtqueueError> {
    let gpa = base.checked_add(offset).ok_or(VirtqueueError)?;
    if bytes.is_empty() || memory.write(gpa, bytes) {
        Ok(())
    } else {
        Err(VirtqueueError)
    }
}
