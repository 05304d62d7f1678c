//! What a probe of the host is, and the words of what it found.
//!
//! Whoever probes knows these and not the doctor, who knows all probes.

use serde::{Deserialize, Serialize};

/// How good what was found is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProbeGrade {
    /// As it should be.
    Good,
    /// It works, with limits.
    Limited,
    /// It does not work.
    Bad,
    /// It could not be determined.
    Unknown,
}

/// What a measurement stands in the way of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BlockedFeature {
    /// Any guest on this engine.
    Everything,
    /// Linux.
    Linux,
    /// A run that is a function of its inputs, whatever the guest does.
    Determinism,
    /// Stopping a guest that does not exit at an exact point.
    Preemption,
}

/// What one probe found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeMeasurement {
    /// The probe's name.
    pub probe: String,
    /// What it looks at, in a few words.
    pub subject: String,
    /// How good it is. In JSON it keeps the name that people's scripts read.
    #[serde(rename = "verdict")]
    pub grade: ProbeGrade,
    /// What was measured.
    pub measured: String,
    /// What that means for scenarios.
    pub means: String,
    /// What it stands in the way of.
    pub blocks: Vec<BlockedFeature>,
}

/// What a probe has to say, which its name and subject make a [`ProbeMeasurement`] of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProbeResult {
    pub grade: ProbeGrade,
    pub measured: String,
    pub means: String,
    pub blocks: Vec<BlockedFeature>,
}

/// A probe: its name, what it looks at, and how.
pub(super) struct HostProbe {
    pub name: &'static str,
    pub subject: &'static str,
    /// What it means if the probe itself never returns.
    pub on_hang: (&'static str, &'static [BlockedFeature]),
    pub run: fn() -> ProbeResult,
}
