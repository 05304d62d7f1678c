//! What follows the end of an attempt: delivery, an audit, a retry or an exclusion.

use bytes::Bytes;

use super::{FleetScheduler, MINUTE};
use crate::wire::{self, AttemptOutcome, WorkerOrder};
use crate::{DistributedError, JobEvent};

/// A job runs locally after three failures. Being handed back counts too, so that every job ends.
const MAX_PENALTY: u32 = 3 * FAILURE;
pub const FAILURE: u32 = 4;
const HANDED_BACK: u32 = 1;

const MAX_OWN_FAILURES: u32 = 3;
const MAX_AFFINITY_KEYS: usize = 1 << 20;
const DURATION_SAMPLES: usize = 64;

impl FleetScheduler {
    pub fn report(&mut self, worker_id: u64, number: u64, outcome: AttemptOutcome) {
        if self.holder(number) != Some(worker_id) {
            return;
        }
        let attempt = &self.attempts[&number];
        let (id, worker) = (attempt.job, attempt.worker);
        match outcome {
            AttemptOutcome::Completed(output) => {
                self.recent_durations
                    .push_front(self.now - attempt.sent.unwrap_or(self.now));
                self.recent_durations.truncate(DURATION_SAMPLES);
                self.withdraw(id);
                self.accept(id, worker, output);
            }
            AttemptOutcome::Failed(reason) => {
                let reason = wire::printable(&reason);
                self.job_mut(id).failed.insert(worker, reason.clone());
                self.reissue(number, FAILURE, &format!("failed: {reason}"));
            }
            AttemptOutcome::Returned { .. } => self.reissue(number, HANDED_BACK, "handed it back"),
        }
    }

    fn accept(&mut self, id: u64, worker: usize, output: Bytes) {
        self.fleet.members[worker].status.completed += 1;
        self.fleet.members[worker].own_failures = 0;
        self.job_mut(id).failed.remove(&worker);
        self.job_mut(id).outputs.push((worker, output));
        if let [(first, expected), (_, output)] = &self.jobs[&id].outputs[..] {
            let agree = expected == output;
            self.counters.audited += 1;
            self.fleet.members[*first].verified = agree;
            self.fleet.members[worker].verified = agree;
            return if agree {
                self.deliver(id)
            } else {
                self.run_locally(id)
            };
        }
        if let Some(key) = self.jobs[&id].affinity {
            if self.homes.len() >= MAX_AFFINITY_KEYS {
                self.homes.clear();
            }
            self.homes.insert(key, worker);
        }
        if self.jobs[&id].comparable {
            self.job_mut(id).sampled = self.sample(id, worker);
        }
        if !self.deliver_unless_audited(id) {
            self.requeue(id);
        }
    }

    fn sample(&mut self, id: u64, worker: usize) -> bool {
        let member = &mut self.fleet.members[worker];
        if !member.verified
            && member
                .probe
                .is_none_or(|probe| !self.jobs.contains_key(&probe))
        {
            member.probe = Some(id);
            return true;
        }
        let credit = member.audit_credit + self.audit_percent;
        member.audit_credit = credit % 100;
        credit >= 100
    }

    /// Delivers a job's only output, unless a second one is needed and another worker could provide it.
    pub(super) fn deliver_unless_audited(&mut self, id: u64) -> bool {
        let job = &self.jobs[&id];
        let [(author, _)] = job.outputs[..] else {
            return false;
        };
        let is_needed = job.comparable && (job.sampled || !self.fleet.members[author].verified);
        if is_needed && self.fleet.admitted.iter().any(|other| *other != author) {
            return false;
        }
        self.fleet.members[author].status.unchecked += 1;
        self.deliver(id);
        true
    }

    fn deliver(&mut self, id: u64) {
        let output = self.job_mut(id).outputs.swap_remove(0).1.into();
        self.events.push_back(JobEvent::Done { job: id, output });
        self.complete(id);
    }

    /// Forgets a job that succeeded, and blames the workers on which it did not.
    fn complete(&mut self, id: u64) {
        self.withdraw(id);
        self.counters.completed += 1;
        self.recent_completions.push_back(self.now);
        while self
            .recent_completions
            .pop_front_if(|time| *time + MINUTE < self.now)
            .is_some()
        {}
        for (worker, reason) in self.jobs.remove(&id).into_iter().flat_map(|job| job.failed) {
            self.fleet.members[worker].own_failures += 1;
            if self.fleet.members[worker].own_failures >= MAX_OWN_FAILURES {
                self.exclude(
                    worker,
                    format!("it keeps failing jobs that succeed elsewhere: {reason}"),
                );
            }
        }
    }

    pub(super) fn run_locally(&mut self, id: u64) {
        self.withdraw(id);
        self.job_mut(id).local = true;
        self.events.push_back(JobEvent::RunLocally { job: id });
    }

    pub fn resolve(&mut self, id: u64, output: Option<&[u8]>) -> Result<(), DistributedError> {
        let Some(job) = self.jobs.get_mut(&id).filter(|job| job.local) else {
            return Ok(());
        };
        let Some(local) = output else {
            self.jobs.remove(&id);
            return Ok(());
        };
        let outputs = std::mem::take(&mut job.outputs);
        self.complete(id);
        if let [(first, a), (second, b)] = &outputs[..]
            && a != local
            && b != local
        {
            return Err(DistributedError::Nondeterminism(format!(
                "worker {}, worker {} and the coordinator got three different results",
                self.fleet.name(*first),
                self.fleet.name(*second)
            )));
        }
        for (worker, output) in outputs {
            self.fleet.members[worker].verified = output == local;
            if output != local {
                self.exclude(
                    worker,
                    "its result of a job differs from the coordinator's".into(),
                );
            }
        }
        Ok(())
    }

    pub(super) fn exclude(&mut self, worker: usize, reason: String) {
        if self.fleet.members[worker].status.excluded.is_some() {
            return;
        }
        self.notes.push(format!(
            "worker {} is excluded: {reason}",
            self.fleet.name(worker)
        ));
        self.orders.push((
            self.fleet.members[worker].id,
            WorkerOrder::Exclude(wire::printable(&reason)),
        ));
        self.fleet
            .update(worker, |member| member.status.excluded = Some(reason));
        for job in self.jobs.values_mut().filter(|job| !job.local) {
            job.outputs.retain(|(author, _)| *author != worker);
        }
        self.reissue_all(worker, 0, "was excluded");
    }

    pub(super) fn reissue_all(&mut self, worker: usize, penalty: u32, reason: &str) {
        let held = self
            .attempts
            .iter()
            .filter(|(_, attempt)| attempt.worker == worker);
        for number in held.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.reissue(number, penalty, reason);
        }
    }

    pub(super) fn reissue(&mut self, number: u64, penalty: u32, reason: &str) {
        let Some(attempt) = self.end_attempt(number) else {
            return;
        };
        let job = self.job_mut(attempt.job);
        job.tried.insert(attempt.worker);
        job.penalty += penalty;
        if job.penalty >= MAX_PENALTY {
            let name = self.fleet.name(attempt.worker);
            let note =
                format!("running a job locally after several attempts; worker {name} {reason}");
            self.note_once("local", Some(attempt.worker), note);
            self.run_locally(attempt.job);
        } else {
            self.counters.reissued += u64::from(job.attempts.is_empty());
            self.requeue(attempt.job);
        }
    }
}
