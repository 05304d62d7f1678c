//! Entry points for the `chaosrun-fuzz` package.

use std::time::Duration;

use bytes::Bytes;

use crate::scheduler::FleetScheduler;
use crate::types::{ArtifactId, BuildIdentity, JobEvent, RemoteJob};
use crate::wire::{
    self, AttemptOutcome, AttemptReport, BucketObject, CampaignAnnouncement, JobAssignment,
    JobData, PeerIdentity, WorkerOrder, WorkerSignal,
};

const LEASE: Duration = Duration::from_secs(6);
const OUTPUT: &[u8] = b"output";

// The first byte of a message stands for its subject.
const SIGNAL: u8 = 0;
const REPORT: u8 = 1;
const ANNOUNCEMENT: u8 = 2;
const ASSIGNMENT: u8 = 3;
const ORDER: u8 = 4;

fn peer(id: u64) -> PeerIdentity {
    let build = BuildIdentity {
        version: "1".into(),
        sources: "a".into(),
        machine_model: 1,
    };
    PeerIdentity {
        id,
        ..PeerIdentity::new("peer", build)
    }
}

/// A conversation with every kind of message, in which two workers complete jobs.
pub fn sample_messages() -> Vec<Vec<u8>> {
    let data = || JobData::Inline {
        bytes: OUTPUT.into(),
        hash: wire::hash(OUTPUT),
    };
    let signal = |worker, signal: WorkerSignal| wire::encode(&(SIGNAL, peer(worker), signal));
    let heartbeat = |worker, held| {
        signal(
            worker,
            WorkerSignal::Heartbeat {
                slots: Some(2),
                held,
            },
        )
    };
    let report = |worker, attempt, outcome| {
        wire::encode(&(
            REPORT,
            AttemptReport {
                worker,
                attempt,
                outcome,
            },
        ))
    };
    let artifact = BucketObject {
        owner: 1,
        nonce: 2,
        hash: [3; 32],
        size: 4,
        first_sequence: 5,
    };
    let announcement = CampaignAnnouncement {
        lease: LEASE,
        generation: 1,
        workers: 2,
        has_queued_jobs: true,
    };
    let messages = [
        heartbeat(1, vec![]),
        report(1, 1, AttemptOutcome::Completed(data())),
        heartbeat(2, vec![9]),
        report(1, 2, AttemptOutcome::Completed(data())),
        report(2, 4, AttemptOutcome::Failed("why".into())),
        heartbeat(1, vec![3, 6]),
        report(2, 7, AttemptOutcome::Completed(data())),
        report(1, 3, AttemptOutcome::Returned { lost_upload: None }),
        signal(2, WorkerSignal::Leave { error: None }),
        wire::encode(&(ANNOUNCEMENT, peer(0), announcement)),
        wire::encode(&(
            ASSIGNMENT,
            JobAssignment {
                attempt: 1,
                artifact,
                input: data(),
            },
        )),
        wire::encode(&(ORDER, WorkerOrder::Release(vec![1]))),
    ];
    messages.map(Vec::from).into()
}

/// Passes messages to a scheduler that has jobs to give out, one per tick. Returns the numbers of
/// accepted messages and of completed jobs.
pub fn exchange(messages: &[&[u8]]) -> (usize, u64) {
    let (mut scheduler, mut accepted) = (FleetScheduler::new(LEASE, 50), 0);
    for job in 0..8 {
        scheduler.submit(RemoteJob {
            artifact: ArtifactId([0; 32]),
            input: Vec::new(),
            affinity: Some(job % 3),
            audit: true,
        });
    }
    for message in messages {
        accepted += usize::from(receive(&mut scheduler, message).is_some());
        scheduler.now += LEASE / wire::TICKS;
        scheduler.tick();
        for outgoing in std::mem::take(&mut scheduler.outgoing) {
            scheduler.sent(outgoing.attempt);
        }
        while let Some(event) = scheduler.events.pop_front() {
            if let JobEvent::RunLocally { job } = event {
                let _ = scheduler.resolve(job, Some(OUTPUT));
            }
        }
    }
    (accepted, scheduler.status(scheduler.now).completed)
}

/// Messages to workers are only decoded, because their handlers need a server.
fn receive(scheduler: &mut FleetScheduler, message: &[u8]) -> Option<()> {
    match message.split_first()? {
        (&SIGNAL, body) => match wire::decode_sender(body)? {
            (sender, body) if sender.matches(&peer(0)) => {
                scheduler.signal(&sender, wire::decode(body)?).ok()?
            }
            (sender, _) => scheduler.refuse(&sender, sender.describe_build()),
        },
        (&REPORT, body) => {
            let report: AttemptReport = wire::decode(body)?;
            let outcome: AttemptOutcome<Bytes> = match report.outcome {
                AttemptOutcome::Completed(JobData::Inline { bytes, .. }) => {
                    AttemptOutcome::Completed(bytes)
                }
                AttemptOutcome::Failed(why) => AttemptOutcome::Failed(why),
                _ => AttemptOutcome::Returned { lost_upload: None },
            };
            scheduler.report(report.worker, report.attempt, outcome);
        }
        (&ANNOUNCEMENT, body) => {
            _ = wire::decode::<CampaignAnnouncement>(wire::decode_sender(body)?.1)?
        }
        (&ASSIGNMENT, body) => _ = wire::decode::<JobAssignment>(body)?,
        (&ORDER, body) => _ = wire::decode::<WorkerOrder>(body)?,
        _ => return None,
    }
    Some(())
}
