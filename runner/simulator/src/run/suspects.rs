//! Finds the faults that have probably caused the failure of a timeline.
//!
//! Most violations have a time. But a stack's tests run only at the end of a timeline, and the damage they
//! see is permanent. So such a timeline keeps a snapshot from each time that the stack has recovered, and a
//! bisection runs the tests on those. No fault is repeated for that, and no service restarts.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use chaosrun_policies::trials::TrialPolicy;
use serde::{Deserialize, Serialize};

use super::failure::ObservedFailure;
use super::outcome::RunEndReason;
use super::simulation::{RunError, RunObserver, Simulation};
use super::snapshot::RunSnapshot;
use crate::outcome::RunEvent;
use crate::property::CheckResult;

/// Each snapshot holds the pages that have changed since the one before.
const MAX_SNAPSHOTS: usize = 32;

/// The faults of a failed timeline, and the part of it in which the damage was probably done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SuspectedFaults {
    /// The events of all faults.
    pub events: Vec<RunEvent>,
    /// When the cluster was ready. The other times are relative to this one.
    pub ready_ns: u64,
    /// When the quiet period began.
    pub quiet_ns: u64,
    /// The time in which the damage was probably done.
    pub span_ns: Range<u64>,
    /// How that span was found.
    #[serde(default)]
    pub basis: SuspicionBasis,
    /// The cost of the timeline.
    #[serde(default)]
    pub instructions: u64,
}

/// What the span of [`SuspectedFaults`] stands for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SuspicionBasis {
    /// A stack's tests passed at its start, and failed at its end.
    #[default]
    Bisection,
    /// It leads from an operation of a history to the one that contradicts it.
    Operations,
    /// It is empty, and at the time of the violation.
    Violation,
}

/// A timeline that has cost this many instructions, or a few CPU seconds, is not worth repeating.
const COSTLY_INSTRUCTIONS: u64 = 1_000_000_000;

impl SuspectedFaults {
    /// Narrows the span of a whole timeline down to the time of a violation, if that has one.
    #[must_use]
    pub fn around(mut self, violation: &CheckResult) -> Self {
        let since_ready = |ns: u64| ns.saturating_sub(self.ready_ns);
        let at_ns = (violation.at.as_ref()).map_or(self.span_ns.end, |it| since_ready(it.vtime_ns));
        let from_ns = violation.contradicted_ns.map(since_ready);
        self.span_ns = from_ns.unwrap_or(at_ns).min(at_ns)..at_ns;
        if from_ns.is_some() {
            self.basis = SuspicionBasis::Operations;
        }
        self
    }

    /// Whether a run of the whole timeline costs more than a few short runs and their report.
    pub fn is_costly(&self) -> bool {
        self.basis == SuspicionBasis::Bisection || self.instructions >= COSTLY_INSTRUCTIONS
    }
}

// Events hold JSON, which has no NaN.
impl Eq for SuspectedFaults {}

/// The snapshots of one timeline at which no fault was in effect.
#[derive(Default)]
pub(super) struct RestSnapshots<'a> {
    /// Each with its time since the cluster was ready.
    all: Vec<(u64, RunSnapshot<'a>)>,
    rests: u64,
}

impl<'a> RestSnapshots<'a> {
    /// Takes a snapshot if the stack has just recovered.
    pub fn follow(&mut self, simulation: &mut Simulation<'a>) -> Result<(), RunError> {
        let controller = &mut simulation.controller;
        let rests = (controller.injector().trial().map(TrialPolicy::stack_rests))
            .or_else(|| Some(controller.survey()?.stack_rests()))
            .unwrap_or(0);
        if std::mem::replace(&mut self.rests, rests) != rests && self.all.len() < MAX_SNAPSHOTS {
            self.all
                .push((simulation.controller.since_ready(), simulation.snapshot()?));
        }
        Ok(())
    }

    /// Narrows down the suspects of the `failures` of the timeline that `simulation` has just ended, and
    /// leaves it in any state. If the observer stops a run, the remaining failures keep theirs.
    pub fn bisect(
        self,
        simulation: &mut Simulation<'a>,
        failures: &mut BTreeMap<String, ObservedFailure>,
        observer: &mut dyn RunObserver,
    ) -> Result<(), RunError> {
        let count = self.all.len();
        let mut results = BTreeMap::<usize, Vec<CheckResult>>::new();
        for (property, failure) in failures {
            // The tests fail at `failing`, where `count` is the timeline's own end, and pass before `first`.
            let (mut first, mut failing) = (0, count);
            while first < failing {
                // The snapshot before all faults is the least likely to fail.
                let middle = first.midpoint(failing).max(1).min(failing - 1);
                if let Entry::Vacant(entry) = results.entry(middle) {
                    let Some(verdicts) = run_tests(simulation, &self.all[middle].1, observer)?
                    else {
                        return Ok(());
                    };
                    entry.insert(verdicts);
                }
                match CheckResult::violated(&results[&middle], property) {
                    Some(violation) if violation.symptom() == failure.symptom => failing = middle,
                    _ => first = middle + 1,
                }
            }
            if let (Some(passing), Some(suspects)) = (failing.checked_sub(1), &mut failure.suspects)
            {
                let failed = self.all.get(failing);
                suspects.span_ns = self.all[passing].0..failed.map_or(suspects.quiet_ns, |it| it.0);
                suspects.basis = SuspicionBasis::Bisection;
            }
        }
        Ok(())
    }
}

/// The verdicts of a timeline whose faults end at a snapshot, or `None` if the observer stops it.
fn run_tests<'a>(
    simulation: &mut Simulation<'a>,
    from: &RunSnapshot<'a>,
    observer: &mut dyn RunObserver,
) -> Result<Option<Vec<CheckResult>>, RunError> {
    simulation.restore(from, None)?;
    simulation.controller.hurry_to_checks();
    loop {
        match simulation.step(observer)? {
            Some(RunEndReason::Stopped(_)) => return Ok(None),
            Some(end) => return Ok(Some(simulation.controller.verdicts(&end))),
            None => {}
        }
    }
}
