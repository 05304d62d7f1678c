//! The scheduler against model workers.

use fastrand::Rng;

use super::*;
use crate::BuildIdentity;
use crate::wire::AttemptOutcome;

const LEASE: Duration = Duration::from_secs(6);

fn heartbeat(scheduler: &mut FleetScheduler, id: u64, slots: usize, held: Vec<u64>) {
    let build = BuildIdentity {
        version: String::new(),
        sources: String::new(),
        machine_model: 0,
    };
    let peer = PeerIdentity {
        id,
        ..PeerIdentity::new(&format!("w{id}"), build)
    };
    scheduler
        .signal(
            &peer,
            WorkerSignal::Heartbeat {
                slots: Some(slots),
                held,
            },
        )
        .unwrap();
}

fn fleet(workers: u64, audit_percent: u8) -> FleetScheduler {
    let mut scheduler = FleetScheduler::new(LEASE, audit_percent);
    (0..workers).for_each(|id| heartbeat(&mut scheduler, id, 1, vec![]));
    scheduler
}

/// Submits a job whose input and right output are its number.
fn submit(scheduler: &mut FleetScheduler, affinity: Option<u64>) -> u64 {
    let input = (scheduler.last_job + 1).to_le_bytes().into();
    scheduler.submit(RemoteJob {
        artifact: ArtifactId([0; 32]),
        input,
        affinity,
        audit: true,
    })
}

fn next(scheduler: &mut FleetScheduler) -> OutgoingAttempt {
    scheduler.dispatch();
    let outgoing = scheduler.outgoing.remove(0);
    scheduler.sent(outgoing.attempt);
    outgoing
}

fn complete_next(scheduler: &mut FleetScheduler) -> u64 {
    let OutgoingAttempt {
        worker,
        attempt,
        input,
        ..
    } = next(scheduler);
    scheduler.report(worker, attempt, AttemptOutcome::Completed(input));
    worker
}

#[derive(Clone)]
enum ModelMessage {
    Assign(u64, Bytes),
    Order(WorkerOrder),
    Heartbeat(Vec<u64>),
    Report(u64, AttemptOutcome),
}

/// Worker 0 lies and worker 1 fails, if `faulty`.
struct ModelFleet {
    rng: Rng,
    scheduler: FleetScheduler,
    workers: BTreeMap<u64, BTreeMap<u64, Bytes>>,
    network: Vec<(u64, ModelMessage)>,
    loss: f64,
    faulty: bool,
}

impl ModelFleet {
    fn step(&mut self) {
        self.scheduler.now += LEASE / TICKS;
        self.scheduler.tick();
        for sent in std::mem::take(&mut self.scheduler.outgoing) {
            self.scheduler.sent(sent.attempt);
            self.network
                .push((sent.worker, ModelMessage::Assign(sent.attempt, sent.input)));
        }
        self.network.extend(
            self.scheduler
                .orders
                .drain(..)
                .map(|(id, order)| (id, ModelMessage::Order(order))),
        );
        for (&id, held) in &self.workers {
            self.network
                .push((id, ModelMessage::Heartbeat(held.keys().copied().collect())));
            for (&attempt, input) in held {
                let outcome = match (self.rng.u8(..30), id) {
                    (0, _) => AttemptOutcome::Returned { lost_upload: None },
                    (10.., _) => continue,
                    (_, 0) if self.faulty => AttemptOutcome::Completed("lie".into()),
                    (_, 1) if self.faulty => AttemptOutcome::Failed("broken".into()),
                    _ => AttemptOutcome::Completed(input.clone()),
                };
                self.network
                    .push((id, ModelMessage::Report(attempt, outcome)));
            }
        }
        self.rng.shuffle(&mut self.network);
        for (id, message) in std::mem::take(&mut self.network) {
            if self.rng.f64() < 0.4 {
                self.network.push((id, message.clone()));
            }
            if self.rng.f64() >= self.loss {
                self.deliver(id, message);
            }
        }
        match self.rng.u8(..40) {
            0 => self.scheduler.reconnected(),
            1 => {
                let (killed, _) = self.workers.pop_last().unwrap();
                self.workers.insert(killed + 1, BTreeMap::new());
            }
            _ => {}
        }
    }

    fn deliver(&mut self, id: u64, message: ModelMessage) {
        match (message, self.workers.get_mut(&id)) {
            (ModelMessage::Heartbeat(held), _) => heartbeat(&mut self.scheduler, id, 2, held),
            (ModelMessage::Report(attempt, outcome), _) => {
                self.scheduler.report(id, attempt, outcome)
            }
            (ModelMessage::Assign(attempt, input), Some(held)) => drop(held.insert(attempt, input)),
            (ModelMessage::Order(WorkerOrder::Release(over)), Some(held)) => {
                held.retain(|attempt, _| !over.contains(attempt))
            }
            _ => {}
        }
        self.scheduler.dispatch();
        let FleetScheduler {
            jobs,
            queue,
            fleet,
            attempts,
            ..
        } = &self.scheduler;
        for (id, job) in jobs {
            let places = [queue.contains_key(id), !job.attempts.is_empty(), job.local];
            assert_eq!(places.into_iter().filter(|is| *is).count(), 1);
        }
        let running = fleet.members.iter().map(|member| member.status.running);
        assert!(running.clone().all(|jobs| jobs <= 2));
        assert_eq!(running.sum::<u64>(), attempts.len() as u64);
    }
}

#[test]
fn every_job_ends_once_although_messages_are_lost_duplicated_and_reordered() {
    let (mut remote, mut local, mut excluded) = (0, 0, [0, 0]);
    for seed in 0..200 {
        let mut rng = Rng::with_seed(seed);
        let mut model = ModelFleet {
            scheduler: FleetScheduler::new(LEASE, rng.u8(1..=100)),
            workers: (0..rng.u64(3..7)).map(|id| (id, BTreeMap::new())).collect(),
            network: Vec::new(),
            loss: rng.f64() * 0.7,
            faulty: rng.bool(),
            rng: rng.fork(),
        };
        let (mut open, mut lies, mut steps) = (BTreeSet::new(), 0, 0);
        while steps < 40 || !open.is_empty() {
            steps += 1;
            assert!(steps < 5000, "seed {seed} does not end");
            model.step();
            let scheduler = &mut model.scheduler;
            if steps < 40 {
                open.insert(submit(scheduler, rng.bool().then(|| rng.u64(..4))));
                open.take(&rng.u64(..100))
                    .into_iter()
                    .for_each(|job| scheduler.cancel(job));
            }
            while let Some(event) = scheduler.events.pop_front_if(|_| rng.bool()) {
                let (JobEvent::Done { job, .. } | JobEvent::RunLocally { job }) = event;
                assert!(open.remove(&job), "seed {seed}");
                if let JobEvent::Done { output, .. } = event {
                    remote += 1;
                    lies += u64::from(output != job.to_le_bytes());
                } else {
                    local += 1;
                    scheduler.resolve(job, Some(&job.to_le_bytes())).unwrap();
                }
            }
        }
        let FleetScheduler {
            jobs,
            events,
            attempts,
            fleet,
            ..
        } = &model.scheduler;
        assert!(
            jobs.is_empty() && events.is_empty() && attempts.is_empty(),
            "seed {seed}"
        );
        for member in &fleet.members {
            assert!(
                member.id != 0 || lies <= member.status.unchecked,
                "seed {seed}"
            );
            if member.status.excluded.is_some() {
                assert!(model.faulty && member.id < 2, "seed {seed}");
                excluded[member.id as usize] += 1;
            }
        }
    }
    assert!(remote > 5 * local && local > 0, "{remote} {local}");
    assert!(excluded.iter().all(|count| *count > 50), "{excluded:?}");
}

#[test]
fn the_first_job_and_the_given_share_are_audited() {
    for (workers, percent, audited) in [(2, 10, 11), (2, 100, 101), (2, 0, 0), (1, 100, 0)] {
        let mut scheduler = fleet(workers, percent);
        for _ in 0..101 {
            submit(&mut scheduler, None);
            while scheduler.events.pop_front().is_none() {
                complete_next(&mut scheduler);
            }
        }
        let status = scheduler.status(MINUTE);
        assert_eq!(
            (status.audited, status.workers[0].unchecked),
            (audited, 101 - audited)
        );
        assert_eq!(
            (
                status.jobs_per_minute,
                scheduler.status(2 * MINUTE).jobs_per_minute
            ),
            (101, 0)
        );
    }
}

#[test]
fn a_workers_own_jobs_overtake_others_but_not_forever() {
    let mut scheduler = fleet(1, 0);
    submit(&mut scheduler, Some(1));
    complete_next(&mut scheduler);
    let other = submit(&mut scheduler, None);
    let overtaken = (0..100).position(|_| {
        submit(&mut scheduler, Some(1));
        complete_next(&mut scheduler);
        !scheduler.jobs.contains_key(&other)
    });
    assert_eq!(overtaken, Some(18));
}

#[test]
fn a_job_that_loses_three_workers_runs_locally() {
    let mut scheduler = fleet(0, 0);
    let job = submit(&mut scheduler, None);
    for id in 0..3 {
        heartbeat(&mut scheduler, id, 1, vec![]);
        assert_eq!(next(&mut scheduler).worker, id);
        (0..=TICKS).for_each(|_| scheduler.tick());
    }
    assert_eq!(scheduler.events, [JobEvent::RunLocally { job }]);
    assert!(scheduler.notes[0].ends_with("worker w2 stopped answering"));
}

#[test]
fn a_stuck_auditor_does_not_block_a_job() {
    let mut scheduler = fleet(2, 100);
    let job = submit(&mut scheduler, None);
    assert_ne!(complete_next(&mut scheduler), next(&mut scheduler).worker);
    scheduler.now = 5 * LEASE;
    scheduler.tick();
    assert_eq!(scheduler.events, [JobEvent::RunLocally { job }]);
}
