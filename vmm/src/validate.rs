//! Building blocks for validating state that was read from a file.
//!
//! A checksum does not stop a crafted file, and deserializing bypasses constructors. Each part of a snapshot
//! therefore has a `validate` method, which checks what its other methods assume.

use crate::time::VirtTime;

/// The result of a validation. The error says what is wrong.
pub(crate) type Validity = Result<(), &'static str>;

/// The largest valid counter: two years of instructions. It leaves room to keep counting and to add up.
const COUNTER_MAX: u64 = 1 << 56;

/// The latest valid time, after 292 years. Near `u64::MAX`, time would saturate and stand still.
pub(crate) const TIME_MAX: VirtTime = VirtTime(i64::MAX as u64);

/// How many times its configured rate a saved machine may have. Faults only slow a machine down, and at an
/// extreme rate one nanosecond would never end.
pub(crate) const SPEEDUP_MAX: u64 = 100;

pub(crate) fn require(condition: bool, problem: &'static str) -> Validity {
    condition.then_some(()).ok_or(problem)
}

pub(crate) fn require_counters(counters: &[u64]) -> Validity {
    let in_range = counters.iter().all(|counter| *counter <= COUNTER_MAX);
    require(in_range, "a counter is out of range")
}

/// A copy of `state` with the field at a JSON pointer replaced, even if it is private.
#[cfg(test)]
pub(crate) fn tampered<T>(state: &T, pointer: &str, value: serde_json::Value) -> T
where
    T: serde::Serialize + serde::de::DeserializeOwned,
{
    let mut json = serde_json::to_value(state).unwrap();
    *json.pointer_mut(pointer).expect(pointer) = value;
    serde_json::from_value(json).expect(pointer)
}
