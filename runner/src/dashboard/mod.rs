//! The web dashboard: a live page about a running or finished search or seed sweep.
//!
//! The server only polls the output directory. It therefore works from any process and costs the
//! search nothing. Whenever a file changes, it sends the complete status to every browser as a
//! server-sent event.

pub mod runs;
mod server;
mod status;

pub use server::{DashboardError, DashboardServer};
pub use status::WatchedDir;

/// The file in which a coordinator describes its workers.
pub(crate) const WORKERS_FILE: &str = "workers.json";
