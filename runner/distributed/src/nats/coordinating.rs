//! Connects the scheduler to the server.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::Subscriber;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

use super::PATIENCE;
use super::layout::{self, CampaignLink, RESULTS};
use super::link::{NatsFault, NatsLink, NatsResult, only_fatal, optional};
use crate::background::EndpointShared;
use crate::coordinator::CoordinatorState;
use crate::scheduler::{FleetScheduler, OutgoingAttempt};
use crate::wire::{
    self, AttemptOutcome, AttemptReport, CampaignAnnouncement, JobAssignment, JobData, TICKS,
};

/// Concurrent transfers in each direction.
const TRANSFERS: usize = 16;

struct CoordinatorConnection<'a> {
    shared: &'a EndpointShared<CoordinatorState>,
    campaign: CampaignLink,
    lease: Duration,
    generation: u64,
    uploads: Semaphore,
    downloads: Semaphore,
    /// Signals that objects are being written, so that garbage is collected as fast as it arises.
    garbage: Notify,
}

/// Runs the campaign until it ends or the connection fails.
pub async fn serve(shared: &Arc<EndpointShared<CoordinatorState>>, link: &NatsLink) -> NatsResult {
    let connection = CoordinatorConnection {
        shared,
        campaign: CampaignLink::new(link, shared.identity.id),
        lease: shared.lock().scheduler.lease,
        generation: wire::random(),
        uploads: Semaphore::new(TRANSFERS),
        downloads: Semaphore::new(TRANSFERS),
        garbage: Notify::new(),
    };
    // This subscription protects the streams from being swept, so it precedes them.
    let mut pings = link.subscribe(connection.campaign.subject("ping")).await?;
    let answer_pings = async {
        while let Some(ping) = pings.next().await {
            if let Some(reply) = ping.reply.filter(|reply| reply.starts_with("_INBOX.")) {
                link.send(reply.as_str(), &()).await?;
            }
        }
        std::future::pending().await
    };
    let result = tokio::select! {
        result = connection.run() => result,
        result = answer_pings => result,
        () = shared.stopped() => Ok(()),
    };
    result.map_err(|fault| fault.count_stall(&mut shared.lock().stalls))
}

pub async fn close(shared: &EndpointShared<CoordinatorState>, link: &NatsLink) -> NatsResult {
    CampaignLink::new(link, shared.identity.id).remove().await
}

impl CoordinatorConnection<'_> {
    async fn run(&self) -> NatsResult {
        let results = self.set_up().await.map_err(|fault| match fault {
            // The handshake has just succeeded. With a full disk, nats-server 2.9 then blocks the connection.
            NatsFault::TimedOut => NatsFault::Stalled,
            fault => fault,
        })?;
        let signals = self
            .campaign
            .link
            .subscribe(self.campaign.subject("signal"))
            .await?;
        let newcomers = self.campaign.link.subscribe(layout::DISCOVER).await?;
        self.shared.schedule(FleetScheduler::reconnected);
        self.shared.set_connected();
        tokio::try_join!(
            self.receive_signals(signals),
            self.receive_results(results),
            self.welcome(newcomers),
            self.dispatch(),
            self.tick(),
            self.collect_garbage(),
            self.sweep(),
            self.ask_for_workers(),
        )
        .map(drop)
    }

    async fn set_up(&self) -> NatsResult<Subscriber> {
        let link = self.campaign.link.with_lease(self.lease.max(PATIENCE));
        let campaign = CampaignLink::new(&link, self.campaign.id);
        let is_first = !self.shared.ever_connected.load(Ordering::SeqCst);
        link.with_lease(if is_first {
            PATIENCE
        } else {
            self.lease.max(PATIENCE)
        })
        .check_jetstream(&self.shared.server, is_first)
        .await?;
        if is_first {
            // A killed predecessor may still occupy the store and the workers.
            only_fatal(layout::sweep(&link, Some(campaign.id)).await)?;
        }
        campaign.create(&self.shared.identity, self.lease).await?;
        let stored = link.subjects(&campaign.bucket_stream()).await?;
        let uploads = self.shared.lock().artifacts.clone();
        for upload in uploads.values() {
            if !upload
                .object
                .get()
                .is_some_and(|object| stored.contains(&campaign.chunk_subject(object)))
            {
                self.shared.lock().invalidate_upload(upload.number);
            }
        }
        campaign.consume(RESULTS, self.lease).await
    }

    async fn announce(&self, subject: &str) -> NatsResult {
        let announcement = {
            let scheduler = &self.shared.lock().scheduler;
            CampaignAnnouncement {
                lease: self.lease,
                generation: self.generation,
                workers: scheduler.fleet.admitted.len(),
                has_queued_jobs: scheduler.has_queued_jobs(),
            }
        };
        self.campaign
            .link
            .send(subject, &(&self.shared.identity, announcement))
            .await
    }

    async fn welcome(&self, mut newcomers: Subscriber) -> NatsResult {
        while let Some(message) = newcomers.next().await {
            if let Some(worker) = wire::decode(&message.payload) {
                self.announce(&layout::welcome(worker)).await?;
            }
        }
        Ok(())
    }

    async fn tick(&self) -> NatsResult {
        loop {
            self.announce(layout::ANNOUNCE).await?;
            sleep(self.lease / TICKS).await;
            // Leases only age while the server answers.
            self.campaign.check_consumer(RESULTS).await?;
            self.shared.schedule(FleetScheduler::tick);
        }
    }

    async fn ask_for_workers(&self) -> NatsResult {
        loop {
            sleep(Duration::from_secs(3)).await;
            if self.shared.lock().scheduler.fleet.admitted.is_empty() {
                let url = self.shared.server.redacted_url();
                let note = format!("waiting for workers; start one with `chaosrun worker {url}`");
                self.shared
                    .schedule(|scheduler| scheduler.note_once("no workers", None, note));
            }
        }
    }

    async fn collect_garbage(&self) -> NatsResult {
        loop {
            self.campaign
                .collect_garbage(|owner| self.shared.lock().needs(owner))
                .await?;
            let _ = timeout(self.lease / TICKS, self.garbage.notified()).await;
        }
    }

    async fn sweep(&self) -> NatsResult {
        loop {
            sleep(4 * self.lease).await;
            only_fatal(layout::sweep(&self.campaign.link, Some(self.campaign.id)).await)?;
        }
    }

    async fn receive_signals(&self, mut signals: Subscriber) -> NatsResult {
        while let Some(message) = signals.next().await {
            let Some((peer, body)) = wire::decode_sender(&message.payload) else {
                continue;
            };
            if !peer.matches(&self.shared.identity) {
                let (theirs, ours) = (peer.describe_build(), self.shared.identity.describe_build());
                let reason = format!("it runs chaosrun {theirs}, but the coordinator runs {ours}");
                self.shared
                    .schedule(|scheduler| scheduler.refuse(&peer, reason));
            } else if let Some(signal) = wire::decode(body) {
                self.shared
                    .schedule(|scheduler| scheduler.signal(&peer, signal))?;
            }
        }
        Ok(())
    }

    async fn dispatch(&self) -> NatsResult {
        let mut sending = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(result) = sending.next() => result?,
                () = self.shared.wake.notified() => {}
            }
            let (orders, outgoing) = self.shared.with_scheduler(|scheduler| {
                scheduler.dispatch();
                (take(&mut scheduler.orders), take(&mut scheduler.outgoing))
            });
            sending.extend(
                outgoing
                    .into_iter()
                    .map(|outgoing| self.send_attempt(outgoing)),
            );
            for (worker, order) in orders {
                self.campaign
                    .link
                    .send(self.campaign.subject(&format!("order.{worker}")), &order)
                    .await?;
            }
        }
    }

    async fn send_attempt(&self, outgoing: OutgoingAttempt) -> NatsResult {
        let attempt = outgoing.attempt;
        let upload = self.shared.lock().artifacts[&outgoing.artifact].clone();
        let put = || async {
            // The store may only have room once an interrupted upload is gone.
            self.campaign
                .collect_garbage(|owner| self.shared.lock().needs(owner))
                .await?;
            self.campaign.put(upload.number, &upload.bytes).await
        };
        let artifact = *upload.object.get_or_try_init(put).await?;
        let _permit = self.uploads.acquire().await;
        if !self.shared.lock().needs(attempt) {
            return Ok(());
        }
        let input = self.campaign.pack(attempt, outgoing.input).await?;
        if matches!(input, JobData::Stored(_)) {
            self.garbage.notify_one();
        }
        let message = wire::encode(&JobAssignment {
            attempt,
            artifact,
            input,
        });
        self.campaign
            .enqueue(&outgoing.worker.to_string(), message)
            .await?;
        self.shared
            .with_scheduler(|scheduler| scheduler.sent(attempt));
        Ok(())
    }

    async fn receive_results(&self, mut results: Subscriber) -> NatsResult {
        let (mut fetching, mut attempts) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            tokio::select! {
                Some(attempt) = fetching.next() => drop(attempts.remove(&attempt?)),
                Some(message) = results.next() => {
                    self.campaign.link.acknowledge(&message).await?;
                    if let Some(report) = wire::decode::<AttemptReport>(&message.payload)
                        && self.shared.lock().scheduler.holder(report.attempt) == Some(report.worker)
                        && attempts.insert(report.attempt)
                    {
                        fetching.push(self.accept(report));
                    }
                }
                else => return Ok(()),
            }
        }
    }

    /// Passes a report to the scheduler, and returns its attempt.
    async fn accept(&self, report: AttemptReport) -> NatsResult<u64> {
        self.shared.lock().stalls = 0;
        let outcome = match report.outcome {
            AttemptOutcome::Completed(data) => {
                let is_stored = matches!(data, JobData::Stored(_));
                let _permit = self.downloads.acquire_many(is_stored.into()).await;
                let output = optional(self.campaign.unpack(data).await)?;
                if is_stored {
                    self.garbage.notify_one();
                }
                output.map_or(
                    AttemptOutcome::Returned { lost_upload: None },
                    AttemptOutcome::Completed,
                )
            }
            AttemptOutcome::Failed(reason) => AttemptOutcome::Failed(reason),
            AttemptOutcome::Returned { lost_upload } => {
                if let Some(number) = lost_upload {
                    self.shared.lock().invalidate_upload(number);
                }
                AttemptOutcome::Returned { lost_upload }
            }
        };
        self.shared
            .schedule(|scheduler| scheduler.report(report.worker, report.attempt, outcome));
        Ok(report.attempt)
    }
}
