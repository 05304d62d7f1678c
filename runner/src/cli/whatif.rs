//! `chaosrun whatif RECORDING`: reruns a recording with a change and prints both runs side by side.

use std::path::PathBuf;

use chaosrun_outcome::outcome::model::Verdict;
use chaosrun_outcome::outcome::time::seconds_micros;
use chaosrun_simulator::fault_text::fault_to_kdl;
use chaosrun_simulator::run::RunOutcome;
use serde_json::json;

use super::recorded::RecordingArgs;
use super::replay::parse_time;
use super::stdio::print_json;
use super::{Exit, Failure, print, terminal_width};
use crate::debug::divergence::EventDivergence;
use crate::debug::faults::RecordedFault;
use crate::debug::whatif::{ReseedScope, RunChanges, verdict_changes};
use crate::export::ExportKind;

/// The maximum number of rows in the comparison.
const MAX_LINES: usize = 40;
/// The width of the comparison when stdout is not a terminal.
const DEFAULT_WIDTH: usize = 150;

/// Rerun a recording with a change and show where the runs diverge.
///
/// Without a change, lists the run's faults with their numbers.
#[derive(Debug, clap::Args)]
pub(super) struct WhatIfArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// Omit the fault with this number. All other random choices stay the same.
    #[arg(long, value_name = "NUMBER", value_delimiter = ',')]
    without_fault: Vec<usize>,
    /// Add a fault: its virtual time since power-on, then the fault in scenario syntax, as in
    /// `4.2s kill "n1" restart-after="1s"`.
    #[arg(long, value_name = "TIME FAULT", value_parser = parse_timed_fault)]
    with_fault: Vec<(u64, String)>,
    /// Switch to `--seed` at this virtual time since power-on, such as `4.2s`.
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "seed")]
    at: Option<u64>,
    /// The seed to use from `--at` on.
    #[arg(long, value_name = "SEED", requires = "at")]
    seed: Option<u64>,
    /// The random choices that `--seed` replaces.
    #[arg(
        long,
        value_enum,
        default_value = "all",
        value_name = "WHAT",
        requires = "seed"
    )]
    decides: ReseedScope,
    /// Run this edited copy of the recorded scenario, with the same seeds.
    #[arg(long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Override one random choice by stream, index from 0 and value, as in
    /// `net/lan/n1->n2/loss:3=0`. docs/DETERMINISM.md lists the streams.
    #[arg(long, value_name = "STREAM:NUMBER=VALUE", value_parser = parse_override)]
    set: Vec<(String, u64, u64)>,
    /// Write a recording of the modified run to this new file.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl WhatIfArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let changes = RunChanges {
            without_faults: self.without_fault,
            with_faults: self.with_fault,
            overrides: self.set,
            reseed: self
                .at
                .zip(self.seed)
                .map(|(at, seed)| (at, seed, self.decides)),
        };
        let campaign = self
            .recorded
            .campaign(ExportKind::Recording.file(self.record.as_ref()));
        let opened =
            campaign.open_recording_with(&self.recorded.recording, self.scenario.as_deref())?;
        let original = opened.what_if()?;
        if changes.is_empty() && self.scenario.is_none() {
            list_faults(&original.faults, self.json);
            return Ok(Exit::Passed);
        }
        let modified = original.rerun(&changes, self.scenario.as_deref())?;
        let inconclusive = modified.inconclusive_reason();
        if self.json {
            let divergence =
                EventDivergence::new(&original.outcome.events, &modified.outcome.events);
            let [before, after] = divergence.remainders(MAX_LINES);
            print_json(&json!({
                "diverges_ns": divergence.at_ns(), "original_events": before, "modified_events": after,
                "verdict_changes": verdict_changes(&original.outcome, &modified.outcome),
                "inconclusive": inconclusive,
            }));
        } else {
            print_events(
                &original.outcome,
                &modified.outcome,
                !changes.overrides.is_empty(),
            );
            print_verdicts(&original.outcome, &modified.outcome);
            if let Some(why) = &inconclusive {
                print(&format!("the modified run was not fully checked: {why}\n"));
            }
        }
        if let Some(path) = &self.record {
            modified.save(path)?;
        }
        Ok(if inconclusive.is_some() {
            Exit::Inconclusive
        } else {
            Exit::Passed
        })
    }
}

/// Prints both runs side by side from where they diverge.
fn print_events(original: &RunOutcome, modified: &RunOutcome, has_overrides: bool) {
    let divergence = EventDivergence::new(&original.events, &modified.events);
    match divergence.at_ns() {
        None if has_overrides => {
            print("the runs are identical: the choice does not exist, or already had that value\n");
        }
        None => print("the runs are identical\n"),
        Some(at) => {
            print(&format!("the runs diverge at {} s\n\n", seconds_micros(at)));
            let width = terminal_width().unwrap_or(DEFAULT_WIDTH);
            print(&divergence.render(["original", "modified"], width, MAX_LINES));
        }
    }
    print("\n");
}

fn print_verdicts(original: &RunOutcome, modified: &RunOutcome) {
    let changes = verdict_changes(original, modified);
    if changes.is_empty() {
        print("all verdicts are the same\n");
    }
    let word = |verdict: Option<Verdict>| verdict.map_or("not checked", |verdict| verdict.as_str());
    for change in changes {
        let (before, after) = (word(change.before), word(change.after));
        print(&format!("{}: {before}, now {after}\n", change.property));
    }
}

/// Parses `STREAM:NUMBER=VALUE`.
fn parse_override(text: &str) -> Result<(String, u64, u64), String> {
    let form = "expected STREAM:NUMBER=VALUE, as in `net/lan/n1->n2/loss:3=0`";
    let (choice, value) = text.rsplit_once('=').ok_or(form)?;
    let (stream, number) = choice.rsplit_once(':').ok_or(form)?;
    let read = |digits: &str| digits.parse().map_err(|_| form.to_owned());
    Ok((
        stream.to_owned(),
        read(number)?,
        if value == "max" {
            u64::MAX
        } else {
            read(value)?
        },
    ))
}

/// Parses `TIME FAULT`.
fn parse_timed_fault(text: &str) -> Result<(u64, String), String> {
    let (at, fault) = text
        .split_once(' ')
        .ok_or("expected a time and a fault, as in `4.2s kill \"n1\"`")?;
    Ok((parse_time(at)?, fault.to_owned()))
}

pub(super) fn fault_json((number, fault): (u64, &RecordedFault)) -> serde_json::Value {
    json!({ "number": number, "at_ns": fault.at_ns, "fault": fault_to_kdl(&fault.step.fault) })
}

/// Prints a run's faults with the numbers that `--without-fault` takes.
fn list_faults(faults: &[RecordedFault], as_json: bool) {
    if as_json {
        return print_json(&json!({ "faults": Vec::from_iter((1..).zip(faults).map(fault_json)) }));
    }
    for (number, fault) in (1..).zip(faults) {
        let when = seconds_micros(fault.at_ns);
        print(&format!(
            "{number:>4} {when:>14} s  {}\n",
            fault_to_kdl(&fault.step.fault)
        ));
    }
    super::progress::say("chaosrun: specify a change, such as `--without-fault 1`");
}
