//! A worker's connection: finds campaigns and chooses among them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::layout::{self, CampaignLink};
use super::link::{NatsFault, NatsLink, NatsResult, only_fatal};
use super::membership::CampaignMembership;
use super::{PATIENCE, reap};
use crate::DistributedError;
use crate::background::EndpointShared;
use crate::wire::{self, CampaignAnnouncement, TICKS};
use crate::worker::{ArtifactDownload, KnownCampaign, WorkerClientState};

const MAX_CAMPAIGNS: usize = 1024;
/// How long a matching campaign has to answer before one of another build is an error.
const MISMATCH_GRACE: Duration = Duration::from_secs(2);
/// How often a worker without a campaign looks for dead ones.
const SWEEP_PERIOD: Duration = Duration::from_secs(600);

struct WorkerConnection<'a> {
    shared: &'a Arc<EndpointShared<WorkerClientState>>,
    link: &'a NatsLink,
    tasks: JoinSet<NatsResult>,
    /// The generation and the task of each joined campaign.
    memberships: BTreeMap<u64, (u64, AbortHandle)>,
    /// A campaign of another build that was heard while no matching one was live.
    mismatch: Option<(Instant, String)>,
    server_heard: Instant,
    swept: Instant,
    /// Until then the worker stays with its campaign, unless it is idle.
    loyal_until: Instant,
}

/// Works until the client is dropped or the connection fails.
pub async fn serve(shared: &Arc<EndpointShared<WorkerClientState>>, link: &NatsLink) -> NatsResult {
    let now = Instant::now();
    let mut connection = WorkerConnection {
        shared,
        link,
        tasks: JoinSet::new(),
        memberships: BTreeMap::new(),
        mismatch: None,
        server_heard: now,
        swept: now,
        loyal_until: now + loyalty(shared.lock().lease),
    };
    let has_outcomes = || {
        let state = shared.lock();
        state
            .campaigns
            .values()
            .flat_map(|known| known.held.values())
            .any(|held| held.outcome.is_some())
    };
    let flushed = async {
        shared.stopped().await;
        let start = Instant::now();
        while has_outcomes() && start.elapsed() < PATIENCE / 2 {
            sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        result = connection.run() => result,
        () = flushed => Ok(()),
    }
}

pub async fn close(shared: &EndpointShared<WorkerClientState>, link: &NatsLink) -> NatsResult {
    let joined = shared.lock().joined();
    for id in joined {
        super::membership::leave(shared, &CampaignLink::new(link, id)).await?;
    }
    Ok(())
}

/// From 4 to 12 leases, at random so that workers do not all move at once.
fn loyalty(lease: Duration) -> Duration {
    lease * (400 + (wire::random() % 800) as u32) / 100
}

impl WorkerClientState {
    fn joined(&self) -> Vec<u64> {
        let joined = self
            .campaigns
            .iter()
            .filter(|(id, known)| self.current == Some(**id) || !known.held.is_empty());
        joined.map(|(id, _)| *id).collect()
    }
}

impl WorkerConnection<'_> {
    async fn run(&mut self) -> NatsResult {
        let (shared, link) = (self.shared, self.link);
        let welcome = link.subscribe(layout::welcome(shared.identity.id)).await?;
        let mut announcements = stream::select(welcome, link.subscribe(layout::ANNOUNCE).await?);
        let mut ended = link.subscribe(layout::ENDED).await?;
        link.send(layout::DISCOVER, &shared.identity.id).await?;
        let is_first = !shared.ever_connected.load(Ordering::SeqCst);
        link.with_lease(PATIENCE)
            .check_jetstream(&shared.server, is_first)
            .await?;
        shared
            .lock()
            .campaigns
            .values_mut()
            .for_each(|known| known.heard = Instant::now());
        shared.set_connected();
        let mut checked = Instant::now();
        loop {
            let period = (shared.lock().lease / TICKS).min(MISMATCH_GRACE / 2);
            tokio::select! {
                biased;
                result = reap(&mut self.tasks) => result?,
                Some(message) = announcements.next() => self.hear(&message.payload).await?,
                Some(message) = ended.next() => {
                    if let Some(id) = wire::decode(&message.payload) {
                        self.forget(id, "has ended");
                    }
                }
                () = shared.wake.notified() => {}
                () = sleep(period.saturating_sub(checked.elapsed())) => {
                    self.check_timeouts().await?;
                    checked = Instant::now();
                }
            }
            self.choose_campaign();
            self.start_tasks();
        }
    }

    async fn hear(&mut self, message: &[u8]) -> NatsResult {
        let now = Instant::now();
        self.server_heard = now;
        let Some((peer, body)) = wire::decode_sender(message) else {
            return Ok(());
        };
        let identity = &self.shared.identity;
        if !peer.matches(identity) {
            if self.shared.lock().campaigns.is_empty() {
                let (name, theirs, ours) =
                    (&peer.name, peer.describe_build(), identity.describe_build());
                let problem =
                    format!("campaign {name} runs chaosrun {theirs}, but this worker runs {ours}");
                self.mismatch.get_or_insert((now, problem));
            }
            return self
                .link
                .send(
                    CampaignLink::new(self.link, peer.id).subject("signal"),
                    identity,
                )
                .await;
        }
        let Some(announcement) = wire::decode::<CampaignAnnouncement>(body)
            .filter(|heard| wire::LEASES.contains(&heard.lease))
        else {
            return Ok(());
        };
        self.mismatch = None;
        let campaigns = &mut self.shared.lock().campaigns;
        if let Some(known) = campaigns.get_mut(&peer.id) {
            (known.announcement, known.heard) = (announcement, now);
        } else if campaigns.len() < MAX_CAMPAIGNS {
            let known = KnownCampaign {
                name: peer.name,
                announcement,
                heard: now,
                last_busy: now,
                stalls: 0,
                held: BTreeMap::new(),
                released: BTreeSet::new(),
                wake: Arc::default(),
            };
            campaigns.insert(peer.id, known);
        }
        Ok(())
    }

    /// Drops a campaign and cancels its jobs.
    fn forget(&mut self, id: u64, why: &str) {
        let known = self.shared.lock().campaigns.remove(&id);
        self.shared.lock().current.take_if(|current| *current == id);
        if let Some(((_, task), known)) = self.memberships.remove(&id).zip(known) {
            task.abort();
            (self.shared.note)(&format!("campaign {} {why}", known.name));
        }
    }

    async fn check_timeouts(&mut self) -> NatsResult {
        // Silence only counts against a coordinator for as long as the server is known to have answered.
        let is_silent =
            |known: &KnownCampaign| known.heard + 2 * known.announcement.lease < self.server_heard;
        let silent: Vec<u64> = self
            .shared
            .lock()
            .campaigns
            .iter()
            .filter_map(|(id, known)| is_silent(known).then_some(*id))
            .collect();
        for id in silent {
            self.forget(id, "is silent; dropping its jobs");
            self.tasks
                .spawn(CampaignLink::new(self.link, id).remove_if_dead());
        }
        if let Some((_, problem)) = self
            .mismatch
            .take_if(|(since, _)| since.elapsed() > MISMATCH_GRACE)
        {
            return Err(DistributedError::Mismatch(problem).into());
        }
        let lease = self.shared.lock().lease;
        if self.server_heard.elapsed() > lease / 3 {
            self.server_heard = Instant::now();
            self.link
                .with_lease(lease)
                .check_jetstream(&self.shared.server, false)
                .await?;
        }
        if self.memberships.is_empty() && self.swept.elapsed() > SWEEP_PERIOD {
            self.swept = Instant::now();
            only_fatal(layout::sweep(self.link, None).await)?;
        }
        Ok(())
    }

    fn choose_campaign(&mut self) {
        let now = Instant::now();
        let mut state = self.shared.lock();
        let is_due = now > self.loyal_until;
        if is_due {
            self.loyal_until = now + loyalty(state.lease);
        }
        let current = state.current.and_then(|id| state.campaigns.get(&id));
        let is_better = |other: &CampaignAnnouncement| {
            current.is_none_or(|current| {
                let is_idle =
                    current.held.is_empty() && current.last_busy.elapsed() > state.lease / 2;
                let is_fairer = other.workers == 0
                    || other.workers < current.announcement.workers.saturating_sub(1);
                other.has_queued_jobs && (is_idle || (is_due && is_fairer))
            })
        };
        // Among equals, the campaign that this worker has neglected longest is next.
        let best = state
            .campaigns
            .iter()
            .filter(|(id, known)| state.current != Some(**id) && is_better(&known.announcement))
            .filter(|(_, known)| known.heard.elapsed() < known.announcement.lease)
            .min_by_key(|(_, known)| {
                (
                    !known.announcement.has_queued_jobs,
                    known.announcement.workers,
                    known.last_busy,
                )
            })
            .map(|(id, _)| *id);
        let Some(known) = best.and_then(|id| state.campaigns.get_mut(&id)) else {
            return;
        };
        known.last_busy = now;
        let note = format!("joined campaign {}", known.name);
        state.lease = known.announcement.lease;
        state.current = best;
        self.loyal_until = now + loyalty(state.lease);
        drop(state);
        (self.shared.note)(&note);
    }

    fn start_tasks(&mut self) {
        let mut state = self.shared.lock();
        self.memberships.retain(|_, (_, task)| !task.is_finished());
        for id in state.joined() {
            let CampaignAnnouncement {
                lease, generation, ..
            } = state.campaigns[&id].announcement;
            if self
                .memberships
                .get(&id)
                .is_some_and(|(joined, _)| *joined == generation)
            {
                continue;
            }
            let membership = CampaignMembership {
                shared: self.shared.clone(),
                campaign: CampaignLink::new(&self.link.with_lease(lease), id),
                lease,
                wake: state.campaigns[&id].wake.clone(),
            };
            let task = self.tasks.spawn(membership.run());
            if let Some((_, outdated)) = self.memberships.insert(id, (generation, task)) {
                outdated.abort();
            }
        }
        for request in std::mem::take(&mut state.downloads) {
            let campaign = CampaignLink::new(&self.link.with_lease(state.lease), request.campaign);
            if let Some(held) = state.held(request.campaign, request.attempt) {
                held.download = Some(self.tasks.spawn(download(
                    self.shared.clone(),
                    campaign,
                    request,
                )));
            }
        }
    }
}

async fn download(
    shared: Arc<EndpointShared<WorkerClientState>>,
    campaign: CampaignLink,
    request: ArtifactDownload,
) -> NatsResult {
    match campaign
        .get(&request.object, wire::MAX_ARTIFACT_BYTES)
        .await
    {
        Ok(bytes) => drop(request.reply.send(bytes)),
        Err(NatsFault::Missing) => {
            if let Some(held) = shared.lock().held(request.campaign, request.attempt) {
                held.lost_upload = Some(request.object.owner);
            }
        }
        failed => only_fatal(failed)?,
    }
    Ok(())
}
