//! Finds the faults after which a stack's tests begin to fail.
//!
//! The tests run only at the end of a timeline, but the damage they see is permanent. So a timeline keeps
//! a snapshot from each time that the stack has recovered, and a bisection runs the tests on those. No fault
//! is repeated for that, and no service restarts.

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
    /// The tests passed at its start, and failed at its end.
    pub span_ns: Range<u64>,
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

    /// Adds suspects to the `failures` of the timeline that `simulation` has just ended, and leaves it in any
    /// state. If the observer stops a run, the remaining failures get none.
    pub fn bisect(
        self,
        simulation: &mut Simulation<'a>,
        failures: &mut BTreeMap<String, ObservedFailure>,
        observer: &mut dyn RunObserver,
    ) -> Result<(), RunError> {
        let controller = &simulation.controller;
        let quiet_ns = controller.executor().quiet_from_ns();
        let Some(ready_ns) = controller.ready_ns() else {
            return Ok(());
        };
        let events = controller.fault_events();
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
            failure.suspects = failing.checked_sub(1).map(|passing| SuspectedFaults {
                events: events.clone(),
                ready_ns,
                quiet_ns,
                span_ns: self.all[passing].0
                    ..self.all.get(failing).map_or(quiet_ns, |(at_ns, _)| *at_ns),
            });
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
