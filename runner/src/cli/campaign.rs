//! The command line's [`Campaign`]: connects it to Ctrl-C and the sandbox, and prints its events on stderr.
//! Runs appear as progress bars on a terminal, and as one line at their start and end elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use chaosrun_artifact::ArtifactProgress;
use chaosrun_artifact::heartbeat::Heartbeat;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::model::Verdict;
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_outcome::outcome::time::{counted, human_duration, seconds_millis};
use chaosrun_simulator::executor::TaskError;
use chaosrun_simulator::run::{RunEndReason, RunOutcome, RunProgress};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::common::SandboxArgs;
use super::dashboard::BoundDashboards;
use super::diagnostics::MessageArgs;
use super::progress::{say, show};
use super::searching::SearchDisplay;
use super::stdio::masked_in_runs;
use super::{Exit, interrupt, print};
use crate::campaign::{Campaign, CampaignEvent, CampaignOptions};

/// The length of a run's progress bar, in steps.
const BAR_STEPS: u64 = 1000;
/// The most runs that get a bar at once, so that the total stays on the screen.
const MAX_BARS: usize = 16;

/// What a command shows of its runs, apart from their progress.
#[derive(Default, Clone, Copy)]
pub(super) struct LiveDisplays {
    /// The value of `--dashboard`.
    pub dashboard: Option<Option<SocketAddr>>,
    pub follows_consoles: bool,
}

/// Creates a campaign that prints diagnostics in the default format and starts no dashboard.
pub(super) fn create(options: CampaignOptions, sandbox: SandboxArgs) -> Campaign {
    create_with(
        options,
        sandbox,
        MessageArgs::default(),
        LiveDisplays::default(),
    )
}

pub(super) fn create_with(
    options: CampaignOptions,
    sandbox: SandboxArgs,
    messages: MessageArgs,
    displays: LiveDisplays,
) -> Campaign {
    let options = CampaignOptions {
        artifact_progress: ArtifactProgress::detect(),
        probe_kvm: true,
        sandbox: sandbox.is_on(),
        exit_when_out_of_memory: Some(|| interrupt::exit_now(Exit::HostCannot)),
        ..options
    };
    let printer = EventPrinter {
        messages,
        displays,
        servers: BoundDashboards::default(),
        batch: Mutex::default(),
        search: SearchDisplay::default(),
    };
    let campaign = Campaign::new(options)
        .with_cancel_flag(interrupt::flag())
        .with_observer(move |event| printer.handle(event));
    // Leak a handle. Process-wide warnings then reach the terminal until the process exits, and the boot
    // snapshots are not freed page by page, which would take a tenth of a second.
    std::mem::forget(campaign.clone());
    campaign
}

struct EventPrinter {
    messages: MessageArgs,
    displays: LiveDisplays,
    servers: BoundDashboards,
    batch: Mutex<Option<BatchDisplay>>,
    search: SearchDisplay,
}

impl EventPrinter {
    fn handle(&self, event: CampaignEvent<'_>) {
        let batch = || self.batch.lock().unwrap_or_else(PoisonError::into_inner);
        let with_batch = |update: &dyn Fn(&mut BatchDisplay)| batch().iter_mut().for_each(update);
        match event {
            // If the stream is closed, there is nowhere to report that.
            CampaignEvent::Checked(file) => drop(self.messages.show(file)),
            CampaignEvent::Preparing => interrupt::install(),
            CampaignEvent::Prepared { dirs } => {
                super::costs::end_preparation();
                if let Some(address) = self.displays.dashboard {
                    self.servers.bind(dirs, address);
                }
            }
            CampaignEvent::Running => _ = interrupt::watch(),
            CampaignEvent::Note(text) => say(&format!("chaosrun: {text}")),
            CampaignEvent::ScenarioStarted {
                plan,
                dir,
                seeds,
                is_search,
            } => match self.displays.dashboard {
                Some(_) if is_search || seeds.len() > 1 => self.servers.spawn(dir),
                Some(_) => say(&format!(
                    "chaosrun: no dashboard for {}, which is a single run; see its report when it ends",
                    plan.name
                )),
                None => {}
            },
            CampaignEvent::BatchStarted { plan, seeds } => {
                *batch() = Some(BatchDisplay::new(plan, seeds))
            }
            CampaignEvent::RunStarted { run } => with_batch(&|batch| batch.start(run)),
            CampaignEvent::RunAdvanced {
                run,
                progress,
                elapsed,
                start_status,
            } => {
                with_batch(&|batch| batch.advance(run, &progress, elapsed, start_status));
            }
            CampaignEvent::Console { node, line } if self.displays.follows_consoles => {
                // A secret must be masked before the line is cut.
                let line = short_line(&masked_in_runs(line));
                say(&format!("{node} | {line}"));
            }
            CampaignEvent::Console { .. } => {}
            CampaignEvent::RunFinished { run, outcome } => {
                with_batch(&|batch| batch.finish(run, outcome))
            }
            CampaignEvent::Search(event) => self.search.handle(event),
            CampaignEvent::BatchFinished => *batch() = None,
            CampaignEvent::Comparing {
                plan,
                number,
                outcome,
            } => print(&summary_line(plan, number, outcome)),
        }
    }
}

/// The progress display of one batch of runs. Dropping it clears the bars.
struct BatchDisplay {
    name: String,
    /// Each run's seed, and whether an earlier run has the same one.
    runs: Vec<(u64, bool)>,
    /// `None` if stderr is not a terminal.
    screen: Option<MultiProgress>,
    /// Counts the finished runs, if there are more than two.
    total: Option<ProgressBar>,
    bars: BTreeMap<usize, ProgressBar>,
    /// Set if stderr is not a terminal.
    heartbeat: Option<Heartbeat>,
}

impl BatchDisplay {
    fn new(plan: &Plan, seeds: &[u64]) -> Self {
        let name = match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}[{variant}]", plan.name),
        };
        let screen = std::io::stderr().is_terminal().then(MultiProgress::new);
        show(screen.clone());
        let total = if let Some(screen) = &screen
            && seeds.len() > 2
        {
            let bar =
                ProgressBar::new(seeds.len() as u64).with_style(style("{pos} of {len} runs done"));
            let bar = screen.add(bar);
            bar.tick();
            Some(bar)
        } else {
            None
        };
        let mut seen = BTreeSet::new();
        Self {
            heartbeat: screen
                .is_none()
                .then(|| Heartbeat::start(format!("running {}", short_line(&name)), say)),
            name: short_line(&name),
            runs: seeds
                .iter()
                .map(|&seed| (seed, !seen.insert(seed)))
                .collect(),
            screen,
            total,
            bars: BTreeMap::new(),
        }
    }

    fn label(&self, run: usize) -> String {
        match self.runs[run] {
            (seed, false) => format!("{} seed {seed}", self.name),
            (seed, true) => format!("{} seed {seed} (determinism check)", self.name),
        }
    }

    fn start(&mut self, run: usize) {
        let Some(screen) = &self.screen else {
            return say(&format!("chaosrun: {} started", self.label(run)));
        };
        if self.bars.len() >= MAX_BARS {
            return;
        }
        let bar = ProgressBar::new(BAR_STEPS);
        let bar = match &self.total {
            Some(total) => screen.insert_before(total, bar),
            None => screen.add(bar),
        };
        bar.set_style(style("{prefix:24} [{bar:30}] {wide_msg}").progress_chars("=> "));
        bar.set_prefix(self.label(run));
        bar.set_message("booting");
        self.bars.insert(run, bar);
    }

    fn advance(&self, run: usize, progress: &RunProgress, elapsed: Duration, start_status: &str) {
        if let Some(heartbeat) = &self.heartbeat {
            heartbeat.set_status(match progress.ready_ns {
                Some(ready_ns) => format!(
                    "{} is {} s past its start-up",
                    self.label(run),
                    seconds_millis(progress.now_ns - ready_ns)
                ),
                None => format!("{} is starting its nodes: {start_status}", self.label(run)),
            });
        }
        let Some(bar) = self.bars.get(&run) else {
            return;
        };
        let mips = u128::from(progress.instructions) / elapsed.as_micros().max(1);
        let Some(ready_ns) = progress.ready_ns else {
            return bar.set_message(start_status.to_owned());
        };
        let (done, whole) = (progress.now_ns - ready_ns, progress.end_ns - ready_ns);
        bar.set_position(
            (u128::from(done) * u128::from(BAR_STEPS) / u128::from(whole.max(1))) as u64,
        );
        bar.set_message(format!(
            "{} of {} s, {mips} MIPS",
            seconds_millis(done),
            seconds_millis(whole)
        ));
    }

    fn finish(&mut self, run: usize, outcome: &Result<RunOutcome, TaskError>) {
        if let Some(bar) = self.bars.remove(&run) {
            bar.finish_and_clear();
        }
        if let Some(total) = &self.total {
            total.inc(1);
        }
        if self.screen.is_none() {
            say(&format!(
                "chaosrun: {} {}",
                self.label(run),
                describe_end(outcome)
            ));
        }
    }
}

impl Drop for BatchDisplay {
    fn drop(&mut self) {
        show(None);
        // A failure to clear the terminal must not cost a result.
        let _ = self.screen.as_ref().map(MultiProgress::clear);
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// How a run ended, phrased to follow its label.
fn describe_end(outcome: &Result<RunOutcome, TaskError>) -> String {
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(error) => return format!("failed to run: {error}"),
    };
    let failed = outcome
        .results
        .iter()
        .filter(|result| result.verdict == Verdict::Fail)
        .count();
    match &outcome.end {
        RunEndReason::NotReady(_) => "did not become ready in time".to_owned(),
        RunEndReason::NeverReady(_) => "can no longer become ready".to_owned(),
        RunEndReason::Stopped(why) | RunEndReason::Unimplemented(why) => format!("stopped: {why}"),
        _ if failed > 0 => format!(
            "finished, {} failed",
            counted(failed as u64, "property", "properties")
        ),
        _ => "finished".to_owned(),
    }
}

/// The line that `chaosrun check-determinism` prints for each run of a scenario.
fn summary_line(plan: &Plan, number: usize, outcome: &RunOutcome) -> String {
    let chain = outcome.chain.last().map_or(0, |hash| hash.chain);
    format!(
        "{} run {number}: {chain:032x} after {} state hashes, {}, {} instructions, {} events\n",
        plan.name,
        outcome.chain.len(),
        human_duration(outcome.end_ns),
        outcome.instructions,
        outcome.events.len(),
    )
}
