//! One counter of the 8254. Times in this module are PIT ticks since power-on.

use serde::{Deserialize, Serialize};

use crate::invariant::invariant;
use crate::validate::{Validity, require_counters};

/// Whether a counter is running. A written count is loaded on the following tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum CounterPhase {
    /// Waiting for a complete count or for a gate trigger.
    Idle,
    /// The gate stopped the count this many ticks after it was loaded.
    Stopped(u64),
    /// Counting; the count was, or will be, loaded at this tick.
    Counting(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PitChannel {
    /// The low six bits of the last control word: access, mode, BCD.
    control: u8,
    /// The count that was loaded, 1 to 65536.
    reload: u32,
    /// A new count that replaces `reload` at the end of the current period.
    pending: Option<u32>,
    phase: CounterPhase,
    gate: bool,
    /// Whether a one-shot count has finished and raised the output.
    done: bool,
    /// The low byte of a two-byte count, while its high byte is missing.
    low_byte: Option<u8>,
    /// Whether the next byte to be read is the high one.
    high_next: bool,
    latched_count: Option<u16>,
    latched_status: Option<u8>,
}

impl PitChannel {
    pub(super) fn new(gate: bool) -> Self {
        Self {
            // Low then high byte, mode 3, binary: as firmware programs a channel.
            control: 0x36,
            reload: 0x1_0000,
            pending: None,
            phase: CounterPhase::Idle,
            gate,
            done: false,
            low_byte: None,
            high_next: false,
            latched_count: None,
            latched_status: None,
        }
    }

    /// The mode, 0 to 5. The top bit of the field is ignored for modes 2 and 3.
    fn mode(&self) -> u8 {
        match self.control >> 1 & 7 {
            6 => 2,
            7 => 3,
            mode => mode,
        }
    }

    fn access(&self) -> u8 {
        self.control >> 4 & 3
    }

    fn is_bcd(&self) -> bool {
        self.control & 1 != 0
    }

    fn is_periodic(&self) -> bool {
        matches!(self.mode(), 2 | 3)
    }

    /// Whether a rising gate, and not the written count, starts the counter.
    fn is_triggered(&self) -> bool {
        matches!(self.mode(), 1 | 5)
    }

    /// The count at which the counter wraps.
    fn modulus(&self) -> u32 {
        if self.is_bcd() { 10_000 } else { 0x1_0000 }
    }

    /// Writes a control word other than a latch command.
    pub(super) fn set_control(&mut self, control: u8) {
        *self = Self {
            control,
            gate: self.gate,
            reload: self.reload,
            ..Self::new(self.gate)
        };
    }

    /// Writes a byte of the count.
    pub(super) fn write(&mut self, value: u8, tick: u64) {
        let count = match (self.access(), self.low_byte.take()) {
            (1, _) => u16::from(value),
            (2, _) => u16::from(value) << 8,
            (_, Some(low)) => u16::from_le_bytes([low, value]),
            (_, None) => {
                self.low_byte = Some(value);
                if self.mode() == 0 {
                    self.phase = CounterPhase::Idle;
                }
                return;
            }
        };
        self.load(self.decode(count), tick);
    }

    /// Loads a completely written count.
    fn load(&mut self, count: u32, tick: u64) {
        self.advance(tick);
        if matches!(self.phase, CounterPhase::Counting(_))
            && (self.is_periodic() || self.is_triggered())
        {
            self.pending = Some(count);
            return;
        }
        self.reload = count;
        self.done = false;
        self.phase = match (self.is_triggered(), self.gate) {
            (true, _) => CounterPhase::Idle,
            (false, true) => CounterPhase::Counting(tick.saturating_add(1)),
            (false, false) => CounterPhase::Stopped(0),
        };
    }

    /// Sets the gate input.
    pub(super) fn set_gate(&mut self, gate: bool, tick: u64) {
        self.advance(tick);
        if gate == std::mem::replace(&mut self.gate, gate) {
            return;
        }
        let next = tick.saturating_add(1);
        self.phase = match (self.mode(), self.phase, gate) {
            (1 | 5, _, true) => {
                self.reload = self.pending.take().unwrap_or(self.reload);
                self.done = false;
                CounterPhase::Counting(next)
            }
            (0 | 4, CounterPhase::Counting(origin), false) => {
                CounterPhase::Stopped(tick.saturating_sub(origin))
            }
            (0 | 4, CounterPhase::Stopped(elapsed), true) => {
                CounterPhase::Counting(tick.saturating_sub(elapsed))
            }
            (2 | 3, CounterPhase::Counting(_), false) => {
                self.reload = self.pending.take().unwrap_or(self.reload);
                CounterPhase::Stopped(0)
            }
            (2 | 3, CounterPhase::Stopped(_), true) => CounterPhase::Counting(next),
            (_, phase, _) => phase,
        };
    }

    /// Advances the counter to `tick`. Returns whether the output rose at a terminal count at least
    /// once.
    pub(super) fn advance(&mut self, tick: u64) -> bool {
        let Some(rise) = self.next_rise().filter(|rise| *rise <= tick) else {
            return false;
        };
        if self.is_periodic() {
            self.reload = self.pending.take().unwrap_or(self.reload);
            let late = tick - rise;
            self.phase = CounterPhase::Counting(tick - late % self.period());
        } else {
            self.done = true;
        }
        // Otherwise the run loop would service this deadline forever without executing
        // instructions.
        invariant!(
            self.next_rise().is_none_or(|rise| rise > tick),
            "the next deadline of an expired PIT counter must be in the future"
        );
        true
    }

    /// The tick at which the output rises next at the end of a count.
    pub(super) fn next_rise(&self) -> Option<u64> {
        let CounterPhase::Counting(origin) = self.phase else {
            return None;
        };
        match self.mode() {
            _ if self.done => None,
            2 | 3 => origin.checked_add(self.period()),
            0 | 1 => origin.checked_add(self.reload.into()),
            // The strobe is low for the tick of the terminal count.
            _ => origin.checked_add(u64::from(self.reload) + 1),
        }
    }

    /// The length of a period. A count of one is not allowed in the periodic modes.
    fn period(&self) -> u64 {
        u64::from(self.reload.max(2))
    }

    /// Ticks since the count was loaded, or `None` before that.
    fn elapsed(&self, tick: u64) -> Option<u64> {
        match self.phase {
            CounterPhase::Idle => None,
            CounterPhase::Stopped(elapsed) => Some(elapsed),
            CounterPhase::Counting(origin) => tick.checked_sub(origin),
        }
    }

    /// Whether the output is high.
    pub(super) fn output(&mut self, tick: u64) -> bool {
        self.advanced_to(tick).output_now(tick)
    }

    /// A copy of this channel advanced to `tick`. Reads use it so that they do not consume the edge
    /// from which [`Self::advance`] raises the interrupt.
    fn advanced_to(&self, tick: u64) -> Self {
        let mut present = self.clone();
        present.advance(tick);
        present
    }

    fn output_now(&self, tick: u64) -> bool {
        let elapsed = self.elapsed(tick);
        let reload = u64::from(self.reload);
        match self.mode() {
            0 => elapsed.is_some_and(|elapsed| elapsed >= reload),
            1 => elapsed.is_none_or(|elapsed| elapsed >= reload),
            // A low gate forces the output high.
            2 | 3 if !self.gate => true,
            2 => elapsed.is_none_or(|elapsed| elapsed + 1 != self.period()),
            3 => elapsed.is_none_or(|elapsed| elapsed < self.period().div_ceil(2)),
            _ => elapsed != Some(reload),
        }
    }

    /// The value of the counting element at `tick`.
    fn count_now(&self, tick: u64) -> u16 {
        let elapsed = self.elapsed(tick).unwrap_or(0);
        let value = match self.mode() {
            2 => self.period() - elapsed.min(self.period() - 1),
            3 => {
                // Mode 3 counts down by two from an even number, twice per period.
                let half = self.period().div_ceil(2);
                let position = if elapsed < half {
                    elapsed
                } else {
                    elapsed - half
                };
                (self.period() & !1).saturating_sub(2 * position)
            }
            _ => {
                let modulus = u64::from(self.modulus());
                (u64::from(self.reload) + modulus - elapsed % modulus) % modulus
            }
        };
        self.encode(value as u32 % self.modulus())
    }

    pub(super) fn latch_count(&mut self, tick: u64) {
        if self.latched_count.is_none() {
            self.latched_count = Some(self.advanced_to(tick).count_now(tick));
        }
    }

    pub(super) fn latch_status(&mut self, tick: u64) {
        if self.latched_status.is_none() {
            let present = self.advanced_to(tick);
            // The null count flag: the written count has not been loaded yet.
            let null = present.pending.is_some() || present.elapsed(tick).is_none();
            let output = present.output_now(tick);
            self.latched_status = Some(u8::from(output) << 7 | u8::from(null) << 6 | self.control);
        }
    }

    /// Reads the status if it is latched, then a byte of the count.
    pub(super) fn read(&mut self, tick: u64) -> u8 {
        if let Some(status) = self.latched_status.take() {
            return status;
        }
        let count = match self.latched_count {
            Some(count) => count,
            None => self.advanced_to(tick).count_now(tick),
        };
        let [low, high] = count.to_le_bytes();
        match self.access() {
            1 => {
                self.latched_count = None;
                low
            }
            2 => {
                self.latched_count = None;
                high
            }
            _ if self.high_next => {
                self.high_next = false;
                self.latched_count = None;
                high
            }
            _ => {
                self.high_next = true;
                low
            }
        }
    }

    /// Decodes a written count; zero means the maximum.
    fn decode(&self, count: u16) -> u32 {
        let value = if self.is_bcd() {
            (0..4).rev().fold(0, |value, digit| {
                value * 10 + u32::from(count >> (4 * digit) & 15)
            })
        } else {
            count.into()
        };
        // Digits above nine are invalid BCD; the value is reduced modulo the counter's range.
        match value % self.modulus() {
            0 => self.modulus(),
            value => value,
        }
    }

    /// Encodes a value below [`Self::modulus`] as binary or BCD.
    fn encode(&self, value: u32) -> u16 {
        if !self.is_bcd() {
            return value as u16;
        }
        let digits = [1, 10, 100, 1000].map(|weight| (value / weight % 10) as u16);
        digits[3] << 12 | digits[2] << 8 | digits[1] << 4 | digits[0]
    }

    pub(super) fn validate(&self) -> Validity {
        match self.phase {
            CounterPhase::Idle => Ok(()),
            CounterPhase::Stopped(ticks) | CounterPhase::Counting(ticks) => {
                require_counters(&[ticks])
            }
        }
    }
}
