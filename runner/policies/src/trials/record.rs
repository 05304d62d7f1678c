//! What a trial reports to its search.

use serde::{Deserialize, Serialize};

use super::{SeenMoment, SeenRequest, TrialFault, TrialStep};

/// A fault that a trial has injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedStep {
    /// Its class.
    pub fault: TrialFault,
    /// The index of its step, or `None` for a sequel and for one that has missed.
    pub step: Option<usize>,
}

/// The last tick of a long surge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurgeEnd {
    /// Its class.
    pub fault: TrialFault,
    /// The time since the cluster was ready.
    pub at_ns: u64,
    /// The number of faults until then.
    pub faults: usize,
}

/// What a search learns from a trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialRecord {
    /// The moments that came.
    pub moments: Vec<SeenMoment>,
    /// The requests among them.
    pub requests: Vec<SeenRequest>,
    /// The steps that the trial has [aimed](super::TrialAim::Request) itself, and that have struck.
    pub aimed: Vec<TrialStep>,
    /// The steps whose faults have waited for a reply that did not come.
    pub missed: Vec<TrialStep>,
    /// The faults, in order.
    pub injected: Vec<InjectedStep>,
    /// The step of each recurring fault, and of each maintenance. Those are not among the others.
    pub recurrences: Vec<usize>,
    /// The number of [intervals](SeenMoment::intervals) with some time without faults.
    pub calm_intervals: u32,
    /// The end of its surge, if that was long.
    pub surge: Option<SurgeEnd>,
}
