//! The caller's side of a coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::OnceCell;

use crate::background::{EndpointShared, EndpointThread};
use crate::scheduler::FleetScheduler;
use crate::wire::{self, BucketObject, PeerIdentity};
use crate::{
    ArtifactId, CoordinatorOptions, DistributedError, FleetStatus, JobEvent, NoteSink, RemoteJob,
    ServerOptions,
};

/// Runs one campaign. Dropping it removes the campaign from the server, which takes at most five seconds.
pub struct Coordinator(EndpointThread<CoordinatorState>);

pub(crate) struct CoordinatorState {
    pub scheduler: FleetScheduler,
    pub artifacts: BTreeMap<ArtifactId, ArtifactUpload>,
    pub started: Instant,
    /// Connections on which JetStream stalled since the last report.
    pub stalls: u32,
}

#[derive(Clone)]
pub(crate) struct ArtifactUpload {
    pub bytes: Bytes,
    pub number: u64,
    /// Set by the first job that needs the artifact.
    pub object: Arc<OnceCell<BucketObject>>,
}

impl CoordinatorState {
    /// Makes the next job that needs this upload repeat it.
    pub fn invalidate_upload(&mut self, number: u64) {
        if let Some(upload) = self
            .artifacts
            .values_mut()
            .find(|upload| upload.number == number)
        {
            upload.number = self.scheduler.next_number();
            upload.object = Arc::default();
        }
    }

    /// Whether the objects of this attempt or upload are still needed.
    pub fn needs(&self, owner: u64) -> bool {
        self.scheduler.holder(owner).is_some()
            || self.artifacts.values().any(|upload| upload.number == owner)
    }
}

impl EndpointShared<CoordinatorState> {
    /// Feeds the scheduler, and has the background thread send what follows from that.
    pub fn schedule<V>(&self, change: impl FnOnce(&mut FleetScheduler) -> V) -> V {
        let value = self.with_scheduler(change);
        self.wake.notify_one();
        value
    }

    /// Calls the scheduler at the current time, and passes its notes and events to the caller.
    pub fn with_scheduler<V>(&self, change: impl FnOnce(&mut FleetScheduler) -> V) -> V {
        let mut state = self.lock();
        state.scheduler.now = state.started.elapsed();
        let value = change(&mut state.scheduler);
        let notes = std::mem::take(&mut state.scheduler.notes);
        let has_events = !state.scheduler.events.is_empty();
        drop(state);
        notes.iter().for_each(|note| (self.note)(note));
        if has_events {
            self.changed.notify_all();
        }
        value
    }
}

impl Coordinator {
    /// Starts a campaign. Only this first connection fails; later ones are retried forever.
    pub fn connect(
        server: &ServerOptions,
        options: CoordinatorOptions,
        note: NoteSink,
    ) -> Result<Self, DistributedError> {
        if !wire::LEASES.contains(&options.lease) {
            return Err(DistributedError::Setting(
                "the lease must be from 100 ms to one day".into(),
            ));
        }
        if options.audit_percent > 100 {
            return Err(DistributedError::Setting(
                "the audited share must be from 0 to 100 percent".into(),
            ));
        }
        let identity = PeerIdentity::new(&options.name, options.build);
        let state = CoordinatorState {
            scheduler: FleetScheduler::new(options.lease, options.audit_percent),
            artifacts: BTreeMap::new(),
            started: Instant::now(),
            stalls: 0,
        };
        EndpointThread::start(
            "nats-campaign",
            server,
            identity,
            note,
            state,
            crate::nats::run_coordinator,
        )
        .map(Self)
    }

    /// Hashes an artifact of less than 4 GiB. It is uploaded when a worker first needs it.
    pub fn add_artifact(&self, bytes: Vec<u8>) -> ArtifactId {
        if bytes.len() > wire::MAX_ARTIFACT_BYTES {
            let problem = format!(
                "an artifact has {} bytes, but must be under 4 GiB",
                bytes.len()
            );
            self.0.shared.fail(DistributedError::Setting(problem));
        }
        let id = ArtifactId(wire::hash(&bytes));
        let mut state = self.0.shared.lock();
        let upload = ArtifactUpload {
            bytes: bytes.into(),
            number: state.scheduler.next_number(),
            object: Arc::default(),
        };
        state.artifacts.entry(id).or_insert(upload);
        id
    }

    /// Queues a job and returns its number.
    pub fn submit(&self, job: RemoteJob) -> u64 {
        self.0.shared.schedule(|scheduler| scheduler.submit(job))
    }

    /// Forgets a job and tells its workers to stop. No later `poll` returns an event for it.
    pub fn cancel(&self, job: u64) {
        self.0.shared.schedule(|scheduler| scheduler.cancel(job));
    }

    /// Waits for the next event. After an error, every call returns that error.
    pub fn poll(&self, timeout: Duration) -> Result<Option<JobEvent>, DistributedError> {
        self.0
            .shared
            .wait(timeout, |state| state.scheduler.events.pop_front())
    }

    /// Answers [`JobEvent::RunLocally`] with the local output, or `None` if the job failed here too.
    pub fn resolve(&self, job: u64, output: Option<&[u8]>) {
        if let Err(error) = self
            .0
            .shared
            .schedule(|scheduler| scheduler.resolve(job, output))
        {
            self.0.shared.fail(error);
        }
    }

    /// The slots of all live, admitted workers.
    pub fn slots(&self) -> usize {
        self.0.shared.lock().scheduler.fleet.slots
    }

    /// The current counters and workers.
    pub fn status(&self) -> FleetStatus {
        let connected = self.0.shared.connected.load(Ordering::SeqCst);
        let state = self.0.shared.lock();
        FleetStatus {
            connected,
            ..state.scheduler.status(state.started.elapsed())
        }
    }
}
