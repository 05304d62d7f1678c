//! The checker of the workloads `key-value` and `commands`, whose driver reports each step as an event.
//!
//! It fails if a store returns wrong data, or if an attempt to use it fails although no fault hit that
//! attempt. It passes once the store has been verified after the last fault.

mod contents;
pub(super) mod give_up;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use chaosrun_language::plan::workload::STORE_EVENT;
use serde::Deserialize;

use super::check_result::{CheckResult, ObservationRef};
use super::checker::{Checker, RunEnd};
use super::observation::{Observation, ObservationKind, RunPhase};
use super::recovery::unrecovered;
use super::symptom::command_failure;
use crate::outcome::cause::FailureCause;
use crate::outcome::finding::ANOMALY;
use crate::outcome::finding::PROGRAM_OUTPUT;
use crate::outcome::store::StoreStep;
use crate::outcome::time::counted;
use crate::outcome::{FindingKind, PropertyKind};
use contents::ExpectedContents;

pub(super) const KIND: PropertyKind = PropertyKind::Always;
/// Init takes and frees the inodes of a full disk one by one, so the guest lags behind the fault.
const AFTERMATH_NS: u64 = 5_000_000_000;

#[derive(Debug, Clone, Default)]
pub(super) struct StoreChecker {
    name: String,
    workload: String,
    node: String,
    is_finite: bool,
    contents: ExpectedContents,
    /// The active faults, except for crashes, which end before the store starts again. Those that take
    /// space or memory have their start times.
    lasting_faults: BTreeMap<u64, Option<u64>>,
    /// Until when the guest may still feel such a fault.
    aftermath_end_ns: u64,
    /// Whether a fault has hit the current attempt.
    is_disturbed: bool,
    /// The number of verifications, and whether the last one came after all faults.
    verifications: u64,
    is_verified: bool,
    is_done: bool,
    quiet_ns: Option<u64>,
    /// The last failure that a fault has excused, until the next verification.
    problem: Option<(String, FailureCause)>,
    /// A failure, or why the steps cannot be judged.
    result: Option<CheckResult>,
}

impl StoreChecker {
    pub fn new(name: &str, workload: &str, node: &str, is_finite: bool) -> Self {
        let [name, workload, node] = [name, workload, node].map(str::to_owned);
        Self {
            name,
            workload,
            node,
            is_finite,
            ..Self::default()
        }
    }

    fn failure(&self, reason: String) -> CheckResult {
        CheckResult::fail(&self.name, KIND, FindingKind::Invariant, reason)
    }

    /// Returns a result if the step decides the property.
    fn step(&mut self, step: StoreStep, time_ns: u64) -> Option<CheckResult> {
        match step {
            StoreStep::Start { .. } => {
                self.is_disturbed =
                    !self.lasting_faults.is_empty() || time_ns < self.aftermath_end_ns
            }
            StoreStep::Opened => {}
            StoreStep::Write { id, changes } => {
                if !self.contents.begin_write(id, changes) {
                    let reason = "too many writes have an unknown outcome";
                    return Some(CheckResult::inconclusive(&self.name, KIND, reason));
                }
            }
            StoreStep::Acknowledged { id, is_applied } => self.contents.end_write(id, is_applied),
            StoreStep::Read { values } => {
                let (symptom, reason) = self.contents.check_read(&values).err()?;
                return Some(self.failure(reason).anomaly(symptom));
            }
            // The driver reboots a node whose file system has failed.
            StoreStep::Failed {
                error,
                output,
                is_unwritable,
            } if is_unwritable || self.is_disturbed => {
                self.problem = Some(command_failure(error, &output));
                self.is_verified = false;
            }
            StoreStep::Failed { error, output, .. } => {
                let (reason, cause) = command_failure(error, &output);
                return Some(
                    self.failure(reason)
                        .evidence(ANOMALY, cause.symptom())
                        .because(cause)
                        .evidence(PROGRAM_OUTPUT, output),
                );
            }
            StoreStep::Verified => {
                self.is_verified = self.lasting_faults.is_empty();
                self.problem = None;
                self.verifications += 1;
            }
            StoreStep::GaveUp { reason } => {
                return Some(CheckResult::inconclusive(&self.name, KIND, reason));
            }
            StoreStep::Done => self.is_done = true,
        }
        None
    }

    fn undecided(&self, end: &RunEnd) -> CheckResult {
        let inconclusive = |why: &str| CheckResult::inconclusive(&self.name, KIND, why);
        match (end.cut_short(), &self.problem) {
            (Some(why), _) => inconclusive(&why),
            (None, Some((problem, cause))) if !self.is_finite => {
                let healed_ns = self
                    .quiet_ns
                    .map_or(0, |from| end.time_ns.saturating_sub(from));
                unrecovered(&self.name, KIND, problem, healed_ns)
                    .because(cause.clone())
                    .at(end.time_ns)
            }
            (None, _) => {
                inconclusive("the run ended before the store was verified; lengthen its `duration`")
            }
        }
    }
}

impl Checker for StoreChecker {
    fn observe(&mut self, observation: &Observation<'_>) {
        match &observation.kind {
            _ if self.result.is_some() => {}
            ObservationKind::Phase(RunPhase::Quiet) => self.quiet_ns = Some(observation.time_ns),
            ObservationKind::FaultBegan { id, class, nodes }
                if nodes.is_empty() || nodes.contains(&self.node) =>
            {
                self.is_verified = false;
                self.is_disturbed = true;
                if !["process", "node"].contains(&&**class) {
                    let began_ns = ["disk", "memory"]
                        .contains(&&**class)
                        .then_some(observation.time_ns);
                    self.lasting_faults.insert(*id, began_ns);
                }
            }
            ObservationKind::FaultEnded { id } => {
                let began_ns = self.lasting_faults.remove(id).flatten();
                if began_ns.is_some_and(|began_ns| began_ns < observation.time_ns) {
                    self.aftermath_end_ns = observation.time_ns.saturating_add(AFTERMATH_NS);
                }
            }
            ObservationKind::Event { name, details }
                if name == STORE_EVENT
                    && details["workload"] == *self.workload
                    && observation.node == Some(&self.node) =>
            {
                let result = match StoreStep::deserialize(details) {
                    Ok(step) => self.step(step, observation.time_ns),
                    Err(error) => Some(CheckResult::inconclusive(
                        &self.name,
                        KIND,
                        format!("a step is unreadable: {error}"),
                    )),
                };
                self.result =
                    result.map(|result| result.observed_at(&ObservationRef::of(observation)));
            }
            _ => {}
        }
    }

    fn has_failed(&self) -> bool {
        self.result.as_ref().is_some_and(CheckResult::is_violated)
    }

    fn finish(&mut self, end: &RunEnd) -> Vec<CheckResult> {
        let is_complete = match self.is_finite {
            true => self.is_done,
            false => self.is_verified && end.cut_short().is_none(),
        };
        let reason = format!(
            "the store passed {}",
            counted(self.verifications, "check", "checks")
        );
        vec![match &self.result {
            Some(result) => result.clone(),
            None if is_complete => {
                CheckResult::pass(&self.name, KIND, reason).with_counts(self.verifications, 0)
            }
            None => self.undecided(end),
        }]
    }
}
