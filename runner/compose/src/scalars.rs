//! The small languages inside scalars: numbers, sizes, durations, command lines and names.

use std::collections::{BTreeMap, BTreeSet};

/// The longest name that a scenario allows.
pub(crate) const MAX_NAME: usize = 63;

/// Formats an unquoted number as Compose passes it on: `1.10` is `1.1`, and `010` is `8`.
pub(crate) fn number(text: &str) -> Option<String> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    let text = text.replace('_', "").to_lowercase();
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(&text);
    let (digits, radix) = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)))
        .unwrap_or((unsigned, 10));
    if let Ok(value) = u64::from_str_radix(digits, radix)
        && !digits.starts_with('+')
    {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        return Some((sign * i128::from(value)).to_string());
    }
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e')?;
    Some(match exponent.parse::<i32>().ok()? {
        -4..6 => value.to_string(),
        exponent => format!("{mantissa}e{exponent:+03}"),
    })
}

fn leading_number(text: &str) -> Option<(f64, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    Some((text[..text.len() - rest.len()].parse().ok()?, rest))
}

/// Parses a size such as `1.5g`. All units are binary.
pub(crate) fn size_bytes(text: &str) -> Option<u64> {
    let (value, unit) = leading_number(text)?;
    let unit = unit.trim_start().to_lowercase();
    let prefix = unit
        .strip_suffix("ib")
        .or(unit.strip_suffix('b'))
        .unwrap_or(&unit);
    let power = ["", "k", "m", "g", "t"]
        .iter()
        .position(|known| *known == prefix)?;
    Some((value * (1u64 << (10 * power)) as f64) as u64)
}

/// Parses a duration such as `1m30s` and rounds it up to milliseconds.
pub(crate) fn duration_ms(mut text: &str) -> Option<u64> {
    const UNITS: [(&str, f64); 7] = [
        ("ns", 1.0),
        ("us", 1e3),
        ("µs", 1e3),
        ("ms", 1e6),
        ("s", 1e9),
        ("m", 6e10),
        ("h", 3.6e12),
    ];
    let mut total = 0.0;
    while !matches!(text, "" | "0") {
        let (value, rest) = leading_number(text)?;
        let (rest, scale) = UNITS
            .iter()
            .find_map(|(unit, scale)| Some((rest.strip_prefix(unit)?, scale)))?;
        total += value * scale;
        text = rest;
    }
    Some((total.round() as u64).div_ceil(1_000_000))
}

/// Splits a command line as Compose does, and also returns the shell operator at which it ended, if any.
///
/// Unlike in a shell, `#` starts no comment, and a backslash escapes any character in double quotes.
pub(crate) fn words(text: &str) -> Option<(Vec<String>, Option<char>)> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut closer = None;
    let mut operator = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (closer, c) {
            (_, '\\') if closer != Some('\'') => {
                word.get_or_insert_default().push(match chars.next()? {
                    'n' => '\n',
                    't' => '\t',
                    escaped => escaped,
                })
            }
            (Some('"'), '"') | (Some('\''), '\'') => closer = None,
            (Some(_), _) => {
                closer.take_if(|closer| *closer == c);
                word.get_or_insert_default().push(c);
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, '"' | '\'') => {
                closer = Some(c);
                word.get_or_insert_default();
            }
            (None, ';' | '&' | '|' | '<' | '>') => {
                // The `2` of `2>file` belongs to the operator.
                word.take_if(|word| c == '>' && word.starts_with(|c: char| c.is_ascii_digit()));
                operator = Some(c);
                break;
            }
            (None, _) => {
                let word = word.get_or_insert_default();
                closer = match c {
                    '`' => Some('`'),
                    '(' if word.ends_with('$') => Some(')'),
                    '(' | ')' => return None,
                    _ => None,
                };
                word.push(c);
            }
        }
    }
    words.extend(word);
    closer.is_none().then_some((words, operator))
}

/// Returns the closest name of at most `max` letters, digits and inner hyphens.
pub(crate) fn valid_name(text: &str, max: usize) -> String {
    let name = text.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = name.trim_start_matches('-');
    match name[..name.len().min(max)].trim_end_matches('-') {
        "" => "unnamed".to_owned(),
        name => name.to_owned(),
    }
}

/// Assigns valid names that are distinct even as host names, which ignore case.
pub(crate) struct NameAllocator {
    taken: BTreeSet<String>,
    max: usize,
}

impl NameAllocator {
    pub fn new(reserved: &[&str], max: usize) -> Self {
        Self {
            taken: reserved.iter().map(|name| (*name).to_owned()).collect(),
            max,
        }
    }

    pub fn assign(&mut self, wanted: &str) -> String {
        let stem = valid_name(wanted, self.max);
        let mut name = stem.clone();
        let mut count = 1;
        while !self.taken.insert(name.to_lowercase()) {
            count += 1;
            let suffix = format!("-{count}");
            name = valid_name(&stem, self.max - suffix.len()) + &suffix;
        }
        name
    }

    /// Assigns several names. Those that are already valid go first, so that they don't change.
    pub fn assign_all<'a>(
        &mut self,
        wanted: impl Iterator<Item = &'a str>,
    ) -> BTreeMap<&'a str, String> {
        let mut wanted: Vec<_> = wanted.collect();
        wanted
            .sort_by_key(|name| valid_name(name, self.max) != *name || self.taken.contains(*name));
        wanted
            .into_iter()
            .map(|name| (name, self.assign(name)))
            .collect()
    }
}
