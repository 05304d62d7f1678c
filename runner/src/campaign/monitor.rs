//! Supervision of a batch of runs: emits progress events, measures host time, and stops runs on
//! cancellation, at the `wall-limit`, or after a failure with `fail_fast`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::HostTiming;
use chaosrun_simulator::executor::{BatchObserver, TaskError};
use chaosrun_simulator::run::{NodeOutput, RunObserver, RunOutcome, RunProgress};

use super::clock;
use super::context::Campaign;
use super::event::CampaignEvent;
use super::live_nodes::LiveNodes;

/// The minimum interval between two progress events, and two checks of the wall limit, in one run.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// How a batch is supervised.
#[derive(Default)]
pub(super) struct MonitorOptions<'a> {
    /// Start no more runs after one has failed.
    pub fail_fast: bool,
    /// Emit no events, so that the progress display of an enclosing search is left alone.
    pub quiet: bool,
    /// Let the runs finish even if the campaign is cancelled.
    pub ignore_cancel: bool,
    /// Stop each run at this virtual time, in nanoseconds since power-on.
    pub until_ns: Option<u64>,
    /// Start no more runs after this.
    pub deadline: Option<clock::Deadline>,
    pub prepare: Option<RunPreparation<'a>>,
    /// Says whether the run with an index has become unnecessary.
    pub is_unwanted: Option<&'a (dyn Fn(usize) -> bool + Sync)>,
}

/// Called with the index and the nodes of each run before it starts.
pub(super) type RunPreparation<'a> = &'a (dyn Fn(usize, &mut LiveNodes<'_>) + Sync);

/// The [`BatchObserver`] of sweeps, replays and determinism checks.
pub(super) struct BatchMonitor<'a> {
    campaign: &'a Campaign,
    plan: &'a Plan,
    cancel: &'a AtomicBool,
    options: MonitorOptions<'a>,
    wall_limit: Duration,
    runs: Vec<Mutex<RunState<'a>>>,
}

#[derive(Default)]
struct RunState<'a> {
    started: Option<Instant>,
    /// When the last progress event was due, measured from `started`.
    last_event: Duration,
    timing: HostTiming,
    /// Set while it runs.
    nodes: Option<LiveNodes<'a>>,
}

impl<'a> BatchMonitor<'a> {
    /// Announces a batch that has one run of `plan` for each entry of `seeds`.
    pub fn start(
        campaign: &'a Campaign,
        plan: &'a Plan,
        seeds: &[u64],
        options: MonitorOptions<'a>,
    ) -> Self {
        let monitor = Self {
            campaign,
            plan,
            cancel: campaign.start_running(),
            options,
            wall_limit: Duration::from_nanos(plan.run.wall_limit_ns),
            runs: seeds.iter().map(|_| Mutex::default()).collect(),
        };
        monitor.emit(CampaignEvent::BatchStarted { plan, seeds });
        monitor
    }

    /// Announces the end of the batch, and returns the host time of each run.
    pub fn finish(self) -> Vec<HostTiming> {
        self.emit(CampaignEvent::BatchFinished);
        (0..self.runs.len())
            .map(|run| self.state(run).timing)
            .collect()
    }

    fn emit(&self, event: CampaignEvent<'_>) {
        if !self.options.quiet {
            self.campaign.emit(event);
        }
    }

    fn state(&self, run: usize) -> MutexGuard<'_, RunState<'a>> {
        self.runs[run]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn is_cancelled(&self) -> bool {
        !self.options.ignore_cancel && self.cancel.load(Ordering::Relaxed)
    }
}

impl BatchObserver for BatchMonitor<'_> {
    fn begin(&self, run: usize) {
        let mut nodes = LiveNodes::new(self.campaign, self.plan, run == 0 && !self.options.quiet);
        if let Some(prepare) = self.options.prepare {
            prepare(run, &mut nodes);
        }
        self.emit(CampaignEvent::RunStarted { run });
        let mut state = self.state(run);
        state.nodes = (!self.options.quiet).then_some(nodes);
        state.started = Some(clock::now());
        state.last_event = Duration::ZERO;
        state.timing.started_unix_ms = clock::unix_ms();
    }

    fn progress(&self, run: usize, progress: RunProgress) -> Option<String> {
        if self
            .options
            .until_ns
            .is_some_and(|until_ns| progress.now_ns >= until_ns)
        {
            return Some("the requested time was reached".to_owned());
        }
        if self.is_cancelled() {
            return Some("interrupted".to_owned());
        }
        if self.options.is_unwanted.is_some_and(|it| it(run)) {
            return Some("it is not needed".to_owned());
        }
        let mut state = self.state(run);
        let elapsed = state.started?.elapsed();
        if elapsed < state.last_event + PROGRESS_INTERVAL {
            return None;
        }
        state.last_event = elapsed;
        state.nodes.iter_mut().for_each(LiveNodes::flush);
        let starting = state.nodes.as_ref().filter(|_| progress.ready_ns.is_none());
        let start_status = starting.map(|nodes| nodes.start_status(progress.now_ns));
        drop(state);
        if elapsed > self.wall_limit {
            return Some("its `wall-limit` was reached".to_owned());
        }
        self.emit(CampaignEvent::RunAdvanced {
            run,
            progress,
            elapsed,
            start_status: &start_status.unwrap_or_default(),
        });
        None
    }

    fn output(&self, run: usize, output: NodeOutput) {
        if let Some(nodes) = &mut self.state(run).nodes {
            nodes.hear(output);
        }
    }

    fn end(&self, run: usize, outcome: &Result<RunOutcome, TaskError>) -> bool {
        let mut state = self.state(run);
        let elapsed = state
            .started
            .map_or(Duration::ZERO, |started| started.elapsed());
        state.timing.duration_ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        // A run that has no outcome leaves no other consoles.
        if let Some(mut nodes) = state.nodes.take().filter(|_| outcome.is_err()) {
            nodes.flush();
        }
        drop(state);
        self.emit(CampaignEvent::RunFinished { run, outcome });
        !self.is_cancelled()
            && !self
                .options
                .deadline
                .is_some_and(clock::Deadline::has_passed)
            && (!self.options.fail_fast || has_not_failed(outcome))
    }
}

/// Whether a run has no definite failure. A property that it did not reach may be reached by another seed.
fn has_not_failed(outcome: &Result<RunOutcome, TaskError>) -> bool {
    outcome.as_ref().is_ok_and(|outcome| {
        let failed = outcome.results.iter().any(CheckResult::is_violated);
        !failed && outcome.end.unready_nodes().is_empty()
    })
}

/// A [`BatchObserver`] that emits no events, has no wall limit, and stops runs on cancellation.
pub(crate) struct SilentObserver<'a>(&'a AtomicBool);

impl Campaign {
    /// An observer for auxiliary runs, such as those of the minimizer.
    pub(crate) fn silent_observer(&self) -> SilentObserver<'_> {
        SilentObserver(self.start_running())
    }
}

impl BatchObserver for SilentObserver<'_> {
    fn progress(&self, _: usize, _: RunProgress) -> Option<String> {
        self.0
            .load(Ordering::Relaxed)
            .then(|| "interrupted".to_owned())
    }

    fn end(&self, _: usize, _: &Result<RunOutcome, TaskError>) -> bool {
        !self.0.load(Ordering::Relaxed)
    }
}

/// Stops a replay when the campaign is cancelled.
pub(super) struct ReplayInterrupter<'a>(pub &'a AtomicBool);

impl RunObserver for ReplayInterrupter<'_> {
    fn look(&mut self, _: RunProgress) -> Option<String> {
        let is_cancelled = self.0.load(Ordering::Relaxed);
        is_cancelled.then(|| "interrupted".to_owned())
    }
}
