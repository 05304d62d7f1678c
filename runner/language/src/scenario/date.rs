//! Parsing of the `date` key, which sets the guests' clocks at power-on.

use std::ops::RangeInclusive;

use chrono::format::ParseErrorKind;
use chrono::{DateTime, Datelike};

use super::scalar::{ScalarError, ScalarErrorKind};

/// Linux has no dates before 1970 and refuses to set its clock past 2232.
const YEARS: RangeInclusive<i32> = 1970..=2199;

const HELP: &str = "write a date such as \"2026-12-26\" or a time such as \"2026-12-26T12:00:00Z\"";

/// Parses a date (midnight UTC) or an RFC 3339 time into nanoseconds since 1970.
pub(super) fn parse(text: &str) -> Result<i64, ScalarError> {
    let invalid = |fault, why: &str, help: &str| ScalarError {
        fault,
        why: why.to_owned(),
        help: help.to_owned(),
    };
    let text = text.trim();
    let with = |suffix: &str| DateTime::parse_from_rfc3339(&format!("{text}{suffix}"));
    let midnight = if text.contains(':') { "" } else { "T00:00:00Z" };
    let time = match with(midnight) {
        Ok(time) => time.to_utc(),
        Err(_) if with("Z").is_ok() => {
            let help = format!("write \"{text}Z\" for UTC, or add an offset such as `+02:00`");
            return Err(invalid(
                ScalarErrorKind::Ambiguous,
                "has no time zone",
                &help,
            ));
        }
        Err(_) if ["now", "today"].contains(&text.to_lowercase().as_str()) => {
            let why = "would make the run depend on the host's clock";
            return Err(invalid(ScalarErrorKind::Malformed, why, HELP));
        }
        Err(e) if e.kind() == ParseErrorKind::OutOfRange => {
            return Err(invalid(
                ScalarErrorKind::Range,
                "does not exist in the calendar",
                HELP,
            ));
        }
        Err(_) => return Err(invalid(ScalarErrorKind::Malformed, "is not a date", HELP)),
    };
    time.timestamp_nanos_opt()
        .filter(|_| YEARS.contains(&time.year()))
        .ok_or_else(|| invalid(ScalarErrorKind::Range, "is not between 1970 and 2199", HELP))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::units::date;

    #[test]
    fn dates_and_times_become_nanoseconds_and_print_back() {
        assert_eq!(parse("1970-01-02"), Ok(86_400_000_000_000));
        assert_eq!(parse("1970-01-01T02:00:01.5+02:00"), Ok(1_500_000_000));
        assert_eq!(parse("2030-05-06 07:08:09z"), parse("2030-05-06T07:08:09Z"));
        for text in [
            "2024-02-29",
            "2199-12-31T23:59:59Z",
            "2038-01-19T03:14:07.250Z",
        ] {
            assert_eq!(date(parse(text).unwrap()), text);
        }
    }

    #[test]
    fn other_text_is_refused_with_its_cause() {
        for (text, why) in [
            ("today", "host's clock"),
            ("2026-12-26T12:00:00", "no time zone"),
            ("2023-02-29", "calendar"),
            ("1969-12-31", "between"),
            ("1970-01-01T00:00:00+01:00", "between"),
            ("9999-01-01", "between"),
            ("01/02/2026", "not a date"),
            ("26-12-26", "not a date"),
            ("", "not a date"),
        ] {
            let found = parse(text).unwrap_err().why;
            assert!(found.contains(why), "{text}: {found}");
        }
    }
}
