//! The writer of `report.json`, which serializes the whole report model.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;

use crate::outcome::model::ReportDocument;
use crate::outcome::text;

/// Maximum size of a string in a report, in bytes. Longer ones are truncated with a note.
const MAX_STRING_BYTES: usize = text::MAX_BLOCK_BYTES;

/// Writes a document as indented JSON with a trailing newline.
///
/// # Errors
/// Returns any I/O error from `out`.
pub fn write(document: &ReportDocument, mut out: impl Write) -> io::Result<()> {
    // Unlike the generic writers of `serde_json`, this formatting is optimized with that crate.
    let text = format!("{:#}\n", bounded(document)?);
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Serializes `value` to JSON, truncating long strings.
///
/// # Errors
/// Fails if `value` cannot be represented as JSON.
pub(super) fn bounded(value: &impl Serialize) -> io::Result<Value> {
    let mut json = serde_json::to_value(value)?;
    clip_strings(&mut json);
    Ok(json)
}

fn clip_strings(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > MAX_STRING_BYTES => {
            *text = text::clip(text, MAX_STRING_BYTES);
        }
        Value::Array(items) => items.iter_mut().for_each(clip_strings),
        Value::Object(fields) => fields.values_mut().for_each(clip_strings),
        _ => {}
    }
}
