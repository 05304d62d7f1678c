//! Runs opaque deterministic jobs on many hosts through NATS JetStream.
//!
//! This crate is internal to chaosrun, and can change in any commit.
//!
//! A [`Coordinator`] submits jobs and a [`WorkerClient`] leases them. Both have a blocking API and a
//! background thread that owns the connection. The coordinator's memory is the only authoritative state, so
//! the server may lose anything at any time. `docs/design/transport.md` describes the protocol.
//!
//! Without the feature `nats` the API is the same, but connecting fails.

#![cfg_attr(
    not(feature = "nats"),
    allow(dead_code, reason = "only the transport uses most internals")
)]
#![allow(
    clippy::disallowed_methods,
    reason = "host time decides where a job runs, never its result"
)]

mod background;
mod coordinator;
mod error;
pub mod fuzz;
#[cfg(feature = "nats")]
mod nats;
mod scheduler;
mod types;
mod wire;
mod worker;

#[cfg(not(feature = "nats"))]
mod nats {
    use crate::background::EndpointShared;

    pub(crate) use run_coordinator as run_worker;

    pub(crate) fn run_coordinator<T>(shared: &std::sync::Arc<EndpointShared<T>>) {
        shared.fail(crate::DistributedError::Unsupported);
    }
}

pub use coordinator::Coordinator;
pub use error::DistributedError;
pub use types::{
    ArtifactId, BuildIdentity, CoordinatorOptions, FleetStatus, JobEvent, NoteSink, RemoteJob,
    ServerOptions, WorkerClientOptions, WorkerStatus,
};
pub use worker::{JobLease, WorkerClient};
