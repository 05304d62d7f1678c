//! Matches queued jobs with free slots.

use std::cmp::Reverse;

use super::{FleetScheduler, JobAttempt, OutgoingAttempt};

/// A job's place in the queue. The default is urgent.
#[derive(Clone, Copy, Default)]
pub struct QueueTicket {
    home: Option<usize>,
    /// The attempt number from which later jobs may no longer overtake this one.
    due: u64,
}

impl FleetScheduler {
    pub(super) fn enqueue(&mut self, id: u64) {
        let home = self.jobs[&id]
            .affinity
            .and_then(|key| self.homes.get(&key).copied());
        let due = self.last_number + (self.queue.len() + self.lookahead()) as u64;
        self.queue.insert(id, QueueTicket { home, due });
    }

    /// Queues a job with priority, unless it is already running.
    pub(super) fn requeue(&mut self, id: u64) {
        if self.jobs[&id].attempts.is_empty() {
            self.queue.insert(id, QueueTicket::default());
        }
    }

    fn lookahead(&self) -> usize {
        2 * self.fleet.slots + 16
    }

    /// Fills free slots: with urgent jobs, a worker's own, nobody's, and finally those of busy workers.
    pub fn dispatch(&mut self) {
        self.dispatch_where(|this, ticket| ticket.due <= this.last_number);
        self.dispatch_where(|this, ticket| {
            ticket
                .home
                .is_some_and(|home| this.fleet.members[home].free_slots() > 0)
        });
        self.dispatch_where(|this, ticket| {
            ticket
                .home
                .is_none_or(|home| !this.fleet.members[home].status.live)
        });
        self.dispatch_where(|_, _| true);
    }

    fn dispatch_where(&mut self, select: impl Fn(&Self, &QueueTicket) -> bool) {
        let (mut from, mut budget) = (0, self.lookahead());
        while !self.fleet.idle.is_empty() {
            let mut window = self.queue.range(from..).take(budget).enumerate();
            let Some((skipped, (&id, &ticket))) =
                window.find(|(_, (_, ticket))| select(self, ticket))
            else {
                return;
            };
            from = id + 1;
            budget -= skipped;
            if self.deliver_unless_audited(id) {
                continue;
            }
            match self.choose_worker(id, ticket.home) {
                Some(worker) => self.assign(id, worker),
                None => budget -= 1,
            }
        }
    }

    fn choose_worker(&self, id: u64, home: Option<usize>) -> Option<usize> {
        let job = &self.jobs[&id];
        let is_allowed = |worker: &usize| {
            job.outputs.iter().all(|(author, _)| author != worker)
                && job
                    .attempts
                    .iter()
                    .all(|number| self.attempts[number].worker != *worker)
        };
        let is_fresh = |worker: &usize| is_allowed(worker) && !job.tried.contains(worker);
        let may_repeat = job.attempts.is_empty() && !self.fleet.admitted.iter().any(is_fresh);
        let suits = |worker: &usize| is_fresh(worker) || (may_repeat && is_allowed(worker));
        home.filter(|home| self.fleet.idle.contains(home) && suits(home))
            .or_else(|| {
                let idle = self.fleet.idle.iter().copied().filter(suits);
                idle.min_by_key(|worker| {
                    let member = &self.fleet.members[*worker];
                    // A worker that has missed heartbeats is probably dead.
                    (member.silent_ticks > 2, Reverse(member.free_slots()))
                })
            })
    }

    fn assign(&mut self, job: u64, worker: usize) {
        let number = self.next_number();
        self.queue.remove(&job);
        self.job_mut(job).attempts.push(number);
        self.fleet
            .update(worker, |member| member.status.running += 1);
        self.attempts.insert(
            number,
            JobAttempt {
                job,
                worker,
                sent: None,
                confirmed: false,
                silent_ticks: 0,
            },
        );
        self.outgoing.push(self.message_for(number));
    }

    pub(super) fn message_for(&self, attempt: u64) -> OutgoingAttempt {
        let JobAttempt { job, worker, .. } = &self.attempts[&attempt];
        OutgoingAttempt {
            worker: self.fleet.members[*worker].id,
            attempt,
            artifact: self.jobs[job].artifact,
            input: self.jobs[job].input.clone(),
        }
    }

    /// Uses free slots for a second copy of jobs that take twice as long as nine in ten recent ones.
    pub(super) fn duplicate_stragglers(&mut self) {
        let mut durations = Vec::from(self.recent_durations.clone());
        durations.sort_unstable();
        let usual = durations
            .get(durations.len() * 9 / 10)
            .unwrap_or(&self.lease);
        let limit = (*usual * 2).max(self.lease / 2);
        let is_slow =
            |attempt: &&JobAttempt| attempt.sent.is_some_and(|sent| sent + limit < self.now);
        let slow: Vec<u64> = self
            .attempts
            .values()
            .filter(is_slow)
            .map(|attempt| attempt.job)
            .collect();
        for id in slow {
            if self.jobs[&id].attempts.len() > 1 {
                continue;
            }
            if let Some(worker) = self.choose_worker(id, None) {
                self.counters.reissued += 1;
                self.assign(id, worker);
            } else if let [(author, _)] = self.jobs[&id].outputs[..]
                && self.fleet.idle.contains(&author)
                && self.attempts[&self.jobs[&id].attempts[0]]
                    .sent
                    .is_some_and(|sent| sent + 4 * limit.max(self.lease) < self.now)
            {
                // The only idle worker cannot audit itself, and a stuck auditor must not block the job.
                self.run_locally(id);
            }
        }
    }
}
