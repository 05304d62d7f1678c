//! Deprecated wrappers for the search interfaces of release 678e370 that the executor replaced.

#![allow(deprecated, missing_docs)]

use chaosrun_vmm::engine::EdgeHit;

use crate::executor::{BranchExecutor, ClusterSpec, ExecutorError, StopCheck, TaskError};
use crate::explore::driver::{RoundCallback, drive_search};
use crate::explore::search::Search;
use crate::run::observed::ObservedState;
use crate::run::{
    BranchRunner, BranchSnapshot, RandomDecision, RunEndReason, RunError, RunObserver,
};

/// A [`BranchExecutor`] together with the loop that drives a search on it.
// Only its alias is hidden: rustdoc omits the auto traits of a hidden type, which fails semver checks.
#[deprecated(note = "use `executor::BranchExecutor` and `explore::driver::drive_search`")]
pub struct Ground<'a> {
    executor: BranchExecutor<'a>,
    cache_misses: u64,
    pub span_ns: (u64, u64),
    pub sights: ObservedState,
    pub coverage: Vec<EdgeHit>,
}

const _: () = {
    const fn has_released_auto_traits<T: Send + Unpin>() {}
    has_released_auto_traits::<Ground<'static>>();
};

impl<'a> Ground<'a> {
    pub fn new(
        source: ClusterSpec<'a>,
        jobs: usize,
        memory: u64,
        stop: StopCheck<'_>,
    ) -> Result<Result<Self, RunEndReason>, ExecutorError> {
        Ok(
            BranchExecutor::new(source, jobs, memory, stop)?.map(|executor| {
                let root = executor.root().clone();
                Self {
                    executor,
                    cache_misses: 0,
                    span_ns: (root.ready_ns, root.end_ns),
                    sights: root.observed,
                    coverage: root.coverage,
                }
            }),
        )
    }

    #[must_use]
    pub const fn derived(&self) -> u64 {
        self.cache_misses
    }

    pub fn search(
        &mut self,
        search: &mut Search,
        between: RoundCallback<'_>,
        stop: StopCheck<'_>,
    ) -> Result<String, TaskError> {
        let ended = drive_search(search, &mut self.executor, between, stop);
        self.cache_misses = self.executor.cache_misses();
        ended
    }
}

impl<'a> BranchRunner<'a> {
    #[doc(hidden)]
    #[deprecated(note = "use `BranchRunner::replay`")]
    pub fn follow(
        &mut self,
        from: &BranchSnapshot<'a>,
        moments: &[u64],
        watch: &mut dyn RunObserver,
    ) -> Result<Vec<BranchSnapshot<'a>>, RunError> {
        let mut snapshots = Vec::new();
        for until_ns in moments {
            let outcome = self.replay(snapshots.last().unwrap_or(from), *until_ns, None, watch)?;
            if outcome.end.is_some() {
                break;
            }
            snapshots.push(outcome.moment);
        }
        Ok(snapshots)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `BranchRunner::replay`")]
    pub fn decisions(
        &mut self,
        from: &BranchSnapshot<'a>,
        until_ns: u64,
        watch: &mut dyn RunObserver,
    ) -> Result<Vec<RandomDecision>, RunError> {
        let mut decisions = Vec::new();
        self.replay(from, until_ns, Some(&mut decisions), watch)?;
        Ok(decisions)
    }
}
