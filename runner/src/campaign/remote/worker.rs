//! [`Campaign::work`]: executes the jobs of any coordinator on a server, with the local executors.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use chaosrun_artifact::node_image::NodeImage;
use chaosrun_distributed::{
    ArtifactId, DistributedError, JobLease, ServerOptions, WorkerClient, WorkerClientOptions,
};
use chaosrun_language::plan::Plan;
use chaosrun_outcome::outcome::text::short_line;
use chaosrun_sandbox::SandboxPolicy;
use chaosrun_simulator::executor::batch::lock;
use chaosrun_simulator::executor::wire::unpack;
use chaosrun_simulator::executor::{
    BranchExecutor, CacheHint, ClusterSpec, Executor, RequestQueue, Response, RunExecutor,
    TrialExecutor,
};
use chaosrun_simulator::host_memory::estimate::concurrent_runs;
use chaosrun_simulator::host_memory::snapshot_budget;
use chaosrun_simulator::run::RunProgress;
use chaosrun_vmm::world::BootCache;
use tempfile::TempDir;

use super::codec::{ExecutorSetup, JobInput, JobKind, PortableRequest, unframe};
use super::{build_identity, check_engines, classified, note_sink};
use crate::campaign::sandbox::allow_server;
use crate::campaign::{Campaign, CampaignError, clock};
use crate::explore::islands::epoch::EpochExecutor;
use crate::recording::Bundle;

/// How often a waiting thread checks whether it should stop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After this long without a job, a worker frees its machines and snapshots.
const RELEASE_AFTER: Duration = Duration::from_secs(600);

/// The reason with which a job stops when it is no longer wanted.
const CANCELLED: &str = "cancelled";

/// The options of [`Campaign::work`]. Start from the default and assign fields.
#[derive(Debug, Clone, Default)]
pub(crate) struct WorkOptions {
    /// The name that coordinators show; by default the host's name and the process ID.
    pub name: Option<String>,
    /// Return after this long without a job; by default never.
    pub exit_when_idle: Option<Duration>,
}

impl Campaign {
    /// Executes jobs from `server` until it is cancelled, like `chaosrun worker`. It builds and downloads
    /// nothing. Returns the number of completed jobs.
    ///
    /// # Errors
    /// The first connection fails, or a coordinator rejects this worker.
    pub(crate) fn work(
        &self,
        server: &ServerOptions,
        options: &WorkOptions,
    ) -> Result<usize, CampaignError> {
        let name = options.name.clone().unwrap_or_else(|| {
            let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
            format!("{}-{}", host.trim(), std::process::id())
        });
        let boots = self.boot_cache()?;
        let mut policy = SandboxPolicy::default();
        allow_server(&mut policy, server);
        self.confine(policy)?;
        let client = WorkerClientOptions {
            name: name.clone(),
            build: build_identity(),
            slots: self.jobs(),
        };
        let worker = WorkerProcess {
            campaign: self,
            boots,
            client: WorkerClient::connect(server, client, note_sink(self)).map_err(classified)?,
            max_idle: options.exit_when_idle.unwrap_or(Duration::MAX),
            last_busy: Mutex::new(clock::now()),
            deferred: Mutex::default(),
            failure: OnceLock::new(),
            completed: AtomicUsize::new(0),
        };
        self.start_running();
        self.note(&format!(
            "worker `{name}` is connected, and runs {} at a time",
            self.jobs()
        ));
        worker.run();
        let failure = worker.failure.get().cloned().map(classified);
        failure.map_or(Ok(worker.completed.load(Ordering::Relaxed)), Err)
    }
}

type SetupResult<T> = Result<T, Box<dyn std::error::Error>>;

struct WorkerProcess<'a> {
    campaign: &'a Campaign,
    boots: BootCache,
    /// Leased jobs that wait for their executor. They are handed back before the client disconnects.
    deferred: Mutex<VecDeque<JobLease>>,
    client: WorkerClient,
    max_idle: Duration,
    last_busy: Mutex<Instant>,
    failure: OnceLock<DistributedError>,
    completed: AtomicUsize,
}

impl WorkerProcess<'_> {
    fn run(&self) {
        let mut images = None;
        while !self.is_ending() && lock(&self.last_busy).elapsed() < self.max_idle {
            let Some(lease) = self.next_lease() else {
                continue;
            };
            let mut first = Some(lease);
            if let (Err(error), Some(lease)) = (self.serve(&mut first, &mut images), first) {
                self.give_up(lease, &error.to_string());
            }
        }
    }

    fn is_ending(&self) -> bool {
        self.campaign.is_cancelled() || self.failure.get().is_some()
    }

    fn next_lease(&self) -> Option<JobLease> {
        let deferred = lock(&self.deferred).pop_front();
        let lease = deferred.or_else(|| {
            let lease = self.client.next(POLL_INTERVAL);
            lease
                .map_err(|error| self.failure.set(error).is_ok())
                .ok()?
        })?;
        *lock(&self.last_busy) = clock::now();
        (!lease.is_cancelled()).then_some(lease)
    }

    /// Hands a job back, as a failure unless it was cancelled.
    fn give_up(&self, lease: JobLease, reason: &str) {
        if !lease.is_cancelled() && !self.is_ending() {
            self.campaign
                .note(&format!("a job failed: {}", short_line(reason)));
            lease.fail(reason);
        }
    }

    /// Creates the executor for the job `first`, takes the job, and executes jobs until one needs another.
    fn serve(
        &self,
        first: &mut Option<JobLease>,
        images: &mut Option<(ArtifactId, Vec<NodeImage>)>,
    ) -> SetupResult<()> {
        let Some(lease) = first else { return Ok(()) };
        let setup: ExecutorSetup = unpack(unframe::<JobInput<'_>>(lease.input())?.setup)?;
        let plan = &setup.plan;
        plan.validate()?;
        check_engines(plan)?;
        images.take_if(|(id, _)| *id != lease.artifact_id());
        let (_, images) = match images {
            Some(images) => images,
            None => {
                let Some(bytes) = self.client.artifact(lease) else {
                    return Ok(());
                };
                self.campaign
                    .note(&format!("working on `{}`", short_line(&plan.name)));
                images.insert((lease.artifact_id(), Bundle::unpack_images(&bytes)?))
            }
        };
        self.campaign.check_images(plan, images)?;
        // If the cache has been cleaned meanwhile, the sandbox does not allow creating it again.
        let ready = match self.campaign.ready_cache() {
            Ok(cache) if setup.use_ready_cache => cache,
            _ => None,
        };
        let no_boots = BootCache::disabled();
        let spec = ClusterSpec {
            plan,
            images,
            tape: &setup.tape,
            recorded: None,
            engine_options: setup.engine,
            boots: if setup.use_boot_cache {
                &self.boots
            } else {
                &no_boots
            },
            ready: ready.as_ref().map(|ready| ready as _),
        };
        // Booting continues if the first job is cancelled, because later jobs need the cluster too.
        let jobs = self.campaign.jobs();
        let stop = || self.is_ending().then(String::new);
        let not_ready = |_| "the cluster did not become ready";
        let branches = || -> SetupResult<_> {
            Ok(BranchExecutor::new(spec, jobs, snapshot_budget(), &stop)?.map_err(not_ready)?)
        };
        match setup.kind {
            JobKind::Run => self.execute(&mut RunExecutor::new(spec.run_task(), jobs), plan, first),
            JobKind::Branch => self.execute(&mut branches()?, plan, first),
            JobKind::Epoch => self.execute(&mut EpochExecutor::new(branches()?, jobs), plan, first),
            JobKind::Trial => {
                let trials = TrialExecutor::new(spec, concurrent_runs(plan, jobs), &stop)?;
                self.execute(&mut trials.map_err(not_ready)?, plan, first)
            }
        }
    }

    fn execute<R: PortableRequest>(
        &self,
        executor: &mut dyn Executor<R>,
        plan: &Plan,
        first: &mut Option<JobLease>,
    ) -> SetupResult<()> {
        let Some(lease) = first.take() else {
            return Ok(());
        };
        let queue = LeaseQueue {
            worker: self,
            plan,
            images: lease.artifact_id(),
            setup: unframe::<JobInput<'_>>(lease.input())?.setup.to_vec(),
            running: Mutex::default(),
            next_id: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
        };
        *lock(&self.last_busy) = clock::now();
        lock(&self.deferred).push_front(lease);
        executor.execute(&queue);
        Ok(())
    }
}

/// The server's jobs as the queue of one local executor. It ends at the first job for another executor.
struct LeaseQueue<'a, R> {
    worker: &'a WorkerProcess<'a>,
    plan: &'a Plan,
    images: ArtifactId,
    setup: Vec<u8>,
    running: Mutex<BTreeMap<usize, LeasedRequest<R>>>,
    next_id: AtomicUsize,
    is_closed: AtomicBool,
}

struct LeasedRequest<R> {
    lease: JobLease,
    request: R,
    started: Instant,
    _output_dir: Option<TempDir>,
}

impl<R: PortableRequest> LeaseQueue<'_, R> {
    /// Decodes a job, or returns `None` if it is for another executor.
    fn open(&self, lease: &JobLease) -> std::io::Result<Option<(R, Option<TempDir>)>> {
        let input: JobInput<'_> = unframe(lease.input())?;
        if lease.artifact_id() != self.images || input.setup != self.setup {
            return Ok(None);
        }
        let mut request = R::decode(input.request, self.plan)?;
        let mut temporary = None;
        if let Some(dir) = request.output_dir() {
            temporary.insert(TempDir::new()?).path().clone_into(dir);
        }
        Ok(Some((request, temporary)))
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

impl<R: PortableRequest> RequestQueue<R, Response<R>> for LeaseQueue<'_, R> {
    fn next(&self) -> Option<(usize, R)> {
        let worker = self.worker;
        while self.remaining() > 0 {
            let Some(lease) = worker.next_lease() else {
                let idle = lock(&worker.last_busy).elapsed();
                if lock(&self.running).is_empty() && idle >= worker.max_idle.min(RELEASE_AFTER) {
                    self.close();
                }
                continue;
            };
            match self.open(&lease) {
                Err(error) => worker.give_up(lease, &error.to_string()),
                Ok(None) => {
                    self.close();
                    lock(&worker.deferred).push_back(lease);
                }
                Ok(Some((request, _output_dir))) => {
                    let id = self.next_id.fetch_add(1, Ordering::Relaxed);
                    let leased = LeasedRequest {
                        lease,
                        request: request.clone(),
                        started: clock::now(),
                        _output_dir,
                    };
                    lock(&self.running).insert(id, leased);
                    return Some((id, request));
                }
            }
        }
        None
    }

    fn progress(&self, id: usize, _: RunProgress) -> Option<String> {
        // All threads poll this very often, and the next poll will do.
        let running = self.running.try_lock().ok()?;
        let LeasedRequest { lease, started, .. } = running.get(&id)?;
        if R::KIND == JobKind::Run
            && started.elapsed() > Duration::from_nanos(self.plan.run.wall_limit_ns)
        {
            return Some("its `wall-limit` was reached".to_owned());
        }
        (lease.is_cancelled() || self.worker.is_ending()).then(|| CANCELLED.to_owned())
    }

    fn complete(&self, id: usize, response: Response<R>) {
        *lock(&self.worker.last_busy) = clock::now();
        let Some(leased) = lock(&self.running).remove(&id) else {
            return;
        };
        let output = response
            .map_err(|error| error.to_string())
            .and_then(|output| {
                R::host_problem(&output).map_or(Ok(()), Err)?;
                leased
                    .request
                    .encode_output(&output, self.plan)
                    .map_err(|error| error.to_string())
            });
        match output {
            Ok(output) => {
                self.worker.completed.fetch_add(1, Ordering::Relaxed);
                leased.lease.complete(output);
            }
            Err(reason) if reason == CANCELLED => {}
            Err(reason) => {
                // A failure may have left a world unusable.
                self.close();
                self.worker.give_up(leased.lease, &reason);
            }
        }
    }

    fn put_back(&self, id: usize, _: R) {
        lock(&self.running).remove(&id);
    }

    fn remaining(&self) -> usize {
        match self.is_closed.load(Ordering::Relaxed) || self.worker.is_ending() {
            true => 0,
            false => usize::MAX,
        }
    }

    fn take_cache_hints(&self) -> Vec<CacheHint> {
        vec![CacheHint::Evict {
            pinned: BTreeSet::new(),
        }]
    }
}
