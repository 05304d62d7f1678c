//! `chaosrun causes RECORDING`: when a failure became likely, and which faults it needs.

use std::sync::atomic::Ordering;

use chaosrun_vmm::tape::Tape;
use miette::Diagnostic;
use thiserror::Error;

use super::progress::say;
use super::recorded::{OpenRecording, RecordingArgs, SilentObserver, was_stopped};
use super::reproduce::check_prefix;
use super::{Exit, Failure, OrExit, interrupt, print};
use crate::debug::causes::{CauseQuery, failure_curve, render};
use crate::debug::faults::RecordedFault;
use crate::explore::ground::ExecutorError;
use crate::outcome::text::short_line;
use crate::outcome::time::{counted, seconds_micros, seconds_millis};
use crate::property::CheckResult;
use crate::run::RunOutcome;
use crate::run::batch::{RunTask, TaskError, run_batch};
use crate::run::injector::fault_to_kdl;

/// Of more faults than this, the last ones before the failure are left out one by one.
const MAX_FAULTS: usize = 12;
/// Of how many of them pairs are left out.
const MAX_PAIRED: usize = 8;

/// Find out when a recorded failure became likely, and which faults it needs.
///
/// From moments on the way to the failure, the run goes on many times by other decisions. How often it fails
/// all the same is a curve, whose steps are where something was decided.
#[derive(Debug, clap::Args)]
pub(super) struct CausesArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Which property; by default the first that failed.
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// How many runs go on from each moment.
    #[arg(long, default_value_t = 20, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: u64,
    /// The seed of their decisions.
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    search_seed: u64,
}

/// There is no answer.
#[derive(Debug, Error, Diagnostic)]
enum CausesError {
    #[error("the runs that go on from earlier moments failed")]
    #[diagnostic(code(chaosrun::causes::failed))]
    Failed { source: TaskError },
    #[error("`{property}` does not fail at a moment, so that there is none to look back from")]
    #[diagnostic(
        code(chaosrun::causes::no_moment),
        help("it is judged over the whole run; `chaosrun minimize` tells which faults it needs")
    )]
    NoMoment { property: String },
}

impl CausesArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let Some(property) = opened.property(self.property.as_deref()) else {
            say("chaosrun: nothing of that kind failed in this run");
            return Ok(Exit::NothingSelected);
        };
        let outcome = opened.replay(None)?;
        check_prefix(&opened.recording, &outcome)?;
        if was_stopped(&outcome) {
            return Ok(Exit::Inconclusive);
        }
        let Some(at_ns) = violation_time(&outcome, &property) else {
            return Err(CausesError::NoMoment { property }).or_exit(Exit::NothingSelected);
        };
        let question = CauseQuery {
            property: &property,
            at_ns,
            runs: self.runs,
            seed: self.search_seed,
        };
        let interrupted = interrupt::watch();
        let stop = || {
            let stops = interrupted.load(Ordering::Relaxed);
            stops.then(|| "it was interrupted".to_owned())
        };
        say(&format!(
            "chaosrun: going on from earlier moments, {} each",
            counted(self.runs, "time", "times")
        ));
        let curve = match failure_curve(opened.source(), opened.jobs(), question, &stop) {
            Ok(Ok(curve)) => curve,
            Ok(Err(_)) | Err(ExecutorError::Stopped(_)) => {
                say("chaosrun: it was ended before there was an answer");
                return Ok(Exit::Inconclusive);
            }
            Err(ExecutorError::Failed(source)) => {
                return Err(Failure::new(
                    Exit::of(&source),
                    CausesError::Failed { source },
                ));
            }
        };
        let before: Vec<_> = outcome
            .events
            .iter()
            .filter(|e| e.vtime_ns <= at_ns)
            .cloned()
            .collect();
        print(&format!(
            "`{}` fails at {} s. How often it fails up to {} s, if all is decided anew from a \
             moment on:\n\n",
            short_line(&property),
            seconds_micros(at_ns),
            seconds_millis(curve.until_ns)
        ));
        print(&(render(&curve.points, &before) + "\n"));
        print_required_faults(&opened, &outcome, &property, at_ns);
        if let Some(decisive) = &curve.decisive {
            print(&format!("\n{}", decisive.render()));
        }
        Ok(if interrupt::is_set() {
            Exit::Inconclusive
        } else {
            Exit::Passed
        })
    }
}

/// When a run violated a property, in nanoseconds of virtual time since power-on.
fn violation_time(outcome: &RunOutcome, property: &str) -> Option<u64> {
    let result = CheckResult::violated(&outcome.judgements, property)?;
    result.moment.as_ref().map(|node_id| node_id.vtime_ns)
}

/// Leaves out the faults before the failure one by one, and tells what came of it.
fn print_required_faults(opened: &OpenRecording, outcome: &RunOutcome, property: &str, at_ns: u64) {
    let faults = RecordedFault::all(outcome, &opened.recording.tape);
    let before = (1..).zip(&faults).filter(|(_, fault)| fault.at_ns <= at_ns);
    let before: Vec<(u64, &RecordedFault)> = before.collect();
    let before = &before[before.len().saturating_sub(MAX_FAULTS)..];
    if before.is_empty() {
        print("There was no fault before it.\n");
        return;
    }
    let each: Vec<Vec<&RecordedFault>> = before.iter().map(|(_, fault)| vec![*fault]).collect();
    let results = fails_without(opened, property, &each);
    let none_is_needed = results.iter().all(|fails| *fails == Some(true));
    print("What happens without one of the faults before it, with all else decided as it was:\n\n");
    for ((number, fault), result) in before.iter().zip(results) {
        let when = seconds_micros(fault.at_ns);
        print(&format!(
            "{number:>4} {when:>14} s  {:<20} {}\n",
            describe(result),
            fault_to_kdl(&fault.step.fault)
        ));
    }
    if none_is_needed && before.len() > 1 {
        print_required_pairs(
            opened,
            property,
            &before[before.len().saturating_sub(MAX_PAIRED)..],
        );
    }
}

fn describe(fails: Option<bool>) -> &'static str {
    match fails {
        Some(true) => "fails all the same",
        Some(false) => "does not fail",
        None => "was not run to its end",
    }
}

/// Leaves out two faults at a time, where none is needed by itself: one may do for the other.
fn print_required_pairs(opened: &OpenRecording, property: &str, faults: &[(u64, &RecordedFault)]) {
    let rest = |first: usize| faults[first + 1..].iter();
    let pairs = faults
        .iter()
        .enumerate()
        .flat_map(|(at, first)| rest(at).map(move |second| [first, second]));
    let pairs: Vec<[&(u64, &RecordedFault); 2]> = pairs.collect();
    let both: Vec<Vec<&RecordedFault>> = pairs
        .iter()
        .map(|pair| pair.iter().map(|(_, fault)| *fault).collect())
        .collect();
    let results = fails_without(opened, property, &both);
    print("\nIt still fails without any one of these. Without two at a time:\n\n");
    let mut any_required = false;
    for ([(a, _), (b, _)], fails) in pairs.iter().zip(results) {
        if fails != Some(true) {
            any_required = true;
            print(&format!("  {a} and {b}: {}\n", describe(fails)));
        }
    }
    if !any_required {
        print("  it fails all the same\n");
    }
}

/// Whether a property still fails without some faults, with all else decided as it was; none if that is not
/// known.
fn fails_without(
    opened: &OpenRecording,
    property: &str,
    faults: &[Vec<&RecordedFault>],
) -> Vec<Option<bool>> {
    let tape = |batch: &Vec<&RecordedFault>| {
        let mut tape = opened.recording.tape.clone();
        batch.iter().for_each(|fault| fault.suppress(&mut tape));
        tape
    };
    let tapes: Vec<Tape> = faults.iter().map(tape).collect();
    let tasks = tapes
        .iter()
        .map(|tape| opened.task(&opened.recording.plan, tape));
    let tasks: Vec<RunTask<'_>> = tasks.collect();
    let fails = |_, outcome: Result<RunOutcome, TaskError>| {
        outcome.ok()?.violates(&opened.recording.plan, property)
    };
    let results = run_batch(&tasks, opened.jobs(), &SilentObserver, &fails);
    results.into_iter().map(Option::flatten).collect()
}
