//! The SDK for programs that run under chaosrun: assertions, events, controlled randomness and
//! operation histories.
//!
//! ```
//! use chaosrun_sdk::{assert_always, assert_sometimes, lifecycle, random};
//! use serde_json::json;
//!
//! lifecycle::setup_complete(&json!({ "role": "demo" }));
//! let balance = 100 - (random::u64() % 100) as i64;
//! assert_always!(balance >= 0, "no account is overdrawn", &json!({ "balance": balance }));
//! assert_sometimes!(balance == 100, "an account is full");
//! ```
//!
//! # Entry points
//!
//! - [`assert_always!`], [`assert_sometimes!`] and related macros declare properties.
//! - [`lifecycle`] signals readiness and sends events.
//! - [`random`] provides random numbers that chaosrun controls and varies between runs.
//! - [`publish`] and [`history`] feed the host's checkers.
//! - [`guide`] reports states and goals to a search.
//! - [`buggify!`] makes rare but legal behavior frequent.
//!
//! All of them can be used from any thread, from any number of processes, and after `fork`.
//!
//! # Cost of assertions
//!
//! The linker collects all assertions into a catalog, so chaosrun also knows those that no run
//! reaches. Each site sends its first success, its first 8 failures, and then each failure whose
//! count is a power of two. A passing assertion in a hot loop therefore costs one relaxed load.
//! Details are evaluated only when they are sent.
//!
//! # Outside chaosrun
//!
//! In a chaosrun VM, a message reaches the host through one I/O instruction. Elsewhere, messages
//! are appended as JSON lines to the file that `CHAOSRUN_SDK_LOCAL_OUTPUT` names, or discarded if
//! it is not set, and random numbers are seeded by the operating system.
//!
//! The `disabled` feature compiles out assertions, events, published values, histories and fault
//! points. The arguments of macros are then not evaluated, but those of functions are.
#![cfg_attr(not(feature = "std"), no_std)]

extern crate alloc;

mod buggify;
mod catalog;
pub mod guide;
pub mod history;
pub mod lifecycle;
#[cfg(feature = "std")]
mod lines;
mod macros;
mod numeric;
pub mod random;
mod site;
mod transport;

use alloc::string::String;

pub use chaosrun_protocol::{Kind, Value};
pub use serde_json;
pub use transport::Connection;
#[cfg(not(feature = "std"))]
pub use transport::attach;

/// Internals for the macros, init and the C library. Do not use them directly.
#[doc(hidden)]
pub mod __private {
    pub use crate::buggify::Point;
    pub use crate::catalog::SITES;
    #[cfg(feature = "std")]
    pub use crate::lines::messages;
    pub use crate::numeric::{all, any, compared, details, named};
    pub use crate::site::{AssertSite, Counts};
    pub use crate::transport::{date, date_moved, send, write_to_disk};
    #[cfg(feature = "std")]
    pub use crate::transport::{is_open, node, send_for};
    pub use crate::{ENABLED, Kind};
    pub use core::{column, file, line, module_path};
    pub use linkme;
}

/// Whether the SDK is compiled in.
#[doc(hidden)]
pub const ENABLED: bool = cfg!(not(feature = "disabled"));

/// Detects the environment and sends the assertion catalog. The first use of any other SDK call
/// does this too, so call it explicitly only if the program might exit before that.
pub fn init() -> Connection {
    if ENABLED {
        transport::started().connection()
    } else {
        Connection::None
    }
}

/// Publishes a value that the host's checkers track, as in `monotonic "term"`.
///
/// ```
/// chaosrun_sdk::publish("term", 4u64);
/// chaosrun_sdk::publish("leader", "n2");
/// ```
#[inline]
pub fn publish(key: &str, value: impl Into<Value>) {
    if ENABLED {
        transport::send(chaosrun_protocol::Message::Publish {
            key: key.into(),
            value: value.into(),
        });
    }
}

/// Serializes a value as JSON. If that fails, as for a map with non-string keys, returns the error
/// as a JSON string.
fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_else(|error| {
        alloc::format!("{}", serde_json::json!(alloc::format!("not JSON: {error}")))
    })
}
