//! The virtio-mmio transport (virtio 1.2, 4.2), without the legacy interface.

use chaosrun_x86::CpuMemory;
use serde::{Deserialize, Serialize};

use super::queue::{DescriptorChain, SIZE_MAX, Virtqueue, VirtqueueError};
use crate::invariant::invariant;
use crate::validate::{Validity, require};

/// "virt"
const MAGIC: u32 = 0x7472_6976;
const VERSION: u32 = 2;
/// "CRUN", since no vendor is registered for MMIO.
const VENDOR: u32 = 0x4e55_5243;

/// Reads the register at `offset` of a placeholder slot, which has device ID 0 (4.2.3.1.1).
pub fn read_placeholder(offset: u64) -> u32 {
    match offset {
        0x000 => MAGIC,
        0x004 => VERSION,
        0x00c => VENDOR,
        _ => 0,
    }
}

/// Features of every device.
const INDIRECT_DESCRIPTORS: u64 = 1 << 28;
const VERSION_1: u64 = 1 << 32;

/// Bits of the device status.
const DRIVER_OK: u32 = 4;
const FEATURES_OK: u32 = 8;
const NEEDS_RESET: u32 = 64;
const FAILED: u32 = 128;

/// Bits of the interrupt status.
const USED_BUFFER: u32 = 1;
const CONFIG_CHANGE: u32 = 2;

/// The offset of the device-specific configuration space.
pub const CONFIG: u64 = 0x100;

/// The action that a register write requires of the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MmioWriteAction {
    /// No action.
    Nothing,
    /// Process the queues.
    Work,
    /// Reset the device.
    Reset,
}

/// The transport registers and queues of one device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MmioTransport {
    device: u32,
    offered: u64,
    accepted: u64,
    offered_half: u32,
    accepted_half: u32,
    selected: u32,
    queues: Vec<Virtqueue>,
    status: u32,
    interrupt: u32,
    generation: u32,
    /// Bitmask of the queues that the driver has notified since they were last serviced.
    notified: u32,
}

impl MmioTransport {
    /// The transport after reset, for the virtio device ID `device`.
    pub fn new(device: u32, features: u64, queues: usize) -> Self {
        Self {
            device,
            offered: features | INDIRECT_DESCRIPTORS | VERSION_1,
            accepted: 0,
            offered_half: 0,
            accepted_half: 0,
            selected: 0,
            queues: vec![Virtqueue::default(); queues],
            status: 0,
            interrupt: 0,
            generation: 0,
            notified: 0,
        }
    }

    /// Whether the device offers all of `features`.
    pub fn offers(&self, features: u64) -> bool {
        self.offered & features == features
    }

    /// Whether driver and device agreed on all of `features`.
    pub fn has(&self, features: u64) -> bool {
        self.accepted & features == features
    }

    /// Whether the device asserts its interrupt.
    pub fn asserted(&self) -> bool {
        self.interrupt != 0
    }

    /// Whether the driver has activated the device and it has not failed.
    pub fn is_live(&self) -> bool {
        self.status & (DRIVER_OK | NEEDS_RESET | FAILED) == DRIVER_OK
    }

    /// Whether a queue was notified.
    pub fn is_notified(&self) -> bool {
        self.notified != 0
    }

    /// Takes the set of notified queues, which is empty unless the device is live.
    pub fn take_notified(&mut self) -> u32 {
        let notified = std::mem::take(&mut self.notified);
        if self.is_live() { notified } else { 0 }
    }

    /// The queue with this index.
    pub fn queue(&mut self, index: usize) -> &mut Virtqueue {
        &mut self.queues[index]
    }

    /// Pops the next available chain of queue `index`.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub fn pop(
        &mut self,
        memory: &CpuMemory,
        index: usize,
    ) -> Result<Option<DescriptorChain>, VirtqueueError> {
        self.queues[index].pop(memory)
    }

    /// Adds a chain to the used ring of queue `index`, and interrupts unless the driver suppresses
    /// that.
    ///
    /// # Errors
    /// If the queue is malformed.
    pub fn push(
        &mut self,
        memory: &mut CpuMemory,
        index: usize,
        head: u16,
        written: u32,
    ) -> Result<(), VirtqueueError> {
        if self.queues[index].push(memory, head, written)? {
            self.interrupt |= USED_BUFFER;
        }
        Ok(())
    }

    /// Sets DEVICE_NEEDS_RESET after a protocol violation. The device stops until the driver resets
    /// it.
    pub fn set_needs_reset(&mut self) {
        self.status |= NEEDS_RESET;
        self.interrupt |= CONFIG_CHANGE;
    }

    /// Reads the register at `offset`, which is below [`CONFIG`]. Registers are 32 bits wide.
    pub fn read(&self, offset: u64) -> u32 {
        let queue = self.queues.get(self.selected as usize);
        match offset {
            0x000 => MAGIC,
            0x004 => VERSION,
            0x008 => self.device,
            0x00c => VENDOR,
            0x010 => half(self.offered, self.offered_half),
            0x034 => queue.map_or(0, |_| SIZE_MAX.into()),
            0x044 => queue.map_or(0, |queue| queue.ready.into()),
            0x060 => self.interrupt,
            0x070 => self.status,
            // A length of all ones means that there is no shared memory region (4.2.2.1).
            0x0b0..=0x0bc => u32::MAX,
            0x0fc => self.generation,
            _ => 0,
        }
    }

    /// Writes the register at `offset`, which is below [`CONFIG`].
    pub fn write(&mut self, offset: u64, value: u32) -> MmioWriteAction {
        match offset {
            0x014 => self.offered_half = value,
            0x020 if self.status & FEATURES_OK == 0 => {
                set_half(&mut self.accepted, self.accepted_half, value);
            }
            0x024 => self.accepted_half = value,
            0x030 => self.selected = value,
            0x050 => return self.notify(value),
            0x064 => self.interrupt &= !value,
            0x070 => return self.set_status(value),
            0x038..=0x0a4 => self.configure(offset, value),
            _ => {}
        }
        MmioWriteAction::Nothing
    }

    fn notify(&mut self, queue: u32) -> MmioWriteAction {
        if queue as usize >= self.queues.len() {
            return MmioWriteAction::Nothing;
        }
        self.notified |= 1 << queue;
        MmioWriteAction::Work
    }

    fn set_status(&mut self, value: u32) -> MmioWriteAction {
        if value == 0 {
            let queues = self.queues.len();
            *self = Self {
                offered: self.offered,
                generation: self.generation.wrapping_add(1),
                ..Self::new(self.device, 0, queues)
            };
            return MmioWriteAction::Reset;
        }
        let was_live = self.is_live();
        self.status = value & 0xff & !NEEDS_RESET | self.status & NEEDS_RESET;
        if self.accepted & !self.offered != 0 || !self.has(VERSION_1) {
            self.status &= !FEATURES_OK;
        }
        invariant!(
            self.status & FEATURES_OK == 0 || self.accepted & !self.offered == 0,
            "the driver has features that the device did not offer"
        );
        if self.is_live() && !was_live {
            // Process any buffers that the driver queued before DRIVER_OK.
            self.notified = (1 << self.queues.len()) - 1;
            return MmioWriteAction::Work;
        }
        MmioWriteAction::Nothing
    }

    /// Writes a register of the selected queue.
    fn configure(&mut self, offset: u64, value: u32) {
        let Some(queue) = self.queues.get_mut(self.selected as usize) else {
            return;
        };
        if offset == 0x044 {
            queue.ready = value & 1 != 0 && queue.is_valid();
            return;
        }
        // A ready queue cannot be reconfigured.
        if queue.ready {
            return;
        }
        match offset {
            0x038 => queue.size = u16::try_from(value).unwrap_or(0),
            0x080 => set_half(&mut queue.descriptors, 0, value),
            0x084 => set_half(&mut queue.descriptors, 1, value),
            0x090 => set_half(&mut queue.available, 0, value),
            0x094 => set_half(&mut queue.available, 1, value),
            0x0a0 => set_half(&mut queue.used, 0, value),
            0x0a4 => set_half(&mut queue.used, 1, value),
            _ => {}
        }
    }

    pub fn validate(&self, queues: usize) -> Validity {
        require(
            self.queues.len() == queues,
            "a virtio device has the wrong number of queues",
        )
    }
}

fn half(value: u64, which: u32) -> u32 {
    match which {
        0 => value as u32,
        1 => (value >> 32) as u32,
        _ => 0,
    }
}

fn set_half(value: &mut u64, which: u32, half: u32) {
    match which {
        0 => *value = *value & !0xffff_ffff | u64::from(half),
        1 => *value = *value & 0xffff_ffff | u64::from(half) << 32,
        _ => {}
    }
}
