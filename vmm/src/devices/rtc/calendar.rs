//! Dates of the proleptic Gregorian calendar, in UTC.

use chrono::{DateTime, Datelike, NaiveDate, NaiveTime, Timelike};
use serde::{Deserialize, Serialize};

const SECONDS_PER_DAY: i64 = 86_400;

/// The representable range, years 0 to 9999, in Unix seconds.
const MAX_SECONDS: i64 = 253_402_300_799;
const MIN_SECONDS: i64 = -62_167_219_200;

/// A calendar date and time of day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CalendarDate {
    /// 0 to 9999.
    pub(super) year: i64,
    /// 1 to 12.
    pub(super) month: u8,
    /// 1 to 31.
    pub(super) day: u8,
    pub(super) hour: u8,
    pub(super) minute: u8,
    pub(super) second: u8,
}

impl CalendarDate {
    /// Converts Unix seconds, clamped to the representable range.
    pub(super) fn of_unix(seconds: i64) -> Self {
        let seconds = seconds.clamp(MIN_SECONDS, MAX_SECONDS);
        let time = DateTime::from_timestamp(seconds, 0).expect("chrono covers the years 0 to 9999");
        Self {
            year: time.year().into(),
            month: time.month() as u8,
            day: time.day() as u8,
            hour: time.hour() as u8,
            minute: time.minute() as u8,
            second: time.second() as u8,
        }
    }

    /// Converts to Unix seconds. A day beyond the end of the month overflows into the next month.
    pub(super) fn to_unix(self) -> i64 {
        let first = NaiveDate::from_ymd_opt(self.year as i32, self.month.into(), 1)
            .expect("the registers clamp the year and the month");
        let of_day =
            i64::from(self.hour) * 3_600 + i64::from(self.minute) * 60 + i64::from(self.second);
        let start = first.and_time(NaiveTime::MIN).and_utc().timestamp();
        start + (i64::from(self.day) - 1) * SECONDS_PER_DAY + of_day
    }

    /// 1 (Sunday) to 7.
    pub(super) fn weekday(self) -> u8 {
        // 1 January 1970 was a Thursday.
        ((self.to_unix().div_euclid(SECONDS_PER_DAY) + 4).rem_euclid(7) + 1) as u8
    }
}
