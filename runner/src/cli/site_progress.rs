//! The statement of what a search has covered, what remains, and about how long that takes.

use std::time::Duration;

use crate::explore::search::Search;
use crate::outcome::time::{counted, thousands};
use crate::plan::model::SearchTechnique;

/// How many of some things have been tried.
#[derive(Debug, Clone, Copy, Default)]
struct TriedCount {
    tried: u64,
    all: u64,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SiteProgress {
    sites: TriedCount,
    transitions: TriedCount,
    /// The faults that are possible at the sites.
    faults: TriedCount,
    /// The judged faults of a search with dense timelines, which draws faults instead of working through
    /// them.
    judged: Option<u64>,
}

impl SiteProgress {
    pub fn of(search: &Search) -> Self {
        let (tried, all) = search.transitions();
        let mut progress = Self {
            transitions: TriedCount {
                tried: tried as u64,
                all: all as u64,
            },
            judged: search.has_run(SearchTechnique::Dense).then(|| {
                let account = &search.tally.exercised;
                account
                    .faults_of(account.faults.keys().map(String::as_str))
                    .judged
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

    /// Returns `None` if there are no sites. The estimate is from the pace since `start`, `elapsed` ago.
    pub fn describe(self, start: Self, elapsed: Duration) -> Option<String> {
        let Self {
            sites,
            transitions,
            faults,
            judged,
        } = self;
        let part =
            |count: TriedCount| format!("{} of {}", thousands(count.tried), thousands(count.all));
        if let Some(judged) = judged {
            let sites = match sites.all {
                0 => String::new(),
                _ => format!("; {} call sites tried", part(sites)),
            };
            return Some(format!(
                "{} after new writes{sites}",
                counted(judged, "fault", "faults")
            ));
        }
        let left = |count: TriedCount| count.all - count.tried;
        let done = (faults.tried + transitions.tried)
            .saturating_sub(start.faults.tried + start.transitions.tried);
        let outlook = match (left(faults) + left(transitions), done) {
            (0, _) => "; only repeats remain".to_owned(),
            (_, 0) => String::new(),
            (left, done) => {
                let seconds = elapsed.as_secs().max(1).saturating_mul(left) / done;
                format!("; trying the rest would take about {}", rough_time(seconds))
            }
        };
        let transitions = match transitions.all {
            0 => String::new(),
            _ => format!(", and {} transitions", part(transitions)),
        };
        (sites.all > 0).then(|| {
            format!(
                "{} call sites tried with {} faults{transitions}{outlook}",
                part(sites),
                part(faults)
            )
        })
    }
}

fn rough_time(seconds: u64) -> String {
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
        let describe = |start, now| {
            progress(now)
                .describe(progress(start), Duration::from_secs(60))
                .unwrap()
        };
        assert_eq!(
            describe(0, 100),
            "3 of 40 call sites tried with 100 of 1,000 faults; trying the rest would take about 9 min"
        );
        assert!(describe(99, 100).ends_with("about 15 h"));
        assert!(describe(100, 100).ends_with("faults"));
        assert!(describe(0, 1_000).ends_with("only repeats remain"));
        assert_eq!(
            SiteProgress::default().describe(progress(0), Duration::ZERO),
            None
        );
    }
}
