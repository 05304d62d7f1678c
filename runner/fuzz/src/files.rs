//! Targets for files and connections.

use crate::FuzzTarget;

/// All targets of this module.
pub const TARGETS: &[FuzzTarget] = &[];
