//! What is seen of a search while it is under way, and what reports say of it.

use std::cell::Cell;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::progress::{now, say, show};
use crate::explore::search::Search;
use crate::outcome::text::short_line;
use crate::outcome::time::counted;
use crate::plan::Plan;
use crate::plan::model::ExploreSpec;

/// How often a line is printed where there is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(15);

/// The host's clock, which may end a search.
pub(super) struct Stopwatch {
    began: Instant,
    limit: Duration,
}

impl Stopwatch {
    pub fn new(limit_ns: u64) -> Self {
        Self {
            began: now(),
            limit: Duration::from_nanos(limit_ns),
        }
    }

    pub fn is_over(&self) -> bool {
        self.began.elapsed() > self.limit
    }
}

/// The bar of a search, or its lines.
pub(super) struct SearchProgress {
    name: String,
    bar: Option<ProgressBar>,
    began: Instant,
    /// The branches that there were then, if the search was resumed.
    before: u64,
    said: Cell<Duration>,
}

impl SearchProgress {
    pub fn new(plan: &Plan, explore: &ExploreSpec, search: &Search) -> Self {
        let name = match plan.variant.as_str() {
            "" => plan.name.clone(),
            variant => format!("{}[{variant}]", plan.name),
        };
        let name = short_line(&name);
        let bar = std::io::stderr().is_terminal().then(|| {
            let screen = MultiProgress::new();
            let bar = screen.add(ProgressBar::new(explore.rounds));
            show(Some(screen));
            let style = ProgressStyle::with_template(
                "{prefix} [{wide_bar}] round {pos} of {len}\n  {wide_msg}",
            );
            if let Ok(style) = style {
                bar.set_style(style.progress_chars("=> "));
            }
            bar.set_prefix(format!("exploring {name}"));
            bar.set_message("boots");
            bar
        });
        if bar.is_none() {
            say(&format!("chaosrun: exploring {name}"));
        }
        Self {
            name,
            bar,
            began: now(),
            before: search.branches,
            said: Cell::new(Duration::ZERO),
        }
    }

    /// A round is over.
    pub fn round(&self, search: &Search) {
        let elapsed = self.began.elapsed();
        let line = line(search, self.before, elapsed);
        match &self.bar {
            Some(bar) => {
                bar.set_position(search.rounds.len() as u64);
                bar.set_message(line);
            }
            None if elapsed >= self.said.get() + LINE_INTERVAL => {
                self.said.set(elapsed);
                let rounds = counted(search.rounds.len() as u64, "round", "rounds");
                say(&format!(
                    "chaosrun: exploring {}: {rounds}, {line}",
                    self.name
                ));
            }
            None => {}
        }
    }

    /// The search is over.
    pub fn finish(self, search: &Search, ended: &str) {
        if let Some(bar) = self.bar {
            bar.finish_and_clear();
            show(None);
        }
        let line = line(search, self.before, self.began.elapsed());
        say(&format!(
            "chaosrun: explored {}: {line}; {ended}",
            self.name
        ));
    }
}

/// `192 branches (21 a second), 34 states (3 % of ends are new), 1 finding, best by faults`.
fn line(search: &Search, before: u64, elapsed: Duration) -> String {
    let millis = u64::try_from(elapsed.as_millis())
        .unwrap_or(u64::MAX)
        .max(1);
    let speed = (search.branches - before).saturating_mul(10_000) / millis;
    let best = search.arms.0.iter().max_by_key(|(_, tried)| {
        (tried.new + 10 * tried.failed) * 1_000_000 / tried.branches.max(1)
    });
    let best = best.map_or(String::new(), |(strategy, _)| {
        format!(", best by {}", strategy.name())
    });
    format!(
        "{} ({}.{} a second), {} ({} % of ends are new), {}{best}",
        counted(search.branches, "branch", "branches"),
        speed / 10,
        speed % 10,
        counted(search.corpus.cells() as u64, "state", "states"),
        search.corpus.novelty_per_mille().div_ceil(10),
        counted(search.found.len() as u64, "finding", "findings"),
    )
}
