//! What a program tells a search (`chaosrun explore`) about where it is and where it is worth going.
//!
//! All of it is [`publish`]ed, so that programs in other languages get the same by the same names.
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

/// The program is in this state, mostly a tuple. A search goes on from each state that it has seen, and more
/// often from rare ones. Up to 64 states of a name are told apart, by the first 512 bytes of their JSON.
#[inline]
pub fn state(name: &str, state: &impl serde::Serialize) {
    if ENABLED {
        publish(name, json(state));
    }
}

/// A search is to drive this value up. It is published as `highest:NAME`.
#[inline]
pub fn maximize(name: &str, value: i64) {
    if ENABLED {
        publish(&format!("{HIGHEST}{name}"), value);
    }
}

/// A search is to drive this value down. It is published as `lowest:NAME`.
#[inline]
pub fn minimize(name: &str, value: i64) {
    if ENABLED {
        publish(&format!("{LOWEST}{name}"), value);
    }
}
