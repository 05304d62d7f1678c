//! The 8254 interval timer (PIT) and the system control port 0x61.
//!
//! Channel 0 drives ISA interrupt 0, and channel 2 the speaker and a bit of port 0x61. Channel 1,
//! once the DRAM refresh timer, drives nothing. Counters do not tick: their values and deadlines
//! are computed from virtual time.

use serde::{Deserialize, Serialize};

use super::{DeviceDeadline, DeviceEffect};
use crate::time::VirtTime;
use crate::validate::Validity;
use channel::PitChannel;

mod channel;
#[cfg(test)]
mod tests;

/// The frequency of the counters in Hz.
pub const FREQUENCY: u64 = 1_193_182;

/// The ISA interrupt of channel 0.
pub const IRQ: u32 = 0;

const CONTROL: u16 = 0x43;
const SYSTEM_CONTROL: u16 = 0x61;

/// Channel indices.
const TIMER: usize = 0;
const SPEAKER: usize = 2;

/// Half the period of the refresh bit of port 0x61 in ticks, about 15 µs.
const REFRESH_TICKS: u64 = 18;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The state of the timer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PitState {
    channels: [PitChannel; 3],
    /// The writable bits of port 0x61: the gate of channel 2, the speaker and two check enables.
    system_control: u8,
    /// The level of the interrupt line.
    line: bool,
}

impl Default for PitState {
    fn default() -> Self {
        Self::new()
    }
}

impl PitState {
    /// A timer whose channels have not been programmed.
    pub fn new() -> Self {
        Self {
            channels: [
                PitChannel::new(true),
                PitChannel::new(true),
                PitChannel::new(false),
            ],
            system_control: 0,
            line: false,
        }
    }

    /// Whether `port` belongs to the timer: 0x40 to 0x43 and 0x61.
    pub const fn owns(port: u16) -> bool {
        matches!(port, 0x40..=0x43 | 0x61)
    }

    /// Reads a port.
    pub fn read(&mut self, port: u16, now: VirtTime) -> u8 {
        let tick = tick_at(now);
        match port {
            0x40..=0x42 => self.channels[usize::from(port - 0x40)].read(tick),
            SYSTEM_CONTROL => {
                let refresh = u8::from(!(tick / REFRESH_TICKS).is_multiple_of(2));
                let output = u8::from(self.channels[SPEAKER].output(tick));
                self.system_control | refresh << 4 | output << 5
            }
            // The control register can't be read.
            _ => 0xff,
        }
    }

    /// Writes a port.
    pub fn write(&mut self, port: u16, value: u8, now: VirtTime, effects: &mut Vec<DeviceEffect>) {
        self.expire(now, effects);
        let tick = tick_at(now);
        match port {
            0x40..=0x42 => self.channels[usize::from(port - 0x40)].write(value, tick),
            CONTROL => self.write_control(value, tick, effects),
            SYSTEM_CONTROL => {
                self.system_control = value & 15;
                self.channels[SPEAKER].set_gate(value & 1 != 0, tick);
            }
            _ => {}
        }
    }

    fn write_control(&mut self, value: u8, tick: u64, effects: &mut Vec<DeviceEffect>) {
        let selected = usize::from(value >> 6);
        let Some(channel) = self.channels.get_mut(selected) else {
            self.read_back(value, tick);
            return;
        };
        if value & 0x30 == 0 {
            channel.latch_count(tick);
            return;
        }
        channel.set_control(value & 0x3f);
        if selected == TIMER {
            self.set_line(false, effects);
        }
    }

    /// The read-back command: its count and status bits are active low.
    fn read_back(&mut self, value: u8, tick: u64) {
        for (index, channel) in self.channels.iter_mut().enumerate() {
            if value & 2 << index == 0 {
                continue;
            }
            if value & 0x20 == 0 {
                channel.latch_count(tick);
            }
            if value & 0x10 == 0 {
                channel.latch_status(tick);
            }
        }
    }

    /// When [`Self::expire`] must be called next.
    pub fn deadline(&self) -> DeviceDeadline {
        time_of(self.channels[TIMER].next_rise()?)
    }

    /// Advances channel 0 to `now` and updates ISA interrupt 0.
    ///
    /// The line rises with the output at a terminal count, and falls just before the next rise or
    /// when the channel is reprogrammed. Some modes start with the output high; that does not
    /// interrupt.
    pub fn expire(&mut self, now: VirtTime, effects: &mut Vec<DeviceEffect>) {
        if self.channels[TIMER].advance(tick_at(now)) {
            self.set_line(false, effects);
            self.set_line(true, effects);
        }
    }

    fn set_line(&mut self, asserted: bool, effects: &mut Vec<DeviceEffect>) {
        if self.line != asserted {
            self.line = asserted;
            effects.push(DeviceEffect::Irq {
                line: IRQ,
                asserted,
            });
        }
    }

    pub(crate) fn validate(&self) -> Validity {
        self.channels.iter().try_for_each(PitChannel::validate)
    }
}

/// The number of whole ticks since power-on.
fn tick_at(now: VirtTime) -> u64 {
    // The quotient is smaller than `now`, because a tick is longer than a nanosecond.
    (u128::from(now.0) * u128::from(FREQUENCY) / NANOS_PER_SECOND) as u64
}

/// The earliest time at which [`tick_at`] returns `tick`.
fn time_of(tick: u64) -> DeviceDeadline {
    let nanos = (u128::from(tick) * NANOS_PER_SECOND).div_ceil(u128::from(FREQUENCY));
    u64::try_from(nanos).ok().map(VirtTime)
}
