//! What a branch knows about the cause of a failure, before anything is minimized.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::suspects::SuspectedFaults;
use crate::outcome::signature::FailureSignature;

/// A fault that a search injected at a call site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbedSite {
    /// The kind of fault.
    pub fault: String,
    /// The role of the call's file, or its port.
    pub site: String,
}

/// A violation, with the faults that preceded it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedFailure {
    /// The symptom of the violation.
    pub symptom: String,
    /// The kinds of all those faults.
    pub faults: BTreeSet<String>,
    /// The last probe among them.
    pub probe: Option<ProbedSite>,
    /// The symptoms of the property's further failures.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
    /// How unusual the probes are, in an exhaustive search. The least such timeline becomes the finding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strength: Option<u64>,
    /// The faults that probably caused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspects: Option<SuspectedFaults>,
}

impl ObservedFailure {
    /// The likely cause. Probes start from timelines that passed, so the last one is taken to be needed.
    pub fn signature(&self) -> FailureSignature {
        // An exhaustive search shows one bug at many sites, and with many faults.
        let probe = if self.strength.is_none() {
            self.probe.as_ref()
        } else {
            None
        };
        FailureSignature {
            symptom: self.symptom.clone(),
            faults: probe.iter().map(|probe| probe.fault.clone()).collect(),
            site: probe.map(|probe| probe.site.clone()),
        }
    }
}
