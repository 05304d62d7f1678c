//! Canaries: faults that no system can survive, which show whether a scenario's properties can fail.
//!
//! No scenario can contain one. They bypass the fault injector and the checkers.

/// A canary in a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    /// When it strikes, counted from the time that all nodes were ready.
    pub at_ns: u64,
    /// The indices of its nodes.
    pub nodes: Vec<usize>,
    /// What happens to them.
    pub harm: CanaryHarm,
}

/// What a canary does to its nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CanaryHarm {
    /// Their memory and disks return to an earlier state, while their clocks go on.
    Rollback {
        /// The time of that state.
        to_ns: u64,
        /// The nodes that they can no longer reach, so that they cannot catch up.
        cut_from: Vec<usize>,
    },
    /// They reset, and never boot.
    Outage,
}
