//! The system bus: routes a vCPU's MMIO, port and MSR accesses to devices.
//!
//! As on a PC, an unclaimed read returns all ones and an unclaimed write is dropped. Both are
//! counted.

use chaosrun_model::ModelRule;
use chaosrun_x86::{Bus, BusAccess, UserContext};

use super::platform::{MachinePlatform, PlatformState};
use crate::devices::pic::PicState;
use crate::devices::pit::PitState;
use crate::devices::reset::{ResetState, pm1};
use crate::devices::rtc::RtcState;
use crate::devices::sdk::SdkState;
use crate::devices::serial::SerialState;
use crate::devices::{DeviceEffect, hpet, ioapic, lapic};
use crate::dlog::{BusTransfer, DlogEvent};
use crate::ram::map;
use crate::time::VirtTime;

/// The device that an MMIO address belongs to, with the offset in its register page.
enum MmioTarget {
    Lapic(u32),
    Ioapic(u32),
    Hpet(u64),
    /// A virtio slot and the offset.
    Virtio(usize, u64),
}

impl MachinePlatform {
    /// Resolves `gpa` for `vcpu`. Each vCPU sees its own local APIC.
    fn mmio_target(&self, vcpu: u32, gpa: u64) -> Option<MmioTarget> {
        let own = self.state.lapics[vcpu as usize].mmio_base();
        if let Some(base) = own
            && let Some(offset) = gpa.checked_sub(base)
            && offset < lapic::PAGE_SIZE
        {
            return Some(MmioTarget::Lapic(offset as u32));
        }
        if let Some(offset) = gpa.checked_sub(ioapic::BASE)
            && offset < ioapic::PAGE_SIZE
        {
            return Some(MmioTarget::Ioapic(offset as u32));
        }
        if let Some(offset) = gpa.checked_sub(hpet::BASE)
            && offset < hpet::SIZE
            && self.tape.model().has(ModelRule::KvmPlatform)
        {
            return Some(MmioTarget::Hpet(offset));
        }
        let offset = gpa.checked_sub(map::VIRTIO_MMIO)?;
        let slot = usize::try_from(offset / map::VIRTIO_MMIO_STRIDE).ok()?;
        (slot < self.state.virtio.len())
            .then_some(MmioTarget::Virtio(slot, offset % map::VIRTIO_MMIO_STRIDE))
    }

    /// Writes an access to the determinism log, if there is one.
    fn log_access(
        &mut self,
        at: &BusAccess,
        event: fn(BusTransfer) -> DlogEvent,
        transfer: BusTransfer,
    ) {
        if self.log.is_some() {
            let time = self.access_time(at);
            let retired = self.retired_at(at);
            if let Some(log) = &mut self.log {
                log.write(time, retired, &event(transfer));
            }
        }
    }
}

/// A mask of the low `size` bytes.
fn mask(size: u8) -> u64 {
    if size >= 8 {
        u64::MAX
    } else {
        (1 << (8 * u32::from(size))) - 1
    }
}

impl Bus for MachinePlatform {
    fn system_call(&mut self, at: &mut BusAccess, user: &UserContext<'_>) {
        if self.probe.is_some()
            && let Some((regs, _)) = self.probe_transition(at, user, true)
            && regs != *user.regs
        {
            self.edited_call = Some(regs);
            at.stop = true;
            return;
        }
        // The shared boot is not traced, because it may be replayed instead of executed.
        if let Some(mut tracer) = self.tracer.take_if(|_| self.state.introduced) {
            at.stop |= tracer.on_entry(at.vcpu, user, || self.access_time(at));
            self.tracer = Some(tracer);
        }
    }

    fn user_return(&mut self, at: &mut BusAccess, user: &mut UserContext<'_>) {
        if let Some(mut tracer) = self.tracer.take() {
            let failed_writes = tracer.fails_writes();
            at.stop = tracer.on_return(at.vcpu, user, || self.access_time(at));
            if failed_writes && !tracer.fails_writes() {
                self.disks
                    .iter_mut()
                    .for_each(crate::disk::VirtualDisk::end_failing_sync);
            }
            self.tracer = Some(tracer);
        }
        if self.probe.is_some()
            && let Some(edited) = self.probe_transition(at, user, false)
        {
            (*user.regs, user.rip) = edited;
        }
    }

    fn guarded_store(&mut self, at: &mut BusAccess, user: &UserContext<'_>, address: u64) {
        let now = self.access_time(at);
        let tracer = self.tracer.as_mut();
        if tracer.is_some_and(|tracer| tracer.on_store(at.vcpu, user, address, now)) {
            self.probe_store(at, user, address);
        }
    }

    fn watched_edge(&mut self, at: &mut BusAccess, user: &UserContext<'_>, edge: u32) {
        let now = self.access_time(at);
        if let Some(tracer) = &mut self.tracer {
            tracer.on_edge(at.vcpu, user, edge, now);
        }
    }

    fn read_mmio(&mut self, at: &mut BusAccess, gpa: u64, size: u8) -> u64 {
        let vcpu = at.vcpu as usize;
        let value = match self.mmio_target(at.vcpu, gpa) {
            // A narrow read returns part of the 32-bit register; a wide read has a zero upper half.
            Some(MmioTarget::Lapic(offset)) => self.serve(at, |state, now, _| {
                u64::from(state.lapics[vcpu].read(offset & !3, now)) >> (8 * (offset & 3))
            }),
            Some(MmioTarget::Ioapic(offset)) => self.serve(at, |state, _, _| {
                u64::from(state.ioapic.read(offset & !3)) >> (8 * (offset & 3))
            }),
            Some(MmioTarget::Hpet(offset)) => hpet::read(offset, self.access_time(at)),
            Some(MmioTarget::Virtio(slot, offset)) => {
                self.serve(at, |state, _, _| state.virtio.read(slot, offset, size))
            }
            None => {
                self.state.unclaimed += 1;
                u64::MAX
            }
        } & mask(size);
        let transfer = BusTransfer {
            vcpu: at.vcpu,
            write: false,
            address: gpa,
            size,
            value,
        };
        self.log_access(at, DlogEvent::Mmio, transfer);
        value
    }

    fn write_mmio(&mut self, at: &mut BusAccess, gpa: u64, size: u8, value: u64) {
        let transfer = BusTransfer {
            vcpu: at.vcpu,
            write: true,
            address: gpa,
            size,
            value,
        };
        self.log_access(at, DlogEvent::Mmio, transfer);
        let vcpu = at.vcpu as usize;
        // APIC registers accept only 32-bit writes (SDM vol. 3, 11.4.1); a wider write is
        // truncated.
        let aligned = size >= 4 && gpa.is_multiple_of(4);
        match self.mmio_target(at.vcpu, gpa) {
            Some(MmioTarget::Virtio(slot, offset)) => self.serve(at, |state, _, effects| {
                state.virtio.write(slot, offset, size, value, effects);
            }),
            Some(MmioTarget::Hpet(_)) => {}
            Some(_) if !aligned => self.state.unclaimed += 1,
            Some(MmioTarget::Lapic(offset)) => self.serve(at, |state, now, effects| {
                state.lapics[vcpu].write(offset, value as u32, now, effects);
            }),
            Some(MmioTarget::Ioapic(offset)) => self.serve(at, |state, _, effects| {
                state.ioapic.write(offset, value as u32, effects);
            }),
            None => self.state.unclaimed += 1,
        }
    }

    fn read_port(&mut self, at: &mut BusAccess, port: u16, size: u8) -> u32 {
        let mut value = 0;
        let has_pm1 = self.tape.model().has(ModelRule::KvmPlatform);
        for index in 0..u16::from(size.min(4)) {
            let byte = self.serve(at, |state, now, effects| match port.wrapping_add(index) {
                port if has_pm1 && pm1::owns(port) => state.reset.read_pm1(port),
                port => read_byte(state, port, now, effects),
            });
            value |= u32::from(byte) << (8 * index);
        }
        let transfer = BusTransfer {
            vcpu: at.vcpu,
            write: false,
            address: port.into(),
            size,
            value: value.into(),
        };
        self.log_access(at, DlogEvent::Port, transfer);
        value
    }

    fn write_port(&mut self, at: &mut BusAccess, port: u16, size: u8, value: u32) {
        let transfer = BusTransfer {
            vcpu: at.vcpu,
            write: true,
            address: port.into(),
            size,
            value: value.into(),
        };
        self.log_access(at, DlogEvent::Port, transfer);
        if SdkState::owns(port) {
            self.serve(at, |state, _, _| {
                state.sdk.write(transfer.vcpu, port, size, value);
            });
            return;
        }
        let has_pm1 = self.tape.model().has(ModelRule::KvmPlatform);
        for (index, byte) in (0..).zip(value.to_le_bytes()).take(size.into()) {
            self.serve(at, |state, now, effects| match port.wrapping_add(index) {
                port if has_pm1 && pm1::owns(port) => state.reset.write_pm1(port, byte, effects),
                port => write_byte(state, port, byte, now, effects),
            });
        }
    }

    fn read_msr(&mut self, at: &mut BusAccess, index: u32) -> Option<u64> {
        if !lapic::owns_msr(index) {
            return None;
        }
        let vcpu = at.vcpu as usize;
        let value = self.serve(at, |state, now, _| state.lapics[vcpu].read_msr(index, now))?;
        let transfer = BusTransfer {
            vcpu: at.vcpu,
            write: false,
            address: index.into(),
            size: 8,
            value,
        };
        self.log_access(at, DlogEvent::Msr, transfer);
        Some(value)
    }

    fn write_msr(&mut self, at: &mut BusAccess, index: u32, value: u64) -> bool {
        let transfer = BusTransfer {
            vcpu: at.vcpu,
            write: true,
            address: index.into(),
            size: 8,
            value,
        };
        self.log_access(at, DlogEvent::Msr, transfer);
        let vcpu = at.vcpu as usize;
        lapic::owns_msr(index)
            && self.serve(at, |state, now, effects| {
                state.lapics[vcpu].write_msr(index, value, now, effects)
            })
    }

    fn apic_enabled(&mut self, at: &mut BusAccess) -> bool {
        self.state.lapics[at.vcpu as usize].is_enabled()
    }

    fn read_tsc(&mut self, at: &mut BusAccess) -> u64 {
        self.tsc_reads += 1;
        let now = self.access_time(at);
        self.state.tsc_read = Some(now);
        self.state.tsc.tsc(now)
    }

    fn tsc_adjusted(&mut self, at: &mut BusAccess, adjust: u64) {
        let vcpu = at.vcpu as usize;
        let clock = self.state.tsc.shifted(adjust);
        self.serve(at, |state, now, _| state.lapics[vcpu].set_tsc(clock, now));
    }

    fn read_cr8(&mut self, at: &mut BusAccess) -> u64 {
        self.state.lapics[at.vcpu as usize].cr8()
    }

    fn write_cr8(&mut self, at: &mut BusAccess, value: u64) {
        let vcpu = at.vcpu as usize;
        self.serve(at, |state, _, _| state.lapics[vcpu].set_cr8(value));
    }

    fn random(&mut self, _at: &mut BusAccess) -> u64 {
        self.random.any()
    }
}

fn read_byte(
    state: &mut PlatformState,
    port: u16,
    now: VirtTime,
    effects: &mut Vec<DeviceEffect>,
) -> u8 {
    if SerialState::owns(port) {
        state.serial.read(port, effects)
    } else if PicState::owns(port) {
        state.pic.read(port, effects)
    } else if PitState::owns(port) {
        state.pit.read(port, now)
    } else if RtcState::owns(port) {
        state.rtc.read(port, now, effects)
    } else if ResetState::owns(port) {
        state.reset.read(port)
    } else {
        state.unclaimed += 1;
        u8::MAX
    }
}

fn write_byte(
    state: &mut PlatformState,
    port: u16,
    value: u8,
    now: VirtTime,
    effects: &mut Vec<DeviceEffect>,
) {
    if SerialState::owns(port) {
        state.serial.write(port, value, effects);
    } else if PicState::owns(port) {
        state.pic.write(port, value, effects);
    } else if PitState::owns(port) {
        state.pit.write(port, value, now, effects);
    } else if RtcState::owns(port) {
        state.rtc.write(port, value, now, effects);
    } else if ResetState::owns(port) {
        state.reset.write(port, value, effects);
    } else {
        state.unclaimed += 1;
    }
}
