//! The load generator: workers that read, write and compare-and-set a few keys, and record their
//! operations as the history `kv`.
//!
//! Each worker has one operation outstanding. If its outcome is unknown, the worker continues under
//! a new process ID, as Jepsen-style histories require.

mod connection;
mod values;
mod worker;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::Duration;

use chaosrun_sdk::{lifecycle, random};
use serde_json::json;

use self::worker::ClientWorker;
use crate::settings::Settings;

/// The client signals readiness after this long even if no server has replied.
const READY_AFTER: Duration = Duration::from_secs(10);

/// State that all workers share.
#[derive(Debug, Default)]
struct ClientState {
    /// The number of completed operations.
    answered: AtomicU64,
    /// Whether the client has signaled readiness.
    ready: AtomicBool,
}

impl ClientState {
    /// Signals readiness on the first call, and does nothing afterwards.
    fn ready(&self, why: &str) {
        if !self.ready.swap(true, std::sync::atomic::Ordering::Relaxed) {
            lifecycle::setup_complete(&json!({ "client": why }));
        }
    }
}

/// Runs the workers forever. Returns only if one cannot be started.
pub fn run(settings: &Settings) -> ExitCode {
    let shared = Arc::new(ClientState::default());
    println!("raft: client of {} servers", settings.servers.len());
    // A random prefix keeps written values distinct from those written before a restart of the
    // client.
    let incarnation = random::u64() & 0xffff;
    for number in 0..settings.workers {
        let worker = ClientWorker::new(settings, number, incarnation, Arc::clone(&shared));
        let spawned = thread::Builder::new()
            .stack_size(256 * 1024)
            .spawn(move || worker.work());
        if let Err(error) = spawned {
            eprintln!("raft: cannot start worker {number}: {error}");
            return ExitCode::FAILURE;
        }
    }
    thread::sleep(READY_AFTER);
    shared.ready("nobody answers");
    loop {
        thread::sleep(Duration::from_secs(3600));
    }
}
