//! Targets for the VMM and the CPU.

use crate::FuzzTarget;

/// All targets of this module.
pub const TARGETS: &[FuzzTarget] = &[];
