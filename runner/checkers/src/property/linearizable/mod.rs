//! The `linearizable` checker: some order of the operations that respects real time explains every
//! result.
//!
//! # History format
//! The invocation's `value` is the argument, and the completion's `value` is the result.
//! `docs/HISTORIES.md` has examples.
//!
//! | model | operations |
//! |---|---|
//! | register | `read` -> value or null; `write` value |
//! | cas-register | as register, plus `cas` [old, new] -> true, or false if the value was not `old` |
//! | kv | `get` -> value or null; `put` value; `delete` -> whether it existed; `cas` as above; `append` |
//! | set | `add` x -> whether x was new; `remove` x, `contains` x -> whether x existed; `read` -> list |
//! | queue | `enqueue` x; `dequeue` -> x, or null if the queue was empty |
//! | mutex | `acquire` -> false if the lock was held; `release` -> false if it was free |
//!
//! Synonyms are `read` and `get`; `write`, `put` and `set`; `enqueue` and `push`; `dequeue` and
//! `pop`. Where a boolean result is expected, any other result only says that the operation took
//! effect. The initial value is null.
//!
//! # Method
//! Linearizability is local: a history is linearizable if and only if each object's subhistory is.
//! Each key is therefore checked separately, as is each element of a set unless the whole set is
//! read. An object is checked at the end of the run, and whenever its history has doubled, so that
//! a violation ends the run early. An operation that starts in the nanosecond in which another ends
//! is concurrent with it.
//!
//! The searches are bounded by step counts, not by host time. Reaching a bound is inconclusive,
//! never a pass. So is a history in which no completed operation observed the object, since any
//! order explains it. A violation is reported with a minimized counterexample.

mod anomaly;
pub mod counterexample;
mod explain;
mod origin;
pub mod queue;
pub mod register;
mod set;
mod strings;
pub mod values;
pub mod wing_gong;

#[cfg(test)]
mod reason_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::anomaly::{BrokenObject, OrderAnomaly};
use super::check_result::CheckResult;
use super::checker::{Checker, RunEnd};
use super::history::{ClientOperation, HistoryRecorder};
use super::later::with_symptoms;
use super::observation::Observation;
use crate::outcome::finding::ANSWERED_BY;
use crate::outcome::{FindingKind, HistoryExcerpt, PropertyKind};
use chaosrun_language::plan::property::HistoryModel;
use queue::QueueOp;
use register::{HistoryEvent, LinearizationLimits, RegisterOp};
use values::{OperationEffect, ValueInterner};

const KIND: PropertyKind = PropertyKind::Linearizable;
const MAX_STEPS: u64 = 20_000_000;
/// Search limits per object. A step takes up to half a microsecond, and the frontier uses less than
/// 4 MiB.
pub const LIMITS: LinearizationLimits = LinearizationLimits {
    steps: MAX_STEPS,
    configs: 20_000,
    thrifty: false,
    ahead: true,
};
/// The evidence label of the counterexample.
pub const COUNTEREXAMPLE_LABEL: &str = "counterexample";
/// Completed operations on an object before its first check.
const FIRST_CHECK: usize = 64;

/// Checks a `linearizable` property.
#[derive(Debug, Clone)]
pub struct LinearizableChecker {
    name: String,
    model: HistoryModel,
    recorder: HistoryRecorder,
    /// The subhistory of each object.
    objects: BTreeMap<String, ObjectHistory>,
    /// The whole-set reads of each key.
    reads: BTreeMap<String, Vec<usize>>,
    /// The number of operations that have been assigned to an object.
    assigned: usize,
    violation: Option<LinearizabilityViolation>,
}

#[derive(Debug, Clone, Default)]
struct ObjectHistory {
    operations: Vec<usize>,
    ended: usize,
    next_check: usize,
}

/// The explanation of why one object's history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinearizabilityViolation {
    /// The object's key; empty if the history has only one object.
    pub object: String,
    /// A one-line explanation.
    pub why: String,
    /// The index of the operation at which the violation shows.
    pub operation: usize,
    /// The evidence, as labeled lists of operation indices.
    pub shown: Vec<(&'static str, Vec<usize>)>,
    /// Properties of the operations labeled [`COUNTEREXAMPLE_LABEL`], if there are any.
    pub part: Option<CounterexampleInfo>,
}

/// Properties of a linearizability counterexample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CounterexampleInfo {
    /// Whether the counterexample holds for any initial value.
    pub any_initial_value: bool,
    /// Whether no operation can be removed from it.
    pub minimal: bool,
}

/// The result of checking one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectVerdict {
    /// The history is linearizable.
    Holds,
    /// The history is not linearizable.
    Broken(Box<LinearizabilityViolation>),
    /// The history is malformed, or the search reached a limit.
    Undecided(String),
}

impl LinearizableChecker {
    /// Creates a checker for the named history and a sequential model.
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

    /// Assigns newly invoked operations to their objects.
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
        let of = match violation.object.trim() {
            "" => String::new(),
            object => format!("object `{object}`: "),
        };
        let source = origin::explain(self.model, operations, violation.operation);
        let mut reason = format!("{of}{}", violation.why);
        reason.extend(source.as_ref().map(|(_, why)| format!("; {why}")));
        reason.extend(self.recorder.server(violation.operation).map(|server| {
            format!(
                " ({server} answered the {})",
                operations[violation.operation].f
            )
        }));
        let mut failed = CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason);
        failed.seqs.push(operation.invoked.seq);
        let shown = violation.shown.iter().flat_map(|(_, indices)| indices);
        failed = failed.decided_by(operations, violation.operation, shown.copied());
        for (label, indices) in &violation.shown {
            let lines: Vec<String> = indices.iter().map(|at| self.recorder.line(*at)).collect();
            failed = failed.evidence(label, lines.join("\n"));
            if *label == COUNTEREXAMPLE_LABEL
                && let Some(info) = violation.part
            {
                let mut indices = indices.clone();
                indices.sort_by_cached_key(|at| operations[*at].invoked);
                let part = HistoryExcerpt {
                    operations: indices
                        .iter()
                        .map(|at| self.recorder.to_report(*at))
                        .collect(),
                    any_initial_value: info.any_initial_value,
                    minimal: info.minimal,
                };
                if let Some(last) = failed.evidence.last_mut() {
                    last.part = Some(part);
                }
            }
        }
        let server = self.recorder.server(violation.operation);
        failed = failed.evidence(ANSWERED_BY, server.unwrap_or_default());
        match source {
            Some((index, _)) => {
                failed.evidence("where the value came from", self.recorder.line(index))
            }
            None => failed,
        }
    }

    /// The kind of the first violation, and the kinds in all objects, each with an operation that shows it.
    fn anomalies(
        &self,
        first: &LinearizabilityViolation,
        end: &RunEnd,
    ) -> (OrderAnomaly, BTreeMap<OrderAnomaly, usize>) {
        let model = self.model;
        let operations = self.recorder.operations();
        let is_complete = end.cut_short().is_none();
        // A read of a whole set belongs to no object.
        let mut first_kind = OrderAnomaly::StaleRead;
        let mut kinds = BTreeMap::new();
        for (
            key,
            ObjectHistory {
                operations: indices,
                ..
            },
        ) in &self.objects
        {
            let is_first = indices.binary_search(&first.operation).is_ok();
            let operation = match is_first.then_some(first.operation) {
                Some(operation) => operation,
                None => match check_object(model, key, operations, indices) {
                    ObjectVerdict::Broken(violation) => violation.operation,
                    _ => continue,
                },
            };
            let (kind, own) = BrokenObject {
                model,
                operations,
                indices,
                is_complete,
            }
            .anomalies(operation);
            first_kind = if is_first { kind } else { first_kind };
            own.into_iter()
                .for_each(|(kind, index)| _ = kinds.entry(kind).or_insert(index));
        }
        (first_kind, kinds)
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
            let (first, others) = self.anomalies(violation, end);
            let describe = |(kind, index): (&OrderAnomaly, &usize)| {
                (kind.name().to_owned(), self.recorder.line(*index))
            };
            let failed = self.failed(violation).anomaly(first.name());
            return with_symptoms(failed, &others.iter().map(describe).collect());
        }
        if !self
            .recorder
            .completed()
            .any(|operation| observes(self.model, operation))
        {
            let why =
                "no completed operation read anything, so the history is trivially linearizable";
            undecided.get_or_insert_with(|| why.to_owned());
        }
        if let Some(why) = undecided {
            let cut = end
                .cut_short()
                .map_or(String::new(), |cut| format!("; {cut}"));
            return CheckResult::inconclusive(&self.name, KIND, format!("{why}{cut}"));
        }
        CheckResult::pass(&self.name, KIND, "the history is linearizable")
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
        let keys: BTreeSet<_> = self
            .recorder
            .completed()
            .map(|operation| &operation.key)
            .collect();
        vec![self.recorder.annotate(result, "operation", keys.len())]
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
        | HistoryModel::Mutex
        | HistoryModel::Set => {
            let effect = values::interpret(model, operation, values);
            let any = register::RegisterGuard::Any;
            matches!(effect, Ok(OperationEffect::Definite(action)) if action.guard != any)
        }
    }
}

/// Checks the subhistory of one object, given as indices into `operations`.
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
        HistoryModel::Kv if strings::applies(operations, indices) => {
            strings::check(object, operations, indices)
        }
        _ => check_register(model, object, operations, indices, &mut values),
    };
    verdict.unwrap_or_else(ObjectVerdict::Undecided)
}

/// Sorts invocations and completions by time, as (operation, is completion). On a tie invocations
/// come first, so that operations that touch are concurrent.
fn events_in_order(
    operations: &[ClientOperation],
    indices: &[usize],
    optional: &[bool],
) -> Vec<(usize, bool)> {
    let mut edges: Vec<(u64, bool, u64, usize)> = Vec::with_capacity(indices.len() * 2);
    for (at, index) in indices.iter().enumerate() {
        let operation = &operations[*index];
        edges.push((operation.invoked.time_ns, false, operation.invoked.seq, at));
        if let Some(end) = operation.returned
            && !optional[at]
        {
            edges.push((end.time_ns, true, end.seq, at));
        }
    }
    edges.sort_unstable();
    edges
        .into_iter()
        .map(|(_, ends, _, at)| (at, ends))
        .collect()
}

/// The indices of the informative operations, their search form, and their events.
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
            OperationEffect::Definite(action) => (action, false),
            OperationEffect::Possible(action) => (action, true),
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

/// Converts the history of one register-like object to the input of the register search.
///
/// # Errors
/// Fails if an operation is malformed or the model does not support it, which includes all queue
/// operations.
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
            ObjectVerdict::Undecided(format!("{why}, at operation {line}"))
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
        if let Some(action) = queue::interpret(&operations[*index], values)? {
            kept.push(*index);
            actions.push(action);
        }
    }
    let mut ops: Vec<QueueOp> = kept
        .iter()
        .zip(actions)
        .map(|(index, action)| QueueOp {
            action,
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
                    any_initial_value: false,
                    minimal,
                }),
            }))
        }
    })
}
