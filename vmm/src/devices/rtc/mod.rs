//! The MC146818 real-time clock (RTC) and its 128 bytes of CMOS RAM.
//!
//! The clock does not tick: its value is computed from virtual time. Interrupt flags are updated on
//! guest accesses and at the deadlines of enabled interrupts.

use serde::{Deserialize, Serialize};

use super::{DeviceDeadline, DeviceEffect};
use crate::time::VirtTime;
use crate::validate::{Validity, require};
use calendar::CalendarDate;

mod alarm;
mod calendar;
mod registers;
#[cfg(test)]
mod tests;

use registers::*;

/// The default power-on date, 2024-01-01T00:00:00Z, in Unix seconds.
pub const DEFAULT_EPOCH: i64 = 1_704_067_200;

/// The index of the century register, as declared in the FADT.
pub const CENTURY: u8 = 0x32;

/// The ISA interrupt.
pub const IRQ: u32 = 8;

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The first update comes half a second after the divider leaves its reset.
const FIRST_UPDATE_NANOS: i64 = 500_000_000;

/// The update-in-progress flag rises this long before an update.
const UPDATE_NOTICE_NANOS: i64 = 244_000;

/// The frequency of the time base in Hz.
const TIME_BASE: i128 = 32_768;

/// The state of the clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RtcState {
    index: u8,
    /// The CMOS RAM. Its first bytes hold the stored (not computed) registers: alarm and control.
    ram: [[u8; 32]; 4],
    /// The clock shows `base` at `anchor` nanoseconds, which may be before power-on.
    base: i64,
    anchor: i64,
    /// The frozen date while the clock is stopped.
    held: Option<CalendarDate>,
    /// The time up to which the interrupt flags are current.
    #[serde(rename = "known")]
    flags_until: VirtTime,
    /// The level of the interrupt line.
    line: bool,
}

impl RtcState {
    /// A clock that shows `epoch` (Unix seconds, UTC) at power-on.
    pub fn new(epoch: i64) -> Self {
        let mut clock = Self {
            index: 0,
            ram: [[0; 32]; 4],
            base: epoch,
            anchor: 0,
            held: None,
            flags_until: VirtTime(0),
            line: false,
        };
        clock.set(A, A_DIVIDER_RUNS | 6);
        clock.set(B, B_24_HOURS);
        clock.set(D, D_VALID);
        clock
    }

    /// A clock that starts at `nanos` (since 1970, UTC). The fraction of a second determines the
    /// first update.
    pub fn at(nanos: i64) -> Self {
        Self {
            anchor: -nanos.rem_euclid(NANOS_PER_SECOND),
            ..Self::new(nanos.div_euclid(NANOS_PER_SECOND))
        }
    }

    /// Steps the clock by `by` nanoseconds without firing the alarms in between. A clock that the
    /// guest has stopped to set it keeps the date being set.
    pub fn shift(&mut self, by: i64, now: VirtTime, effects: &mut Vec<DeviceEffect>) {
        self.expire(now, effects);
        self.base = self.base.saturating_add(by.div_euclid(NANOS_PER_SECOND));
        self.anchor = self.anchor.saturating_sub(by.rem_euclid(NANOS_PER_SECOND));
        // Normalize, so that many small steps do not accumulate in the anchor.
        self.base = self
            .base
            .saturating_sub(self.anchor.div_euclid(NANOS_PER_SECOND) + 1);
        self.anchor = self.anchor.rem_euclid(NANOS_PER_SECOND) - NANOS_PER_SECOND;
    }

    /// Whether `port` belongs to the clock: 0x70 and 0x71.
    pub const fn owns(port: u16) -> bool {
        matches!(port, 0x70 | 0x71)
    }

    /// Reads a port.
    pub fn read(&mut self, port: u16, now: VirtTime, effects: &mut Vec<DeviceEffect>) -> u8 {
        if port != 0x71 {
            return 0xff;
        }
        self.expire(now, effects);
        let value = self.read_register(self.index, now);
        self.update_line(effects);
        value
    }

    /// Writes a port. The NMI mask bit of port 0x70 has no effect, because none of the NMI sources
    /// that it masks exists.
    pub fn write(&mut self, port: u16, value: u8, now: VirtTime, effects: &mut Vec<DeviceEffect>) {
        match port {
            0x70 => self.index = value & 0x7f,
            0x71 => {
                self.expire(now, effects);
                self.write_register(self.index, value, now);
                self.update_line(effects);
            }
            _ => {}
        }
    }

    /// When [`Self::expire`] must be called next. `None` while the line is already asserted.
    pub fn deadline(&self) -> DeviceDeadline {
        let enabled = self.get(B) & FLAGS;
        if enabled == 0 || self.line {
            return None;
        }
        let periodic = (enabled & FLAG_PERIODIC != 0).then(|| self.next_periodic());
        let update = (enabled & FLAG_UPDATE != 0).then(|| self.next_update());
        let alarm = (enabled & FLAG_ALARM != 0).then(|| self.next_alarm());
        [periodic, update, alarm]
            .into_iter()
            .flatten()
            .flatten()
            .min()
    }

    /// Sets the alarm, periodic and update flags that are due by `now`, and updates ISA interrupt
    /// 8.
    pub fn expire(&mut self, now: VirtTime, effects: &mut Vec<DeviceEffect>) {
        let happened = |next: DeviceDeadline| next.is_some_and(|time| time <= now);
        let mut flags = 0;
        if happened(self.next_periodic()) {
            flags |= FLAG_PERIODIC;
        }
        if happened(self.next_update()) {
            flags |= FLAG_UPDATE;
            // An alarm coincides with an update and is more expensive to compute.
            if happened(self.next_alarm()) {
                flags |= FLAG_ALARM;
            }
        }
        self.set(C, self.get(C) | flags);
        self.flags_until = self.flags_until.max(now);
        self.update_line(effects);
    }

    /// Recomputes the interrupt request flag and the line from the flags and their enable bits.
    fn update_line(&mut self, effects: &mut Vec<DeviceEffect>) {
        let flags = self.get(C) & FLAGS;
        let line = flags & self.get(B) != 0;
        self.set(C, flags | if line { C_REQUEST } else { 0 });
        if line != self.line {
            self.line = line;
            effects.push(DeviceEffect::Irq {
                line: IRQ,
                asserted: line,
            });
        }
    }

    /// Nanoseconds from the anchor to `now`.
    fn since_anchor(&self, now: VirtTime) -> i64 {
        i64::try_from(now.0)
            .unwrap_or(i64::MAX)
            .saturating_sub(self.anchor)
    }

    /// The clock's value at `now` in Unix seconds, ignoring any hold.
    fn seconds(&self, now: VirtTime) -> i64 {
        self.base
            .saturating_add(self.since_anchor(now).div_euclid(NANOS_PER_SECOND))
    }

    /// The virtual time at which the clock reaches `seconds`.
    fn time_of(&self, seconds: i64) -> DeviceDeadline {
        let nanos = (i128::from(seconds) - i128::from(self.base)) * i128::from(NANOS_PER_SECOND);
        u64::try_from(nanos + i128::from(self.anchor))
            .ok()
            .map(VirtTime)
    }

    fn next_update(&self) -> DeviceDeadline {
        if self.held.is_some() {
            return None;
        }
        self.time_of(self.seconds(self.flags_until).checked_add(1)?)
    }

    fn next_alarm(&self) -> DeviceDeadline {
        if self.held.is_some() {
            return None;
        }
        self.time_of(self.alarm_after(self.seconds(self.flags_until))?)
    }

    fn next_periodic(&self) -> DeviceDeadline {
        let ticks: i128 = match self.get(A) & A_RATE {
            _ if self.is_divider_reset() => return None,
            0 => return None,
            // With a 32,768 Hz crystal, rates 1 and 2 alias rates 8 and 9.
            rate @ 1..=2 => 1 << (rate + 6),
            rate => 1 << (rate - 1),
        };
        let nanos = i128::from(NANOS_PER_SECOND);
        let now = i128::from(self.since_anchor(self.flags_until)) * TIME_BASE;
        let next = now.div_euclid(ticks * nanos) + 1;
        // The first nanosecond that is not before the tick.
        let time = -(-(next * ticks * nanos)).div_euclid(TIME_BASE);
        u64::try_from(time + i128::from(self.anchor))
            .ok()
            .map(VirtTime)
    }

    pub(crate) fn validate(&self) -> Validity {
        let has_date = self
            .held
            .is_none_or(|date| (0..=9999).contains(&date.year) && (1..=12).contains(&date.month));
        require(
            has_date && self.anchor >= -NANOS_PER_SECOND,
            "the RTC's date is out of range",
        )
    }
}
