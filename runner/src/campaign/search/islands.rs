//! Coordinates the jobs of a search with islands.
//!
//! Each job's result is written to disk as it arrives, and later jobs read their inputs from there. So the
//! coordinator holds no island in memory, and repeats no finished job after a crash.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};

use chaosrun_simulator::executor::batch::lock;
use chaosrun_simulator::executor::{
    Executor, ExecutorError, RequestQueue, Response, RootState, StopCheck,
};
use chaosrun_simulator::run::{RunError, RunProgress};
use serde_bytes::ByteBuf;

use crate::campaign::error::Classify;
use crate::campaign::output::OutputDir;
use crate::campaign::output::job_files::{ISLANDS_DIR, file_names, read_job_file};
use crate::campaign::remote::codec::{frame, unframe};
use crate::campaign::site::JobSite;
use crate::campaign::sweep::Sweep;
use crate::campaign::{CampaignError, ErrorClass};
use crate::explore::driver::RoundCallback;
use crate::explore::islands::epoch::{EpochRequest, EpochResult, IslandState};
use crate::explore::islands::schedule::{EXCHANGE_LAG, EpochId, EpochSchedule, IslandProgress};
use crate::explore::search::Search;
use crate::explore::search::exchange::EpochReport;

/// The extension of the file with an epoch's report, which is written last.
const REPORT: &str = "result";
/// The extension of the file with an island's state and discoveries.
const STATE: &str = "state";

fn file_name(job: EpochId, extension: &str) -> String {
    format!("{}-{}.{extension}", job.epoch, job.island)
}

fn job_of(name: &str) -> Option<EpochId> {
    let (epoch, island) = name.split_once('.')?.0.split_once('-')?;
    Some(EpochId {
        epoch: epoch.parse().ok()?,
        island: island.parse().ok()?,
    })
}

/// The islands of a search.
pub(super) struct IslandCoordinator<'a> {
    sweep: &'a Sweep<'a>,
    dir: OutputDir,
}

impl<'a> IslandCoordinator<'a> {
    pub fn open(sweep: &'a Sweep<'a>) -> Result<Self, CampaignError> {
        let dir = sweep
            .out_dir
            .subdirectory(ISLANDS_DIR)
            .classify(ErrorClass::Host)?;
        Ok(Self { sweep, dir })
    }

    /// A shard keeps all of its reports for `merge`.
    fn report_dir(&self) -> &OutputDir {
        self.sweep
            .site
            .shard()
            .map_or(&self.dir, |shard| &shard.dir)
    }

    fn saved_reports(&self) -> BTreeMap<EpochId, PathBuf> {
        let dir = self.report_dir().path();
        let files = match self.sweep.site {
            JobSite::Merge(shards) => shards.results.clone(),
            _ => file_names(dir)
                .map(|name| (name.clone(), dir.join(name)))
                .collect(),
        };
        let reports = files.into_iter().filter(|(name, _)| name.ends_with(REPORT));
        reports
            .filter_map(|(name, path)| Some((job_of(&name)?, path)))
            .collect()
    }

    /// Runs and admits epochs until `on_round` or `stop` gives a reason to stop, and returns that reason.
    pub fn drive(
        &self,
        search: &mut Search,
        (executor, root): (&mut dyn Executor<EpochRequest>, &RootState),
        max_epochs: u64,
        on_round: RoundCallback<'_>,
        stop: StopCheck<'_>,
    ) -> Result<String, CampaignError> {
        let saved = self.saved_reports();
        if let JobSite::Merge(shards) = self.sweep.site {
            return admit_in_order(search, on_round, |job| match stop() {
                Some(reason) => Err(Ok(reason)),
                None => saved
                    .get(&job)
                    .cloned()
                    .ok_or_else(|| Ok(shards.end_reason(job.island))),
            });
        }
        let progress = progress_of(search);
        let queue = EpochQueue {
            islands: self,
            template: (search.clone(), root),
            progress,
            schedule: Mutex::new(EpochSchedule::new(progress, max_epochs, |job| {
                saved.contains_key(&job)
            })),
            changed: Condvar::new(),
            end: Mutex::new(None),
            is_closed: AtomicBool::new(false),
            stop,
        };
        std::thread::scope(|scope| {
            let _guard = EndOnDrop(&queue);
            scope.spawn(|| {
                let _guard = EndOnDrop(&queue);
                executor.execute(&queue);
            });
            admit_in_order(search, on_round, |job| queue.wait_for(job))
        })
    }

    /// Adds the jobs that finished ahead of their turn, so that a search that is cut short reports what they
    /// found. It must not be saved as a checkpoint afterwards.
    pub fn admit_remaining(&self, search: &mut Search) -> Result<(), CampaignError> {
        for (job, path) in self.saved_reports().split_off(&progress_of(search).next) {
            search.admit_epoch(job, read_report(&path, search)?);
        }
        Ok(())
    }

    /// Deletes the files that are not needed to resume `saved`, the search in the checkpoint.
    pub fn prune(&self, saved: &Search) {
        let is_old = |job: EpochId| job.epoch + EXCHANGE_LAG < progress_of(saved).next.epoch;
        // Leftover files only take space.
        let _ = self
            .dir
            .remove_where(|name| job_of(name).is_some_and(is_old));
    }

    /// Deletes the results and states of all jobs.
    pub fn forget_jobs(&self) -> Result<(), CampaignError> {
        let forget = |dir: &OutputDir| dir.remove_where(|name| job_of(name).is_some());
        forget(&self.dir)
            .and(forget(self.report_dir()))
            .classify(ErrorClass::Host)
    }

    fn read_state(&self, job: EpochId) -> Result<(ByteBuf, ByteBuf), CampaignError> {
        let path = self.dir.path().join(file_name(job, STATE));
        read_job_file(&path, |bytes| unframe(bytes)).classify(ErrorClass::Host)
    }

    fn save(&self, job: EpochId, result: &EpochResult) -> Result<(), CampaignError> {
        let EpochResult {
            state,
            published,
            report,
        } = result;
        self.dir
            .write_job_file(&file_name(job, STATE), &frame(&(state, published)))
            .and_then(|()| {
                self.report_dir()
                    .write_job_file(&file_name(job, REPORT), report)
            })
            .classify(ErrorClass::Host)
    }
}

fn progress_of(search: &Search) -> IslandProgress {
    search.islands.expect("the search has islands")
}

/// The reason why a search stopped, or its error.
type SearchEnd = Result<String, CampaignError>;

fn admit_in_order(
    search: &mut Search,
    on_round: RoundCallback<'_>,
    report_file: impl Fn(EpochId) -> Result<PathBuf, SearchEnd>,
) -> SearchEnd {
    loop {
        if let Some(reason) = on_round(search) {
            return Ok(reason);
        }
        let job = progress_of(search).next;
        let report: EpochReport = match report_file(job) {
            Ok(path) => read_report(&path, search)?,
            Err(end) => return end,
        };
        search.admit_epoch(job, report);
    }
}

/// Hands out each epoch as soon as its inputs exist, however far admission lags behind.
struct EpochQueue<'a> {
    islands: &'a IslandCoordinator<'a>,
    /// The combined search and the ready cluster, from which islands are created.
    template: (Search, &'a RootState),
    progress: IslandProgress,
    schedule: Mutex<EpochSchedule>,
    changed: Condvar,
    end: Mutex<Option<SearchEnd>>,
    /// Set while `schedule` is locked.
    is_closed: AtomicBool,
    stop: StopCheck<'a>,
}

impl EpochQueue<'_> {
    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn close(&self, end: Option<SearchEnd>) {
        self.update(|_| {
            if !self.is_closed.swap(true, Ordering::Relaxed) {
                *lock(&self.end) = end;
            }
        });
    }

    fn update(&self, change: impl FnOnce(&mut EpochSchedule)) {
        change(&mut lock(&self.schedule));
        self.changed.notify_all();
    }

    /// Waits until `find` returns something, or the queue is closed.
    fn wait<T>(&self, find: impl Fn(&mut EpochSchedule) -> Option<T>) -> Option<T> {
        let mut schedule = lock(&self.schedule);
        loop {
            let found = find(&mut schedule);
            if found.is_some() || self.is_closed() {
                return found;
            }
            schedule = self
                .changed
                .wait(schedule)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn wait_for(&self, job: EpochId) -> Result<PathBuf, SearchEnd> {
        self.update(|schedule| schedule.admitted_epoch = job.epoch);
        let path = || {
            self.islands
                .report_dir()
                .path()
                .join(file_name(job, REPORT))
        };
        self.wait(|schedule| schedule.is_complete(job).then(path))
            .ok_or_else(|| {
                let no_worker =
                    || Err(super::failed(self.islands.sweep, RunError::NoThread.into()));
                lock(&self.end).take().unwrap_or_else(no_worker)
            })
    }

    fn job(&self, id: usize) -> EpochId {
        let count = self.progress.spec.count;
        EpochId {
            epoch: id as u64 / count,
            island: id as u64 % count,
        }
    }

    fn request(&self, job: EpochId) -> Result<EpochRequest, CampaignError> {
        let (combined, root) = &self.template;
        let imports = job
            .sources(self.progress.spec)
            .map(|source| Ok(self.islands.read_state(source)?.1));
        Ok(EpochRequest {
            island: job.island,
            instructions: self.progress.spec.epoch_instructions,
            state: match job.previous() {
                Some(previous) => self.islands.read_state(previous)?.0,
                None => IslandState::initial(combined.new_island(job.island, self.progress, root)),
            },
            imports: imports.collect::<Result<_, CampaignError>>()?,
        })
    }
}

impl RequestQueue<EpochRequest, Response<EpochRequest>> for EpochQueue<'_> {
    fn next(&self) -> Option<(usize, EpochRequest)> {
        let job = self.wait(EpochSchedule::take)?;
        if self.is_closed() {
            return None;
        }
        let request = self
            .request(job)
            .map_err(|error| self.close(Some(Err(error))))
            .ok()?;
        Some((
            (job.epoch * self.progress.spec.count + job.island) as usize,
            request,
        ))
    }

    fn progress(&self, _: usize, _: RunProgress) -> Option<String> {
        (self.stop)().or_else(|| self.is_closed().then(|| "cancelled".to_owned()))
    }

    fn complete(&self, id: usize, response: Response<EpochRequest>) {
        let job = self.job(id);
        let end = match response.map(|result| self.islands.save(job, &result)) {
            Ok(Ok(())) => return self.update(|schedule| schedule.complete(job)),
            Ok(Err(error)) => Err(error),
            Err(ExecutorError::Stopped(reason)) => Ok(reason),
            Err(ExecutorError::Failed(error)) => Err(super::failed(self.islands.sweep, error)),
        };
        self.close(Some(end));
    }

    fn put_back(&self, id: usize, _: EpochRequest) {
        self.update(|schedule| schedule.put_back(self.job(id)));
    }

    fn remaining(&self) -> usize {
        if self.is_closed() { 0 } else { usize::MAX }
    }
}

/// Closes the queue when either side ends, even by a panic, so that the other does not wait forever.
struct EndOnDrop<'a>(&'a EpochQueue<'a>);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close(None);
    }
}

fn read_report(path: &Path, search: &Search) -> Result<EpochReport, CampaignError> {
    read_job_file(path, |bytes| EpochReport::decode(bytes, search)).classify(ErrorClass::Host)
}
