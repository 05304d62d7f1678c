//! The guest's real-time clock. At boot, the kernel reads it from an RTC with a resolution of one
//! second.
//!
//! The machine knows the date to the nanosecond, and the offset that faults have added to it. Init
//! sets CLOCK_REALTIME to that date once, before any program starts. After that it applies only the
//! steps that faults make, so a program's own changes to the clock persist.

use std::io;

use chaosrun_sdk::__private::{date, date_moved};

use crate::{report, sys};

/// The number of samples per measurement. An interrupt between the two readings can only make a
/// sample too large, so the minimum is used.
const COMPARISONS: usize = 8;
/// The error that is tolerated after setting the clock. Steps are exact, but a TSC-based clock has
/// fractions of a nanosecond, and any other is read slightly before the machine's date.
const TOLERANCE_NS: i64 = 1_000;
/// The name of the kernel's current clock source.
const CLOCKSOURCE: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

/// Tracks how much of the faults' date offset has been applied to CLOCK_REALTIME.
#[derive(Debug, Default)]
pub struct RealtimeClock {
    followed_ns: i64,
}

impl RealtimeClock {
    /// Sets CLOCK_REALTIME to the machine's date.
    pub fn set(&mut self) {
        let uses_tsc = std::fs::read_to_string(CLOCKSOURCE).is_ok_and(|name| name.trim() == "tsc");
        let Some((error, followed)) = measure_lag(uses_tsc) else {
            // Init is not running under chaosrun, which has already been reported.
            return;
        };
        self.followed_ns = followed;
        let wrong = |error: i64| io::Error::other(format!("the clock is still {error} ns behind"));
        let set = sys::step_clock(error).and_then(|()| match measure_lag(uses_tsc) {
            // If a fault moved the date meanwhile, its `ClockFollow` command will apply the step.
            Some((error, now)) if now == followed && error.abs() > TOLERANCE_NS && uses_tsc => {
                Err(wrong(error))
            }
            _ => Ok(()),
        });
        report::attempt("set the clock", set);
    }

    /// Applies the part of the faults' offset that has not been applied yet.
    ///
    /// # Errors
    /// The machine does not report its date, or the kernel rejects the new one.
    pub fn follow(&mut self) -> Result<(), String> {
        let moved = date_moved().ok_or("the machine does not report its date")?;
        sys::step_clock(moved.saturating_sub(self.followed_ns))
            .map_err(|error| error.to_string())?;
        self.followed_ns = moved;
        Ok(())
    }
}

/// How far CLOCK_REALTIME lags behind the machine's date, and the faults' offset at that time, in
/// nanoseconds.
fn measure_lag(uses_tsc: bool) -> Option<(i64, i64)> {
    loop {
        let moved = date_moved()?;
        let mut least = i64::MAX;
        for _ in 0..COMPARISONS {
            let realtime = sys::date_ns();
            least = least.min(date(uses_tsc)?.saturating_sub(realtime));
        }
        // Retry if a fault moved the date during the measurement.
        if date_moved()? == moved {
            return Some((least, moved));
        }
    }
}
