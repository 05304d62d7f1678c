//! Runs that test a test, such as canaries and variations. They write no files and show no progress, because
//! their failures are expected.

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_language::plan::Plan;
use chaosrun_simulator::executor::{RunTask, run_batch};
use chaosrun_simulator::run::{RunEndReason, RunOutcome};
use chaosrun_vmm::tape::Tape;

use super::monitor::{BatchMonitor, MonitorOptions};
use super::sweep::Sweep;

impl Sweep<'_> {
    /// Runs plans with their seeds on this host, and returns what `reduce` makes of each outcome. An error
    /// says why a run has no verdict.
    pub fn run_aside<T: Send>(
        &self,
        images: &[NodeImage],
        runs: &[(&Plan, u64)],
        reduce: impl Fn(RunOutcome) -> T + Sync,
    ) -> Vec<Result<T, String>> {
        let Some((first, _)) = runs.first() else {
            return Vec::new();
        };
        let tapes: Vec<Tape> = runs
            .iter()
            .map(|(plan, seed)| chaosrun_simulator::run::tape(plan, *seed))
            .collect();
        let task = |((plan, _), tape)| RunTask {
            plan,
            images,
            recorded: self.recorded,
            ..self.cluster(tape).run_task()
        };
        let tasks = Vec::from_iter(runs.iter().copied().zip(&tapes).map(task));
        let options = MonitorOptions {
            quiet: true,
            ..MonitorOptions::default()
        };
        let seeds = Vec::from_iter(runs.iter().map(|(_, seed)| *seed));
        let monitor = BatchMonitor::start(self.campaign, first, &seeds, options);
        let results = run_batch(&tasks, self.jobs, &monitor, &|_, outcome| {
            let outcome = outcome.map_err(|error| error.to_string())?;
            match outcome.end {
                RunEndReason::Complete | RunEndReason::Failed => Ok(reduce(outcome)),
                RunEndReason::Stopped(why) | RunEndReason::Unimplemented(why) => Err(why),
                _ => Err("its nodes did not start".to_owned()),
            }
        });
        monitor.finish();
        results
            .into_iter()
            .map(|result| result.unwrap_or_else(|| Err("it did not start".to_owned())))
            .collect()
    }
}
