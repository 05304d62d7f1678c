//! Parsers for values with units: durations, sizes, bandwidths, probabilities, rates, drifts and
//! seed ranges. All results are exact integers or ratios.

use chaosrun_chance::Chance;

use super::wording::clipped;

/// The maximum number of characters of an unknown unit that a message shows.
const SHOWN_CHARS: usize = 24;

/// An invalid value: the reason, and what to write instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalarError {
    /// The kind of error.
    pub fault: ScalarErrorKind,
    /// The reason, phrased to follow the value, e.g. `has no unit`.
    pub why: String,
    /// Advice on what to write instead.
    pub help: String,
}

/// The kind of error in a value with a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalarErrorKind {
    /// A number without a unit.
    MissingUnit,
    /// Invalid syntax or an unknown unit.
    Malformed,
    /// An ambiguous unit such as `kB`.
    Ambiguous,
    /// Too large or too small.
    Range,
    /// A probability above 1.
    AboveOne,
}

fn invalid<T>(
    fault: ScalarErrorKind,
    why: impl Into<String>,
    help: impl Into<String>,
) -> Result<T, ScalarError> {
    Err(ScalarError {
        fault,
        why: why.into(),
        help: help.into(),
    })
}

/// Reduces a fraction to its lowest terms. `den` must not be 0.
fn reduced(num: u64, den: u64) -> (u64, u64) {
    let (mut a, mut b) = (num, den);
    while b != 0 {
        (a, b) = (b, a % b);
    }
    let divisor = a.max(1);
    (num / divisor, (den / divisor).max(1))
}

/// Splits off the leading digits, underscores and dots.
fn split_number(text: &str) -> (&str, &str) {
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.' && c != '_')
        .unwrap_or(text.len());
    text.split_at(end)
}

/// Multiplies a decimal number by `scale` exactly. Returns `None` if the number is malformed, or
/// the result is too large or not an integer.
fn scaled(number: &str, scale: u128) -> Option<u128> {
    let plain = number.replace('_', "");
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    if whole.is_empty() && fraction.is_empty()
        || fraction.contains('.')
        || fraction.len() > 18
        || whole.len() > 24
    {
        return None;
    }
    let whole: u128 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let tens = 10u128.pow(u32::try_from(fraction.len()).ok()?);
    let part: u128 = if fraction.is_empty() {
        0
    } else {
        fraction.parse().ok()?
    };
    let value = whole
        .checked_mul(tens)?
        .checked_add(part)?
        .checked_mul(scale)?;
    (value % tens == 0).then_some(value / tens)
}

const DURATION_HELP: &str =
    "write a number and a unit (ns, us, ms, s, m, h), e.g. \"300ms\" or \"1m30s\"";

/// Parses a duration such as `300ms`, `1m30s` or `1.5s` into nanoseconds.
///
/// # Errors
/// The text is malformed, has no unit, is negative, or exceeds `i64::MAX` nanoseconds.
pub fn duration(text: &str) -> Result<u64, ScalarError> {
    let mut rest = text.trim();
    if rest.is_empty() {
        return invalid(ScalarErrorKind::Malformed, "is empty", DURATION_HELP);
    }
    if rest == "0" {
        return Ok(0);
    }
    if rest.starts_with('-') {
        return invalid(
            ScalarErrorKind::Range,
            "is negative",
            "this duration can't be negative",
        );
    }
    let mut total: u128 = 0;
    while !rest.is_empty() {
        let (number, tail) = split_number(rest);
        if number.is_empty() {
            return invalid(
                ScalarErrorKind::Malformed,
                "is not a duration",
                DURATION_HELP,
            );
        }
        let end = tail
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(end);
        let scale = nanoseconds(unit.trim(), number, text)?;
        let Some(part) = scaled(number, scale) else {
            return invalid(
                ScalarErrorKind::Malformed,
                "is not a whole number of nanoseconds",
                DURATION_HELP,
            );
        };
        total = total.saturating_add(part);
        rest = tail;
    }
    // Virtual time must fit an `i64`, so that differences can't overflow.
    match i64::try_from(total) {
        Ok(n) => Ok(n.unsigned_abs()),
        Err(_) => invalid(
            ScalarErrorKind::Range,
            "is longer than 292 years",
            "the longest duration is about 2,500,000 hours",
        ),
    }
}

/// Returns the nanoseconds per `unit`. `number` and the whole `text` are used in error messages.
fn nanoseconds(unit: &str, number: &str, text: &str) -> Result<u128, ScalarError> {
    let unknown = |instead: String| {
        let what = format!("has the unknown unit `{}`", clipped(unit, SHOWN_CHARS));
        invalid(ScalarErrorKind::Malformed, what, instead)
    };
    match unit {
        "ns" => Ok(1),
        "us" | "µs" | "μs" => Ok(1_000),
        "ms" => Ok(1_000_000),
        "s" => Ok(1_000_000_000),
        "m" => Ok(60_000_000_000),
        "h" => Ok(3_600_000_000_000),
        "" => invalid(
            ScalarErrorKind::MissingUnit,
            "has no unit",
            format!("write \"{text}s\" for seconds or \"{text}ms\" for milliseconds"),
        ),
        "sec" | "secs" | "second" | "seconds" => unknown(format!("write \"{number}s\"")),
        "min" | "mins" | "minute" | "minutes" => unknown(format!("write \"{number}m\"")),
        "d" | "day" | "days" => invalid(
            ScalarErrorKind::Malformed,
            "uses days, which are not supported",
            "the largest unit is the hour, e.g. \"24h\"",
        ),
        _ => unknown(DURATION_HELP.into()),
    }
}

/// Parses a duration that may be negative, such as `-5s`, into nanoseconds.
///
/// # Errors
/// The text after the sign is not a valid [`duration`].
pub fn signed_duration(text: &str) -> Result<i64, ScalarError> {
    let text = text.trim();
    let (negative, rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let n = duration(rest)?.cast_signed();
    Ok(if negative { -n } else { n })
}

/// Parses a range of durations such as `100ms..2s`. A single duration gives equal bounds.
///
/// # Errors
/// A bound is not a valid [`duration`], or the first exceeds the second.
pub fn duration_range(text: &str) -> Result<(u64, u64), ScalarError> {
    let Some((from, to)) = text.split_once("..") else {
        let one = duration(text)?;
        return Ok((one, one));
    };
    let (from, to) = (duration(from)?, duration(to.trim_start_matches('='))?);
    if from > to {
        return invalid(
            ScalarErrorKind::Range,
            "ends before it begins",
            "write the shorter duration first",
        );
    }
    Ok((from, to))
}

const SIZE_HELP: &str = "write a number and a unit (B, KiB, MiB, GiB, TiB), e.g. \"128MiB\"";

/// Parses a size such as `128MiB` into bytes.
///
/// # Errors
/// The text is malformed or too large, or its unit is missing or ambiguous.
pub fn size(text: &str) -> Result<u64, ScalarError> {
    let text = text.trim();
    let (number, unit) = split_number(text);
    if number.is_empty() {
        return invalid(ScalarErrorKind::Malformed, "is not a size", SIZE_HELP);
    }
    let scale: u128 = match unit.trim() {
        "B" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "TiB" => 1 << 40,
        "" => {
            return invalid(
                ScalarErrorKind::MissingUnit,
                "has no unit",
                format!("write \"{number}MiB\", \"{number}GiB\" or \"{number}B\""),
            );
        }
        other => {
            let lower = other.to_lowercase();
            if let Some(letter) = lower
                .chars()
                .next()
                .filter(|c| "kmgt".contains(*c) && lower.len() <= 3)
            {
                let binary = format!("{number}{}iB", letter.to_ascii_uppercase());
                return invalid(
                    ScalarErrorKind::Ambiguous,
                    format!(
                        "has the unit `{}`, which can mean powers of 1000 or of 1024",
                        clipped(other, SHOWN_CHARS)
                    ),
                    format!("write \"{binary}\" for powers of 1024"),
                );
            }
            return invalid(
                ScalarErrorKind::Malformed,
                format!("has the unknown unit `{}`", clipped(other, SHOWN_CHARS)),
                SIZE_HELP,
            );
        }
    };
    match scaled(number, scale).map(u64::try_from) {
        Some(Ok(n)) if n <= i64::MAX.unsigned_abs() => Ok(n),
        Some(_) => invalid(ScalarErrorKind::Range, "is too large", SIZE_HELP),
        None => invalid(
            ScalarErrorKind::Malformed,
            "is not a whole number of bytes",
            SIZE_HELP,
        ),
    }
}

const BANDWIDTH_HELP: &str = "write bits per second, e.g. \"100Mbit\" or \"1Gbit\"";

/// Parses a bandwidth such as `1Gbit` or `100Mbit/s` into bits per second.
///
/// # Errors
/// The text is malformed, zero or too large, or its unit is missing or ambiguous.
pub fn bandwidth(text: &str) -> Result<u64, ScalarError> {
    let text = text.trim();
    let (number, unit) = split_number(text);
    if number.is_empty() {
        return invalid(
            ScalarErrorKind::Malformed,
            "is not a bandwidth",
            BANDWIDTH_HELP,
        );
    }
    let unit = unit.trim();
    let scale: u128 = match unit.strip_suffix("/s").unwrap_or(unit) {
        "bit" => 1,
        "kbit" | "Kbit" => 1_000,
        "Mbit" => 1_000_000,
        "Gbit" => 1_000_000_000,
        "" => {
            return invalid(
                ScalarErrorKind::MissingUnit,
                "has no unit",
                format!("write \"{number}Mbit\" or \"{number}Gbit\""),
            );
        }
        "bps" | "kbps" | "Mbps" | "Gbps" => {
            return invalid(
                ScalarErrorKind::Ambiguous,
                format!("has the unit `{unit}`, which can be read as bits or bytes"),
                format!("write \"{number}{}bit\"", &unit[..unit.len() - 3]),
            );
        }
        "B" | "kB" | "KB" | "MB" | "GB" | "KiB" | "MiB" | "GiB" => {
            return invalid(
                ScalarErrorKind::Ambiguous,
                format!("is in bytes (`{}`)", clipped(unit, SHOWN_CHARS)),
                "bandwidth is in bits per second: multiply by 8 and write e.g. \"800Mbit\"",
            );
        }
        other => {
            return invalid(
                ScalarErrorKind::Malformed,
                format!("has the unknown unit `{}`", clipped(other, SHOWN_CHARS)),
                BANDWIDTH_HELP,
            );
        }
    };
    match scaled(number, scale).map(u64::try_from) {
        Some(Ok(0)) => invalid(
            ScalarErrorKind::Range,
            "is zero",
            "to cut a link, use `down` or a partition",
        ),
        Some(Ok(n)) if n <= 100_000_000_000_000 => Ok(n),
        Some(_) => invalid(
            ScalarErrorKind::Range,
            "is too large",
            "the maximum is \"100000Gbit\"",
        ),
        None => invalid(
            ScalarErrorKind::Malformed,
            "is not a whole number of bits",
            BANDWIDTH_HELP,
        ),
    }
}

const RATIO_HELP: &str = "write a percentage or a fraction, e.g. \"0.1%\" or \"1/1000\"";

/// Parses a probability such as `0.1%` or `1/1000`, reduced to its lowest terms.
///
/// # Errors
/// The text is neither a percentage nor a fraction, or exceeds 100%.
pub fn ratio(text: &str) -> Result<Chance, ScalarError> {
    let text = text.trim();
    let (num, den) = if let Some(number) = text.strip_suffix('%') {
        match scaled(number.trim(), 1_000_000_000) {
            Some(n) if n <= u128::from(u64::MAX) => {
                reduced(u64::try_from(n).unwrap_or(u64::MAX), 100_000_000_000)
            }
            _ => {
                return invalid(
                    ScalarErrorKind::Malformed,
                    "is not a percentage",
                    RATIO_HELP,
                );
            }
        }
    } else if let Some((num, den)) = text.split_once('/') {
        match (num.trim().parse::<u64>(), den.trim().parse::<u64>()) {
            (_, Ok(0)) => {
                return invalid(ScalarErrorKind::Malformed, "divides by zero", RATIO_HELP);
            }
            (Ok(num), Ok(den)) if den <= 1_000_000_000_000 => reduced(num, den),
            _ => {
                return invalid(
                    ScalarErrorKind::Malformed,
                    "is not a fraction of two integers",
                    RATIO_HELP,
                );
            }
        }
    } else {
        return match scaled(text, 1_000_000_000) {
            Some(n) => {
                let percent = n / 10_000_000;
                let rest = (n % 10_000_000).to_string();
                let exact = if n % 10_000_000 == 0 {
                    percent.to_string()
                } else {
                    format!("{percent}.{:0>7}", rest)
                        .trim_end_matches('0')
                        .to_owned()
                };
                invalid(
                    ScalarErrorKind::MissingUnit,
                    "has no unit",
                    format!(
                        "write \"{exact}%\" if you mean the fraction {text}, or \
                         \"{text}%\" if you mean percent"
                    ),
                )
            }
            None => invalid(
                ScalarErrorKind::Malformed,
                "is not a probability",
                RATIO_HELP,
            ),
        };
    };
    Chance::checked(num, den).ok_or_else(|| ScalarError {
        fault: ScalarErrorKind::AboveOne,
        why: "is more than 100%".to_owned(),
        help: "a probability is between \"0%\" and \"100%\"".to_owned(),
    })
}

/// A parsed rate such as `1/s`, `5/100ms` or `30/m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateValue {
    /// The number of events.
    pub count: u64,
    /// The length of the interval, in nanoseconds.
    pub per_ns: u64,
}

/// Parses a [`RateValue`].
///
/// # Errors
/// The text is malformed, or its count or interval is zero.
pub fn rate(text: &str) -> Result<RateValue, ScalarError> {
    const HELP: &str = "write a count and an interval, e.g. \"1/s\", \"5/100ms\" or \"30/m\"";
    let text = text.trim();
    let Some((count, per)) = text.split_once('/') else {
        if text.parse::<u64>().is_ok() {
            return invalid(
                ScalarErrorKind::MissingUnit,
                "has no unit",
                format!("write \"{text}/s\" for {text} per second"),
            );
        }
        return invalid(ScalarErrorKind::Malformed, "is not a rate", HELP);
    };
    let per = per.trim();
    let per = if per.starts_with(|c: char| c.is_ascii_digit()) {
        per.to_owned()
    } else {
        format!("1{per}")
    };
    let per_ns = duration(&per).map_err(|w| ScalarError {
        help: HELP.into(),
        ..w
    })?;
    if per_ns == 0 {
        return invalid(ScalarErrorKind::Range, "has an interval of zero", HELP);
    }
    let (count, per_ns) = match count.trim().parse::<u64>() {
        Ok(n) => (n, per_ns),
        // A fractional count, e.g. `0.5/s`.
        Err(_) => match scaled(count.trim(), 1_000_000).map(u64::try_from) {
            Some(Ok(n)) => (n, per_ns.saturating_mul(1_000_000)),
            _ => return invalid(ScalarErrorKind::Malformed, "is not a rate", HELP),
        },
    };
    if count == 0 {
        return invalid(
            ScalarErrorKind::Range,
            "is zero",
            "use a rate above zero, or remove it",
        );
    }
    let (count, per_ns) = reduced(count, per_ns);
    Ok(RateValue { count, per_ns })
}

/// Parses a clock drift such as `50ppm`, `-0.1%` or `200ppb` into parts per billion.
///
/// # Errors
/// The text is malformed, has no unit, or exceeds 90% in either direction.
pub fn drift(text: &str) -> Result<i64, ScalarError> {
    const HELP: &str =
        "write how much faster the clock runs (negative for slower), e.g. \"50ppm\" or \"-0.1%\"";
    let text = text.trim();
    let (negative, rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let (number, unit) = split_number(rest);
    let scale = match unit.trim() {
        "ppm" => 1_000,
        "ppb" => 1,
        "%" => 10_000_000,
        "" if !number.is_empty() => {
            return invalid(
                ScalarErrorKind::MissingUnit,
                "has no unit",
                format!("write \"{text}ppm\" for parts per million, or \"{text}%\""),
            );
        }
        _ => return invalid(ScalarErrorKind::Malformed, "is not a drift", HELP),
    };
    match scaled(number, scale) {
        Some(n) if n <= 900_000_000 => {
            let n = i64::try_from(n).unwrap_or(i64::MAX);
            Ok(if negative { -n } else { n })
        }
        Some(_) => invalid(
            ScalarErrorKind::Range,
            "is more than 90%",
            "for larger clock errors, use `clock-jump`",
        ),
        None => invalid(ScalarErrorKind::Malformed, "is not a drift", HELP),
    }
}

/// Parses an inclusive range of seeds such as `1..20`, or a single seed such as `7`.
///
/// # Errors
/// The text is malformed, or the range is reversed or has more than a million seeds.
pub fn seed_range(text: &str) -> Result<(u64, u64), ScalarError> {
    const HELP: &str = "write the first and the last seed, e.g. \"1..20\"";
    let parse = |s: &str| s.trim().replace('_', "").parse::<u64>();
    let (from, to) = match text.split_once("..") {
        Some((from, to)) => (parse(from), parse(to.trim_start_matches('='))),
        None => (parse(text), parse(text)),
    };
    let (Ok(from), Ok(to)) = (from, to) else {
        return invalid(ScalarErrorKind::Malformed, "is not a range of seeds", HELP);
    };
    if from > to {
        return invalid(ScalarErrorKind::Range, "ends before it begins", HELP);
    }
    if to - from >= 1_000_000 {
        return invalid(
            ScalarErrorKind::Range,
            "has more than a million seeds",
            "use `explore` to search further",
        );
    }
    Ok((from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault<T: std::fmt::Debug>(r: Result<T, ScalarError>) -> ScalarErrorKind {
        r.unwrap_err().fault
    }

    #[test]
    fn durations_are_exact_and_need_units() {
        assert_eq!(duration("1m30s"), Ok(90_000_000_000));
        assert_eq!(duration("1.5us"), Ok(1_500));
        assert_eq!(signed_duration("-5s"), Ok(-5_000_000_000));
        assert_eq!(
            duration_range("100ms..2s"),
            Ok((100_000_000, 2_000_000_000))
        );
        assert_eq!(fault(duration("5")), ScalarErrorKind::MissingUnit);
        assert_eq!(fault(duration("0.5ns")), ScalarErrorKind::Malformed);
        assert_eq!(fault(duration("5 parsecs")), ScalarErrorKind::Malformed);
        assert_eq!(fault(duration("9999999999h")), ScalarErrorKind::Range);
        assert_eq!(fault(duration_range("2s..1s")), ScalarErrorKind::Range);
        for bad in ["", "s", "1s1", "..", "1..2", "1.2.3s", "é", "5sé"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_reject_ambiguous_units() {
        assert_eq!(size("128MiB"), Ok(128 << 20));
        assert_eq!(size("1.5KiB"), Ok(1536));
        assert_eq!(fault(size("128MB")), ScalarErrorKind::Ambiguous);
        assert_eq!(fault(size("128m")), ScalarErrorKind::Ambiguous);
        assert_eq!(fault(size("128")), ScalarErrorKind::MissingUnit);
        assert_eq!(bandwidth("1Gbit"), Ok(1_000_000_000));
        assert_eq!(fault(bandwidth("10Mbps")), ScalarErrorKind::Ambiguous);
        assert_eq!(fault(bandwidth("0bit")), ScalarErrorKind::Range);
    }

    #[test]
    fn probabilities_and_rates_are_integer_ratios() {
        assert_eq!(ratio("0.1%"), Ok(Chance::new(1, 1000)));
        assert_eq!(ratio("2/10"), Ok(Chance::new(1, 5)));
        assert_eq!(fault(ratio("120%")), ScalarErrorKind::AboveOne);
        assert_eq!(fault(ratio("1/0")), ScalarErrorKind::Malformed);
        let missing = ratio("0.25").unwrap_err();
        assert_eq!(
            (missing.fault, missing.help.contains("\"25%\"")),
            (ScalarErrorKind::MissingUnit, true)
        );
        assert_eq!(
            rate("1/s"),
            Ok(RateValue {
                count: 1,
                per_ns: 1_000_000_000
            })
        );
        assert_eq!(
            rate("0.5/s"),
            Ok(RateValue {
                count: 1,
                per_ns: 2_000_000_000
            })
        );
        assert_eq!(
            rate("5/100ms"),
            Ok(RateValue {
                count: 1,
                per_ns: 20_000_000
            })
        );
        assert_eq!(fault(rate("3")), ScalarErrorKind::MissingUnit);
        assert_eq!(drift("-200ppm"), Ok(-200_000));
        assert_eq!(seed_range("1..20"), Ok((1, 20)));
        assert_eq!(fault(seed_range("9..1")), ScalarErrorKind::Range);
    }
}
