//! The virtio devices (virtio 1.2) on the MMIO transport: console, entropy, block and network.
//!
//! A register access cannot reach guest RAM, so a queue notification only sets a flag. The machine
//! then calls [`VirtioState::service`] at the same virtual time, before the next instruction.
//! Notifications and request completions are both handled there.

pub mod block;
pub mod console;
mod entropy;
mod mmio;
pub mod net;
pub mod queue;
#[cfg(test)]
pub(crate) mod tests;

use chaosrun_x86::CpuMemory;
use serde::{Deserialize, Serialize};

use super::{DeviceDeadline, DeviceEffect};
use crate::disk::VirtualDisk;
use crate::model::MachineModel;
use crate::ram::map::VIRTIO_GSI;
use crate::tape::Stream;
use crate::time::VirtTime;
use crate::validate::Validity;
use block::BlockState;
use console::ConsoleState;
use mmio::{CONFIG, MmioTransport, MmioWriteAction};
use net::NetState;
use queue::VirtqueueError;

/// Device IDs (virtio 1.2, 5).
const ID_NET: u32 = 1;
const ID_BLOCK: u32 = 2;
const ID_CONSOLE: u32 = 3;
const ID_ENTROPY: u32 = 4;

/// The number of interrupt lines, which devices share round-robin.
pub const LINES: u32 = 8;

/// The IOAPIC has a pin for each of the lines.
const _: () = assert!(VIRTIO_GSI + LINES <= super::ioapic::PINS);

/// The machine resources that virtio devices use.
pub struct VirtioContext<'a> {
    /// The current virtual time.
    pub now: VirtTime,
    /// The guest's RAM.
    pub memory: &'a mut CpuMemory,
    /// The disks of the machine.
    pub disks: &'a mut [VirtualDisk],
    /// The stream that feeds the entropy device.
    pub entropy: &'a mut Stream,
}

/// The device-specific state of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum VirtioDevice {
    Console(ConsoleState),
    Entropy,
    Block(BlockState),
    Net(NetState),
}

/// One device with its transport.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct VirtioDeviceSlot {
    transport: MmioTransport,
    device: VirtioDevice,
}

/// All virtio devices of a machine, in the order of their slots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtioState {
    slots: Vec<VirtioDeviceSlot>,
    /// Levels of the shared interrupt lines, one bit each.
    lines: u8,
    /// Whether all slots read as empty, as they do until the guest requests its identity.
    hidden: bool,
}

/// The virtio devices that a machine has.
#[derive(Debug, Clone, Copy, Default)]
pub struct VirtioDeviceSet<'a> {
    /// Whether there is a control console.
    pub console: bool,
    /// Whether there is an entropy device.
    pub entropy: bool,
    /// The disks.
    pub disks: &'a [VirtualDisk],
    /// The MAC addresses of the network interfaces.
    pub nics: &'a [[u8; 6]],
}

impl VirtioDeviceSet<'_> {
    /// The total number of devices.
    pub fn count(&self) -> usize {
        let singles = usize::from(self.console) + usize::from(self.entropy);
        singles + self.disks.len() + self.nics.len()
    }
}

impl VirtioState {
    /// The devices after reset, in slot order: console, entropy, disks, network interfaces.
    pub fn new(parts: &VirtioDeviceSet<'_>, model: MachineModel) -> Self {
        let mut slots = Vec::with_capacity(parts.count());
        let mut add = |transport, device| slots.push(VirtioDeviceSlot { transport, device });
        if parts.console {
            add(
                console::transport(),
                VirtioDevice::Console(ConsoleState::default()),
            );
        }
        if parts.entropy {
            add(entropy::transport(), VirtioDevice::Entropy);
        }
        for (index, disk) in parts.disks.iter().enumerate() {
            let device = VirtioDevice::Block(BlockState::new(index, disk));
            add(block::transport(disk, model), device);
        }
        for (nic, mac) in parts.nics.iter().enumerate() {
            add(
                net::transport(),
                VirtioDevice::Net(NetState::new(nic, *mac)),
            );
        }
        Self {
            slots,
            lines: 0,
            hidden: false,
        }
    }

    /// Makes all slots read as empty, or reveals them. Valid only while the devices are in their
    /// reset state.
    pub fn set_hidden(&mut self, hidden: bool) {
        self.hidden = hidden;
    }

    /// The number of devices.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether there are no devices.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The network interfaces, in slot order.
    pub fn nics(&self) -> impl Iterator<Item = &NetState> {
        self.slots.iter().filter_map(|slot| match &slot.device {
            VirtioDevice::Net(net) => Some(net),
            _ => None,
        })
    }

    /// Whether a queue was notified, so that [`Self::service`] must be called now.
    pub fn is_notified(&self) -> bool {
        self.slots.iter().any(|slot| slot.transport.is_notified())
    }

    /// When a device has to be serviced next.
    pub fn deadline(&self) -> DeviceDeadline {
        let deadlines = self.slots.iter().filter_map(|slot| match &slot.device {
            VirtioDevice::Block(block) => block.deadline(),
            _ => None,
        });
        deadlines.min()
    }

    /// Reads `size` bytes (1, 2, 4 or 8) at `offset` in the registers of device `slot`.
    pub fn read(&self, slot: usize, offset: u64, size: u8) -> u64 {
        let Some(slot) = self.slots.get(slot) else {
            return u64::MAX;
        };
        let whole = size == 4 && offset.is_multiple_of(4);
        if self.hidden {
            return if whole {
                mmio::read_placeholder(offset).into()
            } else {
                0
            };
        }
        let Some(start) = offset.checked_sub(CONFIG) else {
            return if whole {
                slot.transport.read(offset).into()
            } else {
                0
            };
        };
        let mut bytes = [0; 8];
        for (at, byte) in (start as usize..).zip(&mut bytes[..usize::from(size.min(8))]) {
            *byte = slot.config(at);
        }
        u64::from_le_bytes(bytes)
    }

    /// Writes `size` bytes (1, 2, 4 or 8) at `offset` in the registers of device `slot`.
    pub fn write(
        &mut self,
        slot: usize,
        offset: u64,
        size: u8,
        value: u64,
        effects: &mut Vec<DeviceEffect>,
    ) {
        let Some(slot) = self.slots.get_mut(slot).filter(|_| !self.hidden) else {
            return;
        };
        if let Some(start) = offset.checked_sub(CONFIG) {
            let bytes = value.to_le_bytes();
            for (at, byte) in (start as usize..).zip(&bytes[..usize::from(size.min(8))]) {
                slot.configure(at, *byte);
            }
            return;
        }
        if size != 4 || !offset.is_multiple_of(4) {
            return;
        }
        if slot.transport.write(offset, value as u32) == MmioWriteAction::Reset
            && let VirtioDevice::Block(block) = &mut slot.device
        {
            block.reset();
        }
        self.update_lines(effects);
    }

    /// Processes notified queues and completes due requests.
    pub fn service(&mut self, env: &mut VirtioContext<'_>, effects: &mut Vec<DeviceEffect>) {
        for slot in &mut self.slots {
            slot.try_or_fail_device(|slot| slot.service(env, effects));
        }
        self.update_lines(effects);
    }

    /// Delivers a frame to network interface `nic`.
    pub fn receive_frame(
        &mut self,
        nic: usize,
        frame: &[u8],
        env: &mut VirtioContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) {
        let is_net = |slot: &&mut VirtioDeviceSlot| matches!(slot.device, VirtioDevice::Net(_));
        if let Some(slot) = self.slots.iter_mut().filter(is_net).nth(nic) {
            slot.try_or_fail_device(|VirtioDeviceSlot { transport, device }| match device {
                VirtioDevice::Net(net) => net.receive(transport, env, frame),
                _ => Ok(()),
            });
        }
        self.update_lines(effects);
    }

    /// Delivers host bytes to the control console.
    pub fn receive_control(
        &mut self,
        bytes: &[u8],
        env: &mut VirtioContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) {
        for slot in &mut self.slots {
            if let VirtioDevice::Console(console) = &mut slot.device {
                console.receive(bytes);
                slot.try_or_fail_device(|slot| slot.process_queues(env, effects));
            }
        }
        self.update_lines(effects);
    }

    /// Counts a dropped frame for a network interface that has no driver yet.
    pub fn drop_frame(&mut self, nic: usize) {
        let mut nets = self
            .slots
            .iter_mut()
            .filter_map(|slot| match &mut slot.device {
                VirtioDevice::Net(net) => Some(net),
                _ => None,
            });
        if let Some(net) = nets.nth(nic) {
            net.count_drop();
        }
    }

    /// Queues bytes for a control console that has no driver yet.
    pub fn queue_control(&mut self, bytes: &[u8]) {
        for slot in &mut self.slots {
            if let VirtioDevice::Console(console) = &mut slot.device {
                console.receive(bytes);
            }
        }
    }

    /// Passes all in-flight writes to their disks as interrupted, at power-off.
    pub fn interrupt_disks(&mut self, memory: &CpuMemory, disks: &mut [VirtualDisk]) {
        for slot in &mut self.slots {
            if let VirtioDevice::Block(block) = &mut slot.device {
                block.interrupt(memory, disks);
            }
        }
    }

    /// Whether servicing the devices at `now` would complete a flush.
    pub(crate) fn has_flush_due(&self, now: VirtTime) -> bool {
        let mut devices = self.slots.iter().map(|slot| &slot.device);
        devices
            .any(|device| matches!(device, VirtioDevice::Block(block) if block.has_flush_due(now)))
    }

    /// Derives the levels of the shared lines: a line is asserted while one of its devices asserts.
    fn update_lines(&mut self, effects: &mut Vec<DeviceEffect>) {
        let mut lines = 0;
        for (index, slot) in (0..).zip(&self.slots) {
            lines |= u8::from(slot.transport.asserted()) << (index % LINES);
        }
        let changed = lines ^ std::mem::replace(&mut self.lines, lines);
        for line in (0..LINES).filter(|line| changed >> line & 1 != 0) {
            effects.push(DeviceEffect::Irq {
                line: VIRTIO_GSI + line,
                asserted: lines >> line & 1 != 0,
            });
        }
    }

    pub(crate) fn validate(&self) -> Validity {
        self.slots
            .iter()
            .try_for_each(|VirtioDeviceSlot { transport, device }| match device {
                VirtioDevice::Console(console) => transport.validate(2).and(console.validate()),
                VirtioDevice::Entropy => transport.validate(1),
                VirtioDevice::Block(block) => transport.validate(1).and(block.validate()),
                VirtioDevice::Net(net) => transport.validate(2).and(net.validate()),
            })
    }
}

impl VirtioDeviceSlot {
    /// Runs `work`, and marks the device as needing a reset if the driver violated the protocol.
    fn try_or_fail_device(&mut self, work: impl FnOnce(&mut Self) -> Result<(), VirtqueueError>) {
        if work(self).is_err() {
            self.transport.set_needs_reset();
            if let VirtioDevice::Block(block) = &mut self.device {
                block.reset_pending();
            }
        }
    }

    /// Processes notified queues, then completes due block requests.
    fn service(
        &mut self,
        env: &mut VirtioContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) -> Result<(), VirtqueueError> {
        let asked = self.transport.take_notified() != 0;
        if asked {
            self.process_queues(env, effects)?;
        }
        if let VirtioDevice::Block(block) = &mut self.device {
            if self.transport.is_live() {
                block.complete(&mut self.transport, env)?;
            } else {
                block.reset_pending();
            }
        }
        Ok(())
    }

    /// Processes the queues of a live device.
    fn process_queues(
        &mut self,
        env: &mut VirtioContext<'_>,
        effects: &mut Vec<DeviceEffect>,
    ) -> Result<(), VirtqueueError> {
        let Self { transport, device } = self;
        if !transport.is_live() {
            return Ok(());
        }
        match device {
            VirtioDevice::Console(console) => console.service(transport, env, effects),
            VirtioDevice::Entropy => entropy::service(transport, env),
            VirtioDevice::Block(block) => block.submit(transport, env),
            VirtioDevice::Net(net) => net.service(transport, env, effects),
        }
    }

    /// Reads a byte of the configuration space; zero beyond its end.
    fn config(&self, at: usize) -> u8 {
        let byte = match &self.device {
            VirtioDevice::Block(block) => block.config(&self.transport).get(at).copied(),
            VirtioDevice::Net(net) => net.config().get(at).copied(),
            VirtioDevice::Console(_) | VirtioDevice::Entropy => None,
        };
        byte.unwrap_or(0)
    }

    fn configure(&mut self, at: usize, value: u8) {
        if let VirtioDevice::Block(block) = &mut self.device {
            block.configure(&self.transport, at, value);
        }
    }
}
