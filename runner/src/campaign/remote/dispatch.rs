//! The coordinator's executor, which sends requests to workers if the campaign has any.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::{Duration, Instant};

use chaosrun_distributed::{JobEvent, RemoteJob};
use chaosrun_language::plan::Plan;
use chaosrun_simulator::executor::batch::lock;
use chaosrun_simulator::executor::interface::NO_PROGRESS;
use chaosrun_simulator::executor::wire::pack;
use chaosrun_simulator::executor::{ClusterSpec, Executor, RequestQueue, Response, execute_all};

use super::WorkerFleet;
use super::codec::{ExecutorSetup, JobInput, PortableRequest, frame};
use crate::campaign::{BootMode, clock};

/// How often cancellation and the number of workers are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the dashboard's list of workers is written.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
/// The jobs that are submitted beyond two for each slot. Waiting jobs let a worker pick one whose snapshots
/// it holds.
const EXTRA_JOBS: usize = 8;

/// Executes requests on a fleet of workers, or locally without one. The local executor also settles the
/// jobs on which workers disagree or fail.
pub struct Dispatcher<'a, R: PortableRequest> {
    local: &'a mut dyn Executor<R>,
    /// The workers, and the packed [`ExecutorSetup`] for them.
    remote: Option<(&'a WorkerFleet, Vec<u8>)>,
    plan: &'a Plan,
    status_written: Option<Instant>,
    /// Whether a worker's result may be compared with another's, and rejected.
    pub audit: bool,
}

impl<'a, R: PortableRequest> Dispatcher<'a, R> {
    /// `local` must have been created for `spec`.
    pub(in crate::campaign) fn new(
        fleet: Option<&'a WorkerFleet>,
        spec: ClusterSpec<'a>,
        local: &'a mut dyn Executor<R>,
    ) -> Self {
        let remote = fleet.map(|fleet| {
            let setup = ExecutorSetup {
                kind: R::KIND,
                plan: spec.plan.clone(),
                tape: spec.tape.clone(),
                engine: spec.engine_options,
                use_boot_cache: fleet.campaign.options().boot == BootMode::Once,
                use_ready_cache: spec.ready.is_some(),
            };
            (fleet, pack(&setup))
        });
        Self {
            local,
            remote,
            plan: spec.plan,
            status_written: None,
            audit: true,
        }
    }
}

impl<R: PortableRequest> Executor<R> for Dispatcher<'_, R> {
    fn execute(&mut self, queue: &dyn RequestQueue<R, Response<R>>) {
        let Some((fleet, setup)) = &self.remote else {
            return self.local.execute(queue);
        };
        let jobs = SubmittedJobs {
            fleet,
            queue,
            plan: self.plan,
            requests: Mutex::default(),
            has_room: Condvar::new(),
            is_closed: AtomicBool::new(false),
        };
        std::thread::scope(|scope| {
            // Taking a request may block until a response is delivered, so it has its own thread.
            let feeder = scope.spawn(|| jobs.feed(setup, self.audit));
            let _guard = StopFeeding(&jobs.is_closed);
            let mut checked = clock::now();
            while !feeder.is_finished() || !lock(&jobs.requests).is_empty() {
                match fleet.coordinator.poll(POLL_INTERVAL) {
                    Ok(event) => event
                        .into_iter()
                        .for_each(|event| jobs.deliver(event, self.local)),
                    Err(error) => {
                        fleet.failure.get_or_init(|| error);
                        std::thread::sleep(POLL_INTERVAL);
                    }
                }
                if checked.elapsed() >= POLL_INTERVAL {
                    jobs.cancel_unwanted(self.local);
                    // Workers manage their own caches.
                    queue.take_cache_hints();
                    checked = clock::now();
                }
                if self
                    .status_written
                    .is_none_or(|at| at.elapsed() >= STATUS_INTERVAL)
                {
                    fleet.write_status();
                    self.status_written = Some(clock::now());
                }
            }
        });
        // Settling the last job may have revealed nondeterminism.
        if let Err(error) = fleet.coordinator.poll(Duration::ZERO) {
            fleet.failure.get_or_init(|| error);
        }
    }
}

/// Ends the feeder if delivering a response panics, since nothing would make room for it again.
struct StopFeeding<'a>(&'a AtomicBool);

impl Drop for StopFeeding<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The requests that have been taken from a queue and have no response yet.
struct SubmittedJobs<'a, R: PortableRequest> {
    fleet: &'a WorkerFleet,
    queue: &'a dyn RequestQueue<R, Response<R>>,
    plan: &'a Plan,
    /// Each request with its ID in the queue, by job.
    requests: Mutex<BTreeMap<u64, (usize, R)>>,
    has_room: Condvar,
    is_closed: AtomicBool,
}

impl<R: PortableRequest> SubmittedJobs<'_, R> {
    fn feed(&self, setup: &[u8], audit: bool) {
        let coordinator = &self.fleet.coordinator;
        while !self.is_closed.load(Ordering::Relaxed) {
            let requests = lock(&self.requests);
            if requests.len() >= 2 * coordinator.slots() + EXTRA_JOBS {
                drop(self.has_room.wait_timeout(requests, POLL_INTERVAL));
                continue;
            }
            drop(requests);
            let Some((id, request)) = self.queue.next() else {
                return;
            };
            let job = RemoteJob {
                artifact: self.fleet.images,
                input: frame(&JobInput {
                    setup,
                    request: &request.encode(),
                }),
                affinity: request.affinity(),
                audit,
            };
            // Submit under the lock, so that the result cannot arrive before the entry exists.
            let mut requests = lock(&self.requests);
            requests.insert(coordinator.submit(job), (id, request));
        }
    }

    fn take(&self, job: u64) -> Option<(usize, R)> {
        let taken = lock(&self.requests).remove(&job);
        self.has_room.notify_one();
        taken
    }

    fn deliver(&self, event: JobEvent, local: &mut dyn Executor<R>) {
        let (JobEvent::Done { job, .. } | JobEvent::RunLocally { job }) = event;
        let Some((id, request)) = self.take(job) else {
            return;
        };
        let response = match event {
            JobEvent::Done { output, .. } => {
                request.decode_output(&output, self.plan).or_else(|error| {
                    let note =
                        format!("cannot use a worker's result, so the job runs here: {error}");
                    self.fleet.campaign.note(&note);
                    self.run_locally(id, &request, local)
                })
            }
            JobEvent::RunLocally { .. } => {
                let response = self.run_locally(id, &request, local);
                let output = response
                    .as_ref()
                    .ok()
                    .filter(|output| R::host_problem(output).is_none());
                let output =
                    output.and_then(|output| request.encode_output(output, self.plan).ok());
                self.fleet.coordinator.resolve(job, output.as_deref());
                response
            }
        };
        self.queue.complete(id, response);
    }

    fn run_locally(&self, id: usize, request: &R, local: &mut dyn Executor<R>) -> Response<R> {
        let stop = || self.queue.progress(id, NO_PROGRESS);
        let mut outputs = execute_all(local, std::slice::from_ref(request), &stop, &|output| {
            output
        })?;
        Ok(outputs.remove(0))
    }

    fn cancel_unwanted(&self, local: &mut dyn Executor<R>) {
        let has_failed = self.fleet.failure.get().is_some();
        let reason = |id| match R::STOPPED {
            _ if has_failed => Some("the work on other machines failed".to_owned()),
            Some(_) => self.queue.progress(id, NO_PROGRESS),
            // The queue would count the wait for a worker against the run's `wall-limit`.
            None => self.fleet.campaign.is_cancelled().then(String::new),
        };
        let jobs = Vec::from_iter(
            lock(&self.requests)
                .iter()
                .map(|(job, (id, _))| (*job, *id)),
        );
        for (job, reason) in jobs
            .into_iter()
            .filter_map(|(job, id)| Some((job, reason(id)?)))
        {
            let Some((id, request)) = self.take(job) else {
                continue;
            };
            self.fleet.coordinator.cancel(job);
            match R::STOPPED {
                Some(stopped) => self.queue.complete(id, Err(stopped(reason))),
                None if self.is_closed.swap(true, Ordering::Relaxed) || has_failed => {
                    self.queue.put_back(id, request);
                }
                // This run stops at once, and gives the sweep a report that says so.
                None => self
                    .queue
                    .complete(id, self.run_locally(id, &request, local)),
            }
        }
    }
}
