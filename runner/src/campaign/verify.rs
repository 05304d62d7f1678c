//! The determinism check: runs a scenario several times with one seed and compares the outcomes.

use chaosrun_language::plan::Plan;
use chaosrun_simulator::executor::runs::execute_runs;
use chaosrun_simulator::executor::{ClusterSpec, RunExecutor, RunRequest, TaskError};
use chaosrun_simulator::replay::compare::difference;
use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use miette::Diagnostic;
use thiserror::Error;

use super::context::Campaign;
use super::error::{CampaignError, Classify, ErrorClass};
use super::event::CampaignEvent;
use super::host::{divergence_help, uses_kvm};
use super::monitor::{BatchMonitor, MonitorOptions};
use super::remote::{Dispatcher, WorkerFleet};
use super::scenario::SelectedScenario;

/// The runs differ or cannot be compared.
#[derive(Debug, Error, Diagnostic)]
enum VerifyScenarioError {
    #[error("run {run} of `{scenario}` differs from run 1: {difference}")]
    #[diagnostic(
        code(chaosrun::verify::nondeterminism),
        help("{}", divergence_help(*on_kvm))
    )]
    Differs {
        scenario: String,
        run: usize,
        difference: String,
        on_kvm: bool,
    },
    #[error("failed to run `{scenario}`")]
    #[diagnostic(code(chaosrun::verify::failed))]
    Failed { scenario: String, source: TaskError },
}

/// The options of [`Campaign::verify`]. Start from the default and assign fields.
#[derive(Debug, Clone)]
pub(crate) struct VerifyOptions {
    /// The number of runs of each scenario; by default 10.
    pub runs: u32,
    /// The seed; by default the scenario's first.
    pub seed: Option<u64>,
    /// Save and restore snapshots at random times in every run but the first.
    pub restore: bool,
}

impl Default for VerifyOptions {
    fn default() -> Self {
        Self {
            runs: 10,
            seed: None,
            restore: false,
        }
    }
}

/// The result of [`Campaign::verify`]. Runs that differ are an error instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verification {
    /// All runs of each scenario were identical.
    Identical,
    /// A run was cancelled or reached a limit. The runs before it were identical.
    Incomplete,
}

impl Campaign {
    /// Runs each scenario several times and compares every run with the first. Writes no files.
    ///
    /// Use [`BootMode::Fresh`](super::BootMode::Fresh) to include the boots in the check.
    ///
    /// # Errors
    /// Fails with [`ErrorClass::Nondeterminism`] if two runs differ, or if a run cannot execute.
    pub(crate) fn verify(
        &self,
        scenarios: &[SelectedScenario],
        options: &VerifyOptions,
    ) -> Result<Verification, CampaignError> {
        self.require_any(scenarios)?;
        let images = scenarios.iter().map(|scenario| self.images(scenario));
        let (images, boots) = (images.collect::<Result<Vec<_>, _>>()?, self.boot_cache()?);
        self.confine(self.policy_for(scenarios.iter().map(SelectedScenario::plan)))?;
        let mut result = Verification::Identical;
        for (scenario, images) in scenarios.iter().zip(&images) {
            let plan = scenario.plan();
            let seed = options.seed.unwrap_or(plan.run.seed_first);
            let tape = chaosrun_simulator::run::tape(plan, seed);
            let spec = ClusterSpec {
                plan,
                images,
                tape: &tape,
                recorded: None,
                engine_options: self.options().engine,
                boots: &boots,
                ready: None,
            };
            let request = |run: u32| RunRequest {
                restores: (options.restore && run > 0).then_some(run.into()),
                ..RunRequest::new(tape.clone())
            };
            let requests: Vec<RunRequest> = (0..options.runs).map(request).collect();
            let fleet = WorkerFleet::connect(self, plan, images, None)?;
            let mut local = RunExecutor::new(spec.run_task(), self.jobs());
            let mut executor = Dispatcher::new(fleet.as_ref(), spec, &mut local);
            // Rejecting a result that differs would hide what this check is for.
            executor.audit = false;
            let monitor = BatchMonitor::start(
                self,
                plan,
                &vec![seed; requests.len()],
                MonitorOptions::default(),
            );
            let outcomes = execute_runs(&mut executor, &requests, &monitor, &|_, outcome| outcome);
            monitor.finish();
            fleet.iter().try_for_each(WorkerFleet::check)?;
            if self.compare_runs(plan, outcomes)? == Verification::Incomplete {
                result = Verification::Incomplete;
            }
        }
        Ok(result)
    }

    /// Compares every outcome with the first.
    fn compare_runs(
        &self,
        plan: &Plan,
        outcomes: Vec<Option<Result<RunOutcome, TaskError>>>,
    ) -> Result<Verification, CampaignError> {
        let mut first: Option<RunOutcome> = None;
        for (number, outcome) in (1..).zip(outcomes) {
            let scenario = plan.name.clone();
            let outcome = match outcome {
                Some(Ok(outcome)) if !matches!(outcome.end, RunEndReason::Stopped(_)) => outcome,
                Some(Err(source)) => {
                    let class = source
                        .engine()
                        .map_or(ErrorClass::Host, ErrorClass::of_engine);
                    return Err(VerifyScenarioError::Failed { scenario, source }).classify(class);
                }
                _ => return Ok(Verification::Incomplete),
            };
            self.emit(CampaignEvent::Comparing {
                plan,
                number,
                outcome: &outcome,
            });
            let Some(first) = &first else {
                first = Some(outcome);
                continue;
            };
            if let Some(difference) = difference(first, &outcome) {
                let error = VerifyScenarioError::Differs {
                    scenario,
                    run: number,
                    on_kvm: uses_kvm(plan),
                    difference,
                };
                return Err(error).classify(ErrorClass::Nondeterminism);
            }
        }
        Ok(Verification::Identical)
    }
}
