//! `chaosrun causes RECORDING`: when a failure became likely, and which faults it needs.

use std::sync::atomic::Ordering;

use chaosrun_vmm::tape::Tape;
use miette::Diagnostic;
use thiserror::Error;

use super::progress::say;
use super::recorded::{Opened, Quiet, Recorded, was_ended};
use super::reproduce::followed;
use super::{Exit, Failure, OrExit, interrupt, print};
use crate::debug::causes::{Question, curve, render};
use crate::debug::faults::Happened;
use crate::explore::ground::Trouble;
use crate::outcome::text::short_line;
use crate::outcome::time::{counted, seconds_micros, seconds_millis};
use crate::property::Judgement;
use crate::run::Outcome;
use crate::run::campaign::{Task, TaskError, campaign};
use crate::run::director::kdl;

/// Of more faults than this, the last ones before the failure are left out one by one.
const FAULTS_MAX: usize = 12;
/// Of how many of them pairs are left out.
const PAIRED_MAX: usize = 8;

/// Find out when a recorded failure became likely, and which faults it needs.
///
/// From moments on the way to the failure, the run goes on many times by other decisions. How often it fails
/// all the same is a curve, whose steps are where something was decided.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    recorded: Recorded,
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

impl Args {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let Some(property) = opened.property(self.property.as_deref()) else {
            say("chaosrun: nothing of that kind failed in this run");
            return Ok(Exit::NothingSelected);
        };
        let outcome = opened.again(None)?;
        followed(&opened.recording, &outcome)?;
        if was_ended(&outcome) {
            return Ok(Exit::Inconclusive);
        }
        let Some(at_ns) = violated(&outcome, &property) else {
            return Err(CausesError::NoMoment { property }).or_exit(Exit::NothingSelected);
        };
        let question = Question {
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
        let curve = match curve(opened.source(), opened.jobs(), question, &stop) {
            Ok(Ok(curve)) => curve,
            Ok(Err(_)) | Err(Trouble::Stopped(_)) => {
                say("chaosrun: it was ended before there was an answer");
                return Ok(Exit::Inconclusive);
            }
            Err(Trouble::Failed(source)) => {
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
        needed(&opened, &outcome, &property, at_ns);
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
fn violated(outcome: &Outcome, property: &str) -> Option<u64> {
    let judgement = Judgement::violated(&outcome.judgements, property)?;
    judgement.moment.as_ref().map(|moment| moment.vtime_ns)
}

/// Leaves out the faults before the failure one by one, and tells what came of it.
fn needed(opened: &Opened, outcome: &Outcome, property: &str, at_ns: u64) {
    let faults = Happened::all(outcome, &opened.recording.tape);
    let before = (1..).zip(&faults).filter(|(_, fault)| fault.at_ns <= at_ns);
    let before: Vec<(u64, &Happened)> = before.collect();
    let before = &before[before.len().saturating_sub(FAULTS_MAX)..];
    if before.is_empty() {
        print("There was no fault before it.\n");
        return;
    }
    let each: Vec<Vec<&Happened>> = before.iter().map(|(_, fault)| vec![*fault]).collect();
    let results = without(opened, property, &each);
    let none_is_needed = results.iter().all(|fails| *fails == Some(true));
    print("What happens without one of the faults before it, with all else decided as it was:\n\n");
    for ((number, fault), result) in before.iter().zip(results) {
        let when = seconds_micros(fault.at_ns);
        print(&format!(
            "{number:>4} {when:>14} s  {:<20} {}\n",
            told(result),
            kdl(&fault.step.fault)
        ));
    }
    if none_is_needed && before.len() > 1 {
        pairs(
            opened,
            property,
            &before[before.len().saturating_sub(PAIRED_MAX)..],
        );
    }
}

fn told(fails: Option<bool>) -> &'static str {
    match fails {
        Some(true) => "fails all the same",
        Some(false) => "does not fail",
        None => "was not run to its end",
    }
}

/// Leaves out two faults at a time, where none is needed by itself: one may do for the other.
fn pairs(opened: &Opened, property: &str, faults: &[(u64, &Happened)]) {
    let rest = |first: usize| faults[first + 1..].iter();
    let pairs = faults
        .iter()
        .enumerate()
        .flat_map(|(at, first)| rest(at).map(move |second| [first, second]));
    let pairs: Vec<[&(u64, &Happened); 2]> = pairs.collect();
    let both: Vec<Vec<&Happened>> = pairs
        .iter()
        .map(|pair| pair.iter().map(|(_, fault)| *fault).collect())
        .collect();
    let results = without(opened, property, &both);
    print("\nIt still fails without any one of these. Without two at a time:\n\n");
    let mut one_is = false;
    for ([(a, _), (b, _)], fails) in pairs.iter().zip(results) {
        if fails != Some(true) {
            one_is = true;
            print(&format!("  {a} and {b}: {}\n", told(fails)));
        }
    }
    if !one_is {
        print("  it fails all the same\n");
    }
}

/// Whether a property still fails without some faults, with all else decided as it was; none if that is not
/// known.
fn without(opened: &Opened, property: &str, faults: &[Vec<&Happened>]) -> Vec<Option<bool>> {
    let tape = |some: &Vec<&Happened>| {
        let mut tape = opened.recording.tape.clone();
        some.iter().for_each(|fault| fault.leave_out(&mut tape));
        tape
    };
    let tapes: Vec<Tape> = faults.iter().map(tape).collect();
    let tasks = tapes
        .iter()
        .map(|tape| opened.task(&opened.recording.plan, tape));
    let tasks: Vec<Task<'_>> = tasks.collect();
    let fails = |_, outcome: Result<Outcome, TaskError>| {
        outcome.ok()?.violates(&opened.recording.plan, property)
    };
    let results = campaign(&tasks, opened.jobs(), &Quiet, &fails);
    results.into_iter().map(Option::flatten).collect()
}
