//! Formatting of dates, durations, sizes and bandwidths in scenario syntax; the inverse of
//! [`super::scalar`].

use std::fmt::Write as _;

use chrono::{DateTime, NaiveTime, SecondsFormat};

/// Formats nanoseconds since 1970 for the `date` key: a plain date at midnight UTC, otherwise an
/// RFC 3339 time.
#[must_use]
pub fn date(ns: i64) -> String {
    let time = DateTime::from_timestamp_nanos(ns);
    match time.time() == NaiveTime::MIN {
        true => time.date_naive().to_string(),
        false => time.to_rfc3339_opts(SecondsFormat::AutoSi, true),
    }
}

/// Formats a duration, e.g. `1m30s` or `1500us`. The text is part of default fault names, and so of
/// the plan.
#[must_use]
pub fn duration(ns: u64) -> String {
    const UNITS: [(&str, u64); 6] = [
        ("h", 3_600_000_000_000),
        ("m", 60_000_000_000),
        ("s", 1_000_000_000),
        ("ms", 1_000_000),
        ("us", 1_000),
        ("ns", 1),
    ];
    if ns == 0 {
        return "0s".into();
    }
    let mut rest = ns;
    let mut out = String::new();
    for (unit, scale) in UNITS {
        // `1500ms` reads better than `1s500ms`, but `1m30s` better than `90s`.
        if unit == "s" && !rest.is_multiple_of(scale) {
            continue;
        }
        if matches!(unit, "ms" | "us") && !rest.is_multiple_of(scale) {
            continue;
        }
        if rest >= scale {
            let _ = write!(out, "{}{unit}", rest / scale);
            rest %= scale;
        }
    }
    out
}

/// Formats a size with the largest binary unit that is exact, e.g. `128MiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    let (mut n, mut unit) = (bytes, 0);
    while n > 0 && n.is_multiple_of(1024) && unit < 4 {
        n /= 1024;
        unit += 1;
    }
    format!("{n}{}", ["B", "KiB", "MiB", "GiB", "TiB"][unit])
}

/// Formats a bandwidth with the largest unit that is exact, e.g. `100Mbit`.
#[must_use]
pub fn bandwidth(bps: u64) -> String {
    let (mut n, mut unit) = (bps, 0);
    while n > 0 && n.is_multiple_of(1000) && unit < 3 {
        n /= 1000;
        unit += 1;
    }
    format!("{n}{}", ["bit", "kbit", "Mbit", "Gbit"][unit])
}

/// Formats a duration that may be negative, e.g. `-20ms`.
#[must_use]
pub fn signed(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "" };
    format!("{sign}{}", duration(ns.unsigned_abs()))
}
