//! The statement of what a search has covered, what remains, and about how long that takes.

use std::time::Duration;

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_outcome::outcome::summary::TriedCount;
use chaosrun_outcome::outcome::time::{counted, thousands};

use crate::explore::search::Search;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SiteProgress {
    sites: TriedCount,
    /// The faults that are possible at the sites.
    faults: TriedCount,
    /// The judged faults of a search with dense timelines, which draws faults instead of working through
    /// them.
    judged: Option<u64>,
    /// Whether a client reports its writes. Otherwise `judged` counts all faults with an effect.
    has_writes: bool,
    /// The single faults and the interruptions of a search with trials.
    trials: [TriedCount; 2],
}

impl SiteProgress {
    pub fn of(search: &Search) -> Self {
        let account = &search.tally.exercised;
        let counts = account.faults_of(account.faults.keys().map(String::as_str));
        let has_writes = !account.operations.is_empty();
        let mut progress = Self {
            has_writes,
            trials: search.trial_totals(),
            judged: search
                .has_run(SearchTechnique::Dense)
                .then_some(if has_writes {
                    counts.judged
                } else {
                    counts.effective
                }),
            ..Self::default()
        };
        for site in search.call_sites() {
            progress.sites.all += 1;
            progress.sites.tried += u64::from(site.tried > 0);
            progress.faults.all += site.faults;
            progress.faults.tried += site.tried;
        }
        progress
    }

    /// The time for the faults that remain, at the pace since `start`, `elapsed` ago.
    pub fn time_left(self, start: Self, elapsed: Duration) -> Option<Duration> {
        let done = self.faults.tried.saturating_sub(start.faults.tried);
        time_at_pace(elapsed, done, self.faults.all - self.faults.tried)
    }

    /// Returns `None` if there are no sites.
    pub fn describe(self) -> Option<String> {
        let Self {
            sites,
            faults,
            judged,
            has_writes,
            trials: [singles, interruptions],
        } = self;
        if singles.all > 0 {
            return Some(format!(
                "tried {} and {}",
                singles.describe("single fault", "single faults"),
                interruptions.describe("interruption", "interruptions")
            ));
        }
        let part =
            |count: TriedCount| format!("{} of {}", thousands(count.tried), thousands(count.all));
        if let Some(judged) = judged {
            let sites = match sites.all {
                0 => String::new(),
                _ => format!("; {} call sites tried", part(sites)),
            };
            return Some(format!(
                "{} {}{sites}",
                counted(judged, "fault", "faults"),
                if has_writes {
                    "after new writes"
                } else {
                    "with an effect"
                }
            ));
        }
        let is_done = faults.tried == faults.all;
        let outlook = if is_done { "; only repeats remain" } else { "" };
        (sites.all > 0).then(|| {
            format!(
                "{} call sites tried with {} faults{outlook}",
                part(sites),
                part(faults)
            )
        })
    }
}

/// How long `left` things take, if `done` took `elapsed`.
pub(super) fn time_at_pace(elapsed: Duration, done: u64, left: u64) -> Option<Duration> {
    let millis = elapsed
        .as_millis()
        .saturating_mul(left.into())
        .checked_div(done.into())?;
    Some(Duration::from_millis(
        u64::try_from(millis).unwrap_or(u64::MAX),
    ))
}

pub(super) fn rough_time(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        ..120 => format!("{} s", seconds.max(1)),
        120..7_200 => format!("{} min", seconds / 60),
        _ => format!("{} h", thousands(seconds / 3_600)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_pace_of_this_invocation() {
        let progress = |tried| SiteProgress {
            sites: TriedCount { tried: 3, all: 40 },
            faults: TriedCount { tried, all: 1_000 },
            ..SiteProgress::default()
        };
        let left = |start, now| {
            progress(now)
                .time_left(progress(start), Duration::from_secs(60))
                .map(rough_time)
        };
        assert_eq!(left(0, 100).unwrap(), "9 min");
        assert_eq!(left(99, 100).unwrap(), "15 h");
        assert_eq!(left(100, 100), None);
        assert_eq!(
            progress(100).describe().unwrap(),
            "3 of 40 call sites tried with 100 of 1,000 faults"
        );
        assert!(
            progress(1_000)
                .describe()
                .unwrap()
                .ends_with("only repeats remain")
        );
        assert_eq!(SiteProgress::default().describe(), None);
    }
}
