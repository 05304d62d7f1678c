//! Changes to a recorded run for `chaosrun whatif`, and the comparison of verdicts before and after.
//!
//! [`OpenRecording::what_if`](crate::campaign::OpenRecording::what_if) executes the two runs.

use chaosrun_language::plan::model::ForkSpec;
use chaosrun_language::scenario::LoadedFile;
use chaosrun_outcome::outcome::model::Verdict;
use chaosrun_outcome::outcome::time::human_duration;
use chaosrun_simulator::run::RunOutcome;
use miette::Diagnostic;
use thiserror::Error;

use super::faults::{RecordedFault, add_fault};
use crate::recording::Recording;

/// The differences between a recorded run and its rerun. Start from the default and assign fields.
///
/// Times are nanoseconds of virtual time since power-on, and must not precede the time at which all
/// nodes were ready.
#[derive(Debug, Clone, Default)]
pub struct RunChanges {
    /// The faults to omit, numbered from 1 in the order of [`RecordedFault::all`].
    pub without_faults: Vec<usize>,
    /// The faults to add: a time, and the fault in scenario syntax.
    pub with_faults: Vec<(u64, String)>,
    /// The choices to override on the tape: stream, index and value.
    pub overrides: Vec<(String, u64, u64)>,
    /// A switch to another seed: time, seed, and the choices that it replaces.
    pub reseed: Option<(u64, u64, ReseedScope)>,
}

/// The random choices that a new seed replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ReseedScope {
    /// Faults, inputs and scheduling.
    All,
    /// Faults, and random network and disk behavior.
    Faults,
    /// The guests' random numbers.
    Inputs,
    /// vCPU scheduling.
    Schedule,
}

/// A change does not fit the recorded run.
#[derive(Debug, Error, Diagnostic)]
pub(crate) enum ChangeError {
    #[error("the recorded run has no fault number {number}")]
    #[diagnostic(
        code(chaosrun::whatif::no_such_fault),
        help("`chaosrun whatif RECORDING` lists the faults with their numbers")
    )]
    NoSuchFault { number: usize },
    #[error(
        "cannot change the run at {}: the nodes were not ready until {}",
        human_duration(*at_ns),
        human_duration(*ready_ns)
    )]
    #[diagnostic(
        code(chaosrun::whatif::too_early),
        help("choose a later time; times count from power-on")
    )]
    TooEarly { at_ns: u64, ready_ns: u64 },
}

/// Why [`RunChanges::apply`] failed.
pub(crate) enum RejectedChange {
    Mismatch(ChangeError),
    /// The text of an added fault has errors, which are in the diagnostics.
    InvalidFault(Box<LoadedFile>),
}

impl RunChanges {
    /// Whether nothing is changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let same_faults = self.without_faults.is_empty() && self.with_faults.is_empty();
        same_faults && self.overrides.is_empty() && self.reseed.is_none()
    }

    /// When the first change takes effect, in nanoseconds since power-on. `None` if that is unknown.
    pub(crate) fn first_ns(&self, faults: &[RecordedFault]) -> Option<u64> {
        let removed = self
            .without_faults
            .iter()
            .filter_map(|number| faults.get(number.checked_sub(1)?));
        let added = self.with_faults.iter().map(|(at_ns, _)| *at_ns);
        let times = removed
            .map(|fault| fault.at_ns)
            .chain(added)
            .chain(self.reseed.map(|(at_ns, ..)| at_ns));
        self.overrides
            .is_empty()
            .then(|| times.min().unwrap_or(u64::MAX))
    }

    /// Edits the plan and tape of `recording`. `original` and `faults` describe its unchanged run.
    pub(crate) fn apply(
        &self,
        recording: &mut Recording,
        original: &RunOutcome,
        faults: &[RecordedFault],
    ) -> Result<(), RejectedChange> {
        let ready_ns = original.ready_ns.unwrap_or(original.end_ns);
        let since_ready = |at_ns: u64| {
            let too_early = RejectedChange::Mismatch(ChangeError::TooEarly { at_ns, ready_ns });
            at_ns.checked_sub(ready_ns).ok_or(too_early)
        };
        for &number in &self.without_faults {
            let fault = number.checked_sub(1).and_then(|index| faults.get(index));
            let unknown = RejectedChange::Mismatch(ChangeError::NoSuchFault { number });
            fault.ok_or(unknown)?.suppress(&mut recording.tape);
        }
        for (stream, index, value) in &self.overrides {
            recording.tape.set(stream, *index, *value);
        }
        if let Some((at_ns, seed, scope)) = self.reseed {
            let at_ns = since_ready(at_ns)?;
            let seed_for = |topic| [ReseedScope::All, topic].contains(&scope).then_some(seed);
            let forks = &mut recording.plan.run.forks;
            // A later fork of the recorded run would undo the new seed.
            forks.retain(|fork| fork.at_ns < at_ns);
            forks.push(ForkSpec {
                at_ns,
                faults: seed_for(ReseedScope::Faults),
                inputs: seed_for(ReseedScope::Inputs),
                schedule: seed_for(ReseedScope::Schedule),
                ..ForkSpec::default()
            });
        }
        for (at_ns, fault) in &self.with_faults {
            add_fault(&mut recording.plan, since_ready(*at_ns)?, fault)
                .map_err(RejectedChange::InvalidFault)?;
        }
        Ok(())
    }
}

/// A property whose verdict differs between two runs. `None` means that a run did not check it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct VerdictChange<'a> {
    /// The property's name.
    pub property: &'a str,
    /// Its verdict in the original run.
    pub before: Option<Verdict>,
    /// Its verdict in the modified run.
    pub after: Option<Verdict>,
}

/// Compares the verdicts of two runs.
#[must_use]
pub fn verdict_changes<'a>(
    original: &'a RunOutcome,
    modified: &'a RunOutcome,
) -> Vec<VerdictChange<'a>> {
    let verdict = |run: &RunOutcome, name: &str| {
        let found = run.results.iter().find(|result| result.name == name);
        found.map(|result| result.verdict)
    };
    let checked_before = original.results.iter().map(|result| VerdictChange {
        property: &result.name,
        before: Some(result.verdict),
        after: verdict(modified, &result.name),
    });
    // An assertion that no property declares has a result only in a run that violates it.
    let newly_violated = (modified.results.iter())
        .filter(|result| result.is_violated() && verdict(original, &result.name).is_none())
        .map(|result| VerdictChange {
            property: &result.name,
            before: None,
            after: Some(result.verdict),
        });
    let all = checked_before.chain(newly_violated);
    all.filter(|change| change.before != change.after).collect()
}
