//! Histories in files: reads those of Jepsen and of the SDKs, checks them, and writes a run's histories in
//! Jepsen's JSON format.
//!
//! ```
//! use chaosrun_outcome::outcome::Verdict;
//! use chaosrun_checkers::property::history_file::HistoryFile;
//! use chaosrun_language::plan::history::{CheckedModel, HistoryCheck};
//!
//! let text = "{:process 0 :type :invoke :f :add :value 7} {:process 0 :type :ok :f :add :value 7}
//!             {:process 1 :type :invoke :f :read}         {:process 1 :type :ok :f :read :value #{}}";
//! let result = HistoryFile::parse(text, None)?.check(&HistoryCheck::new(CheckedModel::Set), false);
//! assert_eq!(result.verdict, Verdict::Fail);
//! assert_eq!(result.reason, "acknowledged element 7 was lost");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod edn;
mod export;
mod syntax;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use chaosrun_language::plan::history::{CheckedModel, HistoryCheck};
use chaosrun_language::plan::property::ConsistencyLevel;

use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::history::abbreviate;
use super::invariants::FINAL_READ;
use super::json::ExactJson;
use super::models::{self, RecordSource};
use super::observation::{HistoryStep, HistoryStepKind, Observation, ObservationKind};
use crate::outcome::Verdict;

pub use export::write_json;

/// Maximum size of a history file.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The field in which an exported record has its original result, where Jepsen expects something else.
const RESULT_FIELD: &str = "chaosrun_result";
const FINAL_FIELD: &str = "final?";

/// A history file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HistoryFileError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file exceeds the size limit.
    #[error("the file is larger than {} MiB", MAX_FILE_BYTES >> 20)]
    TooLarge,
    /// The text or a record is malformed.
    #[error("line {line}: {why}")]
    Invalid {
        /// The line number, from 1.
        line: usize,
        /// The problem.
        why: String,
    },
    /// The file has no record of a client.
    #[error("the file has no client operations")]
    Empty,
    /// No history was chosen among several, or the chosen one does not exist. Has the file's histories.
    #[error("choose one of the file's histories: `{}`", .0.join("`, `"))]
    Ambiguous(Vec<String>),
}

/// The client records of one history, in the order of time.
#[derive(Debug)]
pub struct HistoryFile {
    /// Never empty.
    records: Vec<FileRecord>,
    /// Whether the file has only completed transactions, so that their order in time is unknown.
    lacks_invocations: bool,
}

#[derive(Debug, Clone)]
struct FileRecord {
    /// The `index` field, or else the position in the file.
    index: u64,
    /// The `time` field, if it decides the order.
    time: Option<i128>,
    /// Whether Jepsen's `final?` marks the operation as one that must see all writes.
    is_final: bool,
    step: HistoryStep,
}

impl HistoryFile {
    /// Reads and parses a file.
    ///
    /// # Errors
    /// Fails if the file is unreadable, too large or not UTF-8, or as [`Self::parse`] does.
    pub fn open(path: &Path, name: Option<&str>) -> Result<Self, HistoryFileError> {
        let file = File::open(path)?;
        let mut bytes = Vec::new();
        // A pipe has no length, so limit the read as well.
        if file.metadata()?.len() > MAX_FILE_BYTES
            || file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES
        {
            return Err(HistoryFileError::TooLarge);
        }
        let text = str::from_utf8(&bytes).map_err(|error| {
            invalid(
                &bytes[..error.valid_up_to()],
                "the text is not UTF-8".to_owned(),
            )
        })?;
        Self::parse(text, name)
    }

    /// Parses EDN, JSON or the lines of a Jepsen log. `name` chooses among the histories in an SDK's output.
    ///
    /// # Errors
    /// Fails if the text is malformed, or does not contain exactly one matching history.
    pub fn parse(text: &str, name: Option<&str>) -> Result<Self, HistoryFileError> {
        let mut records = Vec::new();
        let mut names = BTreeSet::new();
        let mut position = 0;
        let mut is_sdk_output = false;
        let mut has_processes = None;
        let mut has_indices = true;
        let mut last_index = None;
        let mut add = |record| {
            let ExactJson::Object(mut fields) = record else {
                return Err(format!("expected a map, found {}", abbreviate(&record)));
            };
            position += 1;
            // The SDKs write other messages too, each as a map with one key.
            let is_sdk_key =
                |key: &String| key.starts_with("chaosrun_") || key.starts_with("antithesis_");
            is_sdk_output |= fields.len() == 1 && fields.keys().all(is_sdk_key);
            match fields.remove("chaosrun_history") {
                Some(ExactJson::Object(inner)) => fields = inner,
                None if is_sdk_output && fields.len() == 1 => return Ok(()),
                _ => {}
            }
            let index = fields.get("index").and_then(unsigned);
            let time = fields.get("time").and_then(ExactJson::as_integer);
            let is_final = fields.get(FINAL_FIELD) == Some(&ExactJson::Bool(true));
            has_indices &= index.is_some_and(|index| last_index.replace(index) < Some(index));
            let index = index.unwrap_or(position - 1);
            // A history of a single client may omit the process, but only in all of its records.
            let has_process = fields
                .get("process")
                .is_some_and(|process| !process.is_null());
            if let Some(step) = client_step(fields)? {
                if *has_processes.get_or_insert(has_process) != has_process {
                    return Err("some records have a `process` and others do not".to_owned());
                }
                names.insert(step.history.clone());
                if name.is_none_or(|name| name == step.history) {
                    records.push(FileRecord {
                        index,
                        time,
                        is_final,
                        step,
                    });
                }
            }
            Ok(())
        };
        syntax::read_records(text, &mut add)?;
        if names.is_empty() {
            return Err(HistoryFileError::Empty);
        }
        if records.is_empty() || (name.is_none() && names.len() > 1) {
            let names = names
                .iter()
                .take(20)
                .map(|name| crate::outcome::text::short_line(name));
            return Err(HistoryFileError::Ambiguous(names.collect()));
        }
        order_by_time(&mut records, has_indices);
        let lacks_invocations = add_invocations(&mut records);
        split_independent_keys(&mut records);
        Ok(Self {
            records,
            lacks_invocations,
        })
    }

    /// The name of the history, which is `history` if its records have none.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.records[0].step.history
    }

    /// Checks the history against a built-in model. A history in which no operation succeeded, or
    /// none tested an invariant, is inconclusive, unless `allow_vacuous` makes it pass as in Jepsen.
    #[must_use]
    pub fn check(mut self, check: &HistoryCheck, allow_vacuous: bool) -> CheckResult {
        use CheckedModel::{Bank, Counter, ListAppend, RwRegister, Set};
        if matches!(check.model, Bank | Counter | ListAppend | RwRegister | Set) {
            let finals = self.records.iter_mut().filter(|record| record.is_final);
            for record in finals.filter(|record| matches!(&*record.step.f, "read" | "txn")) {
                FINAL_READ.clone_into(&mut record.step.f);
            }
        }
        let misses_order = self.lacks_invocations && needs_order(check);
        let is_vacuous = self
            .records
            .iter()
            .all(|record| record.step.step != HistoryStepKind::Ok);
        let mut checker = models::checker(
            self.name(),
            self.name(),
            check,
            RecordSource::File { allow_vacuous },
        );
        let mut result = self.check_with(&mut *checker).remove(0);
        if is_vacuous && allow_vacuous && result.history.is_some() {
            result.verdict = Verdict::Pass;
        }
        if misses_order && result.verdict == Verdict::Pass {
            result.verdict = Verdict::Inconclusive;
            let advice = "choose a level such as `serializable`";
            result.reason =
                format!("without invocations, the order of transactions is unknown; {advice}");
        }
        result
    }

    /// Feeds the history to any checker, such as a [`HistoryChecker`](super::analysis::HistoryChecker) with
    /// your own analysis.
    pub fn check_with(self, checker: &mut dyn Checker) -> Vec<CheckResult> {
        let end = RunEnd::completed(self.records.len() as u64);
        let mut time_ns = 0;
        let mut last_time = None;
        for (
            position,
            FileRecord {
                index, time, step, ..
            },
        ) in (0..).zip(self.records)
        {
            // Records with the same `time` are concurrent.
            if time.is_none() || std::mem::replace(&mut last_time, time) != time {
                time_ns = position;
            }
            checker.advance(time_ns);
            checker.observe(&Observation::of_node(
                index,
                time_ns,
                "",
                ObservationKind::History(step),
            ));
        }
        checker.finish(&end)
    }
}

/// Sorts the records if their times run backwards, as when the logs of several clients are concatenated.
/// Increasing indices take precedence, because Jepsen reads the clock before it appends a record.
fn order_by_time(records: &mut [FileRecord], has_indices: bool) {
    let has_times = records.iter().all(|record| record.time.is_some());
    match has_times && !has_indices && !records.is_sorted_by_key(|record| record.time) {
        true => records.sort_by_cached_key(|record| record.time),
        false => records.iter_mut().for_each(|record| record.time = None),
    }
}

/// Makes all transactions concurrent if the file has only their completions, as Elle allows. Returns whether
/// it did.
fn add_invocations(records: &mut Vec<FileRecord>) -> bool {
    let is_completed_txn =
        |record: &FileRecord| record.step.f == "txn" && record.step.step != HistoryStepKind::Invoke;
    if !records.iter().all(is_completed_txn) {
        return false;
    }
    for (process, record) in (0..).zip(records.iter_mut()) {
        record.step.process = process;
        record.time = None;
    }
    let mut invocations = records.clone();
    invocations
        .iter_mut()
        .for_each(|record| record.step.step = HistoryStepKind::Invoke);
    records.splice(..0, invocations);
    true
}

/// Whether the check depends on the order of transactions in time or in their sessions.
fn needs_order(check: &HistoryCheck) -> bool {
    use ConsistencyLevel::{
        ReadCommitted, ReadUncommitted, RepeatableRead, Serializable, SnapshotIsolation,
    };
    !matches!(
        check.level,
        Some(ReadUncommitted | ReadCommitted | RepeatableRead | SnapshotIsolation | Serializable)
    )
}

/// The error for a problem that follows the text `before`.
fn invalid(before: &[u8], why: String) -> HistoryFileError {
    let line = before.split(|byte| *byte == b'\n').count();
    HistoryFileError::Invalid { line, why }
}

fn unsigned(value: &ExactJson) -> Option<u64> {
    value.as_integer()?.try_into().ok()
}

/// A string's content or another value's JSON, or `None` for null.
fn text_of(value: ExactJson) -> Option<String> {
    match value {
        ExactJson::Null => None,
        ExactJson::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

/// Converts a record. Returns `None` for those of Jepsen's nemesis.
fn client_step(mut fields: BTreeMap<String, ExactJson>) -> Result<Option<HistoryStep>, String> {
    let result = fields.remove(RESULT_FIELD);
    let mut take = |name: &str| fields.remove(name).unwrap_or_default();
    let process = match take("process") {
        ExactJson::Null => 0,
        ExactJson::String(name) if name == "nemesis" => return Ok(None),
        other => unsigned(&other).ok_or_else(|| {
            format!(
                "`process` must be a non-negative integer or `nemesis`, found {}",
                abbreviate(&other)
            )
        })?,
    };
    let step = match text_of(take("type"))
        .or_else(|| text_of(take("op")))
        .as_deref()
    {
        _ if result.is_some() => HistoryStepKind::Ok,
        Some("invoke") => HistoryStepKind::Invoke,
        Some("ok") => HistoryStepKind::Ok,
        Some("fail") => HistoryStepKind::Fail,
        Some("info") => HistoryStepKind::Info,
        Some(other) => {
            return Err(format!(
                "`type` must be `invoke`, `ok`, `fail` or `info`, found `{other:.40}`"
            ));
        }
        None => return Err("the record has no `type`".to_owned()),
    };
    Ok(Some(HistoryStep {
        history: text_of(take("history")).unwrap_or_else(|| "history".to_owned()),
        process,
        step,
        f: text_of(take("f")).unwrap_or_else(|| "txn".to_owned()),
        key: text_of(take("key")),
        value: result.unwrap_or_else(|| take("value")),
    }))
}

/// Unwraps the `[key value]` pairs of `jepsen.independent`. They look like any other pair, except that
/// operations without an argument are invoked with `[key nil]`.
fn split_independent_keys(records: &mut [FileRecord]) {
    let has_value =
        |step: &HistoryStep| matches!(step.step, HistoryStepKind::Invoke | HistoryStepKind::Ok);
    let steps = || {
        records
            .iter()
            .map(|record| &record.step)
            .filter(|step| has_value(step))
    };
    let is_pair =
        |step: &HistoryStep| step.key.is_none() && matches!(step.value.as_array(), Some([_, _]));
    let is_bare_key = |step: &HistoryStep| {
        step.f != "cas" && matches!(step.value.as_array(), Some([_, ExactJson::Null]))
    };
    if !steps().all(is_pair) || !steps().any(is_bare_key) {
        return;
    }
    for FileRecord { step, .. } in records {
        if let ExactJson::Array(mut pair) = std::mem::take(&mut step.value) {
            step.value = pair.pop().unwrap_or_default();
            step.key = pair.pop().and_then(text_of);
        }
    }
}
