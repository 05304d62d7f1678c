//! Guidance for a search (`chaosrun explore`): the program's current state, and values to maximize
//! or minimize.
//!
//! These functions only call [`publish`], so programs in other languages get the same effect by
//! publishing the same keys.
//!
//! ```
//! use chaosrun_sdk::guide;
//!
//! let (role, is_compacting, lag) = ("leader", true, 17);
//! guide::state("replica", &(role, is_compacting));
//! guide::maximize("lag", lag);
//! ```

use alloc::format;

use chaosrun_protocol::{HIGHEST, LOWEST};

use crate::{ENABLED, json, publish};

/// Reports the program's current state, typically a tuple. A search branches from every state that
/// it has seen, and more often from rare ones. It distinguishes up to 64 states per name, by the
/// first 512 bytes of their JSON.
#[inline]
pub fn state(name: &str, state: &impl serde::Serialize) {
    if ENABLED {
        publish(name, json(state));
    }
}

/// Asks the search to maximize this value. It is published as `highest:NAME`.
#[inline]
pub fn maximize(name: &str, value: i64) {
    if ENABLED {
        publish(&format!("{HIGHEST}{name}"), value);
    }
}

/// Asks the search to minimize this value. It is published as `lowest:NAME`.
#[inline]
pub fn minimize(name: &str, value: i64) {
    if ENABLED {
        publish(&format!("{LOWEST}{name}"), value);
    }
}
