//! Structure-aware mutation of JSON documents.
//!
//! Nearly every change to the bytes of a large document is a syntax error. So an input is a script instead:
//! one byte selects a sample, and each following group of four bytes replaces one of its values. The text
//! is edited in place, because `serde_json::Value` cannot hold the 128-bit hashes.

use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::value::RawValue;

use super::{FuzzResult, pick};

/// The length of a script with eight edits.
pub const MAX_LEN: usize = 1 + 4 * 8;

/// Operations from this one on change a byte of the attachment, if there is one.
const FIRST_BYTE_OPERATION: u8 = 224;

const NUMBERS: &[i128] = &[
    0,
    1,
    2,
    9,
    64,
    255,
    65_536,
    u32::MAX as i128,
    1 << 40,
    i64::MAX as i128,
    u64::MAX as i128,
    -1,
    i64::MIN as i128,
];
const STRINGS: &[&str] = &[
    "",
    "0",
    "7",
    "18446744073709551615",
    "../x",
    "{ip:x}",
    "(",
    "aéééééééééééééééé",
    "\\u0000\\n",
];

/// A valid document, and the code that reads it.
pub struct SampleDocument {
    json: String,
    /// Binary data that accompanies the document.
    attachment: Vec<u8>,
    read: fn(&str, &[u8]) -> FuzzResult,
    /// The locations of values, by the last two keys of their path. Choosing among these groups gives a
    /// single setting as much attention as a long list.
    fields: Vec<(String, Vec<Range<usize>>)>,
}

impl SampleDocument {
    pub fn new(json: String, attachment: Vec<u8>, read: fn(&str, &[u8]) -> FuzzResult) -> Self {
        let mut fields = BTreeMap::new();
        locate(&json, &json, ["", ""], &mut fields);
        Self {
            fields: fields.into_iter().collect(),
            json,
            attachment,
            read,
        }
    }

    fn read_edited(&self, mut edits: Vec<(Range<usize>, String)>, attachment: &[u8]) -> FuzzResult {
        edits.sort_by_key(|(span, _)| span.start);
        let (mut json, mut copied) = (String::new(), 0);
        for (span, value) in edits {
            if span.start >= copied {
                json.extend([&self.json[copied..span.start], &value]);
                copied = span.end;
            }
        }
        json.push_str(&self.json[copied..]);
        if std::env::var_os("CHAOSRUN_FUZZ_PRINT").is_some() {
            eprintln!("{json}");
        }
        (self.read)(&json, attachment).inspect_err(|error| {
            // Executors turn panics into errors. A path that leads elsewhere is reported in the same way.
            let text = error.to_string();
            assert!(
                !text.contains("the run panicked") || text.contains("the snapshot at"),
                "{text}"
            );
        })
    }

    /// Reads the document with `value` in every occurrence of `field`, which is `PARENT.KEY`.
    #[cfg(test)]
    pub fn read_with(&self, field: &str, value: &str) -> FuzzResult {
        let (_, spans) = self
            .fields
            .iter()
            .find(|(name, _)| name == field)
            .expect(field);
        self.read_edited(
            spans
                .iter()
                .map(|span| (span.clone(), value.to_owned()))
                .collect(),
            &self.attachment,
        )
    }
}

/// Records the location of `value`, a slice of `json`, and of everything in it.
fn locate(
    json: &str,
    value: &str,
    [parent, key]: [&str; 2],
    fields: &mut BTreeMap<String, Vec<Range<usize>>>,
) {
    let offset = |part: &str| part.as_ptr().addr() - json.as_ptr().addr();
    fields
        .entry(format!("{parent}.{key}"))
        .or_default()
        .push(offset(value)..offset(value) + value.len());
    for item in items(value) {
        locate(json, item, [parent, &format!("{key}[]")], fields);
    }
    let members: BTreeMap<&str, &RawValue> = serde_json::from_str(value).unwrap_or_default();
    for (name, member) in members {
        if name.parse::<u64>().is_ok() {
            let quoted = &json[offset(name) - 1..=offset(name) + name.len()];
            locate(json, quoted, [key, "#"], fields);
            locate(json, member.get(), [parent, &format!("{key}[]")], fields);
        } else {
            locate(json, member.get(), [key, name], fields);
        }
    }
}

/// The items of an array. Other values have none.
fn items(json: &str) -> Vec<&str> {
    let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    items.into_iter().map(RawValue::get).collect()
}

/// The parts of a document that combines several in an array.
pub fn parts<const N: usize>(json: &str) -> FuzzResult<[&str; N]> {
    Ok(items(json).try_into().or(Err("wrong number of parts"))?)
}

/// A replacement for `old`, usually of the same type. `other` is another value of the same field.
fn replacement(old: &str, other: &str, operation: u8) -> String {
    let (kind, choice) = (operation % 8, operation / 8);
    match (old.as_bytes()[0], kind) {
        _ if operation == 0 => old.to_owned(),
        _ if operation == 1 => "null".to_owned(),
        (_, 0) => other.to_owned(),
        (b't' | b'f', _) => (old == "false").to_string(),
        (b'"', _) | (b'n', 1) => format!("\"{}\"", pick(STRINGS, choice)),
        (b'{', _) => "{}".to_owned(),
        (b'[', _) if old == "[]" => format!("[{}]", pick(NUMBERS, choice)),
        (b'[', _) => {
            let mut items = items(old);
            let at = usize::from(choice) % items.len();
            match kind {
                1 | 2 => items.clear(),
                3 => items.reverse(),
                4 | 5 => items.insert(at, items[at]),
                _ => _ = items.remove(at),
            }
            format!("[{}]", items.join(","))
        }
        (_, 1 | 2) => {
            let old: i128 = old.parse::<i64>().unwrap_or(0).into();
            pick(&[old - 1, old + 1, old / 2, old * 2], choice).to_string()
        }
        _ => pick(NUMBERS, choice).to_string(),
    }
}

/// Applies a script to one of `samples`, and reads the result.
pub fn run(samples: &[SampleDocument], input: &[u8]) -> FuzzResult {
    let (first, script) = input.split_first().ok_or("empty input")?;
    let sample = pick(samples, *first);
    let (mut edits, mut attachment) = (Vec::new(), sample.attachment.clone());
    for &[low, high, occurrence, operation] in script.as_chunks().0 {
        let place = usize::from(u16::from_le_bytes([low, high]));
        if operation >= FIRST_BYTE_OPERATION && !attachment.is_empty() {
            attachment[place % sample.attachment.len()] = occurrence;
            continue;
        }
        let (_, spans) = pick(&sample.fields, place);
        let [old, other] = [occurrence, operation / 8].map(|number| pick(spans, number).clone());
        edits.push((
            old.clone(),
            replacement(&sample.json[old], &sample.json[other], operation),
        ));
    }
    sample.read_edited(edits, &attachment)
}

/// Scripts whose edits change nothing yet, and point at fields all over each sample.
pub fn seeds(samples: &[SampleDocument]) -> Vec<Vec<u8>> {
    let mut rng = fastrand::Rng::with_seed(0);
    let mut script = |sample: usize| {
        let edits = (0..3).flat_map(|_| [rng.u8(..), rng.u8(..), rng.u8(..), 0]);
        [sample as u8].into_iter().chain(edits).collect()
    };
    (0..8 * samples.len())
        .map(|seed| script(seed % samples.len()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;
    use crate::files::{evidence, jobs, search, stored};

    #[test]
    fn a_script_replaces_the_values_that_it_selects() {
        let samples = [SampleDocument::new(
            r#"{"a":[5,6],"b":true}"#.into(),
            Vec::new(),
            |json, _| Err(json.into()),
        )];
        let edited = |script: &[u8]| run(&samples, script).unwrap_err().to_string();
        assert_eq!(
            edited(&[0, 2, 0, 1, 3, 3, 0, 0, 2]),
            r#"{"a":[5,0],"b":false}"#
        );
        assert_eq!(edited(&[0, 1, 0, 0, 2, 2, 0, 1, 3]), r#"{"a":[],"b":true}"#);
    }

    #[test]
    #[ignore = "takes minutes"]
    fn every_field_survives_extreme_values() {
        let all = [
            &search::CHECKPOINTS,
            &jobs::RESULTS,
            &stored::RECORDINGS,
            &evidence::PLANS,
            &stored::SNAPSHOTS,
            &jobs::JOBS,
        ];
        let mut failed = Vec::new();
        for sample in all.into_iter().flat_map(|samples| samples.iter()) {
            for (field, spans) in &sample.fields {
                let values: &[&str] = match sample.json.as_bytes()[spans[0].start] {
                    b'[' => &["[]"],
                    b'{' => &["{}"],
                    b'"' => &["\"\""],
                    _ => &["0", "9223372036854775807", "18446744073709551615"],
                };
                for value in values {
                    if catch_unwind(AssertUnwindSafe(|| sample.read_with(field, value))).is_err() {
                        eprintln!("failed with {field}={value}");
                        failed.push(field);
                    }
                }
            }
        }
        assert!(failed.is_empty(), "{failed:?}");
    }
}
