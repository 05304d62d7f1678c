//! Supervision of a batch of runs: emits progress events, measures host time, and stops runs on
//! cancellation, at the `wall-limit`, or after a failure with `fail_fast`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use chaosrun_checkers::property::CheckResult;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::HostTiming;
use chaosrun_simulator::executor::{BatchObserver, TaskError};
use chaosrun_simulator::run::{RunObserver, RunOutcome, RunProgress};

use super::clock;
use super::context::Campaign;
use super::event::CampaignEvent;

/// The minimum interval between two progress events, and two checks of the wall limit, in one run.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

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
    /// Called with the index of each run before it starts.
    pub prepare: Option<&'a (dyn Fn(usize) + Sync)>,
}

/// The [`BatchObserver`] of sweeps, replays and determinism checks.
pub(super) struct BatchMonitor<'a> {
    campaign: &'a Campaign,
    cancel: &'a AtomicBool,
    options: MonitorOptions<'a>,
    wall_limit: Duration,
    timers: Vec<Mutex<RunTimer>>,
}

#[derive(Default)]
struct RunTimer {
    started: Option<Instant>,
    /// When the last progress event was due, measured from `started`.
    last_event: Duration,
    timing: HostTiming,
}

impl<'a> BatchMonitor<'a> {
    /// Announces a batch that has one run of `plan` for each entry of `seeds`.
    pub fn start(
        campaign: &'a Campaign,
        plan: &Plan,
        seeds: &[u64],
        options: MonitorOptions<'a>,
    ) -> Self {
        let monitor = Self {
            campaign,
            cancel: campaign.start_running(),
            options,
            wall_limit: Duration::from_nanos(plan.run.wall_limit_ns),
            timers: seeds.iter().map(|_| Mutex::default()).collect(),
        };
        monitor.emit(CampaignEvent::BatchStarted { plan, seeds });
        monitor
    }

    /// Announces the end of the batch, and returns the host time of each run.
    pub fn finish(self) -> Vec<HostTiming> {
        self.emit(CampaignEvent::BatchFinished);
        (0..self.timers.len())
            .map(|run| self.timer(run).timing)
            .collect()
    }

    fn emit(&self, event: CampaignEvent<'_>) {
        if !self.options.quiet {
            self.campaign.emit(event);
        }
    }

    fn timer(&self, run: usize) -> MutexGuard<'_, RunTimer> {
        self.timers[run]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn is_cancelled(&self) -> bool {
        !self.options.ignore_cancel && self.cancel.load(Ordering::Relaxed)
    }
}

impl BatchObserver for BatchMonitor<'_> {
    fn begin(&self, run: usize) {
        if let Some(prepare) = self.options.prepare {
            prepare(run);
        }
        self.emit(CampaignEvent::RunStarted { run });
        let mut timer = self.timer(run);
        timer.started = Some(clock::now());
        timer.last_event = Duration::ZERO;
        timer.timing.started_unix_ms = clock::unix_ms();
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
        let mut timer = self.timer(run);
        let elapsed = timer.started?.elapsed();
        if elapsed < timer.last_event + PROGRESS_INTERVAL {
            return None;
        }
        timer.last_event = elapsed;
        drop(timer);
        if elapsed > self.wall_limit {
            return Some("its `wall-limit` was reached".to_owned());
        }
        self.emit(CampaignEvent::RunAdvanced {
            run,
            progress,
            elapsed,
        });
        None
    }

    fn end(&self, run: usize, outcome: &Result<RunOutcome, TaskError>) -> bool {
        let mut timer = self.timer(run);
        let elapsed = timer
            .started
            .map_or(Duration::ZERO, |started| started.elapsed());
        timer.timing.duration_ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        drop(timer);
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
