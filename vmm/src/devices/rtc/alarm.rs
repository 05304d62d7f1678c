//! Computes the next match of the RTC's alarm registers.

use super::*;

/// Alarm register values from this one up are wildcards.
const ANY: u8 = 0xc0;

impl RtcState {
    /// The first time after `seconds` (Unix seconds) that matches the alarm registers, or `None` if
    /// they hold an invalid time.
    pub(super) fn alarm_after(&self, seconds: i64) -> Option<i64> {
        let hour = self.alarm(HOUR_ALARM, 23)?;
        let minute = self.alarm(MINUTE_ALARM, 59)?;
        let second = self.alarm(SECOND_ALARM, 59)?;
        let mut time = seconds.checked_add(1)?;
        // Each step skips the rest of a non-matching hour, minute or second, largest unit first, so
        // a day takes at most 24 + 2 * (60 + 60) steps.
        for _ in 0..300 {
            let of_day = time.rem_euclid(86_400);
            let differs = |wanted: Option<u8>, shown: i64| {
                wanted.is_some_and(|wanted| i64::from(wanted) != shown)
            };
            if differs(hour, of_day / 3_600) {
                time = time.checked_add(3_600 - of_day % 3_600)?;
            } else if differs(minute, of_day / 60 % 60) {
                time = time.checked_add(60 - of_day % 60)?;
            } else if differs(second, of_day % 60) {
                time = time.checked_add(1)?;
            } else {
                return Some(time);
            }
        }
        None
    }

    /// Decodes an alarm register: `Some(None)` is a wildcard, and `None` never matches.
    fn alarm(&self, index: u8, max: u8) -> Option<Option<u8>> {
        let raw = self.get(index);
        if raw >= ANY {
            return Some(None);
        }
        let value = if index == HOUR_ALARM {
            self.decode_hour(raw)
        } else {
            self.decode(raw)
        };
        (value <= max).then_some(Some(value))
    }
}
