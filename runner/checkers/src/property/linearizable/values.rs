//! Translation of recorded register, key-value and set operations into the guards (conditions on
//! the current value) and writes of the register search.

use std::collections::BTreeMap;

use super::register::{ABSENT, RegisterAction, RegisterGuard};
use crate::property::history::{ClientOperation, OperationOutcome};
use crate::property::json::ExactJson;
use chaosrun_language::plan::property::HistoryModel;

/// Maps JSON values to integer ids. Equal values share an id, and null is [`ABSENT`].
#[derive(Debug, Clone, Default)]
pub struct ValueInterner {
    numbers: BTreeMap<ExactJson, u32>,
    texts: Vec<String>,
}

impl ValueInterner {
    /// The id of `value`, allocated on first use.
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

    /// The JSON text of an id.
    #[must_use]
    pub fn text(&self, number: u32) -> &str {
        match (number as usize).checked_sub(1) {
            Some(at) => self.texts.get(at).map_or("?", String::as_str),
            None => "null",
        }
    }
}

/// The effect of a recorded operation on a register-like object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationEffect {
    /// The operation failed or carries no information.
    Nothing,
    /// The action definitely took effect.
    Definite(RegisterAction),
    /// The action may have taken effect.
    Possible(RegisterAction),
}

/// Interprets a recorded operation under `model`.
///
/// # Errors
/// Fails if the model does not support the operation, or if its argument or result is malformed.
pub fn interpret(
    model: HistoryModel,
    operation: &ClientOperation,
    values: &mut ValueInterner,
) -> Result<OperationEffect, String> {
    let action = match model {
        HistoryModel::Set => set(operation)?,
        HistoryModel::Mutex => Some(mutex(operation)?),
        _ => register(model, operation, values)?,
    };
    Ok(match (operation.outcome, action) {
        (OperationOutcome::Fail, _) | (_, None) => OperationEffect::Nothing,
        (OperationOutcome::Ok, Some(action)) => OperationEffect::Definite(action),
        // A read with an unknown outcome carries no information.
        (OperationOutcome::Unknown, Some(RegisterAction { put: None, .. })) => {
            OperationEffect::Nothing
        }
        (OperationOutcome::Unknown, Some(action)) => OperationEffect::Possible(action),
    })
}

/// The action of a register or key-value operation, or `None` if it carries no information.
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
                return Err(malformed(
                    operation,
                    "the argument of `cas` must be [old, new]",
                ));
            };
            let [old, new] = pair else {
                return Err(malformed(
                    operation,
                    "the argument of `cas` must be [old, new]",
                ));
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
        _ => Err(malformed(
            operation,
            "the property's model does not support this operation",
        )),
    }
}

/// The register value that represents an element's presence in a set, or a held lock.
pub const PRESENT: u32 = 1;

/// The action of an operation on one set element, which is modeled as a register of its own.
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
            return Err(malformed(operation, "`contains` must return true or false"));
        }
        _ => {
            return Err(malformed(
                operation,
                "the `set` model supports only `add`, `remove`, `contains` and `read`",
            ));
        }
    };
    Ok(Some(RegisterAction { guard, put }))
}

/// The action of an operation on a lock. As in Knossos, any client may release it.
fn mutex(operation: &ClientOperation) -> Result<RegisterAction, String> {
    let (from, to) = match operation.f.as_str() {
        "acquire" => (ABSENT, PRESENT),
        "release" => (PRESENT, ABSENT),
        _ => {
            return Err(malformed(
                operation,
                "the `mutex` model supports only `acquire` and `release`",
            ));
        }
    };
    let (guard, put) = match operation.result {
        ExactJson::Bool(false) => (RegisterGuard::Is(to), None),
        _ => (RegisterGuard::Is(from), Some(to)),
    };
    Ok(RegisterAction { guard, put })
}

/// Formats the error for a malformed operation.
pub fn malformed(operation: &ClientOperation, why: &str) -> String {
    format!("{why}: {}", operation.line())
}
