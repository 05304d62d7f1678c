//! Decides which worker runs which job, as a state machine without I/O or a clock of its own.
//!
//! Its messages may be lost, duplicated or reordered. Each run of a job is an attempt with a new number, and
//! a message about an attempt that is over has no effect. Workers are indices into the roster.

mod dispatch;
mod fleet;
mod results;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::wire::{self, PeerIdentity, TICKS, WorkerOrder, WorkerSignal};
use crate::{ArtifactId, DistributedError, FleetStatus, JobEvent, RemoteJob};
use dispatch::QueueTicket;
use fleet::FleetRoster;

const MINUTE: Duration = Duration::from_secs(60);

/// An attempt for the transport to send. Its lease starts with [`FleetScheduler::sent`].
#[derive(Clone)]
pub struct OutgoingAttempt {
    pub worker: u64,
    pub attempt: u64,
    pub artifact: ArtifactId,
    pub input: Bytes,
}

struct TrackedJob {
    artifact: ArtifactId,
    input: Bytes,
    affinity: Option<u64>,
    comparable: bool,
    /// Whether to repeat it even if its worker is verified.
    sampled: bool,
    /// Whether it waits for `resolve`.
    local: bool,
    attempts: Vec<u64>,
    outputs: Vec<(usize, Bytes)>,
    /// Workers that had it and gave no output.
    tried: BTreeSet<usize>,
    /// Those of them that reported a failure.
    failed: BTreeMap<usize, String>,
    penalty: u32,
}

struct JobAttempt {
    job: u64,
    worker: usize,
    sent: Option<Duration>,
    /// Whether a heartbeat has listed it.
    confirmed: bool,
    silent_ticks: u32,
}

#[derive(Default)]
pub struct FleetScheduler {
    /// The time since the start, set by the caller.
    pub now: Duration,
    pub lease: Duration,
    pub fleet: FleetRoster,
    pub events: VecDeque<JobEvent>,
    pub notes: Vec<String>,
    pub outgoing: Vec<OutgoingAttempt>,
    pub orders: Vec<(u64, WorkerOrder)>,
    audit_percent: u8,
    jobs: BTreeMap<u64, TrackedJob>,
    queue: BTreeMap<u64, QueueTicket>,
    attempts: BTreeMap<u64, JobAttempt>,
    /// The worker that last completed each affinity key.
    homes: BTreeMap<u64, usize>,
    last_job: u64,
    last_number: u64,
    counters: FleetStatus,
    recent_durations: VecDeque<Duration>,
    recent_completions: VecDeque<Duration>,
    noted: BTreeSet<(&'static str, Option<usize>)>,
}

impl FleetScheduler {
    pub fn new(lease: Duration, audit_percent: u8) -> Self {
        Self {
            lease,
            audit_percent,
            ..Self::default()
        }
    }

    /// A new number for an attempt or an artifact upload.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub fn submit(&mut self, job: RemoteJob) -> u64 {
        self.last_job += 1;
        let id = self.last_job;
        let is_too_large = job.input.len() > wire::MAX_JOB_BYTES;
        let job = TrackedJob {
            artifact: job.artifact,
            input: job.input.into(),
            affinity: job.affinity,
            comparable: job.audit && self.audit_percent > 0,
            sampled: false,
            local: false,
            attempts: Vec::new(),
            outputs: Vec::new(),
            tried: BTreeSet::new(),
            failed: BTreeMap::new(),
            penalty: 0,
        };
        self.jobs.insert(id, job);
        if is_too_large {
            self.note_once(
                "size",
                None,
                "jobs with more than 1 GiB of input run locally".into(),
            );
            self.run_locally(id);
        } else {
            self.enqueue(id);
        }
        id
    }

    pub fn cancel(&mut self, id: u64) {
        self.withdraw(id);
        self.jobs.remove(&id);
        self.events
            .retain(|(JobEvent::Done { job, .. } | JobEvent::RunLocally { job })| *job != id);
    }

    /// The id of the worker that has this attempt, unless the attempt is over.
    pub fn holder(&self, attempt: u64) -> Option<u64> {
        Some(self.fleet.members[self.attempts.get(&attempt)?.worker].id)
    }

    pub fn has_queued_jobs(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn sent(&mut self, attempt: u64) {
        if let Some(attempt) = self.attempts.get_mut(&attempt) {
            attempt.sent.get_or_insert(self.now);
        }
    }

    /// Renews all leases, and resends what the old work queue may not have delivered.
    pub fn reconnected(&mut self) {
        self.fleet
            .members
            .iter_mut()
            .for_each(|member| member.silent_ticks = 0);
        for attempt in self.attempts.values_mut() {
            attempt.silent_ticks = 0;
            attempt.sent = attempt.sent.filter(|_| attempt.confirmed);
        }
        let unsent = self
            .attempts
            .iter()
            .filter(|(_, attempt)| attempt.sent.is_none());
        self.outgoing = unsent
            .map(|(number, _)| self.message_for(*number))
            .collect();
    }

    /// Lists a worker that may not take part.
    pub fn refuse(&mut self, peer: &PeerIdentity, reason: String) {
        if let Some(worker) = self.fleet.find_or_add(peer.id, &peer.name) {
            self.exclude(worker, reason);
        }
    }

    pub fn signal(
        &mut self,
        peer: &PeerIdentity,
        signal: WorkerSignal,
    ) -> Result<(), DistributedError> {
        let Some(worker) = self.fleet.find_or_add(peer.id, &peer.name) else {
            self.note_once(
                "roster",
                None,
                "too many workers have joined; ignoring new ones".into(),
            );
            return Ok(());
        };
        if let Some(reason) = &self.fleet.members[worker].status.excluded {
            self.orders
                .push((peer.id, WorkerOrder::Exclude(wire::printable(reason))));
            return Ok(());
        }
        match signal {
            WorkerSignal::Heartbeat { slots, held } => self.heartbeat(worker, slots, held),
            WorkerSignal::Leave { error } => {
                if let Some(error) = error {
                    let note = format!("worker {} left: {}", peer.name, wire::printable(&error));
                    self.note_once("left", Some(worker), note);
                }
                self.fleet
                    .update(worker, |member| member.status.live = false);
                self.reissue_all(worker, 0, "left");
            }
            WorkerSignal::StoreFull(detail) => {
                let detail = wire::printable(&detail);
                let problem = format!("worker {} cannot store a result: {detail}", peer.name);
                return Err(DistributedError::StoreFull(problem));
            }
        }
        Ok(())
    }

    fn heartbeat(&mut self, worker: usize, slots: Option<usize>, held: Vec<u64>) {
        self.fleet.update(worker, |member| {
            member.silent_ticks = 0;
            member.draining = slots.is_none();
            member.status.live = true;
            member.status.slots = slots.unwrap_or(0).min(wire::MAX_SLOTS) as u64;
        });
        let mut over = Vec::new();
        for number in held.into_iter().take(wire::ATTEMPTS_PER_MESSAGE) {
            match self.attempts.get_mut(&number) {
                Some(attempt) if attempt.worker == worker => {
                    attempt.silent_ticks = 0;
                    attempt.confirmed = true;
                }
                _ => over.push(number),
            }
        }
        if !over.is_empty() {
            self.orders
                .push((self.fleet.members[worker].id, WorkerOrder::Release(over)));
        }
        if std::mem::take(&mut self.fleet.members[worker].lease_expired) {
            let note = format!(
                "a lease of {:?} expired although worker {} is alive; \
                 if it was not cut off, use a longer `--lease`",
                self.lease,
                self.fleet.name(worker)
            );
            self.note_once("expired", None, note);
        }
    }

    /// Ages all leases. They count ticks, not time, so none expires while the coordinator is cut off.
    pub fn tick(&mut self) {
        for worker in 0..self.fleet.members.len() {
            let member = &mut self.fleet.members[worker];
            member.silent_ticks += u32::from(member.status.live);
            if member.status.live && member.silent_ticks > TICKS {
                member.lease_expired |= member.status.running > 0;
                self.fleet
                    .update(worker, |member| member.status.live = false);
                self.reissue_all(worker, results::FAILURE, "stopped answering");
            }
        }
        let mut expired = Vec::new();
        for (number, attempt) in &mut self.attempts {
            attempt.silent_ticks += u32::from(attempt.sent.is_some());
            if attempt.silent_ticks > TICKS {
                self.fleet.members[attempt.worker].lease_expired = true;
                expired.push(*number);
            }
        }
        for number in expired {
            self.reissue(number, results::FAILURE, "did not extend its lease");
        }
        self.dispatch();
        self.duplicate_stragglers();
    }

    pub fn status(&self, now: Duration) -> FleetStatus {
        let old = self
            .recent_completions
            .partition_point(|time| *time + MINUTE < now);
        FleetStatus {
            queued: self.queue.len() as u64,
            running: self.attempts.len() as u64,
            jobs_per_minute: (self.recent_completions.len() - old) as u64,
            workers: self
                .fleet
                .members
                .iter()
                .map(|member| member.status.clone())
                .collect(),
            ..self.counters
        }
    }

    pub fn note_once(&mut self, topic: &'static str, worker: Option<usize>, note: String) {
        if self.noted.insert((topic, worker)) {
            self.notes.push(note);
        }
    }

    fn job_mut(&mut self, id: u64) -> &mut TrackedJob {
        self.jobs
            .get_mut(&id)
            .expect("a job outlives its attempts and its place in the queue")
    }

    fn end_attempt(&mut self, number: u64) -> Option<JobAttempt> {
        let attempt = self.attempts.remove(&number)?;
        self.job_mut(attempt.job)
            .attempts
            .retain(|other| *other != number);
        self.fleet
            .update(attempt.worker, |member| member.status.running -= 1);
        self.orders.push((
            self.fleet.members[attempt.worker].id,
            WorkerOrder::Release(vec![number]),
        ));
        Some(attempt)
    }

    /// Takes a job out of the queue and off its workers.
    fn withdraw(&mut self, id: u64) {
        self.queue.remove(&id);
        while let Some(number) = self.jobs.get(&id).and_then(|job| job.attempts.last()) {
            self.end_attempt(*number);
        }
    }
}
