//! The terminal display for searches and the minimizer: progress bars on a terminal, and occasional lines
//! elsewhere.

use std::io::IsTerminal;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use chaosrun_artifact::heartbeat::Heartbeat;
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::text::{path_argument, shell_line, short_line};
use chaosrun_outcome::outcome::time::{counted, thousands};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::progress::{now, say, show};
use super::site_progress::{SiteProgress, rough_time, time_at_pace};
use crate::campaign::SearchEvent;
use crate::campaign::clock::cpu_time;
use crate::explore::search::Search;

/// Prints [`SearchEvent`]s to stderr.
#[derive(Default)]
pub(super) struct SearchDisplay {
    search: Mutex<Option<SearchProgress>>,
    /// The steps in progress that have no display of their own, from the outermost.
    steps: Mutex<Vec<StepDisplay>>,
    time_limit: Mutex<TimeLimits>,
}

#[derive(Default, Clone, Copy)]
struct TimeLimits {
    wall: Duration,
    cpu: Option<Duration>,
}

impl SearchDisplay {
    pub fn handle(&self, event: SearchEvent<'_>) {
        let mut progress = self.search.lock().unwrap_or_else(PoisonError::into_inner);
        let mut steps = self.steps.lock().unwrap_or_else(PoisonError::into_inner);
        let mut time_limit = self
            .time_limit
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        match event {
            SearchEvent::Waiting { step: Some(what) } => steps.push(StepDisplay::spinner(what)),
            SearchEvent::Waiting { step: None } | SearchEvent::MinimizeFinished => {
                drop(steps.pop())
            }
            SearchEvent::TimeLimit { left, cpu_left } => {
                *time_limit = TimeLimits {
                    wall: left,
                    cpu: cpu_left,
                }
            }
            SearchEvent::Started {
                plan,
                max_rounds,
                search,
            } => {
                *progress = Some(SearchProgress::new(plan, max_rounds, *time_limit, search));
            }
            SearchEvent::Round { search } | SearchEvent::Branch { search } => {
                progress.iter().for_each(|it| it.update(search))
            }
            SearchEvent::Found {
                property,
                round,
                dir,
            } => say(&format!(
                "chaosrun: `{}` fails in round {round}; inspect it with `{}`",
                short_line(property),
                shell_line(&["chaosrun", "debug", &path_argument(dir)]),
            )),
            SearchEvent::Finished { search, reason } => {
                if let Some(progress) = progress.take() {
                    progress.finish(search, reason);
                }
            }
            SearchEvent::MinimizeStarted { property } => {
                let title = format!("minimizing the faults of `{}`", short_line(property));
                say_in_log(&title);
                steps.push(StepDisplay::spinner(&title));
            }
            SearchEvent::StepStatus { text } => {
                steps.last().iter().for_each(|it| it.set_status(text))
            }
            SearchEvent::MinimizeProgress { .. } => {}
        }
    }
}

/// A step in progress: a bar on a terminal, and a line every few seconds elsewhere.
enum StepDisplay {
    Bar(ProgressBar),
    Lines { title: String, heartbeat: Heartbeat },
}

impl StepDisplay {
    fn spinner(title: &str) -> Self {
        Self::new(
            title,
            "{spinner} {prefix} ({elapsed}) {msg}",
            ProgressBar::new_spinner,
        )
    }

    fn new(title: &str, template: &str, new_bar: impl FnOnce() -> ProgressBar) -> Self {
        if !std::io::stderr().is_terminal() {
            let heartbeat = Heartbeat::start(title.to_owned(), say);
            return Self::Lines {
                title: title.to_owned(),
                heartbeat,
            };
        }
        let screen = MultiProgress::new();
        let bar = screen.add(new_bar());
        show(Some(screen));
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_prefix(title.to_owned());
        bar.enable_steady_tick(Duration::from_millis(100));
        Self::Bar(bar)
    }

    fn set_status(&self, status: &str) {
        match self {
            Self::Bar(bar) => bar.set_message(status.to_owned()),
            Self::Lines { title, heartbeat } => heartbeat.set_status(format!("{title}: {status}")),
        }
    }
}

impl Drop for StepDisplay {
    fn drop(&mut self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
            show(None);
        }
    }
}

/// Announces a step, unless a terminal shows its bar.
fn say_in_log(title: &str) {
    if !std::io::stderr().is_terminal() {
        say(&format!("chaosrun: {title}"));
    }
}

/// The display of one running search.
struct SearchProgress {
    name: String,
    display: Option<StepDisplay>,
    started: Instant,
    cpu_at_start: Duration,
    time_limit: TimeLimits,
    /// The number of branches after which the search ends, if it has one.
    max_branches: Option<u64>,
    /// Whether it ends once it has tried every fault.
    is_exhaustive: bool,
    /// The number of branches before this invocation, which do not count toward its speed.
    resumed_branches: u64,
    resumed: SiteProgress,
}

impl SearchProgress {
    fn new(plan: &Plan, max_rounds: u64, time_limit: TimeLimits, search: &Search) -> Self {
        let name = match plan.variant.as_str() {
            "" => short_line(&plan.name),
            variant => short_line(&format!("{}[{variant}]", plan.name)),
        };
        let is_exhaustive = !plan.faults.exhaustive.is_empty();
        // The round of an island has any number of branches.
        let has_end = max_rounds != crate::explore::UNLIMITED_ROUNDS
            && search.islands.is_none()
            && !is_exhaustive;
        let max_branches = has_end.then(|| max_rounds.saturating_mul(search.settings.branches));
        let template = match max_branches {
            Some(_) => "{prefix} [{wide_bar}] {elapsed}\n  {wide_msg}",
            None => "{prefix} for {elapsed}\n  {wide_msg}",
        };
        let title = format!("exploring {name}");
        say_in_log(&title);
        let progress = Self {
            name,
            display: Some(StepDisplay::new(&title, template, || {
                ProgressBar::new(max_branches.unwrap_or(0))
            })),
            started: now(),
            cpu_at_start: cpu_time(),
            time_limit,
            max_branches,
            is_exhaustive,
            resumed_branches: search.branches,
            resumed: SiteProgress::of(search),
        };
        progress.update(search);
        progress
    }

    fn update(&self, search: &Search) {
        let Some(display) = &self.display else { return };
        if let StepDisplay::Bar(bar) = display {
            bar.set_position(search.branches);
        }
        let running = thousands(
            search
                .branches
                .saturating_add(1)
                .min(self.max_branches.unwrap_or(u64::MAX)),
        );
        let of_all = self
            .max_branches
            .map(|all| format!(" of {}", thousands(all)))
            .unwrap_or_default();
        let mut text = format!("timeline {running}{of_all}");
        if let Some(left) = self.time_left(search) {
            // The text stays until the next timeline ends, beside a clock that goes on. So it has the total.
            text += &format!(
                ", ends after about {}",
                rough_time(self.started.elapsed().saturating_add(left))
            );
        }
        if search.branches > self.resumed_branches {
            text += &format!("; {}", self.status(search));
        }
        display.set_status(&text);
    }

    /// The time until the first limit ends the search, unless a finding does so. `None` while its pace is
    /// unknown.
    fn time_left(&self, search: &Search) -> Option<Duration> {
        let elapsed = self.started.elapsed();
        let done = search.branches - self.resumed_branches;
        let by_pace = match self.max_branches {
            Some(all) => time_at_pace(elapsed, done, all.saturating_sub(search.branches))?,
            None if self.is_exhaustive => {
                SiteProgress::of(search).time_left(self.resumed, elapsed)?
            }
            None => Duration::MAX,
        };
        // How fast a budget of CPU time is spent depends on the workers and on the host's load.
        let by_cpu = match self.time_limit.cpu {
            Some(_) if done == 0 => return None,
            Some(budget) => {
                let used = cpu_time().saturating_sub(self.cpu_at_start);
                let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
                time_at_pace(elapsed, millis(used), millis(budget.saturating_sub(used)))?
            }
            None => Duration::MAX,
        };
        Some(
            by_pace
                .min(by_cpu)
                .min(self.time_limit.wall.saturating_sub(elapsed)),
        )
    }

    fn finish(mut self, search: &Search, reason: &str) {
        self.display = None;
        let status = self.status(search);
        say(&format!(
            "chaosrun: explored {}: {status}; stopped because {reason}",
            self.name
        ));
    }

    /// The pace and the results so far, such as `192 branches (21.0/s), 1 finding; 34 states`.
    fn status(&self, search: &Search) -> String {
        let millis = u64::try_from(self.started.elapsed().as_millis())
            .unwrap_or(u64::MAX)
            .max(1);
        let tenths_per = |unit_ms: u64| {
            (search.branches - self.resumed_branches).saturating_mul(10 * unit_ms) / millis
        };
        let (tenths, unit) = match tenths_per(1_000) {
            ..10 => (tenths_per(60_000), "min"),
            tenths => (tenths, "s"),
        };
        let progress = SiteProgress::of(search).describe();
        format!(
            "{} ({}.{}/{unit}), {}; {}",
            counted(search.branches, "branch", "branches"),
            tenths / 10,
            tenths % 10,
            counted(
                search.distinct_failures(|failure| failure.behind.is_none()),
                "finding",
                "findings"
            ),
            progress.unwrap_or_else(|| describe_states(search)),
        )
    }
}

/// The progress of a search that has no sites, and so no known end.
fn describe_states(search: &Search) -> String {
    let states = counted(search.corpus.cells() as u64, "state", "states");
    match search.plateau() {
        0 => format!("{states}, still finding new behavior"),
        rounds => format!(
            "{states}, nothing new for {}",
            counted(rounds, "round", "rounds")
        ),
    }
}
