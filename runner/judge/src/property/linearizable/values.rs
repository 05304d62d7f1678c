//! What operations ask of an object's value: from what clients record to what the search needs.

use std::collections::BTreeMap;

use super::register::{ABSENT, RegisterAction, RegisterGuard};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;
use chaosrun_language::plan::property::HistoryModel;

/// Numbers for values: equal JSON has equal numbers, and null is [`ABSENT`].
#[derive(Debug, Clone, Default)]
pub struct ValueInterner {
    numbers: BTreeMap<ExactJson, u32>,
    texts: Vec<String>,
}

impl ValueInterner {
    /// The number of a value.
    pub fn intern(&mut self, value: &ExactJson) -> u32 {
        if value.is_null() {
            return ABSENT;
        }
        if let Some(number) = self.numbers.get(value) {
            return *number;
        }
        let next = self.texts.len() as u32 + 1;
        self.numbers.insert(value.clone(), next);
        self.texts.push(value.to_string());
        next
    }

    /// The value with a number, as JSON.
    #[must_use]
    pub fn text(&self, number: u32) -> &str {
        match (number as usize).checked_sub(1) {
            Some(at) => self.texts.get(at).map_or("?", String::as_str),
            None => "null",
        }
    }
}

/// What an operation means for an object that has a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationEffect {
    /// Nothing can be learnt from it.
    Nothing,
    /// It takes effect.
    Sure(RegisterAction),
    /// It may take effect.
    Perhaps(RegisterAction),
}

/// What an operation means; an error says why it cannot be judged.
///
/// # Errors
/// If the model has no such operation, or its argument or result has the wrong form.
pub fn interpret(
    model: HistoryModel,
    operation: &ClientOperation,
    values: &mut ValueInterner,
) -> Result<OperationEffect, String> {
    let action = match model {
        HistoryModel::Set => set(operation)?,
        _ => register(model, operation, values)?,
    };
    Ok(match (operation.outcome, action) {
        (OperationOutcome::Fail, _) | (_, None) => OperationEffect::Nothing,
        (OperationOutcome::Ok, Some(action)) => OperationEffect::Sure(action),
        // One that changes nothing, whether done or not, tells nothing.
        (OperationOutcome::Unknown, Some(RegisterAction { put: None, .. })) => {
            OperationEffect::Nothing
        }
        (OperationOutcome::Unknown, Some(action)) => OperationEffect::Perhaps(action),
    })
}

/// What reads, writes and so on do; nothing if it tells nothing.
fn register(
    model: HistoryModel,
    operation: &ClientOperation,
    values: &mut ValueInterner,
) -> Result<Option<RegisterAction>, String> {
    let known = operation.outcome == OperationOutcome::Ok;
    let has_cas = model != HistoryModel::Register;
    let put = |guard, value| {
        let put = (guard != RegisterGuard::Is(value)).then_some(value);
        Some(RegisterAction { guard, put })
    };
    let read = |guard| Some(RegisterAction { guard, put: None });
    match operation.f.as_str() {
        "read" | "get" if known => Ok(read(RegisterGuard::Is(values.intern(&operation.result)))),
        "read" | "get" => Ok(None),
        "write" | "put" | "set" => Ok(put(RegisterGuard::Any, values.intern(&operation.argument))),
        "cas" if has_cas => {
            let Some(pair) = operation.argument.as_array() else {
                return Err(malformed(operation, "the argument has to be [old, new]"));
            };
            let [old, new] = pair else {
                return Err(malformed(operation, "the argument has to be [old, new]"));
            };
            let (old, new) = (values.intern(old), values.intern(new));
            if known && operation.result == ExactJson::Bool(false) {
                Ok(read(RegisterGuard::IsNot(old)))
            } else {
                Ok(put(RegisterGuard::Is(old), new))
            }
        }
        "delete" | "remove" if model == HistoryModel::Kv => Ok(match &operation.result {
            ExactJson::Bool(true) if known => put(RegisterGuard::IsNot(ABSENT), ABSENT),
            ExactJson::Bool(false) if known => read(RegisterGuard::Is(ABSENT)),
            _ => put(RegisterGuard::Any, ABSENT),
        }),
        _ => Err(malformed(operation, "the model has no such operation")),
    }
}

/// The value of an element that is in a set.
pub const PRESENT: u32 = 1;

/// What operations on one element of a set do: each element is an object of its own.
fn set(operation: &ClientOperation) -> Result<Option<RegisterAction>, String> {
    let known = operation.outcome == OperationOutcome::Ok;
    let result = operation.result.as_bool().filter(|_| known);
    let (guard, put) = match (operation.f.as_str(), result) {
        ("add", Some(true)) => (RegisterGuard::Is(ABSENT), Some(PRESENT)),
        ("add", Some(false)) | ("contains", Some(true)) => (RegisterGuard::Is(PRESENT), None),
        ("add", None) => (RegisterGuard::Any, Some(PRESENT)),
        ("remove", Some(true)) => (RegisterGuard::Is(PRESENT), Some(ABSENT)),
        ("remove", Some(false)) | ("contains", Some(false)) => (RegisterGuard::Is(ABSENT), None),
        ("remove", None) => (RegisterGuard::Any, Some(ABSENT)),
        ("contains", None) if !known => return Ok(None),
        ("contains", None) => {
            return Err(malformed(operation, "the result has to be true or false"));
        }
        _ => return Err(malformed(operation, "the model has no such operation")),
    };
    Ok(Some(RegisterAction { guard, put }))
}

/// Why an operation cannot be judged.
pub fn malformed(operation: &ClientOperation, why: &str) -> String {
    format!("{why}: {}", operation.line())
}
