//! The caller's side of a worker, and the jobs that it holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::background::{EndpointShared, EndpointThread};
use crate::wire::{self, AttemptOutcome, BucketObject, CampaignAnnouncement, PeerIdentity};
use crate::{ArtifactId, DistributedError, NoteSink, ServerOptions, WorkerClientOptions};

/// Takes jobs from the campaigns on a server. Dropping it sends pending results and hands back all other
/// jobs, which takes at most five seconds.
pub struct WorkerClient(EndpointThread<WorkerClientState>);

/// A job that this worker holds. Dropping it hands the job back.
pub struct JobLease {
    shared: Arc<EndpointShared<WorkerClientState>>,
    job: ReceivedJob,
    outcome: Option<AttemptOutcome>,
}

pub(crate) struct ReceivedJob {
    pub campaign: u64,
    pub attempt: u64,
    pub artifact: BucketObject,
    pub input: Bytes,
    pub cancelled: Arc<AtomicBool>,
}

/// An attempt from its arrival until the coordinator releases it. Dropping it cancels the job.
#[derive(Default)]
pub(crate) struct HeldAttempt {
    pub cancelled: Arc<AtomicBool>,
    pub has_input: bool,
    pub lost_upload: Option<u64>,
    pub outcome: Option<AttemptOutcome>,
    /// The task that sends the outcome.
    pub reporter: Option<AbortHandle>,
    /// The task that fetches the artifact.
    pub download: Option<AbortHandle>,
}

impl Drop for HeldAttempt {
    fn drop(&mut self) {
        self.cancelled.store(true, Ordering::Relaxed);
        self.reporter
            .iter()
            .chain(&self.download)
            .for_each(AbortHandle::abort);
    }
}

/// A live campaign of this worker's build.
pub(crate) struct KnownCampaign {
    pub name: String,
    pub announcement: CampaignAnnouncement,
    pub heard: Instant,
    pub last_busy: Instant,
    /// How often JetStream stalled since the last release.
    pub stalls: u32,
    pub held: BTreeMap<u64, HeldAttempt>,
    /// The latest attempts that are over. A release can overtake its assignment.
    pub released: BTreeSet<u64>,
    /// Signals a new outcome.
    pub wake: Arc<Notify>,
}

pub(crate) struct ArtifactDownload {
    pub campaign: u64,
    pub attempt: u64,
    pub object: BucketObject,
    pub reply: mpsc::Sender<Vec<u8>>,
}

#[derive(Default)]
pub(crate) struct WorkerClientState {
    pub slots: usize,
    /// The lease of the campaign that was joined last.
    pub lease: Duration,
    pub campaigns: BTreeMap<u64, KnownCampaign>,
    /// The campaign from which new jobs are taken.
    pub current: Option<u64>,
    pub ready: VecDeque<ReceivedJob>,
    pub downloads: Vec<ArtifactDownload>,
}

impl WorkerClientState {
    pub fn held(&mut self, campaign: u64, attempt: u64) -> Option<&mut HeldAttempt> {
        self.campaigns.get_mut(&campaign)?.held.get_mut(&attempt)
    }

    /// Ends an attempt. Without an outcome, the job is handed back.
    pub fn finish(&mut self, campaign: u64, attempt: u64, outcome: Option<AttemptOutcome>) {
        if let Some(held) = self.held(campaign, attempt) {
            let lost_upload = held.lost_upload;
            held.outcome = outcome.or(Some(AttemptOutcome::Returned { lost_upload }));
            self.campaigns[&campaign].wake.notify_one();
        }
    }

    pub fn discard_cancelled(&mut self) {
        self.ready
            .retain(|job| !job.cancelled.load(Ordering::Relaxed));
    }
}

impl WorkerClient {
    /// Connects, whether or not a campaign is running. Later connections are retried forever.
    pub fn connect(
        server: &ServerOptions,
        options: WorkerClientOptions,
        note: NoteSink,
    ) -> Result<Self, DistributedError> {
        if !(1..=wire::MAX_SLOTS).contains(&options.slots) {
            let problem = format!("a worker runs from 1 to {} jobs at once", wire::MAX_SLOTS);
            return Err(DistributedError::Setting(problem));
        }
        let identity = PeerIdentity::new(&options.name, options.build);
        let state = WorkerClientState {
            slots: options.slots,
            lease: Duration::from_secs(10),
            ..WorkerClientState::default()
        };
        EndpointThread::start(
            "nats-worker",
            server,
            identity,
            note,
            state,
            crate::nats::run_worker,
        )
        .map(Self)
    }

    /// Waits for a job, without any traffic. After an error, every call returns that error.
    pub fn next(&self, timeout: Duration) -> Result<Option<JobLease>, DistributedError> {
        let job = self.0.shared.wait(timeout, |state| {
            state.discard_cancelled();
            state.ready.pop_front()
        })?;
        Ok(job.map(|job| JobLease {
            shared: self.0.shared.clone(),
            job,
            outcome: None,
        }))
    }

    /// Downloads and verifies the job's artifact. After `None`, dropping the lease gets the job reissued.
    pub fn artifact(&self, lease: &JobLease) -> Option<Vec<u8>> {
        let shared = &self.0.shared;
        let (reply, answer) = mpsc::channel();
        let ReceivedJob {
            campaign,
            attempt,
            artifact: object,
            ..
        } = lease.job;
        shared.lock().downloads.push(ArtifactDownload {
            campaign,
            attempt,
            object,
            reply,
        });
        shared.wake.notify_one();
        while shared.connected.load(Ordering::SeqCst) && !lease.is_cancelled() {
            match answer.recv_timeout(Duration::from_millis(100)) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                result => return result.ok(),
            }
        }
        None
    }
}

impl JobLease {
    /// The artifact that the job needs.
    pub fn artifact_id(&self) -> ArtifactId {
        ArtifactId(self.job.artifact.hash)
    }

    /// The job's verified input.
    pub fn input(&self) -> &[u8] {
        &self.job.input
    }

    /// Whether the output is no longer wanted.
    pub fn is_cancelled(&self) -> bool {
        self.job.cancelled.load(Ordering::Relaxed)
    }

    /// Sends the output in the background. One of more than 1 GiB fails the job.
    pub fn complete(mut self, output: Vec<u8>) {
        if output.len() > wire::MAX_JOB_BYTES {
            return self.fail("the output is larger than 1 GiB");
        }
        self.outcome = Some(AttemptOutcome::Completed(output.into()));
    }

    /// Reports that the job cannot run here.
    pub fn fail(mut self, reason: &str) {
        self.outcome = Some(AttemptOutcome::Failed(wire::printable(reason)));
    }
}

impl Drop for JobLease {
    fn drop(&mut self) {
        self.shared
            .lock()
            .finish(self.job.campaign, self.job.attempt, self.outcome.take());
    }
}
