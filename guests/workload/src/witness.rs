//! The reads of bursts: one at each server just after a failover, and after the faults have ended.
//!
//! A deposed leader can answer with old data only until it notices. The worker that stays with it mostly
//! spends that time waiting for a write that cannot commit, so the reads have a connection of their own. It
//! stays open, because a paused server accepts no new one.

use std::cell::RefCell;

use crate::bursts::BurstPacer;
use crate::client::{ConnectPurpose, ConnectTarget, DatabaseClient};
use crate::driver::WorkloadProgress;
use crate::generator::{OpGenerator, WorkerMemory};
use crate::session::ClientSession;

/// Runs until the bursts end for good.
pub async fn run<C: DatabaseClient>(
    server: usize,
    generator: &RefCell<OpGenerator>,
    progress: &WorkloadProgress,
    pacer: &BurstPacer,
) {
    let config = progress.config;
    let target = ConnectTarget::new(
        config,
        config.concurrency + server,
        server,
        ConnectPurpose::Load,
    );
    let mut session = ClientSession::<C>::new(target);
    while pacer.await_witness(server).await {
        let read = (generator.borrow_mut()).read_after_fault(server, &WorkerMemory::default());
        let Some(read) = read else {
            return;
        };
        // A connection from before a restart fails once. The workers report errors.
        for _ in 0..=u8::from(session.is_connected()) {
            if session.connect().await.is_ok() && session.perform(&read).await.is_ok() {
                progress.on_success(server, false);
                break;
            }
        }
    }
}
