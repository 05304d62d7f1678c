//! Performs the actions that the host asks for, and afterwards completes those that faults left half done.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use crate::bursts::BurstCause;
use crate::client::{ClientError, ClientResult, ConnectPurpose, ConnectTarget, DatabaseClient};
use crate::config::WorkloadConfig;
use crate::signals::{ActionRequest, HostSignal, SignalSocket};

const ACTION_TIMEOUT: Duration = Duration::from_secs(4);
const RESTORE_INTERVAL: Duration = Duration::from_millis(500);
/// The most actions on one server at once.
const SLOTS: usize = 2;

/// The index of a server, and one of its slots.
type ActionSlot = (usize, usize);

pub struct ActionRunner<C> {
    config: &'static WorkloadConfig,
    running: RefCell<BTreeMap<ActionSlot, String>>,
    /// The connections that are too costly to make again.
    idle: RefCell<BTreeMap<ActionSlot, C>>,
    started: RefCell<BTreeSet<String>>,
}

impl<C: DatabaseClient> ActionRunner<C> {
    pub fn new(config: &'static WorkloadConfig) -> Self {
        Self {
            config,
            running: RefCell::default(),
            idle: RefCell::default(),
            started: RefCell::default(),
        }
    }

    /// Serves actions and passes on bursts until the quiet period. Then it calls `on_quiet`, and lets the
    /// running actions end.
    pub async fn serve(
        &self,
        signals: &SignalSocket,
        on_burst: impl Fn(BurstCause),
        on_surge: impl Fn(bool),
        on_quiet: impl FnOnce(),
    ) -> io::Result<()> {
        let mut running = FuturesUnordered::new();
        loop {
            // An unbiased choice would not come from the tape.
            tokio::select! {
                biased;
                Some(()) = running.next() => {}
                signal = signals.receive() => match signal? {
                    HostSignal::Action(request) => running.push(self.answer(request)),
                    HostSignal::Burst(cause) => on_burst(cause),
                    HostSignal::Surge(is_on) => on_surge(is_on),
                    HostSignal::Start | HostSignal::Quiet => break,
                },
            }
        }
        on_quiet();
        _ = timeout(self.config.timeout(), running.count()).await;
        Ok(())
    }

    async fn answer(&self, mut request: ActionRequest) {
        let result = match self.claim_slot(&request) {
            Some(slot) => {
                let limit = ACTION_TIMEOUT.max(self.config.timeout());
                let result = timeout(limit, self.perform(slot, &request)).await;
                self.running.borrow_mut().remove(&slot);
                result.unwrap_or_else(|_| Err(ClientError::unknown("timed out")))
            }
            None => Err(ClientError::rejected("earlier actions are still running")),
        };
        request.has_succeeded = result.is_ok();
        let ActionRequest { name, node, .. } = &request;
        match result {
            Ok(effect) => println!("{name} on {node}: {effect}"),
            Err(error) => println!("{name} on {node} did not succeed: {}", error.message()),
        }
    }

    fn claim_slot(&self, request: &ActionRequest) -> Option<ActionSlot> {
        let server = self
            .config
            .servers
            .iter()
            .position(|server| server.node == request.node)?;
        let mut running = self.running.borrow_mut();
        // Two removals at once could leave a single member.
        let is_exclusive = C::UNDONE_ACTIONS.contains(&&*request.name);
        if running
            .iter()
            .any(|((other, _), name)| *name == request.name && (is_exclusive || *other == server))
        {
            return None;
        }
        let slot = (0..SLOTS)
            .map(|number| (server, number))
            .find(|slot| !running.contains_key(slot))?;
        running.insert(slot, request.name.clone());
        self.started.borrow_mut().insert(request.name.clone());
        Some(slot)
    }

    fn target(&self, (server, number): ActionSlot) -> ConnectTarget {
        ConnectTarget::new(
            self.config,
            self.config.concurrency + number,
            server,
            ConnectPurpose::Maintenance,
        )
    }

    async fn perform(&self, slot: ActionSlot, request: &ActionRequest) -> ClientResult<String> {
        let idle = self.idle.borrow_mut().remove(&slot);
        let mut client = match idle {
            Some(client) => client,
            None => C::connect(self.target(slot)).await?,
        };
        let result = client.maintain(&request.name, request.choice).await;
        if C::STARTS_PROCESS && result.as_ref().err().is_none_or(ClientError::is_answer) {
            self.idle.borrow_mut().insert(slot, client);
        }
        result
    }

    /// Restores the servers again and again, because a request that timed out can still arrive.
    pub async fn keep_restoring(&self) {
        if !C::UNDONE_ACTIONS
            .iter()
            .any(|name| self.started.borrow().contains(*name))
        {
            return std::future::pending().await;
        }
        let restore = async |server| loop {
            let attempt = async { C::connect(self.target((server, 0))).await?.restore().await };
            _ = timeout(ACTION_TIMEOUT, attempt).await;
            sleep(RESTORE_INTERVAL).await;
        };
        join_all((0..self.config.servers.len()).map(restore)).await;
    }
}
