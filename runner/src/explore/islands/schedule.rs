//! The order of an island search's jobs, and the dependencies between them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use chaosrun_language::plan::model::IslandSpec;
use chaosrun_simulator::shard::ShardId;
use chaosrun_simulator::validation::{require, require_plausible};
use serde::{Deserialize, Serialize};

use super::MAX_ISLANDS;

/// An epoch imports what was published this many epochs earlier, which leaves slow islands time to catch up.
pub const EXCHANGE_LAG: u64 = 2;
/// The number of islands that an epoch imports from. Imports are published again, so with more than one
/// source a discovery spreads exponentially.
const SOURCES: u64 = 3;
/// How many epochs an island may run ahead of the slowest. This bounds the results that wait on disk.
const MAX_LEAD: u64 = 8;

/// Hashes two numbers into one.
pub(crate) fn mix(a: u64, b: u64) -> u64 {
    twox_hash::XxHash3_64::oneshot_with_seed(a, &b.to_le_bytes())
}

/// One epoch of one island, both counted from zero. Reports are admitted in the order of this type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EpochId {
    pub epoch: u64,
    pub island: u64,
}

impl EpochId {
    /// The job whose state this one continues.
    pub fn previous(self) -> Option<Self> {
        let epoch = self.epoch.checked_sub(1)?;
        Some(Self { epoch, ..self })
    }

    /// The jobs whose discoveries this one imports. All islands use the same distances in an epoch, so each
    /// has equally many readers.
    pub fn sources(self, spec: IslandSpec) -> impl Iterator<Item = Self> {
        let others = spec.count - 1;
        let epoch = if spec.exchange {
            self.epoch.checked_sub(EXCHANGE_LAG)
        } else {
            None
        };
        epoch.into_iter().flat_map(move |epoch| {
            let stride = 1 + mix(epoch, 0) % (others / SOURCES).max(1);
            (0..SOURCES.min(others)).map(move |source| {
                let distance = 1 + (mix(epoch, 1) % others + source * stride) % others;
                Self {
                    epoch,
                    island: (self.island + distance) % spec.count,
                }
            })
        })
    }
}

/// How far the combined search has admitted the islands' reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IslandProgress {
    pub spec: IslandSpec,
    /// Set if this process runs only some of the islands.
    pub shard: Option<ShardId>,
    /// The job whose report is admitted next.
    pub next: EpochId,
}

impl IslandProgress {
    pub fn new(spec: IslandSpec, shard: Option<ShardId>) -> Self {
        let mut progress = Self {
            spec,
            shard,
            next: EpochId {
                epoch: 0,
                island: 0,
            },
        };
        progress.next.island = progress.islands_from(0).next().unwrap_or(0);
        progress
    }

    /// The islands of this process, starting at `first`.
    pub fn islands_from(self, first: u64) -> impl Iterator<Item = u64> {
        (first..self.spec.count)
            .filter(move |island| self.shard.is_none_or(|shard| shard.owns(*island)))
    }

    /// Moves on to the next job. Returns whether that completes an epoch.
    pub fn advance(&mut self) -> bool {
        let later = self.islands_from(self.next.island + 1).next();
        self.next.epoch += u64::from(later.is_none());
        self.next.island = later.or_else(|| self.islands_from(0).next()).unwrap_or(0);
        later.is_none()
    }

    /// Checks deserialized progress. The coordinator would wait forever for an island that nobody runs.
    pub fn validate(self) -> io::Result<()> {
        require(
            (1..=MAX_ISLANDS).contains(&self.spec.count),
            "the number of islands is out of range",
        )?;
        require(
            self.shard.is_none_or(ShardId::is_valid),
            "the number of the shard is out of range",
        )?;
        let own = self
            .islands_from(self.next.island)
            .chain(self.islands_from(0))
            .next();
        require(
            own.unwrap_or(0) == self.next.island,
            "the next island is not one of this search",
        )?;
        require_plausible("epochs", [self.next.epoch])
    }
}

/// Decides which jobs may start.
pub struct EpochSchedule {
    spec: IslandSpec,
    max_epochs: u64,
    /// The number of completed epochs of each island.
    completed: BTreeMap<u64, u64>,
    /// The next job of each island that is not running.
    waiting: BTreeSet<EpochId>,
    /// The epoch that the combined search has reached.
    pub admitted_epoch: u64,
}

impl EpochSchedule {
    /// Continues at `progress`. `has_result` tells which later jobs an earlier invocation has completed.
    pub fn new(
        progress: IslandProgress,
        max_epochs: u64,
        has_result: impl Fn(EpochId) -> bool,
    ) -> Self {
        let next_job = |island| {
            let mut job = EpochId {
                island,
                ..progress.next
            };
            while job < progress.next || has_result(job) {
                job.epoch += 1;
            }
            job
        };
        let waiting: BTreeSet<EpochId> = progress.islands_from(0).map(next_job).collect();
        Self {
            spec: progress.spec,
            max_epochs,
            completed: waiting.iter().map(|job| (job.island, job.epoch)).collect(),
            waiting,
            admitted_epoch: progress.next.epoch,
        }
    }

    pub fn is_complete(&self, job: EpochId) -> bool {
        self.completed
            .get(&job.island)
            .is_some_and(|epochs| job.epoch < *epochs)
    }

    /// Takes the first job whose inputs exist.
    pub fn take(&mut self) -> Option<EpochId> {
        let end = self.max_epochs.min(self.admitted_epoch + MAX_LEAD);
        let mut allowed = self.waiting.iter().take_while(|job| job.epoch < end);
        let job = *allowed.find(|job| {
            job.sources(self.spec)
                .all(|source| self.is_complete(source))
        })?;
        self.waiting.take(&job)
    }

    pub fn put_back(&mut self, job: EpochId) {
        self.waiting.insert(job);
    }

    pub fn complete(&mut self, job: EpochId) {
        let epoch = job.epoch + 1;
        self.completed.insert(job.island, epoch);
        self.waiting.insert(EpochId { epoch, ..job });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(count: u64) -> IslandSpec {
        IslandSpec {
            count,
            ..IslandSpec::default()
        }
    }

    #[test]
    fn sources_are_distinct_other_islands() {
        for (count, epoch) in (2..40).flat_map(|count| (2..30).map(move |epoch| (count, epoch))) {
            let sources: BTreeSet<_> = EpochId { epoch, island: 1 }.sources(spec(count)).collect();
            assert_eq!(sources.len() as u64, SOURCES.min(count - 1));
            assert!(
                sources
                    .iter()
                    .all(|job| job.island != 1 && job.epoch == epoch - 2)
            );
        }
    }

    #[test]
    fn every_job_runs_once_after_its_inputs_in_any_order_and_across_restarts() {
        for seed in 0..200 {
            let spec = spec(2 + seed % 9);
            let epochs = 12;
            let mut progress = IslandProgress::new(spec, None);
            let mut done = BTreeSet::new();
            let mut schedule = EpochSchedule::new(progress, epochs, |_| false);
            let mut running = Vec::new();
            for step in 0..spec.count * epochs {
                if mix(step, seed).is_multiple_of(20) {
                    schedule = EpochSchedule::new(progress, epochs, |job| done.contains(&job));
                    running.clear();
                }
                while let Some(job) = schedule.take() {
                    assert!(
                        job.sources(spec)
                            .chain(job.previous())
                            .all(|input| done.contains(&input))
                    );
                    running.push(job);
                }
                let job = running.swap_remove(mix(seed, step) as usize % running.len());
                assert!(done.insert(job));
                schedule.complete(job);
                while schedule.is_complete(progress.next) {
                    progress.advance();
                }
                schedule.admitted_epoch = progress.next.epoch;
            }
            assert_eq!((progress.next.epoch, schedule.take()), (epochs, None));
        }
    }

    #[test]
    fn a_straggler_is_no_barrier() {
        let mut schedule = EpochSchedule::new(IslandProgress::new(spec(100), None), 4, |_| false);
        let _straggler = schedule.take();
        let mut completed = 0;
        while let Some(job) = schedule.take() {
            schedule.complete(job);
            completed += 1;
        }
        assert!(completed >= 400 - 13, "{completed}");
    }
}
