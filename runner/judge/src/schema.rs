//! The JSON Schemas of `report.json` and `events.jsonl`.

use chaosrun_language::schema::SchemaFile;

use crate::outcome::{ReportDocument, RunEvent};

/// All schemas that this crate defines.
pub const ALL: &[SchemaFile] = &[
    SchemaFile::of_type::<ReportDocument>("report", "report.schema.json", "report.json"),
    SchemaFile::of_type::<RunEvent>("event", "event.schema.json", "one line of events.jsonl"),
];

#[cfg(test)]
mod tests;
