//! A read at each server just after a failover.
//!
//! A deposed leader can answer with old data only until it notices. The worker that stays with it mostly
//! spends that time waiting for a write that cannot commit, so the read gets a connection of its own.

use std::cell::RefCell;

use crate::bursts::BurstPacer;
use crate::client::{ConnectPurpose, ConnectTarget, DatabaseClient};
use crate::config::WorkloadConfig;
use crate::generator::OpGenerator;
use crate::session::ClientSession;

/// Runs until the bursts end for good.
pub async fn run<C: DatabaseClient>(
    config: &'static WorkloadConfig,
    server: usize,
    generator: &RefCell<OpGenerator>,
    pacer: &BurstPacer,
) {
    // With fewer workers, the servers may take only one connection each.
    if config.servers.len() < 2 || config.concurrency <= config.servers.len() {
        return;
    }
    let target = ConnectTarget::new(
        config,
        config.concurrency + server,
        server,
        ConnectPurpose::Load,
    );
    let mut session = ClientSession::<C>::new(target);
    while pacer.await_missed_failover(server).await {
        let Some(read) = generator.borrow().read_last_acknowledged() else {
            return;
        };
        // The history has the result, and the workers report errors.
        if session.connect().await.is_ok() {
            _ = session.perform(&read).await;
        }
    }
}
