//! `chaosrun whatif RECORDING`: reruns a recording with a change and prints both runs side by side.

use std::path::{Path, PathBuf};

use miette::Diagnostic;
use thiserror::Error;

use super::diagnostics::{CheckedFile, MessageArgs};
use super::inputs::ImageBundler;
use super::recorded::{RecordingArgs, was_stopped};
use super::replay::parse_time;
use super::reproduce::{check_prefix, run_until};
use super::run::{CommonRunArgs, images};
use super::sweep::SelectedScenario;
use super::{Exit, Failure, OrExit, print, terminal_width};
use crate::artifact::node_image::NodeImage;
use crate::debug::divergence::EventDivergence;
use crate::debug::faults::{RecordedFault, SOURCE_NAME, add_fault};
use crate::filter::SelectionArgs;
use crate::outcome::time::{seconds_micros, seconds_millis};
use crate::plan::model::ForkSpec;
use crate::plan::{Plan, PlanOrigins};
use crate::recording::{self, Recording, RunInputs};
use crate::run::RunOutcome;
use crate::run::batch::RunTask;
use crate::run::injector::fault_to_kdl;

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
}

/// The values of `--decides`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ReseedScope {
    /// Faults, inputs and scheduling.
    All,
    /// Faults, and random network and disk behavior.
    Faults,
    /// The guests' random numbers.
    Inputs,
    /// vCPU scheduling.
    Schedule,
}

/// A requested change cannot be applied.
#[derive(Debug, Error, Diagnostic)]
enum WhatIfError {
    #[error("the recorded run has no fault number {number}")]
    #[diagnostic(
        code(chaosrun::whatif::no_such_fault),
        help("`chaosrun whatif RECORDING` lists the faults with their numbers")
    )]
    NoSuchFault { number: usize },
    #[error(
        "{} s is before {} s, when all nodes were ready",
        seconds_millis(*at_ns),
        seconds_millis(*ready_ns)
    )]
    #[diagnostic(
        code(chaosrun::whatif::too_early),
        help("choose a later time; a change cannot take effect before all nodes are ready")
    )]
    TooEarly { at_ns: u64, ready_ns: u64 },
    #[error("`{}` does not contain the recorded scenario `{name}`", file.display())]
    #[diagnostic(
        code(chaosrun::whatif::other_scenario),
        help("copy the recorded scenario and edit it without changing its name")
    )]
    OtherScenario { file: PathBuf, name: String },
    #[error("cannot write `{}`", path.display())]
    #[diagnostic(code(chaosrun::whatif::unwritable))]
    Unwritable {
        path: PathBuf,
        source: recording::RecordingFileError,
    },
}

impl WhatIfArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let original = opened.replay(None)?;
        check_prefix(&opened.recording, &original)?;
        if was_stopped(&original) {
            return Ok(Exit::Inconclusive);
        }
        let faults = RecordedFault::all(&original, &opened.recording.tape);
        if !self.has_change() {
            list_faults(&faults);
            return Ok(Exit::Passed);
        }
        let edited = match &self.scenario {
            Some(file) => match load_edited(file, &opened.recording.plan)? {
                Some(edited) => Some(edited),
                None => return Ok(Exit::InvalidScenario),
            },
            None => None,
        };
        let mut base = opened.recording.clone();
        let images = match &edited {
            None => opened.inputs.images.clone(),
            Some(edited) => {
                let images = images(std::slice::from_ref(edited))?.pop();
                base.plan = edited.compiled.plan.clone();
                base.files = edited.compiled.origins.files.clone();
                images.expect("each scenario has images")
            }
        };
        let mut changed = self.change(&base, &original, &faults)?;
        for (at_ns, fault) in &self.with_fault {
            let since_ns = since_ready(&original, *at_ns)?;
            if let Err(wrong) = add_fault(&mut changed.plan, since_ns, fault) {
                let (sources, diags) = (wrong.sources, wrong.diags.into_sorted());
                let checked = CheckedFile::unplanned(Path::new(SOURCE_NAME), sources, diags);
                return Ok(match MessageArgs::default().show(&checked) {
                    Ok(()) => Exit::Usage,
                    Err(_) => Exit::Internal,
                });
            }
        }
        let jobs = std::num::NonZeroUsize::new(opened.jobs());
        let task = RunTask {
            images: &images,
            ..opened.task(&changed.plan, &changed.tape)
        };
        let modified = run_until(task, jobs, None)?;
        if was_stopped(&modified) {
            return Ok(Exit::Inconclusive);
        }
        self.print_comparison(&original, &modified);
        if let Some(path) = &self.record {
            let mut recording = recorded(&images, &changed, &modified);
            let bundled = match &edited {
                Some(edited) => {
                    ImageBundler::new(edited, &images).embed(&mut recording);
                    Ok(())
                }
                None => (opened.inputs.bundle(&changed)).map(|bundle| recording.embed(&bundle)),
            };
            let written = bundled
                .map_err(Into::into)
                .and_then(|()| recording::write(path, &recording));
            let path = path.clone();
            (written.map_err(|source| WhatIfError::Unwritable { path, source }))
                .or_exit(Exit::HostCannot)?;
        }
        if let Some(why) = modified.inconclusive_reason(&changed.plan) {
            print(&format!("the modified run was not fully checked: {why}\n"));
            return Ok(Exit::Inconclusive);
        }
        Ok(Exit::Passed)
    }

    fn has_change(&self) -> bool {
        let faults = !self.without_fault.is_empty() || !self.with_fault.is_empty();
        faults || !self.set.is_empty() || self.at.is_some() || self.scenario.is_some()
    }

    /// Returns a copy of the recording with the changes to its tape and seeds applied.
    fn change(
        &self,
        recording: &Recording,
        original: &RunOutcome,
        faults: &[RecordedFault],
    ) -> Result<Recording, Failure> {
        let mut changed = recording.clone();
        for &number in &self.without_fault {
            let Some(fault) = number.checked_sub(1).and_then(|index| faults.get(index)) else {
                return Err(WhatIfError::NoSuchFault { number }).or_exit(Exit::Usage);
            };
            fault.suppress(&mut changed.tape);
        }
        for (stream, number, value) in &self.set {
            changed.tape.set(stream, *number, *value);
        }
        if let Some(at_ns) = self.at {
            let since_ns = since_ready(original, at_ns)?;
            let decides = |what| {
                self.seed
                    .filter(|_| [ReseedScope::All, what].contains(&self.decides))
            };
            let forks = &mut changed.plan.run.forks;
            // A later fork of the recorded run would undo the new seed.
            forks.retain(|fork| fork.at_ns < since_ns);
            forks.push(ForkSpec {
                at_ns: since_ns,
                faults: decides(ReseedScope::Faults),
                inputs: decides(ReseedScope::Inputs),
                schedule: decides(ReseedScope::Schedule),
                ..ForkSpec::default()
            });
        }
        Ok(changed)
    }

    fn print_comparison(&self, original: &RunOutcome, modified: &RunOutcome) {
        let divergence = EventDivergence::new(&original.events, &modified.events);
        match divergence.at_ns() {
            None if !self.set.is_empty() => {
                print(
                    "the runs are identical: the choice does not exist, or already had that value\n",
                );
            }
            None => print("the runs are identical\n"),
            Some(at) => {
                print(&format!("the runs diverge at {} s\n\n", seconds_micros(at)));
                let width = terminal_width().unwrap_or(DEFAULT_WIDTH);
                print(&divergence.render(["original", "modified"], width, MAX_LINES));
            }
        }
        print("\n");
        let mut same = true;
        for before in &original.judgements {
            let after = modified
                .judgements
                .iter()
                .find(|after| after.name == before.name);
            let after = after.map_or("not checked", |after| after.verdict.as_str());
            if after != before.verdict.as_str() {
                print(&format!(
                    "{}: {}, now {after}\n",
                    before.name,
                    before.verdict.as_str()
                ));
                same = false;
            }
        }
        // An assertion that no property declares has a result only in a run that violates it.
        for after in modified
            .judgements
            .iter()
            .filter(|after| after.is_violated())
        {
            if original
                .judgements
                .iter()
                .all(|before| before.name != after.name)
            {
                print(&format!("{}: not checked, now fail\n", after.name));
                same = false;
            }
        }
        if same {
            print("all verdicts are the same\n");
        }
    }
}

/// Loads the scenario in `file` that has the same name and variant as `plan`. Returns `None` after
/// printing diagnostics if the file is invalid.
fn load_edited(file: &Path, plan: &Plan) -> Result<Option<SelectedScenario>, Failure> {
    let options = CommonRunArgs::of_one(None, SelectionArgs::default());
    let Some(mut all) = options.select_with(&[file.to_owned()], plan.model, None)? else {
        return Ok(None);
    };
    let same = all.iter().position(|one| {
        let own = &one.compiled.plan;
        (&own.name, &own.variant) == (&plan.name, &plan.variant)
    });
    match same {
        Some(index) => {
            let mut edited = all.swap_remove(index);
            // Otherwise the machine model would be a second change.
            edited.compiled.plan.model = plan.model;
            Ok(Some(edited))
        }
        None => {
            let (file, name) = (file.to_owned(), plan.name.clone());
            Err(WhatIfError::OtherScenario { file, name }).or_exit(Exit::Usage)
        }
    }
}

/// Parses `STREAM:NUMBER=VALUE`.
fn parse_override(text: &str) -> Result<(String, u64, u64), String> {
    let form = "expected STREAM:NUMBER=VALUE, as in `net/lan/n1->n2/loss:3=0`";
    let (place, value) = text.rsplit_once('=').ok_or(form)?;
    let (stream, number) = place.rsplit_once(':').ok_or(form)?;
    let read = |digits: &str| digits.parse().map_err(|_| form.to_owned());
    Ok((stream.to_owned(), read(number)?, read(value)?))
}

/// Parses `TIME FAULT`.
fn parse_timed_fault(text: &str) -> Result<(u64, String), String> {
    let (at, fault) = text
        .split_once(' ')
        .ok_or("expected a time and a fault, as in `4.2s kill \"n1\"`")?;
    Ok((parse_time(at)?, fault.to_owned()))
}

/// Converts a time since power-on into a time since all nodes were ready.
fn since_ready(original: &RunOutcome, at_ns: u64) -> Result<u64, Failure> {
    let ready_ns = original.ready_ns.unwrap_or(original.end_ns);
    at_ns
        .checked_sub(ready_ns)
        .ok_or(WhatIfError::TooEarly { at_ns, ready_ns })
        .or_exit(Exit::Usage)
}

/// Prints a run's faults with the numbers that `--without-fault` takes.
fn list_faults(faults: &[RecordedFault]) {
    for (number, fault) in (1..).zip(faults) {
        let when = seconds_micros(fault.at_ns);
        print(&format!(
            "{number:>4} {when:>14} s  {}\n",
            fault_to_kdl(&fault.step.fault)
        ));
    }
    super::progress::say("chaosrun: specify a change, such as `--without-fault 1`");
}

fn recorded(images: &[NodeImage], changed: &Recording, outcome: &RunOutcome) -> Recording {
    let origins = PlanOrigins {
        files: changed.files.clone(),
        ..PlanOrigins::default()
    };
    let origin = RunInputs {
        file: &changed.file,
        plan: &changed.plan,
        origins: &origins,
        images,
        tape: &changed.tape,
    };
    Recording::new(origin, outcome)
}
