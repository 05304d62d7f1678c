//! The external controls of a machine: input, output, pauses, throttling and clock faults.

use super::io::{MachineInput, MachineOutput};
use super::vm::Machine;
use crate::devices::ioapic;
use crate::disk::VirtualDisk;
use crate::time::VirtTime;

impl Machine {
    /// Takes the outputs since the last call, in time order.
    pub fn take_outputs(&mut self) -> Vec<MachineOutput> {
        self.platform.outputs.take()
    }

    /// The number of non-console outputs dropped because the buffer was full.
    pub fn outputs_dropped(&self) -> u64 {
        self.platform.outputs.dropped()
    }

    /// Delivers an input at the current time. Input for a device or vCPU that does not exist is
    /// ignored.
    pub fn input(&mut self, input: MachineInput) {
        match input {
            MachineInput::Frame { nic, bytes } => {
                self.platform
                    .with_virtio(&mut self.ram, |virtio, env, effects| {
                        virtio.receive_frame(nic, &bytes, env, effects);
                    });
            }
            MachineInput::Control(bytes) => {
                self.platform
                    .with_virtio(&mut self.ram, |virtio, env, effects| {
                        virtio.receive_control(&bytes, env, effects);
                    });
            }
            MachineInput::Irq { line } => self.platform.pulse(line),
            MachineInput::Nmi { vcpu } => {
                if let Some(signals) = self.platform.state.signals.get_mut(vcpu as usize) {
                    signals.nmi = true;
                }
            }
            MachineInput::TimerNow { vcpu } => {
                if let Some(lapic) = self.platform.state.lapics.get_mut(vcpu as usize) {
                    lapic.fire_timer();
                }
            }
        }
    }

    /// Sets the execution rate in instructions per microsecond of virtual time; zero counts as one.
    pub fn set_rate(&mut self, instructions_per_us: u64) {
        self.platform.state.clock.set_rate(instructions_per_us);
    }

    /// Advances the clock to `time` without executing, as in a pause. Deadlines in between fire
    /// afterwards. Does nothing if `time` has passed.
    pub fn skip_to(&mut self, time: VirtTime) {
        self.platform.state.clock.jump(time);
        let now = self.now();
        self.platform.state.watchdog.restart_after_pause(now);
    }

    /// Makes the local APIC timers expire `by_ns` nanoseconds late; zero ends the delay.
    pub fn delay_timers(&mut self, by_ns: u64) {
        self.platform.state.timer_delay = by_ns;
    }

    /// Sets the total offset that clock faults apply to the guest's date and RTC. A running kernel
    /// rereads neither on its own.
    pub fn set_realtime_offset(&mut self, moved_ns: i64) {
        self.platform.step(|state, effects| {
            let by = state.wall.set_offset(moved_ns);
            if state.introduced {
                state.rtc.shift(by, state.clock.now(), effects);
            }
        });
    }

    /// Disk number `index`.
    pub fn disk_mut(&mut self, index: usize) -> Option<&mut VirtualDisk> {
        self.platform.disks.get_mut(index)
    }

    /// Powers off and returns the disks. In-flight writes are interrupted.
    pub fn into_disks(mut self) -> Vec<VirtualDisk> {
        self.platform.with_virtio(&mut self.ram, |virtio, env, _| {
            virtio.interrupt_disks(env.memory, env.disks);
        });
        std::mem::take(&mut self.platform.disks)
    }

    /// The time of the next event in the absence of input: `None` if a vCPU is runnable now,
    /// `VirtTime(u64::MAX)` if nothing is scheduled.
    pub fn next_event(&self) -> Option<VirtTime> {
        if self.has_stopped() {
            return Some(VirtTime(u64::MAX));
        }
        if self.is_busy() {
            return None;
        }
        Some(self.platform.deadline().unwrap_or(VirtTime(u64::MAX)))
    }
}

impl super::platform::MachinePlatform {
    /// Pulses an interrupt line, unless a device is asserting it.
    fn pulse(&mut self, line: u32) {
        if line >= ioapic::PINS || self.state.ioapic.asserted(ioapic::pin_of_line(line)) {
            return;
        }
        self.step(|_, effects| {
            for asserted in [true, false] {
                effects.push(crate::devices::DeviceEffect::Irq { line, asserted });
            }
        });
    }
}
