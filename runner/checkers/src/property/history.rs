//! History recording: pairs clients' invocations with their completions to form operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use chaosrun_protocol::setup::SERVER_EVENT;
use serde::{Deserialize, Serialize};

use super::check_result::CheckResult;
use super::exit::loses_memory;
use super::history_notes::OperationNotes;
use super::json::ExactJson;
use super::observation::{HistoryStep, HistoryStepKind, Observation, ObservationKind};
use crate::outcome::HistoryOperation;
use crate::outcome::text::cut;
use crate::outcome::time::{counted, seconds_micros, thousands};

/// Maximum number of operations kept per history.
pub const MAX_OPERATIONS: usize = 1_000_000;
/// Maximum memory for one history's arguments and results, in bytes.
pub const MAX_BYTES: usize = 256 << 20;
/// Maximum length of an argument or result in evidence, in bytes.
const MAX_SHOWN_BYTES: usize = 200;

/// The time of an invocation or completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StepTime {
    /// Virtual time in nanoseconds.
    pub time_ns: u64,
    /// The observation's sequence number.
    pub seq: u64,
}

/// The outcome of a client operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationOutcome {
    /// The operation took effect.
    Ok,
    /// The operation definitely did not take effect.
    Fail,
    /// The operation may have taken effect, or may do so later: the client recorded `info` or died,
    /// or the run ended.
    Unknown,
}

/// A client operation: an invocation and, if known, its completion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClientOperation {
    /// The node that the client ran on; empty if the history is from a file.
    pub node: String,
    /// The client's id on that node.
    pub process: u64,
    /// The operation's name, such as `read`.
    pub f: String,
    /// The key operated on, if any.
    pub key: Option<String>,
    /// The value of the invocation.
    pub argument: ExactJson,
    /// The value of the completion; null unless the operation succeeded.
    pub result: ExactJson,
    /// The time of the invocation.
    pub invoked: StepTime,
    /// The time of the completion, if the outcome is known.
    pub returned: Option<StepTime>,
    /// Whether the operation took effect.
    pub outcome: OperationOutcome,
}

impl ClientOperation {
    /// Converts the operation to its report form.
    #[must_use]
    pub fn to_report(&self) -> HistoryOperation {
        HistoryOperation {
            node: self.node.clone(),
            process: self.process,
            f: self.f.clone(),
            key: self.key.clone(),
            argument: abbreviate(&self.argument),
            result: (self.outcome == OperationOutcome::Ok).then(|| abbreviate(&self.result)),
            invoked_ns: self.invoked.time_ns,
            returned_ns: self.returned.map(|end| end.time_ns),
            server: None,
        }
    }

    /// The client's name in messages, such as `n1/2`.
    pub(super) fn client(&self) -> String {
        match self.node.as_str() {
            "" => format!("p{}", self.process),
            node => format!("{node}/{}", self.process),
        }
    }

    /// Formats the operation as one line of evidence. An operation from a file has the indices of its records
    /// instead of times.
    #[must_use]
    pub fn line(&self) -> String {
        let time = |step: StepTime| match self.node.is_empty() {
            true => format!("#{}", step.seq),
            false => seconds_micros(step.time_ns),
        };
        let end = self.returned.map_or("?".to_owned(), time);
        let argument = match self.argument.is_null() {
            true => String::new(),
            false => format!(" {}", abbreviate(&self.argument)),
        };
        let result = match self.outcome {
            OperationOutcome::Ok if self.result.is_null() && !argument.is_empty() => {
                " -> ok".to_owned()
            }
            OperationOutcome::Ok => format!(" -> {}", abbreviate(&self.result)),
            OperationOutcome::Fail => " failed".to_owned(),
            OperationOutcome::Unknown => " (outcome unknown)".to_owned(),
        };
        format!(
            "{} .. {end}  {}  {}{argument}{result}",
            time(self.invoked),
            self.client(),
            self.f,
        )
    }
}

/// Formats a value as JSON, truncated to 200 bytes.
#[must_use]
pub fn abbreviate(value: &ExactJson) -> String {
    let mut text = value.to_string();
    cut(&mut text, MAX_SHOWN_BYTES);
    text
}

/// A whole history, which runs write to their output directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecordedHistory {
    /// The name under which clients recorded it.
    pub name: String,
    /// The operations in invocation order.
    pub operations: Arc<Vec<ClientOperation>>,
}

/// Collects the operations of one history.
#[derive(Debug, Clone)]
pub struct HistoryRecorder {
    history: String,
    /// Shared between snapshots, and copied when one of them records another step.
    operations: Arc<Vec<ClientOperation>>,
    /// The pending operations by process and node. The number comes first, because it compares faster.
    open: BTreeMap<(u64, String), usize>,
    /// The number of completions without an invocation.
    unmatched_completions: u64,
    /// Memory used by arguments and results.
    bytes: usize,
    max_bytes: usize,
    too_many: bool,
    notes: OperationNotes,
}

impl HistoryRecorder {
    /// Creates a recorder for the history with this name.
    #[must_use]
    pub fn new(history: &str) -> Self {
        Self {
            history: history.to_owned(),
            operations: Arc::default(),
            open: BTreeMap::new(),
            unmatched_completions: 0,
            bytes: 0,
            max_bytes: MAX_BYTES,
            too_many: false,
            notes: OperationNotes::default(),
        }
    }

    pub(super) fn remove_size_limit(&mut self) {
        self.max_bytes = usize::MAX;
    }

    /// Handles an observation. Returns the index of the operation that it completed, if any.
    pub fn observe(&mut self, observation: &Observation<'_>) -> Option<usize> {
        match (&observation.kind, observation.node) {
            (ObservationKind::History(step), Some(node)) if step.history == self.history => {
                self.step(observation, node, step)
            }
            (ObservationKind::Event { name, details }, Some(node))
                if name == SERVER_EVENT && details["history"] == self.history =>
            {
                self.notes.on_server_event(observation.seq, node, details);
                None
            }
            (ObservationKind::Node(change), Some(node)) if loses_memory(change) => {
                // The node's pending operations keep their unknown outcome.
                self.open.retain(|(_, of), _| of != node);
                None
            }
            _ => None,
        }
    }

    fn step(
        &mut self,
        observation: &Observation<'_>,
        node: &str,
        step: &HistoryStep,
    ) -> Option<usize> {
        let stamp = StepTime {
            time_ns: observation.time_ns,
            seq: observation.seq,
        };
        let client = (step.process, node.to_owned());
        if step.step == HistoryStepKind::Invoke {
            self.bytes += step.value.heap_size() + step.key.as_ref().map_or(0, String::len);
            if self.operations.len() >= MAX_OPERATIONS || self.bytes > self.max_bytes {
                self.too_many = true;
                // A pending operation could observe the effect of one that was dropped.
                self.open.clear();
                return None;
            }
            // A new invocation from a client with a pending one means that the client restarted.
            self.open.insert(client, self.operations.len());
            Arc::make_mut(&mut self.operations).push(ClientOperation {
                node: node.to_owned(),
                process: step.process,
                f: step.f.clone(),
                key: step.key.clone(),
                argument: step.value.clone(),
                result: ExactJson::Null,
                invoked: stamp,
                returned: None,
                outcome: OperationOutcome::Unknown,
            });
            return None;
        }
        let Some(index) = self.open.remove(&client) else {
            // Past the size limit, completions of dropped operations are expected.
            self.unmatched_completions += u64::from(!self.too_many);
            return None;
        };
        let operation = &mut Arc::make_mut(&mut self.operations)[index];
        match step.step {
            HistoryStepKind::Ok => {
                self.bytes += step.value.heap_size();
                operation.outcome = OperationOutcome::Ok;
                operation.result = step.value.clone();
                operation.returned = Some(stamp);
            }
            HistoryStepKind::Fail => {
                self.notes.on_failure(operation, &step.value);
                operation.outcome = OperationOutcome::Fail;
                operation.returned = Some(stamp);
            }
            HistoryStepKind::Invoke | HistoryStepKind::Info => {}
        }
        Some(index)
    }

    /// The operations in invocation order.
    #[must_use]
    pub fn operations(&self) -> &[ClientOperation] {
        &self.operations
    }

    /// The server that answered an operation, if its client has said so.
    pub(super) fn server(&self, index: usize) -> Option<&str> {
        self.notes.server(&self.operations[index])
    }

    /// An operation as a line of evidence, with its error and its server.
    pub(super) fn line(&self, index: usize) -> String {
        let operation = &self.operations[index];
        let error = self
            .notes
            .error(operation)
            .map(|error| format!(": {error}"));
        let server = self.server(index).map(|server| format!("  at {server}"));
        format!(
            "{}{}{}",
            operation.line(),
            error.unwrap_or_default(),
            server.unwrap_or_default()
        )
    }

    /// An operation in its report form, with its server.
    pub(super) fn to_report(&self, index: usize) -> HistoryOperation {
        HistoryOperation {
            server: self.server(index).map(str::to_owned),
            ..self.operations[index].to_report()
        }
    }

    /// Explains why the recorded history cannot support a pass: it is empty, truncated or
    /// malformed, or no operation succeeded.
    #[must_use]
    pub fn inconclusive_reason(&self) -> Option<String> {
        if self.operations.is_empty() && self.unmatched_completions == 0 {
            Some(format!(
                "no client recorded an operation in history `{}`",
                self.history
            ))
        } else if self.too_many {
            Some(format!(
                "the history is too large; only its first {} operations were checked",
                self.operations.len()
            ))
        } else if self.unmatched_completions > 0 {
            Some(format!(
                "the history has completions without a matching `invoke`: {}",
                self.unmatched_completions
            ))
        } else if self.count(OperationOutcome::Ok) == 0 {
            Some(format!(
                "no operation in history `{}` completed successfully",
                self.history
            ))
        } else {
            None
        }
    }

    fn count(&self, outcome: OperationOutcome) -> u64 {
        let operations = self.operations.iter();
        operations
            .filter(|operation| operation.outcome == outcome)
            .count() as u64
    }

    /// Adds the history, its size and its counts to the result of its check.
    pub(super) fn annotate(&self, mut result: CheckResult, noun: &str, keys: usize) -> CheckResult {
        let is_whole =
            !self.operations.is_empty() && !self.too_many && self.unmatched_completions == 0;
        result.history = is_whole.then(|| RecordedHistory {
            name: self.history.clone(),
            operations: Arc::clone(&self.operations),
        });
        let all = self.operations.len() as u64;
        let failed = u64::from(result.is_violated());
        result
            .with_counts(all.saturating_sub(failed), failed)
            .checked(self.describe_amount(noun, keys))
    }

    /// Describes how much there is to check, as in `1,204 operations on 8 keys, plus 3 failed`. `noun` is
    /// the singular for an operation.
    pub(super) fn describe_amount(&self, noun: &str, keys: usize) -> String {
        let completed = counted(self.count(OperationOutcome::Ok), noun, &format!("{noun}s"));
        let mut text = format!("{completed} on {}", counted(keys as u64, "key", "keys"));
        let mut joint = ", plus";
        for (outcome, word) in [
            (OperationOutcome::Fail, "failed"),
            (OperationOutcome::Unknown, "indefinite"),
        ] {
            let count = self.count(outcome);
            if count > 0 {
                text += &format!("{joint} {} {word}", thousands(count));
                joint = " and";
            }
        }
        text
    }

    /// The operations that succeeded.
    pub(super) fn completed(&self) -> impl Iterator<Item = &ClientOperation> {
        self.operations
            .iter()
            .filter(|operation| operation.outcome == OperationOutcome::Ok)
    }
}
