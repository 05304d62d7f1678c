//! The division of a time budget among a search, the minimizer, and the runs from which reports are written.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::campaign::clock::{Deadline, cpu_time, now};

/// The quarters of a time budget that a search with findings uses. The minimizer gets the rest.
const SEARCH_QUARTERS: u32 = 3;
/// A report takes a run, and its repeat or the replay that explains it.
const RUNS_PER_REPORT: u32 = 2;

pub(super) struct SearchBudget {
    all: Deadline,
    with_findings: Deadline,
    /// The search gets this much, whatever its reports cost.
    least: Deadline,
    /// The wall and CPU time that the first finding gets for minimizing, even if it comes too late for that.
    first_share: (Option<Duration>, Option<Duration>),
    must_minimize: AtomicBool,
    /// The time that the first branch took, which stands for that of a run.
    run_cost: OnceLock<Duration>,
}

impl SearchBudget {
    pub fn new(all: Deadline) -> Self {
        Self {
            all,
            with_findings: all.share(SEARCH_QUARTERS, 4),
            least: all.share(1, 2),
            first_share: all.share(4 - SEARCH_QUARTERS, 4).left(),
            must_minimize: AtomicBool::new(false),
            run_cost: OnceLock::new(),
        }
    }

    pub fn set_must_minimize(&self, must_minimize: bool) {
        self.must_minimize.store(must_minimize, Relaxed);
    }

    /// Starts to time the first branch. Call the result after every branch.
    pub fn time_first_branch(&self) -> impl Fn() {
        let wall = now();
        let cpu = cpu_time();
        // Parallel branches inflate the CPU time, and a busy host the wall time.
        move || {
            self.run_cost
                .get_or_init(|| wall.elapsed().min(cpu_time().saturating_sub(cpu)));
        }
    }

    /// The time that one report takes.
    fn report_cost(&self) -> Duration {
        self.run_cost
            .get()
            .map_or(Duration::ZERO, |cost| cost.saturating_mul(RUNS_PER_REPORT))
    }

    pub fn is_up(&self) -> bool {
        let own = if self.must_minimize.load(Relaxed) {
            self.with_findings
        } else {
            self.all
        };
        own.sooner(self.report_cost()).has_passed() && self.least.has_passed()
    }

    /// When the minimizer must stop with the first of the `findings` that remain.
    pub fn for_minimizing(&self, findings: u32) -> Deadline {
        self.all
            .sooner(self.report_cost().saturating_mul(findings))
            .share(1, findings)
    }

    /// Like [`Self::for_minimizing`], for the first finding of the search.
    pub fn for_first_finding(&self, findings: u32) -> Deadline {
        let (wall, cpu) = self.first_share;
        self.for_minimizing(findings)
            .or_later(Deadline::after(wall, cpu))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_take_time_from_the_minimizer_but_leave_the_search_its_half() {
        let hour = Duration::from_secs(3_600);
        let with_runs_of = |cost: Duration| SearchBudget {
            run_cost: cost.into(),
            ..SearchBudget::new(Deadline::after(Some(hour), None))
        };
        let budget = with_runs_of(hour / 6);
        assert!(!budget.for_minimizing(2).has_passed() && budget.for_minimizing(3).has_passed());
        let budget = with_runs_of(hour);
        assert!(budget.for_minimizing(1).has_passed() && !budget.for_first_finding(1).has_passed());
        assert!(!budget.is_up());
        let late = SearchBudget {
            least: Deadline::after(Some(Duration::ZERO), None),
            ..budget
        };
        assert!(late.is_up());
    }
}
