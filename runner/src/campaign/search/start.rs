//! The start-up of a search's cluster, which its branches and reports share.

use std::fs;
use std::time::Instant;

use chaosrun_simulator::executor::{ClusterSpec, ExecutorError, StopCheck};
use chaosrun_simulator::run::{NodeOutput, RunObserver, RunOutcome, RunProgress};

use crate::campaign::clock;
use crate::campaign::context::Campaign;
use crate::campaign::live_nodes::LiveNodes;
use crate::campaign::monitor::PROGRESS_INTERVAL;
use crate::campaign::output::{capture_names, console_name};
use crate::campaign::sweep::Sweep;

/// Starts the cluster for the cache. If it does not become ready, returns the outcome of that run, whose
/// packet captures are then in the output directory.
pub(super) fn start_for_cache(
    sweep: &Sweep<'_>,
    spec: ClusterSpec<'_>,
    stop: StopCheck<'_>,
) -> Result<Option<RunOutcome>, ExecutorError> {
    let (campaign, out_dir, plan) = (sweep.campaign, sweep.out_dir, spec.plan);
    let Ok(captures) = tempfile::tempdir_in(out_dir.path()) else {
        return Ok(None);
    };
    let mut observer = StartObserver {
        campaign,
        stop,
        nodes: LiveNodes::new(campaign, plan, true),
        shown: clock::now(),
    };
    observer.nodes.write_to(out_dir);
    let unready = spec.start_for_cache(captures.path(), &mut observer);
    observer.nodes.flush();
    // Errors recur, and are reported, when a run's files are written.
    if unready.as_ref().is_ok_and(Option::is_none) {
        // They would be mistaken for the consoles of a whole run.
        let is_console = |name: &str| plan.nodes.iter().any(|it| console_name(&it.name) == name);
        let _ = out_dir.remove_where(is_console);
    } else {
        for name in capture_names(plan) {
            let _ = (out_dir.claim(&name)).map(|to| fs::rename(captures.path().join(&name), to));
        }
    }
    unready
}

struct StartObserver<'a> {
    campaign: &'a Campaign,
    stop: StopCheck<'a>,
    nodes: LiveNodes<'a>,
    /// When the status was last updated.
    shown: Instant,
}

impl RunObserver for StartObserver<'_> {
    fn look(&mut self, progress: RunProgress) -> Option<String> {
        if self.shown.elapsed() >= PROGRESS_INTERVAL {
            self.shown = clock::now();
            self.nodes.flush();
            let status = self.nodes.start_status(progress.now_ns);
            self.campaign.set_step_status(&status);
        }
        (self.stop)()
    }

    fn hear(&mut self, output: NodeOutput) {
        self.nodes.hear(output);
    }
}
