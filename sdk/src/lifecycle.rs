//! Lifecycle notifications: readiness and named events.

use chaosrun_protocol::Message;
use serde::Serialize;

use crate::{ENABLED, json, transport};

/// Signals that the program is ready to be tested. A scenario's clock starts when all nodes are
/// ready.
#[inline]
pub fn setup_complete(details: &impl Serialize) {
    if ENABLED {
        transport::send(Message::SetupComplete {
            details: json(details),
        });
    }
}

/// Sends a named event that scenarios (`after "snapshot-started" { ... }`) and reports can refer
/// to.
#[inline]
pub fn send_event(name: &str, details: &impl Serialize) {
    if ENABLED {
        transport::send(Message::Event {
            name: name.into(),
            details: json(details),
        });
    }
}
