//! Generators of correct histories, for tests and benchmarks.

use serde_json::{Value, json};

use super::history::{ClientOperation, OperationOutcome, StepTime};
use super::json::ExactJson;
use chaosrun_language::plan::property::HistoryModel;

/// Creates an operation without a key, with times in nanoseconds. Without `end`, its outcome is
/// unknown.
#[must_use]
pub fn operation(
    f: &str,
    argument: impl Into<ExactJson>,
    result: impl Into<ExactJson>,
    begin: u64,
    end: Option<u64>,
) -> ClientOperation {
    let stamp = |time_ns| StepTime {
        time_ns,
        seq: time_ns,
    };
    ClientOperation {
        node: "c1".into(),
        process: begin,
        f: f.into(),
        key: None,
        argument: argument.into(),
        result: result.into(),
        invoked: stamp(begin),
        returned: end.map(stamp),
        outcome: if end.is_some() {
            OperationOutcome::Ok
        } else {
            OperationOutcome::Unknown
        },
    }
}

/// The sequential model: the state after `op`, or `None` if its result is impossible in `state`. An
/// operation with an unknown outcome may have any result.
#[must_use]
pub fn apply(
    model: HistoryModel,
    state: &[ExactJson],
    op: &ClientOperation,
) -> Option<Vec<ExactJson>> {
    let sure = op.outcome == OperationOutcome::Ok;
    let value = state.first().cloned().unwrap_or_default();
    let known = |is: bool| !sure || op.result.as_bool().is_none_or(|result| result == is);
    match (model, op.f.as_str()) {
        (HistoryModel::Queue, "enqueue") => {
            let mut state = state.to_vec();
            state.push(op.argument.clone());
            Some(state)
        }
        (HistoryModel::Queue, _) => match state.split_first() {
            None => (!sure || op.result.is_null()).then(Vec::new),
            Some((head, rest)) => (!sure || *head == op.result).then(|| rest.to_vec()),
        },
        (HistoryModel::Set, f) => {
            let inside = value == ExactJson::Bool(true);
            let result = match f {
                "add" => !inside,
                _ => inside,
            };
            let after = match f {
                "add" => true,
                "remove" => false,
                _ => inside,
            };
            known(result).then(|| vec![ExactJson::Bool(after)])
        }
        (_, "read") => (!sure || op.result == value).then(|| vec![value]),
        (_, "write") => Some(vec![op.argument.clone()]),
        (_, "delete") => known(!value.is_null()).then(|| vec![ExactJson::Null]),
        (_, _) => {
            let pair = op.argument.as_array().unwrap();
            let fits = pair[0] == value;
            // Any result other than false means that the `cas` succeeded.
            let done = !sure || op.result != ExactJson::Bool(false);
            match (fits, done) {
                (true, true) => Some(vec![pair[1].clone()]),
                (false, false) => Some(vec![value]),
                _ => None,
            }
        }
    }
}

/// A small xorshift generator; its statistical quality does not matter.
pub(crate) struct Xorshift(pub(crate) u64);

impl Xorshift {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}

/// Generates a linearizable history of `count` operations by `open` concurrent clients. One in
/// twenty has an unknown outcome.
#[must_use]
pub fn simulated(model: HistoryModel, count: usize, open: u64, seed: u64) -> Vec<ClientOperation> {
    let mut rng = Xorshift(seed | 1);
    let mut free_at = vec![0_u64; open as usize];
    // (linearization time, operation), to be executed in that order.
    let mut planned: Vec<(u64, ClientOperation)> = Vec::new();
    for serial in 0..count {
        let client = (0..free_at.len()).min_by_key(|at| free_at[*at]).unwrap();
        let begin = free_at[client] + 1 + rng.below(20);
        let effect = begin + rng.below(50);
        let end = effect + rng.below(50);
        free_at[client] = end + 1;
        let dice = rng.below(10);
        let (f, argument) = match (model, dice) {
            (HistoryModel::Queue, _) if dice < 5 => ("enqueue", json!(serial)),
            (HistoryModel::Queue, _) => ("dequeue", Value::Null),
            (HistoryModel::Set, _) if dice < 3 => ("add", json!("x")),
            (HistoryModel::Set, _) if dice < 6 => ("remove", json!("x")),
            (HistoryModel::Set, _) => ("contains", json!("x")),
            (_, _) if dice < 4 => ("read", Value::Null),
            (_, _) if dice < 7 => ("write", json!(serial)),
            (HistoryModel::Register, _) => ("read", Value::Null),
            (HistoryModel::Kv, 7) => ("delete", Value::Null),
            (_, _) => ("cas", json!([rng.below(count as u64), serial])),
        };
        let unknown = rng.below(20) == 0;
        let mut op = operation(f, argument, Value::Null, begin, Some(end));
        if unknown {
            op.outcome = OperationOutcome::Unknown;
            op.returned = None;
        }
        planned.push((effect, op));
    }
    planned.sort_by_cached_key(|(effect, op)| (*effect, op.invoked));
    let mut state = Vec::new();
    for (_, op) in &mut planned {
        if op.outcome == OperationOutcome::Unknown && rng.below(2) == 0 {
            continue;
        }
        state = execute(model, &state, op);
    }
    let mut ops: Vec<ClientOperation> = planned.into_iter().map(|(_, op)| op).collect();
    ops.sort_by_cached_key(|op| op.invoked);
    ops
}

/// Executes `op` on `state`, stores its result in it, and returns the new state.
fn execute(model: HistoryModel, state: &[ExactJson], op: &mut ClientOperation) -> Vec<ExactJson> {
    let value = state.first().cloned().unwrap_or_default();
    let result = match (model, op.f.as_str()) {
        (HistoryModel::Queue, "dequeue") | (_, "read") => value,
        (HistoryModel::Set, "add") => ExactJson::Bool(value != ExactJson::Bool(true)),
        (HistoryModel::Set, _) => ExactJson::Bool(value == ExactJson::Bool(true)),
        (_, "delete") => ExactJson::Bool(!value.is_null()),
        (_, "cas") => ExactJson::Bool(op.argument.as_array().unwrap()[0] == value),
        _ => ExactJson::Null,
    };
    let sure = op.outcome;
    op.result = result;
    op.outcome = OperationOutcome::Ok;
    let after = apply(model, state, op).unwrap();
    op.outcome = sure;
    if sure == OperationOutcome::Unknown {
        op.result = ExactJson::Null;
    }
    after
}

/// Generates a strictly serializable history of `count` transactions by about `open` concurrent
/// clients. Each has up to four steps on `keys` lists, and long lists are replaced by new keys.
#[must_use]
pub fn simulated_txns(count: usize, open: u64, keys: u64, seed: u64) -> Vec<ClientOperation> {
    let mut rng = Xorshift(seed | 1);
    let mut lists: Vec<(usize, Vec<Value>)> = vec![(0, Vec::new()); keys as usize];
    let mut out = Vec::with_capacity(count);
    let mut serial = 0_u64;
    for at in 0..count {
        let effect = 1_000 + at as u64 * 10;
        let begin = effect - rng.below(open * 5 + 1);
        let end = effect + rng.below(open * 5 + 1);
        let mut steps = Vec::new();
        for _ in 0..=rng.below(4) {
            let which = rng.below(keys) as usize;
            let (age, list) = &mut lists[which];
            if list.len() > 60 {
                (*age, *list) = (*age + 1, Vec::new());
            }
            let key = json!(format!("{which}.{age}"));
            if rng.below(2) == 0 {
                serial += 1;
                list.push(json!(serial));
                steps.push(json!(["append", key, serial]));
            } else {
                steps.push(json!(["r", key, list]));
            }
        }
        let mut txn = operation("txn", json!(steps), json!(steps), begin, Some(end));
        txn.process = at as u64;
        out.push(txn);
    }
    out
}
