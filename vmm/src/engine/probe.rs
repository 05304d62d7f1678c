//! The types of host probes (small experiments on the host's KVM) and their results.
//!
//! They are separate from [`super::doctor`] so that the probes do not depend on the module that
//! lists them.

use serde::{Deserialize, Serialize};

/// The rating of a probe's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeGrade {
    /// Works as required.
    Good,
    /// Works with limitations.
    Limited,
    /// Does not work.
    Bad,
    /// The probe could not tell.
    Unknown,
}

/// A capability that a bad probe result rules out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BlockedFeature {
    /// Running any guest on this engine.
    Everything,
    /// Running Linux.
    Linux,
    /// Deterministic runs for arbitrary guests.
    Determinism,
    /// Preempting a guest at an exact instruction.
    Preemption,
}

/// The result of one probe, as `chaosrun doctor` reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeMeasurement {
    /// The probe's name.
    pub probe: String,
    /// What the probe tests, in a few words.
    pub subject: String,
    /// The rating. The JSON key stays `verdict` for compatibility.
    #[serde(rename = "verdict")]
    pub grade: ProbeGrade,
    /// The observed behavior.
    pub measured: String,
    /// The consequence for scenarios.
    #[serde(rename = "means")]
    pub consequence: String,
    /// The capabilities that this result rules out.
    pub blocks: Vec<BlockedFeature>,
}

/// A [`ProbeMeasurement`] without the probe's name and subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProbeResult {
    pub grade: ProbeGrade,
    pub measured: String,
    pub consequence: String,
    pub blocks: Vec<BlockedFeature>,
}

/// A probe: its name, its subject and the function that runs it.
pub(super) struct HostProbe {
    pub name: &'static str,
    pub subject: &'static str,
    /// The consequence and the blocked capabilities to report if the probe hangs.
    pub on_hang: (&'static str, &'static [BlockedFeature]),
    pub run: fn() -> ProbeResult,
}
