//! Finds where a value came from that no write of its object can have stored.

use chaosrun_language::plan::property::HistoryModel;

use super::register::{ABSENT, RegisterGuard};
use super::values::{OperationEffect, ValueInterner, interpret};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;

/// The operation that carried the value which operation `index` saw, and why that cannot have stored it.
/// Returns `None` if a write may have stored the value, or if no operation had it.
pub(super) fn explain(
    model: HistoryModel,
    operations: &[ClientOperation],
    index: usize,
) -> Option<(usize, String)> {
    if ![
        HistoryModel::Register,
        HistoryModel::CasRegister,
        HistoryModel::Kv,
    ]
    .contains(&model)
    {
        return None;
    }
    let observer = &operations[index];
    let values = &mut ValueInterner::default();
    let OperationEffect::Definite(action) = interpret(model, observer, values).ok()? else {
        return None;
    };
    let RegisterGuard::Is(seen) = action.guard else {
        return None;
    };
    if seen == ABSENT {
        return None;
    }
    let mut stores = |operation: &ClientOperation| match interpret(model, operation, values) {
        Ok(OperationEffect::Definite(action) | OperationEffect::Possible(action)) => {
            action.put == Some(seen)
        }
        _ => false,
    };
    let mut origin = None;
    let earlier = operations
        .iter()
        .enumerate()
        .take_while(|(_, it)| Some(it.invoked) < observer.returned);
    for (position, operation) in earlier {
        let is_same_object = operation.key == observer.key;
        if is_same_object && stores(operation) {
            return None;
        }
        let had_it_worked = ClientOperation {
            outcome: OperationOutcome::Unknown,
            result: ExactJson::Null,
            ..operation.clone()
        };
        if stores(&had_it_worked) && (is_same_object || origin.is_none()) {
            origin = Some(position);
        }
    }
    let source = &operations[origin?];
    let why = match (source.key == observer.key, source.outcome) {
        (false, _) => format!(
            "it was written to `{}`",
            source.key.as_deref().unwrap_or_default()
        ),
        (true, OperationOutcome::Fail) => {
            format!("it came from a `{}` that was rejected", source.f)
        }
        (true, _) => format!("it came from a `{}` that reported no change", source.f),
    };
    Some((origin?, why))
}
