//! The host's clock, for progress, wall limits and the timings in reports. It never reaches a guest.

#![allow(
    clippy::disallowed_methods,
    reason = "this module wraps the host's clock"
)]

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The current time on the host's monotonic clock.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Milliseconds since the Unix epoch.
pub(super) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}

/// Today's date in UTC, such as `2027-01-31`.
pub(super) fn utc_date() -> String {
    chrono::DateTime::<chrono::Utc>::from(SystemTime::now())
        .date_naive()
        .to_string()
}
