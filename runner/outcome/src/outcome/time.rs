//! Formatting of durations, timestamps and counts, using only integer arithmetic.

use chrono::{DateTime, SecondsFormat, Utc};

/// Nanoseconds in one second.
const SECOND_NS: u64 = 1_000_000_000;

/// Formats a duration in human units: `850 ns`, `12 ms`, `4.211 s`, `1 h 40 min`.
pub fn human_duration(duration_ns: u64) -> String {
    match duration_ns {
        0 => "0 s".to_owned(),
        1..1_000 => format!("{duration_ns} ns"),
        1_000..1_000_000 => with_fraction(duration_ns, 1_000, "µs"),
        1_000_000..SECOND_NS => with_fraction(duration_ns, 1_000_000, "ms"),
        _ => human_seconds(duration_ns),
    }
}

fn human_seconds(duration_ns: u64) -> String {
    let seconds = duration_ns / SECOND_NS;
    let (hours, minutes, rest) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    match (hours, minutes, rest) {
        (0, 0, _) => with_fraction(duration_ns, SECOND_NS, "s"),
        (0, _, 0) => format!("{minutes} min"),
        (0, _, _) => format!("{minutes} min {rest} s"),
        (_, 0, _) => format!("{} h", thousands(hours)),
        (_, _, _) => format!("{} h {minutes} min", thousands(hours)),
    }
}

/// Formats `value / unit` with at most three decimals and no trailing zeros.
fn with_fraction(value: u64, unit: u64, name: &str) -> String {
    let thousandths = u128::from(value) * 1_000 / u128::from(unit);
    let (whole, fraction) = (thousandths / 1_000, thousandths % 1_000);
    if fraction == 0 {
        return format!("{whole} {name}");
    }
    let digits = format!("{fraction:03}");
    format!("{whole}.{} {name}", digits.trim_end_matches('0'))
}

/// Formats a timestamp in seconds with exactly six decimals, so that timestamps align in a column.
///
/// The value is truncated, not rounded, so an event never appears later than it occurred.
pub fn seconds_micros(vtime_ns: u64) -> String {
    format!(
        "{}.{:06}",
        vtime_ns / SECOND_NS,
        vtime_ns % SECOND_NS / 1_000
    )
}

/// Formats a timestamp in seconds with nine decimals.
pub fn seconds_nanos(vtime_ns: u64) -> String {
    format!("{}.{:09}", vtime_ns / SECOND_NS, vtime_ns % SECOND_NS)
}

/// Formats a timestamp in seconds with three decimals, such as `4.211`.
pub fn seconds_millis(vtime_ns: u64) -> String {
    format!(
        "{}.{:03}",
        vtime_ns / SECOND_NS,
        vtime_ns % SECOND_NS / 1_000_000
    )
}

/// Formats a number with thousands separators: `1234567` becomes `1,234,567`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its singular or plural noun: `1 node`, `3 nodes`.
pub fn counted(number: u64, singular: &str, plural: &str) -> String {
    format!(
        "{} {}",
        thousands(number),
        if number == 1 { singular } else { plural }
    )
}

/// Formats Unix time in milliseconds as an RFC 3339 UTC date, such as `2026-03-01T12:00:00.250Z`.
///
/// Years after 9999 get a sign and more digits, up to chrono's last date.
pub fn rfc3339_utc(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms)
        .ok()
        .and_then(DateTime::from_timestamp_millis);
    time.unwrap_or(DateTime::<Utc>::MAX_UTC)
        .to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_human_units() {
        let cases = [
            (0, "0 s"),
            (850, "850 ns"),
            (1_500, "1.5 µs"),
            (12_000_000, "12 ms"),
            (4_211_003_000, "4.211 s"),
            (30 * SECOND_NS, "30 s"),
            (120 * SECOND_NS, "2 min"),
            (125 * SECOND_NS, "2 min 5 s"),
            (6_000 * SECOND_NS, "1 h 40 min"),
            (u64::MAX, "5,124,095 h 34 min"),
        ];
        for (duration_ns, expected) in cases {
            assert_eq!(human_duration(duration_ns), expected);
        }
    }

    #[test]
    fn timestamps_are_truncated() {
        assert_eq!(seconds_micros(4_211_003_999), "4.211003");
        assert_eq!(seconds_millis(999_999_999), "0.999");
    }

    #[test]
    fn dates_follow_the_gregorian_calendar() {
        assert_eq!(rfc3339_utc(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339_utc(951_782_400_250), "2000-02-29T00:00:00.250Z");
        assert_eq!(rfc3339_utc(4_107_542_399_999), "2100-02-28T23:59:59.999Z");
        assert_eq!(rfc3339_utc(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
    }

    #[test]
    fn the_largest_date_does_not_overflow() {
        assert!(rfc3339_utc(u64::MAX).ends_with('Z'));
    }

    #[test]
    fn thousands_are_grouped_from_the_right() {
        assert_eq!(thousands(7), "7");
        assert_eq!(thousands(1_234), "1,234");
        assert_eq!(thousands(1_234_567), "1,234,567");
    }
}
