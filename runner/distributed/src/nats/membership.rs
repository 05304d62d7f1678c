//! A worker's part in one campaign: takes jobs, extends their leases and reports their outcomes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::layout::{CampaignLink, RESULTS};
use super::link::{NatsFault, NatsResult, only_fatal};
use super::reap;
use crate::DistributedError;
use crate::background::EndpointShared;
use crate::wire::{
    self, AttemptOutcome, AttemptReport, JobAssignment, TICKS, WorkerOrder, WorkerSignal,
};
use crate::worker::{HeldAttempt, KnownCampaign, ReceivedJob, WorkerClientState};

#[derive(Clone)]
pub struct CampaignMembership {
    pub shared: Arc<EndpointShared<WorkerClientState>>,
    pub campaign: CampaignLink,
    pub lease: Duration,
    pub wake: Arc<Notify>,
}

/// Hands back all jobs, and tells the coordinator about this worker's fatal error.
pub async fn leave(
    shared: &EndpointShared<WorkerClientState>,
    campaign: &CampaignLink,
) -> NatsResult {
    let error = shared
        .error
        .get()
        .map(|error| wire::printable(&error.to_string()));
    campaign
        .link
        .send(
            campaign.subject("signal"),
            &(&shared.identity, WorkerSignal::Leave { error }),
        )
        .await?;
    campaign
        .delete_consumer(&shared.identity.id.to_string())
        .await
}

impl CampaignMembership {
    /// Runs until the worker has moved to another campaign and holds no job of this one.
    pub async fn run(self) -> NatsResult {
        let mut failures = 0_u64;
        loop {
            let ended = self.take_part().await;
            match self.with_campaign(|known| {
                ended
                    .err()
                    .map(|fault| fault.count_stall(&mut known.stalls))
            }) {
                None => return only_fatal(leave(&self.shared, &self.campaign).await),
                Some(NatsFault::Fatal(DistributedError::StoreFull(detail))) => {
                    // This ends the campaign, but not the worker.
                    only_fatal(self.signal(WorkerSignal::StoreFull(detail)).await)?;
                }
                Some(NatsFault::Transient(why)) => {
                    failures += 1;
                    if failures == u64::from(TICKS) {
                        (self.shared.note)(&format!(
                            "cannot use the work queue ({why}); still trying"
                        ));
                    }
                }
                Some(fatal @ NatsFault::Fatal(_)) => return Err(fatal),
                Some(NatsFault::Missing | NatsFault::Stalled | NatsFault::TimedOut) => {}
            }
            sleep(self.lease / TICKS).await;
        }
    }

    fn with_campaign<V: Default>(&self, change: impl FnOnce(&mut KnownCampaign) -> V) -> V {
        self.shared
            .lock()
            .campaigns
            .get_mut(&self.campaign.id)
            .map(change)
            .unwrap_or_default()
    }

    async fn signal(&self, signal: WorkerSignal) -> NatsResult {
        self.campaign
            .link
            .send(
                self.campaign.subject("signal"),
                &(&self.shared.identity, signal),
            )
            .await
    }

    async fn take_part(&self) -> NatsResult {
        let link = &self.campaign.link;
        let name = self.shared.identity.id.to_string();
        let mut orders = link
            .subscribe(self.campaign.subject(&format!("order.{name}")))
            .await?;
        let mut assignments = self.campaign.consume(&name, self.lease).await?;
        // Earlier transfers ended with their tasks.
        self.with_campaign(|known| {
            for held in known.held.values_mut() {
                held.reporter = None;
                if !held.has_input {
                    held.outcome = Some(AttemptOutcome::Returned { lost_upload: None });
                }
            }
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().watch_consumer());
        let mut ticks = interval(self.lease / TICKS);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                result = reap(&mut tasks) => result?,
                Some(message) = orders.next() => self.obey(&message.payload)?,
                Some(message) = assignments.next() => {
                    if let Some(assignment) = wire::decode(&message.payload).filter(|new| self.hold(new)) {
                        tasks.spawn(self.clone().fetch_input(assignment));
                    }
                    link.acknowledge(&message).await?;
                }
                () = self.wake.notified() => {}
                _ = ticks.tick() => {
                    if !self.heartbeat().await? {
                        return Ok(());
                    }
                }
            }
            self.with_campaign(|known| {
                for (attempt, held) in &mut known.held {
                    if let (Some(outcome), None) = (&held.outcome, &held.reporter) {
                        held.reporter =
                            Some(tasks.spawn(self.clone().report(*attempt, outcome.clone())));
                    }
                }
            });
        }
    }

    /// Fails once this worker's consumer is gone. The server does not report that, and the worker would keep
    /// offering its slots although no job can reach it.
    async fn watch_consumer(self) -> NatsResult {
        let name = self.shared.identity.id.to_string();
        loop {
            sleep(self.lease / 2).await;
            // Other errors only show a slow server, which is no reason to abort transfers.
            if let Err(NatsFault::Missing) = self.campaign.check_consumer(&name).await {
                return Err(NatsFault::Missing);
            }
        }
    }

    /// Extends all leases. Returns false if the membership is over.
    async fn heartbeat(&self) -> NatsResult<bool> {
        let held: Vec<u64> = self.with_campaign(|known| known.held.keys().copied().collect());
        let slots = {
            let state = self.shared.lock();
            let others = state
                .campaigns
                .iter()
                .filter(|(id, _)| **id != self.campaign.id);
            let free = state
                .slots
                .saturating_sub(others.map(|(_, known)| known.held.len()).sum());
            (state.current == Some(self.campaign.id)).then_some(free)
        };
        for part in held
            .chunks(wire::ATTEMPTS_PER_MESSAGE)
            .chain(held.is_empty().then_some(&[][..]))
        {
            self.signal(WorkerSignal::Heartbeat {
                slots,
                held: part.to_vec(),
            })
            .await?;
        }
        Ok(slots.is_some() || !held.is_empty())
    }

    fn obey(&self, order: &[u8]) -> Result<(), DistributedError> {
        match wire::decode(order) {
            Some(WorkerOrder::Release(attempts)) => self.with_campaign(|known| {
                known.last_busy = Instant::now();
                known.stalls = 0;
                for attempt in attempts {
                    known.held.remove(&attempt);
                    known.released.insert(attempt);
                    if known.released.len() > wire::MAX_SLOTS {
                        known.released.pop_first();
                    }
                }
            }),
            Some(WorkerOrder::Exclude(why)) => {
                return Err(DistributedError::Excluded(wire::printable(&why)));
            }
            None => {}
        }
        self.shared.lock().discard_cancelled();
        Ok(())
    }

    /// Accepts an assignment unless it is a duplicate or far beyond the worker's slots.
    fn hold(&self, JobAssignment { attempt, .. }: &JobAssignment) -> bool {
        let limit = 4 * self.shared.lock().slots + 64;
        self.with_campaign(|known| {
            let is_new = !known.released.contains(attempt) && !known.held.contains_key(attempt);
            is_new
                && known.held.len() < limit
                && known
                    .held
                    .insert(*attempt, HeldAttempt::default())
                    .is_none()
        })
    }

    async fn fetch_input(
        self,
        JobAssignment {
            attempt,
            artifact,
            input,
        }: JobAssignment,
    ) -> NatsResult {
        let input = self.campaign.unpack(input).await;
        let campaign = self.campaign.id;
        let mut state = self.shared.lock();
        if let (Ok(input), Some(held)) = (input, state.held(campaign, attempt)) {
            held.has_input = true;
            let cancelled = held.cancelled.clone();
            state.ready.push_back(ReceivedJob {
                campaign,
                attempt,
                artifact,
                input,
                cancelled,
            });
            self.shared.changed.notify_one();
        } else {
            state.finish(campaign, attempt, None);
        }
        Ok(())
    }

    /// Repeats the report until the release of the attempt aborts this task.
    async fn report(self, attempt: u64, outcome: AttemptOutcome) -> NatsResult {
        let outcome = match outcome {
            AttemptOutcome::Completed(output) => {
                AttemptOutcome::Completed(self.campaign.pack(attempt, output).await?)
            }
            AttemptOutcome::Failed(reason) => AttemptOutcome::Failed(reason),
            AttemptOutcome::Returned { lost_upload } => AttemptOutcome::Returned { lost_upload },
        };
        let message = wire::encode(&AttemptReport {
            worker: self.shared.identity.id,
            attempt,
            outcome,
        });
        loop {
            self.campaign.enqueue(RESULTS, message.clone()).await?;
            sleep(self.lease).await;
        }
    }
}
