//! A JSON value type with exact numbers, for comparing the values in histories.
//!
//! Parsing uses `serde_json` with `RawValue`, which preserves each number's original text. The
//! `arbitrary_precision` feature is avoided because it would change how every other crate in the
//! workspace parses numbers.

pub mod number;

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

pub use number::ExactNumber;

/// Maximum nesting depth of arrays and objects.
pub(super) const MAX_DEPTH: usize = 100;
/// Overhead of a map entry in addition to its key and value, in bytes.
const MAP_ENTRY_BYTES: usize = 48;

/// A JSON value whose numbers compare by exact value: `1` equals `1.0`, `100` equals `1e2`, and `0`
/// equals `-0`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExactJson {
    /// JSON `null`.
    #[default]
    Null,
    /// A boolean.
    Bool(bool),
    /// A number of arbitrary size and precision.
    Number(ExactNumber),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Self>),
    /// An object. If a key repeats, the last entry wins.
    Object(BTreeMap<String, Self>),
}

impl ExactJson {
    /// Parses JSON text.
    ///
    /// # Errors
    /// Fails if the text is invalid JSON, nests more than 100 levels deep, or has an exponent that
    /// overflows 64 bits.
    pub fn parse(text: &str) -> Result<Self, String> {
        let raw: &RawValue = serde_json::from_str(text).map_err(|error| error.to_string())?;
        Self::from_raw(raw, MAX_DEPTH)
    }

    pub(super) fn from_raw(raw: &RawValue, depth: usize) -> Result<Self, String> {
        let text = raw.get();
        let inside = || {
            let depth = depth.checked_sub(1);
            depth.ok_or_else(|| format!("nested more than {MAX_DEPTH} levels deep"))
        };
        let to_message = |error: serde_json::Error| error.to_string();
        Ok(match text.as_bytes().first() {
            Some(b'{') => {
                let depth = inside()?;
                let map: BTreeMap<String, &RawValue> =
                    serde_json::from_str(text).map_err(to_message)?;
                let entry = |(key, value)| Ok((key, Self::from_raw(value, depth)?));
                Self::Object(map.into_iter().map(entry).collect::<Result<_, String>>()?)
            }
            Some(b'[') => {
                let depth = inside()?;
                let list: Vec<&RawValue> = serde_json::from_str(text).map_err(to_message)?;
                let element = |value| Self::from_raw(value, depth);
                Self::Array(
                    list.into_iter()
                        .map(element)
                        .collect::<Result<_, String>>()?,
                )
            }
            Some(b'"') => Self::String(serde_json::from_str(text).map_err(to_message)?),
            Some(b't') => Self::Bool(true),
            Some(b'f') => Self::Bool(false),
            Some(b'n') | None => Self::Null,
            Some(_) => Self::Number(ExactNumber::parse(text)?),
        })
    }

    /// Whether the value is `null`.
    #[must_use]
    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The value, if it is a boolean.
    #[must_use]
    pub const fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// The value, if it is an integer whose magnitude fits into 64 bits.
    pub(super) fn as_integer(&self) -> Option<i128> {
        match self {
            Self::Number(number) => number.as_integer(),
            _ => None,
        }
    }

    /// The elements, if the value is an array.
    #[must_use]
    pub fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(elements) => Some(elements),
            _ => None,
        }
    }

    /// Estimates the memory used in bytes, including the value itself.
    #[must_use]
    pub fn heap_size(&self) -> usize {
        let inside = match self {
            Self::Null | Self::Bool(_) => 0,
            Self::Number(number) => number.heap_size(),
            Self::String(text) => text.len(),
            Self::Array(elements) => elements.iter().map(Self::heap_size).sum(),
            Self::Object(map) => {
                let entry = |(key, value): (&String, &Self)| {
                    MAP_ENTRY_BYTES + key.len() + value.heap_size()
                };
                map.iter().map(entry).sum()
            }
        };
        size_of::<Self>() + inside
    }
}

/// Serialized as its JSON text in a string, because serde's data model would round the numbers.
impl serde::Serialize for ExactJson {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for ExactJson {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

impl std::fmt::Display for ExactJson {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = |text: &String| serde_json::to_string(text).unwrap_or_default();
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(number) => write!(f, "{number}"),
            Self::String(value) => f.write_str(&text(value)),
            Self::Array(elements) => {
                for (at, element) in elements.iter().enumerate() {
                    write!(f, "{}{element}", if at == 0 { "[" } else { "," })?;
                }
                f.write_str(if elements.is_empty() { "[]" } else { "]" })
            }
            Self::Object(map) => {
                for (at, (key, value)) in map.iter().enumerate() {
                    let begin = if at == 0 { "{" } else { "," };
                    write!(f, "{begin}{}:{value}", text(key))?;
                }
                f.write_str(if map.is_empty() { "{}" } else { "}" })
            }
        }
    }
}

/// Conversion for tests and benchmarks. Guest input must use `parse`, because a `Value` has already
/// rounded its numbers.
impl From<Value> for ExactJson {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(value),
            Value::Number(number) => {
                ExactNumber::parse(&number.to_string()).map_or(Self::Null, Self::Number)
            }
            Value::String(text) => Self::String(text),
            Value::Array(elements) => Self::Array(elements.into_iter().map(Self::from).collect()),
            Value::Object(map) => {
                let entry = |(key, value)| (key, Self::from(value));
                Self::Object(map.into_iter().map(entry).collect())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn every_number_of_a_text_is_exact() {
        let text =
            r#" {"a": [1.0, 100000000000000000000001, {"b": -0}], "a b": "1.0", "n": null} "#;
        let read = ExactJson::parse(text).expect("valid JSON");
        let shown = r#"{"a":[1,100000000000000000000001,{"b":0}],"a b":"1.0","n":null}"#;
        assert_eq!(read.to_string(), shown);
        assert_eq!(ExactJson::parse(shown), Ok(read));
    }

    #[test]
    fn invalid_or_unbounded_json_is_rejected() {
        let deep = format!("{}{}", "[".repeat(30_000), "]".repeat(30_000));
        for text in [
            "",
            "{",
            "1 2",
            "01",
            "+1",
            "NaN",
            "1e",
            "[1e99999999999999999999]",
            &deep,
        ] {
            assert!(
                ExactJson::parse(text).is_err(),
                "{}",
                &text[..text.len().min(20)]
            );
        }
        let nested = format!("{}{}", "[".repeat(MAX_DEPTH), "]".repeat(MAX_DEPTH));
        assert!(ExactJson::parse(&nested).is_ok());
    }

    #[test]
    fn parsed_json_is_larger_than_its_text() {
        let read = ExactJson::parse(&format!("[{}0]", "0,".repeat(999))).expect("valid JSON");
        assert!(read.heap_size() >= 1000 * size_of::<ExactJson>());
        let long = ExactJson::parse(&"7".repeat(1000)).expect("valid JSON");
        assert!(long.heap_size() >= 1000);
        let key = ExactJson::parse(&format!("{{\"{}\":0}}", "k".repeat(1000))).expect("valid JSON");
        assert!(key.heap_size() >= 1000 + MAP_ENTRY_BYTES);
    }

    proptest! {
        #[test]
        fn it_accepts_what_serde_json_accepts(text in "[-+0-9.eE\\[\\]{}\",: \\\\a-z]{0,12}") {
            let theirs = serde_json::from_str::<Value>(&text);
            match ExactJson::parse(&text) {
                Ok(ours) => {
                    prop_assert!(theirs.is_ok() || text.contains(['e', 'E']), "{text}");
                    prop_assert_eq!(ExactJson::parse(&ours.to_string()), Ok(ours));
                }
                Err(why) => prop_assert!(theirs.is_err(), "{text}: {why}"),
            }
        }
    }
}
