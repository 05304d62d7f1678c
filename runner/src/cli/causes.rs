//! The `chaosrun causes` command: runs the analyses of [`crate::debug::causes`] on a recording and prints
//! their results.

use chaosrun_checkers::property::CheckResult;
use chaosrun_judge::report::terminal::TerminalStyle;
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_outcome::outcome::time::{counted, seconds_micros, seconds_millis};
use chaosrun_simulator::executor::{ClusterSpec, ExecutorError, RunExecutor, TaskError};
use chaosrun_simulator::fault_text::fault_to_kdl;
use chaosrun_simulator::run::RunOutcome;
use miette::Diagnostic;
use serde_json::{Value, json};
use thiserror::Error;

use super::progress::say;
use super::recorded::RecordingArgs;
use super::stdio::print_json;
use super::whatif::fault_json;
use super::{Exit, Failure, OrExit, print};
use crate::campaign::{CampaignError, ErrorClass, OpenRecording};
use crate::debug::causes::{
    AblatedFault, CauseQuery, FailureCurve, FaultAblation, failure_curve, render,
};

/// Find when a recorded failure became likely, and what it needs.
///
/// From several points before the failure, the run is continued many times with new seeds. The failure
/// rate forms a curve, whose steps mark the decisive events. The run is then repeated without individual
/// faults and with individual random decisions changed.
#[derive(Debug, clap::Args)]
pub(super) struct CausesArgs {
    #[command(flatten)]
    recorded: RecordingArgs,
    /// The property to analyze; by default the first that failed.
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// Number of runs from each point.
    #[arg(long, default_value_t = 20, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: u64,
    /// Seed from which the seeds of those runs are drawn.
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    search_seed: u64,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The failure cannot be analyzed.
#[derive(Debug, Error, Diagnostic)]
enum CausesError {
    #[error("cannot continue the run from earlier snapshots")]
    #[diagnostic(code(chaosrun::causes::failed))]
    Failed { source: TaskError },
    #[error(
        "`{property}` does not fail at a specific time, so there is no point to search back from"
    )]
    #[diagnostic(
        code(chaosrun::causes::no_moment),
        help(
            "it is checked over the whole run; use `chaosrun minimize` to find the faults that it needs"
        )
    )]
    NoFailureTime { property: String },
}

impl CausesArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let opened = self.recorded.open()?;
        let campaign = &opened.campaign;
        let Some(property) = opened.property(self.property.as_deref()) else {
            say("chaosrun: no matching property failed in this run");
            return Ok(Exit::NothingSelected);
        };
        let outcome = opened.replay(None)?;
        opened.check_replay(&outcome)?;
        campaign.require_finished(&outcome)?;
        let violation = CheckResult::violated(&outcome.results, &property);
        let Some(at_ns) = violation.and_then(|result| Some(result.at.as_ref()?.vtime_ns)) else {
            return Err(CausesError::NoFailureTime { property }).or_exit(Exit::NothingSelected);
        };
        let query = CauseQuery {
            property: &property,
            at_ns,
            runs: self.runs,
            seed: self.search_seed,
        };
        let runs = counted(self.runs, "run", "runs");
        say(&format!(
            "chaosrun: measuring the failure rate with {runs} from each of several earlier snapshots"
        ));
        let stop = || campaign.is_cancelled().then(|| "interrupted".to_owned());
        let cluster = ClusterSpec {
            recorded: opened.outdated_faults()?,
            ..opened.source()
        };
        let curve = match failure_curve(cluster, opened.jobs(), query, &stop) {
            Ok(Ok(curve)) => curve,
            Ok(Err(_)) | Err(ExecutorError::Stopped(_)) => {
                say("chaosrun: the analysis was stopped before it produced a result");
                return Ok(Exit::Inconclusive);
            }
            Err(ExecutorError::Failed(source)) => {
                return Err(CampaignError::new(
                    ErrorClass::of_task(&source),
                    CausesError::Failed { source },
                )
                .into());
            }
        };
        self.report(&opened, &outcome, cluster, query, &curve)?;
        Ok(match campaign.is_cancelled() {
            true => Exit::Inconclusive,
            false => Exit::Passed,
        })
    }

    /// Prints the curve, and finds and prints the faults and preemptions that the failure needs.
    fn report(
        &self,
        opened: &OpenRecording,
        outcome: &RunOutcome,
        cluster: ClusterSpec<'_>,
        query: CauseQuery<'_>,
        curve: &FailureCurve,
    ) -> Result<(), Failure> {
        if !self.json {
            print_curve(opened, outcome, query, curve);
        }
        let (plan, tape) = (&opened.recording.plan, &opened.recording.tape);
        let mut ablation = FaultAblation {
            executor: &mut RunExecutor::new(cluster.run_task(), opened.jobs()),
            observer: &opened.campaign.silent_observer(),
            plan,
            tape,
            property: query.property,
        };
        let singles = ablation.singles(outcome, query.at_ns);
        let pairs = ablation.pairs(&singles);
        let preemptions = match curve
            .root_cause
            .as_ref()
            .filter(|cause| cause.time_slices().next().is_some())
        {
            Some(cause) => cause.preemptions(&mut opened.debug(TerminalStyle::PLAIN)?),
            None => Default::default(),
        };
        if self.json {
            let pairs = pairs
                .iter()
                .map(|(faults, fails)| json!({ "faults": faults, "fails_without": fails }));
            print_json(&json!({
                "property": query.property, "at_ns": query.at_ns, "minimized": opened.is_minimized(),
                "curve": curve.points, "until_ns": curve.until_ns,
                "faults": Vec::from_iter(singles.iter().map(ablation_json)), "pairs": Vec::from_iter(pairs),
                "decisions": curve.root_cause.as_ref().map(|cause| cause.json(&preemptions)),
            }));
        } else {
            print_required_faults(&singles, pairs);
            if let Some(cause) = &curve.root_cause {
                print(&format!("\n{}", cause.render(&preemptions)));
            }
        }
        Ok(())
    }
}

fn ablation_json(single: &AblatedFault) -> Value {
    let mut value = fault_json((single.number, &single.fault));
    value["fails_without"] = json!(single.fails);
    value
}

fn print_curve(
    opened: &OpenRecording,
    outcome: &RunOutcome,
    query: CauseQuery<'_>,
    curve: &FailureCurve,
) {
    print(&format!(
        "`{}` fails at {} s. ",
        short_line(query.property),
        seconds_micros(query.at_ns)
    ));
    if opened.is_minimized() {
        print("This is a minimized finding, so new seeds do not change its faults. ");
    }
    let runs: u64 = curve
        .points
        .iter()
        .map(|point| point.runs + point.inconclusive)
        .sum();
    if runs > 0 && curve.points.iter().map(|point| point.failed).sum::<u64>() == runs {
        return print(&format!(
            "All {runs} runs with new seeds fail too, however early the seeds change.\n\n"
        ));
    }
    print(&format!(
        "Each bar shows how many runs fail by {} s if they switch to new seeds at that time, with a 95% \
         confidence interval:\n\n",
        seconds_millis(curve.until_ns)
    ));
    let earlier = outcome
        .events
        .iter()
        .filter(|event| event.vtime_ns <= query.at_ns);
    print(&(render(&curve.points, &Vec::from_iter(earlier.cloned())) + "\n"));
}

fn print_required_faults(singles: &[AblatedFault], mut pairs: Vec<([u64; 2], Option<bool>)>) {
    if singles.is_empty() {
        print("No fault was injected before the failure.\n");
        return;
    }
    print(
        "The run was repeated without each earlier fault, with all other decisions held fixed:\n\n",
    );
    for single in singles {
        print(&format!(
            "{:>4} {:>14} s  {:<14} {}\n",
            single.number,
            seconds_micros(single.fault.at_ns),
            describe(single.fails),
            fault_to_kdl(&single.fault.step.fault)
        ));
    }

    if pairs.is_empty() {
        return;
    }
    print("\nThe failure requires none of these faults alone, so they were removed in pairs:\n\n");
    pairs.retain(|(_, fails)| *fails != Some(true));
    for ([first, second], fails) in &pairs {
        print(&format!(
            "  without faults {first} and {second}: {}\n",
            describe(*fails)
        ));
    }
    if pairs.is_empty() {
        print("  the property still fails whichever pair is removed\n");
    }
}

fn describe(fails: Option<bool>) -> &'static str {
    match fails {
        Some(true) => "still fails",
        Some(false) => "does not fail",
        None => "inconclusive",
    }
}
