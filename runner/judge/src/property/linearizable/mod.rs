//! `linearizable`: some order of the operations, which agrees with real time, explains every result.
//!
//! # What clients record
//! `value` of the beginning is the argument, of the end the result.
//!
//! | model | operations |
//! |---|---|
//! | register | `read` -> value or null; `write` value |
//! | cas-register | as register, and `cas` [old, new] -> true, or false if the value was another one |
//! | kv | `get` -> value or null; `put` value; `delete` -> true if it was there; `cas` as above |
//! | set | `add` x -> true if it was not there; `remove` x -> true if it was; `contains` x -> bool; `read` ->
//! the list of all elements |
//! | queue | `enqueue` x; `dequeue` -> x, or null if the queue was empty |
//!
//! `read` and `get`, `write`, `put` and `set`, `enqueue` and `push`, `dequeue` and `pop` are the same. A
//! result that is not there, or is neither true nor false, tells nothing but that it was done. What
//! was never written is null.
//!
//! # How it is judged
//! Linearizability is local: a history is linearizable exactly if the part of it that is about each
//! object is. So each key is judged alone, and of a set each element, as far as the whole set is not
//! read. An object's part is judged when the run is over, and before that whenever it has grown to
//! twice its length, so that a violation ends the run early. Operations that end and begin at the same
//! nanosecond count as concurrent.
//!
//! The searches are bounded by counts of their steps, not by time; if a bound is reached, the verdict is
//! inconclusive, never a pass. So is a history in which no completed operation observed the object, since
//! any order explains it. A violation comes with the smallest part of the history that shows it.

pub mod counterexample;
mod explain;
pub mod queue;
pub mod register;
mod set;
pub mod values;
pub mod wing_gong;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::history::{ClientOperation, HistoryRecorder};
use super::observation::Observation;
use crate::outcome::{FindingKind, HistoryExcerpt, PropertyKind};
use chaosrun_language::plan::property::HistoryModel;
use queue::QueueOp;
use register::{HistoryEvent, LinearizationLimits, RegisterOp};
use values::{OperationEffect, ValueInterner};

const KIND: PropertyKind = PropertyKind::Linearizable;
const MAX_STEPS: u64 = 20_000_000;
/// How far the search for an order of the operations on one object may go. A step takes up to
/// half a microsecond; the configurations of a moment take less than 4 MiB.
pub const LIMITS: LinearizationLimits = LinearizationLimits {
    steps: MAX_STEPS,
    configs: 20_000,
    thrifty: false,
    ahead: true,
};
/// The label of the smallest part of a history that cannot be put in order.
pub const COUNTEREXAMPLE_LABEL: &str = "smallest part that no order explains";
/// How many operations an object has when it is judged for the first time.
const FIRST_CHECK: usize = 64;

/// The checker.
#[derive(Debug, Clone)]
pub struct LinearizableChecker {
    name: String,
    model: HistoryModel,
    recorder: HistoryRecorder,
    /// By object: its operations, and how many there are when it is judged next.
    objects: BTreeMap<String, ObjectHistory>,
    /// By key: the reads of a whole set.
    reads: BTreeMap<String, Vec<usize>>,
    /// Operations up to this place have been sorted into objects.
    assigned: usize,
    violation: Option<LinearizabilityViolation>,
}

#[derive(Debug, Clone, Default)]
struct ObjectHistory {
    operations: Vec<usize>,
    ended: usize,
    next_check: usize,
}

/// Why an object's part of a history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinearizabilityViolation {
    /// The object; empty if there is only one.
    pub object: String,
    /// What is wrong, in words.
    pub why: String,
    /// The operation that shows it.
    pub operation: usize,
    /// Evidence: labels with operations.
    pub shown: Vec<(&'static str, Vec<usize>)>,
    /// What is known of the operations under [`COUNTEREXAMPLE_LABEL`].
    pub part: Option<CounterexampleInfo>,
}

/// What is known of a part of a history that no order explains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CounterexampleInfo {
    /// Whether that is so whatever there was before.
    pub whatever_before: bool,
    /// Whether nothing more can be left out.
    pub minimal: bool,
}

/// What judging an object gives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectVerdict {
    /// There is an order.
    Holds,
    /// There is none.
    Broken(Box<LinearizabilityViolation>),
    /// It could not be decided.
    Undecided(String),
}

impl LinearizableChecker {
    /// Judges a history by a model.
    #[must_use]
    pub fn new(name: &str, history: &str, model: HistoryModel) -> Self {
        Self {
            name: name.to_owned(),
            model,
            recorder: HistoryRecorder::new(history),
            objects: BTreeMap::new(),
            reads: BTreeMap::new(),
            assigned: 0,
            violation: None,
        }
    }

    fn object_of(&self, operation: &ClientOperation) -> String {
        let key = operation.key.clone().unwrap_or_default();
        match self.model {
            HistoryModel::Set => format!("{key} {}", operation.argument),
            _ => key,
        }
    }

    /// Sorts new operations into their objects.
    fn assign_to_objects(&mut self) {
        while self.assigned < self.recorder.operations().len() {
            let operation = &self.recorder.operations()[self.assigned];
            if self.model == HistoryModel::Set && operation.f == "read" {
                let key = operation.key.clone().unwrap_or_default();
                self.reads.entry(key).or_default().push(self.assigned);
            } else {
                let object = self.object_of(operation);
                let object = self.objects.entry(object).or_default();
                object.operations.push(self.assigned);
            }
            self.assigned += 1;
        }
    }

    fn on_completion(&mut self, index: usize) {
        let key = self.object_of(&self.recorder.operations()[index]);
        let Some(object) = self.objects.get_mut(&key) else {
            return;
        };
        object.ended += 1;
        if object.ended < object.next_check.max(FIRST_CHECK) || self.violation.is_some() {
            return;
        }
        object.next_check = object.ended * 2;
        let operations = self.recorder.operations();
        if let ObjectVerdict::Broken(violation) =
            check_object(self.model, &key, operations, &object.operations)
        {
            self.violation = Some(*violation);
        }
    }

    fn failed(&self, violation: &LinearizabilityViolation) -> CheckResult {
        let operations = self.recorder.operations();
        let operation = &operations[violation.operation];
        let of = match violation.object.as_str() {
            "" => String::new(),
            object => format!("{object}: "),
        };
        let reason = format!("{of}{}", violation.why);
        let mut failed = CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason);
        failed.seqs.push(operation.invoked.seq);
        let end = operation.returned.unwrap_or(operation.invoked);
        failed = failed.observed_at(&ObservationRef {
            seq: end.seq,
            time_ns: end.time_ns,
            node: Some(operation.node.clone()),
        });
        for (label, indices) in &violation.shown {
            let lines: Vec<String> = indices.iter().map(|at| operations[*at].line()).collect();
            failed = failed.evidence(label, lines.join("\n"));
            if let Some(info) = violation.part.filter(|_| *label == COUNTEREXAMPLE_LABEL) {
                let mut indices = indices.clone();
                indices.sort_by_key(|at| operations[*at].invoked);
                let part = HistoryExcerpt {
                    operations: indices
                        .iter()
                        .map(|at| operations[*at].to_report())
                        .collect(),
                    whatever_before: info.whatever_before,
                    minimal: info.minimal,
                };
                if let Some(last) = failed.evidence.last_mut() {
                    last.part = Some(part);
                }
            }
        }
        failed
    }

    fn decide(&mut self, end: &RunEnd) -> CheckResult {
        let operations = self.recorder.operations();
        let mut undecided = self.recorder.inconclusive_reason();
        let of_key = |object: &&ObjectHistory, key: &str| {
            let first = &operations[object.operations[0]];
            first.key.as_deref().unwrap_or_default() == key
        };
        let alone = self
            .objects
            .iter()
            .map(|(key, object)| check_object(self.model, key, operations, &object.operations));
        let whole = self.reads.iter().map(|(key, reads)| {
            let elements = self.objects.values().filter(|object| of_key(object, key));
            let elements: Vec<&[usize]> = elements.map(|o| o.operations.as_slice()).collect();
            set::check_whole_set(key, operations, &elements, reads)
        });
        let found_before = self.violation.is_some();
        for verdict in alone
            .chain(whole)
            .take(if found_before { 0 } else { usize::MAX })
        {
            match verdict {
                ObjectVerdict::Holds => {}
                ObjectVerdict::Broken(violation) => {
                    self.violation.get_or_insert(*violation);
                    break;
                }
                ObjectVerdict::Undecided(why) => undecided = undecided.or(Some(why)),
            }
        }
        if let Some(violation) = &self.violation {
            return self.failed(violation);
        }
        if !self
            .recorder
            .completed()
            .any(|operation| observes(self.model, operation))
        {
            let why = "no completed operation read anything, so any order explains the history";
            undecided.get_or_insert_with(|| why.to_owned());
        }
        if let Some(why) = undecided {
            let cut = end
                .cut_short()
                .map_or(String::new(), |cut| format!("; {cut}"));
            return CheckResult::inconclusive(&self.name, KIND, format!("{why}{cut}"));
        }
        CheckResult::pass(&self.name, KIND, "an order explains every result")
    }
}

impl Checker for LinearizableChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        let ended = self.recorder.observe(observation);
        self.assign_to_objects();
        if let Some(index) = ended {
            self.on_completion(index);
        }
    }

    fn has_failed(&self) -> bool {
        self.violation.is_some()
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let result = self.decide(end);
        let all = self.recorder.operations().len() as u64;
        let failed = u64::from(self.violation.is_some());
        let keys: BTreeSet<_> = self
            .recorder
            .completed()
            .map(|operation| &operation.key)
            .collect();
        let checked = self.recorder.describe_amount("operation", keys.len());
        vec![result.with_counts(all - failed, failed).checked(checked)]
    }
}

/// Whether the result of a completed operation depends on the state of its object.
fn observes(model: HistoryModel, operation: &ClientOperation) -> bool {
    let values = &mut ValueInterner::default();
    match model {
        HistoryModel::Queue => matches!(
            queue::interpret(operation, values),
            Ok(Some(queue::QueueAction::Dequeue { .. }))
        ),
        HistoryModel::Set if operation.f == "read" => true,
        HistoryModel::Register
        | HistoryModel::CasRegister
        | HistoryModel::Kv
        | HistoryModel::Set => {
            let meaning = values::interpret(model, operation, values);
            matches!(meaning, Ok(OperationEffect::Sure(action)) if action.guard != register::RegisterGuard::Any)
        }
    }
}

/// Judges the operations on one object; `places` are those of its operations.
#[must_use]
pub fn check_object(
    model: HistoryModel,
    object: &str,
    operations: &[ClientOperation],
    indices: &[usize],
) -> ObjectVerdict {
    let mut values = ValueInterner::default();
    let verdict = match model {
        HistoryModel::Queue => check_queue(object, operations, indices, &mut values),
        _ => check_register(model, object, operations, indices, &mut values),
    };
    verdict.unwrap_or_else(ObjectVerdict::Undecided)
}

/// The edges of operations in the order of time. At the same time, beginnings come first, so that
/// operations that touch are concurrent.
fn events_in_order(
    operations: &[ClientOperation],
    indices: &[usize],
    optional: &[bool],
) -> Vec<(usize, bool)> {
    let mut edges: Vec<(u64, bool, u64, usize)> = Vec::with_capacity(indices.len() * 2);
    for (at, index) in indices.iter().enumerate() {
        let operation = &operations[*index];
        edges.push((operation.invoked.time_ns, false, operation.invoked.seq, at));
        if let Some(end) = operation.returned.filter(|_| !optional[at]) {
            edges.push((end.time_ns, true, end.seq, at));
        }
    }
    edges.sort_unstable();
    edges
        .into_iter()
        .map(|(_, ends, _, at)| (at, ends))
        .collect()
}

/// The places of the operations that tell something, what they are to the search, and their edges.
type SearchInput = (Vec<usize>, Vec<RegisterOp>, Vec<HistoryEvent>);

fn search_input(
    model: HistoryModel,
    operations: &[ClientOperation],
    indices: &[usize],
    values: &mut ValueInterner,
) -> Result<SearchInput, String> {
    let mut kept = Vec::new();
    let mut ops = Vec::new();
    for index in indices {
        let (action, optional) = match values::interpret(model, &operations[*index], values)? {
            OperationEffect::Nothing => continue,
            OperationEffect::Sure(action) => (action, false),
            OperationEffect::Perhaps(action) => (action, true),
        };
        kept.push(*index);
        ops.push(RegisterOp { action, optional });
    }
    let optional: Vec<bool> = ops.iter().map(|op| op.optional).collect();
    let edges: Vec<HistoryEvent> = events_in_order(operations, &kept, &optional)
        .into_iter()
        .map(|(at, ends)| {
            if ends {
                HistoryEvent::Return(at)
            } else {
                HistoryEvent::Invoke(at)
            }
        })
        .collect();
    Ok((kept, ops, edges))
}

/// A history of an object that has a value, as the search sees it.
///
/// # Errors
/// If it cannot be judged, or is of a queue.
pub fn register_history(
    model: HistoryModel,
    operations: &[ClientOperation],
) -> Result<(Vec<RegisterOp>, Vec<HistoryEvent>), String> {
    let indices: Vec<usize> = (0..operations.len()).collect();
    let (_, ops, edges) = search_input(model, operations, &indices, &mut ValueInterner::default())?;
    Ok((ops, edges))
}

fn check_register(
    model: HistoryModel,
    object: &str,
    operations: &[ClientOperation],
    indices: &[usize],
    values: &mut ValueInterner,
) -> Result<ObjectVerdict, String> {
    let (kept, ops, edges) = search_input(model, operations, indices, values)?;
    Ok(match register::search(&ops, &edges, LIMITS).0 {
        register::RegisterResult::Order => ObjectVerdict::Holds,
        register::RegisterResult::GaveUp { op, why } => {
            let line = operations[kept[op]].line();
            ObjectVerdict::Undecided(format!("{why}, at {line}"))
        }
        register::RegisterResult::Violation { op, .. } => {
            let part = counterexample::find(&ops, &edges, op);
            let named = |value: u32| explain::value_text(model, values, value).to_owned();
            let history = explain::SearchHistory {
                operations,
                kept: &kept,
                ops: &ops,
            };
            let violation = match part {
                Some(part) => explain::with_counterexample(object, &history, &part, &named),
                None => explain::without_counterexample(object, &history, op),
            };
            ObjectVerdict::Broken(Box::new(violation))
        }
    })
}

fn check_queue(
    object: &str,
    operations: &[ClientOperation],
    indices: &[usize],
    values: &mut ValueInterner,
) -> Result<ObjectVerdict, String> {
    let mut kept = Vec::new();
    let mut actions = Vec::new();
    for index in indices {
        if let Some(what) = queue::interpret(&operations[*index], values)? {
            kept.push(*index);
            actions.push(what);
        }
    }
    let mut ops: Vec<QueueOp> = kept
        .iter()
        .zip(actions)
        .map(|(index, what)| QueueOp {
            what,
            begin: 0,
            end: u64::MAX,
            op: *index,
        })
        .collect();
    let optional: Vec<bool> = kept
        .iter()
        .map(|index| operations[*index].returned.is_none())
        .collect();
    for (time, (at, ends)) in events_in_order(operations, &kept, &optional)
        .into_iter()
        .enumerate()
    {
        if ends {
            ops[at].end = time as u64;
        } else {
            ops[at].begin = time as u64;
        }
    }
    Ok(match queue::check(&ops, values) {
        queue::QueueResult::Order => ObjectVerdict::Holds,
        queue::QueueResult::GaveUp(why) => ObjectVerdict::Undecided(why.to_owned()),
        queue::QueueResult::Violation { why, ops, minimal } => {
            let ended = |at: &usize| operations[*at].returned;
            let last = ops.iter().copied().max_by_key(ended).unwrap_or_default();
            ObjectVerdict::Broken(Box::new(LinearizabilityViolation {
                object: object.to_owned(),
                why,
                operation: last,
                shown: vec![(COUNTEREXAMPLE_LABEL, ops)],
                part: Some(CounterexampleInfo {
                    whatever_before: false,
                    minimal,
                }),
            }))
        }
    })
}
