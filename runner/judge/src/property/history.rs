//! Histories: puts the steps that clients record together to operations.

use std::collections::BTreeMap;

use super::exit::loses_memory;
use super::json::ExactJson;
use super::observation::{HistoryStep, HistoryStepKind, Observation, ObservationKind};
use crate::outcome::HistoryOperation;
use crate::outcome::text::cut;
use crate::outcome::time::{counted, seconds_micros, thousands};

/// How many operations of one history are kept.
pub const MAX_OPERATIONS: usize = 1_000_000;
/// The memory that their arguments and results take, in bytes.
pub const MAX_BYTES: usize = 256 << 20;
/// How long an argument or a result is in evidence, in bytes.
const MAX_SHOWN_BYTES: usize = 200;

/// When a step was seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepTime {
    /// World time in nanoseconds.
    pub time_ns: u64,
    /// The observation's number.
    pub seq: u64,
}

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationOutcome {
    /// It was done.
    Ok,
    /// It was certainly not done.
    Fail,
    /// It may have been done, or may be done later: its client was told so, died, or the run ended.
    Unknown,
}

/// An operation of a client.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientOperation {
    /// The client's node.
    pub node: String,
    /// The client's number on its node.
    pub process: u64,
    /// What is done.
    pub f: String,
    /// What it is done to.
    pub key: Option<String>,
    /// What the client gave.
    pub argument: ExactJson,
    /// What the client got; null unless it was done.
    pub result: ExactJson,
    /// When it began.
    pub invoked: StepTime,
    /// When it ended, if it was done or was certainly not done.
    pub returned: Option<StepTime>,
    /// How it ended.
    pub outcome: OperationOutcome,
}

impl ClientOperation {
    /// The operation as reports have it.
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
        }
    }

    /// The operation in one line, as evidence shows it.
    #[must_use]
    pub fn line(&self) -> String {
        let end = match self.returned {
            Some(end) => seconds_micros(end.time_ns),
            None => "?".to_owned(),
        };
        let result = match self.outcome {
            OperationOutcome::Ok => format!(" -> {}", abbreviate(&self.result)),
            OperationOutcome::Fail => " failed".to_owned(),
            OperationOutcome::Unknown => " (outcome not known)".to_owned(),
        };
        format!(
            "{} .. {end}  {}/{}  {} {}{result}",
            seconds_micros(self.invoked.time_ns),
            self.node,
            self.process,
            self.f,
            abbreviate(&self.argument),
        )
    }
}

/// A value as JSON of bounded length.
#[must_use]
pub fn abbreviate(value: &ExactJson) -> String {
    let mut text = value.to_string();
    cut(&mut text, MAX_SHOWN_BYTES);
    text
}

/// Collects the operations of one history.
#[derive(Debug, Clone)]
pub struct HistoryRecorder {
    history: String,
    operations: Vec<ClientOperation>,
    open: BTreeMap<(String, u64), usize>,
    /// Ends of operations that never began.
    unmatched_completions: u64,
    /// The memory that arguments and results take.
    bytes: usize,
    too_many: bool,
}

impl HistoryRecorder {
    /// Collects the history of this name.
    #[must_use]
    pub fn new(history: &str) -> Self {
        Self {
            history: history.to_owned(),
            operations: Vec::new(),
            open: BTreeMap::new(),
            unmatched_completions: 0,
            bytes: 0,
            too_many: false,
        }
    }

    /// Follows the run. Hands out the place of an operation that has just ended.
    pub fn observe(&mut self, observation: &Observation<'_>) -> Option<usize> {
        match (&observation.kind, observation.node) {
            (ObservationKind::History(step), Some(node)) if step.history == self.history => {
                self.step(observation, node, step)
            }
            (ObservationKind::Node(change), Some(node)) if loses_memory(change) => {
                // Whether its open operations were done will never be known.
                self.open.retain(|(of, _), _| of != node);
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
        let client = (node.to_owned(), step.process);
        if step.step == HistoryStepKind::Invoke {
            self.bytes += step.value.heap_size() + step.key.as_ref().map_or(0, String::len);
            if self.operations.len() >= MAX_OPERATIONS || self.bytes > MAX_BYTES {
                self.too_many = true;
                // What is still open could return the effect of an operation that is not kept.
                self.open.clear();
                return None;
            }
            // A client that begins anew without having ended was started again.
            self.open.insert(client, self.operations.len());
            self.operations.push(ClientOperation {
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
            // When operations are no longer kept, their ends have no beginnings.
            self.unmatched_completions += u64::from(!self.too_many);
            return None;
        };
        let operation = &mut self.operations[index];
        match step.step {
            HistoryStepKind::Ok => {
                self.bytes += step.value.heap_size();
                operation.outcome = OperationOutcome::Ok;
                operation.result = step.value.clone();
                operation.returned = Some(stamp);
            }
            HistoryStepKind::Fail => {
                operation.outcome = OperationOutcome::Fail;
                operation.returned = Some(stamp);
            }
            HistoryStepKind::Invoke | HistoryStepKind::Info => {}
        }
        Some(index)
    }

    /// The operations, in the order of their beginnings.
    #[must_use]
    pub fn operations(&self) -> &[ClientOperation] {
        &self.operations
    }

    /// Why a pass cannot be concluded of what is there; nothing if all is there.
    #[must_use]
    pub fn inconclusive_reason(&self) -> Option<String> {
        if self.operations.is_empty() {
            Some(format!(
                "nobody recorded an operation of `{}`",
                self.history
            ))
        } else if self.too_many {
            Some(format!(
                "only the first {} operations are kept",
                self.operations.len()
            ))
        } else if self.unmatched_completions > 0 {
            Some(format!(
                "{} ends of operations have no beginning",
                self.unmatched_completions
            ))
        } else if self.count(OperationOutcome::Ok) == 0 {
            Some(format!("no operation of `{}` completed", self.history))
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

    /// The operations that completed.
    pub(super) fn completed(&self) -> impl Iterator<Item = &ClientOperation> {
        self.operations
            .iter()
            .filter(|operation| operation.outcome == OperationOutcome::Ok)
    }
}
