//! The terminal display for searches and the minimizer: progress bars on a terminal, and occasional lines
//! elsewhere.

use std::io::IsTerminal;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::progress::{now, say, show};
use super::site_progress::SiteProgress;
use crate::campaign::SearchEvent;
use crate::explore::search::Search;
use crate::outcome::text::{path_argument, shell_line, short_line};
use crate::outcome::time::counted;
use crate::plan::Plan;

/// The time between two progress lines when stderr is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(15);

/// Prints [`SearchEvent`]s to stderr.
#[derive(Default)]
pub(super) struct SearchDisplay {
    search: Mutex<Option<SearchProgress>>,
    spinner: Mutex<Option<ProgressBar>>,
}

impl SearchDisplay {
    pub fn handle(&self, event: SearchEvent<'_>) {
        let mut progress = self.search.lock().unwrap_or_else(PoisonError::into_inner);
        let mut spinner = self.spinner.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            SearchEvent::Waiting { what } => {
                clear(spinner.take());
                *spinner = what
                    .filter(|_| std::io::stderr().is_terminal())
                    .and_then(|what| {
                        start_spinner(what.to_owned(), "{spinner} {prefix} ({elapsed})")
                    });
            }
            SearchEvent::Started {
                plan,
                max_rounds,
                search,
            } => {
                *progress = Some(SearchProgress::new(plan, max_rounds, search));
            }
            SearchEvent::Round { search } | SearchEvent::Branch { search } => {
                progress.iter_mut().for_each(|it| it.update(search))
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
                *spinner = start_spinner(title, "{spinner} {prefix} ({elapsed}), {msg}");
            }
            SearchEvent::MinimizeProgress { faults, runs } => {
                if let Some(spinner) = &*spinner {
                    let faults = counted(faults as u64, "fault", "faults");
                    spinner.set_message(format!(
                        "trying {faults} ({} so far)",
                        counted(runs as u64, "run", "runs")
                    ));
                }
            }
            SearchEvent::MinimizeFinished => clear(spinner.take()),
        }
    }
}

/// The display of one running search.
struct SearchProgress {
    name: String,
    bar: Option<ProgressBar>,
    started: Instant,
    /// The number of branches before this invocation, which do not count toward its speed.
    resumed_branches: u64,
    resumed: SiteProgress,
    /// When the last progress line was printed, relative to `started`.
    last_line: Duration,
}

impl SearchProgress {
    fn new(plan: &Plan, max_rounds: u64, search: &Search) -> Self {
        let name = match plan.variant.as_str() {
            "" => short_line(&plan.name),
            variant => short_line(&format!("{}[{variant}]", plan.name)),
        };
        let template = match max_rounds {
            crate::explore::UNLIMITED_ROUNDS => "{prefix} for {elapsed}, round {pos}\n  {wide_msg}",
            _ => "{prefix} [{wide_bar}] round {pos} of {len}\n  {wide_msg}",
        };
        let bar = show_bar(format!("exploring {name}"), template, || {
            ProgressBar::new(max_rounds)
        });
        Self {
            name,
            bar,
            started: now(),
            resumed_branches: search.branches,
            resumed: SiteProgress::of(search),
            last_line: Duration::ZERO,
        }
    }

    fn update(&mut self, search: &Search) {
        let elapsed = self.started.elapsed();
        match &self.bar {
            Some(bar) => {
                bar.set_position(search.rounds.len() as u64);
                bar.set_message(self.status(search));
            }
            None if elapsed >= self.last_line + LINE_INTERVAL => {
                self.last_line = elapsed;
                let rounds = counted(search.rounds.len() as u64, "round", "rounds");
                say(&format!(
                    "chaosrun: exploring {}: {rounds}, {}",
                    self.name,
                    self.status(search)
                ));
            }
            None => {}
        }
    }

    fn finish(mut self, search: &Search, reason: &str) {
        clear(self.bar.take());
        let status = self.status(search);
        say(&format!(
            "chaosrun: explored {}: {status}; stopped because {reason}",
            self.name
        ));
    }

    /// The status line, such as `192 branches (21.0/s), 1 finding; 34 states, nothing new for 3 rounds`.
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
        let progress = SiteProgress::of(search).describe(self.resumed, self.started.elapsed());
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

fn start_spinner(title: String, template: &str) -> Option<ProgressBar> {
    let spinner = show_bar(title, template, ProgressBar::new_spinner)?;
    spinner.enable_steady_tick(Duration::from_millis(100));
    Some(spinner)
}

/// Shows a bar with `title` as its prefix, or only prints the title if stderr is not a terminal.
fn show_bar(
    title: String,
    template: &str,
    new: impl FnOnce() -> ProgressBar,
) -> Option<ProgressBar> {
    if !std::io::stderr().is_terminal() {
        say(&format!("chaosrun: {title}"));
        return None;
    }
    let screen = MultiProgress::new();
    let bar = screen.add(new());
    show(Some(screen));
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style.progress_chars("=> "));
    }
    bar.set_prefix(title);
    Some(bar)
}

fn clear(bar: Option<ProgressBar>) {
    if let Some(bar) = bar {
        bar.finish_and_clear();
        show(None);
    }
}
