//! Jepsen-style histories of client operations. Checkers on the host, such as `linearizable "kv"`,
//! search for an order of the operations that explains their results.
//!
//! A process is a number of your choice, unique within a node and history. It runs one operation at
//! a time: call [`invoke`], and then [`ok`] if the operation took effect, [`fail`] if it definitely
//! did not, or [`info`] if the outcome is unknown. After `info`, continue with a new process
//! number.
//!
//! ```
//! use chaosrun_sdk::history;
//!
//! history::invoke("kv", 1, "write", Some("x"), &3);
//! // ... send the request to the server ...
//! history::ok("kv", 1, "write", Some("x"), &3);
//!
//! // The same with a guard, which records `info` if it is dropped early, as by `?` or a panic.
//! let read = history::begin("kv", 1, "read", Some("x"), &());
//! read.ok(&3);
//! ```

use alloc::string::String;

use chaosrun_protocol::{Message, OpKind, Operation};
use serde::Serialize;

use crate::{ENABLED, json, transport};

/// Records the start of an operation. `f` is its function, such as `read`, and `value` is its
/// argument.
#[inline]
pub fn invoke(history: &str, process: u64, f: &str, key: Option<&str>, value: &impl Serialize) {
    record(OpKind::Invoke, history, process, f, key, value);
}

/// Records that the operation took effect. `value` is its result.
#[inline]
pub fn ok(history: &str, process: u64, f: &str, key: Option<&str>, value: &impl Serialize) {
    record(OpKind::Ok, history, process, f, key, value);
}

/// Records that the operation did not take effect and never will.
#[inline]
pub fn fail(history: &str, process: u64, f: &str, key: Option<&str>, value: &impl Serialize) {
    record(OpKind::Fail, history, process, f, key, value);
}

/// Records that the outcome is unknown: the operation may have taken effect, or may do so later.
#[inline]
pub fn info(history: &str, process: u64, f: &str, key: Option<&str>, value: &impl Serialize) {
    record(OpKind::Info, history, process, f, key, value);
}

/// Records the start of an operation, and returns a guard that records its completion.
#[must_use = "the operation ends when this is dropped"]
pub fn begin(
    history: &str,
    process: u64,
    f: &str,
    key: Option<&str>,
    value: &impl Serialize,
) -> Open {
    invoke(history, process, f, key, value);
    Open {
        history: history.into(),
        process,
        f: f.into(),
        key: key.map(Into::into),
        ended: false,
    }
}

/// A guard for an operation in progress. Dropping it records an unknown outcome, like [`info`].
#[derive(Debug)]
pub struct Open {
    history: String,
    process: u64,
    f: String,
    key: Option<String>,
    ended: bool,
}

impl Open {
    /// Records that the operation took effect. `value` is its result.
    pub fn ok(mut self, value: &impl Serialize) {
        self.end(OpKind::Ok, value);
    }

    /// Records that the operation did not take effect and never will.
    pub fn fail(mut self, value: &impl Serialize) {
        self.end(OpKind::Fail, value);
    }

    /// Records that the outcome is unknown: the operation may have taken effect, or may do so
    /// later.
    pub fn info(mut self, value: &impl Serialize) {
        self.end(OpKind::Info, value);
    }

    fn end(&mut self, op: OpKind, value: &impl Serialize) {
        self.ended = true;
        let key = self.key.as_deref();
        record(op, &self.history, self.process, &self.f, key, value);
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if !self.ended {
            self.end(OpKind::Info, &());
        }
    }
}

#[inline]
fn record(
    op: OpKind,
    history: &str,
    process: u64,
    f: &str,
    key: Option<&str>,
    value: &impl Serialize,
) {
    if ENABLED {
        transport::send(Message::History(Operation {
            history: history.into(),
            process,
            op,
            f: f.into(),
            key: key.map(Into::into),
            value: json(value),
        }));
    }
}
