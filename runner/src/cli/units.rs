//! Value parsers for command-line options: durations and sizes, written as in scenarios, and
//! vCPU scheduling.

use chaosrun_language::scenario::scalar::{self, ScalarError, ScalarErrorKind};
use chaosrun_vmm::machine::Interleaving;

/// The longest duration of the scenario language, about 292 years, in nanoseconds.
const DURATION_MAX: u64 = i64::MAX.unsigned_abs();

/// Parses a positive duration such as `100ms` into nanoseconds.
///
/// # Errors
/// A message for clap to print.
pub(super) fn duration(text: &str) -> Result<u64, String> {
    match scalar::duration(text) {
        Ok(0) => Err("the duration must be greater than zero".to_owned()),
        Ok(nanos) => Ok(nanos),
        // A huge limit such as `9999999999s` means "never".
        Err(error) if error.fault == ScalarErrorKind::Range && !text.contains('-') => {
            Ok(DURATION_MAX)
        }
        Err(error) => Err(message(text, &error)),
    }
}

/// Parses a size such as `256MiB` into bytes.
///
/// # Errors
/// A message for clap to print.
pub(super) fn size(text: &str) -> Result<u64, String> {
    scalar::size(text).map_err(|error| message(text, &error))
}

fn message(text: &str, error: &ScalarError) -> String {
    format!("`{text}` {}; {}", error.why, error.help)
}

/// Parses a vCPU scheduling policy: `round-robin`, `round-robin:5000`, `random` or `random:1-1000`.
/// The numbers are time slices in instructions.
///
/// # Errors
/// A message for clap to print.
pub(super) fn interleaving(text: &str) -> Result<Interleaving, String> {
    const FORMS: &str = "expected `round-robin`, `round-robin:5000`, `random` or `random:1-1000`";
    let count = |text: &str| match text.parse() {
        Ok(0) | Err(_) => Err(format!("`{text}` is not a number of instructions; {FORMS}")),
        Ok(count) => Ok(count),
    };
    match text.split_once(':') {
        None if text == "round-robin" => Ok(Interleaving::default()),
        None if text == "random" => Ok(Interleaving::Random {
            min: 1,
            max: 100_000,
        }),
        Some(("round-robin", quantum)) => Ok(Interleaving::RoundRobin {
            quantum: count(quantum)?,
        }),
        Some(("random", range)) => {
            let (min, max) = range.split_once('-').ok_or(FORMS)?;
            let (min, max) = (count(min)?, count(max)?);
            if min > max {
                return Err(format!(
                    "the minimum {min} is greater than the maximum {max}"
                ));
            }
            Ok(Interleaving::Random { min, max })
        }
        _ => Err(FORMS.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_scaled() {
        assert_eq!(duration("100ms"), Ok(100_000_000));
        assert_eq!(duration("2m"), Ok(120_000_000_000));
        assert_eq!(duration("1.5s"), Ok(1_500_000_000));
        assert_eq!(duration("9999999999s"), Ok(DURATION_MAX));
        assert_eq!(size("256MiB"), Ok(256 << 20));
        assert_eq!(size("0B"), Ok(0));
    }

    #[test]
    fn invalid_quantities_are_refused_with_advice() {
        for (text, expected) in [
            ("100", "100ms"),
            ("100kb", "`kb`"),
            ("", "300ms"),
            ("-1s", "negative"),
            ("0s", "greater than zero"),
        ] {
            let error = duration(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn interleavings_are_read() {
        assert_eq!(
            interleaving("round-robin:7"),
            Ok(Interleaving::RoundRobin { quantum: 7 })
        );
        assert_eq!(
            interleaving("random:1-9"),
            Ok(Interleaving::Random { min: 1, max: 9 })
        );
        for text in [
            "",
            "fair",
            "random:9-1",
            "random:0-1",
            "random:5",
            "round-robin:",
            "random:-",
        ] {
            assert!(interleaving(text).is_err(), "{text}");
        }
    }
}
