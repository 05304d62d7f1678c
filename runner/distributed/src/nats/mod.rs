//! Carries the protocol over NATS.
//!
//! Each connection has a runtime of its own. Dropping the runtime ends all tasks and closes the socket, so
//! nothing of a broken connection survives, and the next one sets everything up again.

mod connect;
mod coordinating;
mod layout;
mod link;
mod membership;
mod objects;
mod working;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};

use crate::DistributedError;
use crate::background::EndpointShared;
use crate::coordinator::CoordinatorState;
use crate::worker::WorkerClientState;
use link::{NatsFault, NatsLink, NatsResult};

/// Bounds the first connection and the cleanup at the end.
const PATIENCE: Duration = Duration::from_secs(5);

pub fn run_coordinator(shared: &Arc<EndpointShared<CoordinatorState>>) {
    run(
        shared,
        |state| state.scheduler.lease,
        coordinating::serve,
        coordinating::close,
    );
}

pub fn run_worker(shared: &Arc<EndpointShared<WorkerClientState>>) {
    run(shared, |state| state.lease, working::serve, working::close);
    shared.lock().campaigns.clear();
}

/// Runs `serve` on one connection after another, and `close` on the last.
fn run<T>(
    shared: &Arc<EndpointShared<T>>,
    lease: fn(&T) -> Duration,
    serve: impl AsyncFn(&Arc<EndpointShared<T>>, &NatsLink) -> NatsResult,
    close: impl AsyncFn(&EndpointShared<T>, &NatsLink) -> NatsResult,
) {
    let url = shared.server.redacted_url();
    let is_first = || !shared.ever_connected.load(Ordering::SeqCst);
    let mut delay = Duration::ZERO;
    let mut refusal_noted = false;
    while !*shared.stopping.borrow() {
        let lease = lease(&shared.lock());
        let connection = async {
            let (faults, mut fault) = mpsc::channel(1);
            let opening = async {
                sleep(delay).await;
                connect::open(&shared.server, lease, is_first(), faults).await
            };
            let link = tokio::select! {
                link = opening => link?,
                () = shared.stopped() => return Ok(None),
            };
            let result = tokio::select! {
                biased;
                Some(fault) = fault.recv() => Err(fault),
                result = serve(shared, &link) => result,
            };
            match result {
                Ok(()) => {}
                Err(NatsFault::Fatal(error)) => shared.fail(error),
                Err(fault) => return Ok(Some(fault.to_string())),
            }
            tokio::select! {
                _ = timeout(PATIENCE / 2, close(shared, &link)) => {}
                _ = fault.recv() => {}
            }
            Ok(None)
        };
        let ended = block_on(connection);
        delay = (delay * 2)
            .max(Duration::from_millis(50))
            .min(lease / 4)
            .min(Duration::from_secs(2));
        let was_connected = shared.connected.swap(false, Ordering::SeqCst);
        match ended {
            Err(error) if is_first() => shared.fail(error),
            Ok(Some(why)) if is_first() => {
                shared.fail(DistributedError::Unreachable(format!("{url}: {why}")))
            }
            Ok(Some(why)) if was_connected => {
                (shared.note)(&format!(
                    "lost the NATS server at {url} ({why}); reconnecting"
                ));
                (delay, refusal_noted) = (Duration::from_millis(50), false);
            }
            Ok(None) | Err(DistributedError::Unreachable(_)) => {}
            _ if std::mem::replace(&mut refusal_noted, true) => {}
            Ok(Some(why)) => (shared.note)(&format!("cannot resume yet ({why}); still trying")),
            Err(error) => (shared.note)(&format!("{error}; still trying")),
        }
    }
}

fn block_on<V>(
    future: impl Future<Output = Result<V, DistributedError>>,
) -> Result<V, DistributedError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| DistributedError::Thread(error.to_string()))?;
    let result = runtime.block_on(future);
    // A plain drop would wait for a hanging DNS query.
    runtime.shutdown_background();
    result
}

/// Waits for a task to end, forever if there is none, and passes on its error or panic.
async fn reap(tasks: &mut JoinSet<NatsResult>) -> NatsResult {
    match tasks
        .join_next()
        .await
        .map(|joined| joined.map_err(JoinError::try_into_panic))
    {
        Some(Ok(result)) => result,
        Some(Err(Ok(panic))) => std::panic::resume_unwind(panic),
        Some(Err(Err(_aborted))) => Ok(()),
        None => std::future::pending().await,
    }
}
