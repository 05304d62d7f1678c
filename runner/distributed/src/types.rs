//! The plain data of the public API.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How to reach the server.
#[derive(Clone, Default)]
pub struct ServerOptions {
    /// Comma-separated `nats://` or `tls://` URLs, optionally with `user:password@` or `token@`.
    pub url: String,
    /// A `.creds` file or a file with an NKey seed.
    pub credentials: Option<PathBuf>,
    /// PEM certificates to trust instead of the system's.
    pub tls_ca: Option<PathBuf>,
    /// The PEM client certificate for mutual TLS.
    pub tls_cert: Option<PathBuf>,
    /// The PEM key of the client certificate.
    pub tls_key: Option<PathBuf>,
}

impl ServerOptions {
    /// The URL without secrets. A mistyped password may contain anything, even a comma, so all that precedes
    /// the last `@` is dropped.
    pub(crate) fn redacted_url(&self) -> String {
        let Some((_, hosts)) = self.url.rsplit_once('@') else {
            return self.url.clone();
        };
        let scheme = ["nats://", "tls://"]
            .into_iter()
            .find(|scheme| self.url.starts_with(scheme));
        format!("{}{hosts}", scheme.unwrap_or_default())
    }
}

impl fmt::Debug for ServerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerOptions")
            .field("url", &self.redacted_url())
            .finish_non_exhaustive()
    }
}

/// What must be equal for two programs to compute the same results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildIdentity {
    /// The release.
    pub version: String,
    /// A hash of the sources.
    pub sources: String,
    /// The version of the simulated machine.
    pub machine_model: u32,
}

/// Receives one-line messages for the user, on any thread.
pub type NoteSink = Arc<dyn Fn(&str) + Send + Sync>;

/// The content hash of an artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ArtifactId(pub(crate) [u8; 32]);

/// The settings of a campaign.
#[derive(Clone, Debug)]
pub struct CoordinatorOptions {
    /// The name that workers display.
    pub name: String,
    /// Only workers of this build get jobs.
    pub build: BuildIdentity,
    /// How long a silent worker keeps its jobs, from 100 ms to one day. Other timeouts derive from it.
    pub lease: Duration,
    /// The share of jobs to repeat on a second worker. 0 turns audits off.
    pub audit_percent: u8,
}

/// A job, whose output depends only on its artifact and its input.
#[derive(Clone, Debug)]
pub struct RemoteJob {
    /// The large input that many jobs share.
    pub artifact: ArtifactId,
    /// The job's own input, up to 1 GiB.
    pub input: Vec<u8>,
    /// The job prefers the worker that last completed a job with this key.
    pub affinity: Option<u64>,
    /// Whether the outputs of two workers may be compared.
    pub audit: bool,
}

/// The outcome of a job. Each job that is not cancelled has exactly one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobEvent {
    /// A worker completed the job.
    Done {
        /// The number that `submit` returned.
        job: u64,
        /// The worker's output.
        output: Vec<u8>,
    },
    /// Workers disagree or cannot run the job. The caller runs it and calls `resolve`.
    RunLocally {
        /// The number that `submit` returned.
        job: u64,
    },
}

/// The state of a campaign, for display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FleetStatus {
    /// Whether the server is reachable.
    pub connected: bool,
    /// Jobs that wait for a slot.
    pub queued: u64,
    /// Slots that have a job.
    pub running: u64,
    /// Jobs whose result is known.
    pub completed: u64,
    /// How often a job was issued again because it was lost, failed or slow.
    pub reissued: u64,
    /// Jobs whose outputs on two workers were compared.
    pub audited: u64,
    /// Jobs completed in the last minute.
    pub jobs_per_minute: u64,
    /// Every worker seen, in the order of joining.
    pub workers: Vec<WorkerStatus>,
}

/// The state of one worker, for display.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct WorkerStatus {
    /// The name that the worker gave itself.
    pub name: String,
    /// How many jobs it takes at once.
    pub slots: u64,
    /// How many jobs it has.
    pub running: u64,
    /// How many outputs it returned.
    pub completed: u64,
    /// Whether it was heard from within a lease and has not left.
    pub live: bool,
    /// Why it gets no jobs.
    pub excluded: Option<String>,
    /// Its outputs that were delivered without a matching second copy.
    pub unchecked: u64,
}

/// The settings of a worker.
#[derive(Clone, Debug)]
pub struct WorkerClientOptions {
    /// The name that coordinators display. It need not be unique.
    pub name: String,
    /// The worker only joins campaigns of this build.
    pub build: BuildIdentity,
    /// How many jobs it takes at once, from 1 to 4,096.
    pub slots: usize,
}
