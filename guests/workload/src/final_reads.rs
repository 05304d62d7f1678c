//! The final reads: every key is read from every server, again and again until they agree.
//!
//! A replica may lag, so only results on which all servers agree enter the history. Servers that never
//! agree fail the `replicas-agree` property instead.

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::{ClientError, ClientResult, ConnectPurpose, ConnectTarget, DatabaseClient};
use crate::config::{GeneratorKind, WorkloadConfig};
use crate::driver::{RETRY_DELAY, WorkloadProgress};
use crate::generator::next_offset;
use crate::operation::{Call, WorkloadOp};
use crate::session::{ClientSession, was_acknowledged};

/// A read of a large object may need longer than the workload's timeout, so its limit grows to this fraction
/// of the time for which the final reads have lasted. A lost request delays them by no more than that.
const PATIENCE_DIVISOR: u32 = 4;

pub async fn run<C: DatabaseClient>(
    config: &'static WorkloadConfig,
    reads: &[WorkloadOp],
    progress: &WorkloadProgress,
) {
    let is_queue = config.generator == GeneratorKind::Queue;
    let purpose = if is_queue {
        ConnectPurpose::Load
    } else {
        ConnectPurpose::FinalRead
    };
    let start = Instant::now();
    let work = async |worker| {
        let session =
            |server| ClientSession::<C>::new(ConnectTarget::new(config, worker, server, purpose));
        let mut sessions: Vec<_> = (0..config.servers.len()).map(session).collect();
        for op in reads.iter().skip(worker).step_by(config.concurrency) {
            while let Err(problem) = match is_queue {
                true => drain(&mut sessions, op, progress).await,
                false => compare(&mut sessions, op, progress).await,
            } {
                progress.set_problem(worker, Some(problem));
                sleep(RETRY_DELAY).await;
                for session in &mut sessions {
                    session.timeout = config.timeout().max(start.elapsed() / PATIENCE_DIVISOR);
                }
            }
            progress.set_problem(worker, None);
        }
    };
    join_all((0..config.concurrency).map(work)).await;
}

fn unreadable(target: &ConnectTarget, error: &ClientError, progress: &WorkloadProgress) -> String {
    format!("reads fail on {}", progress.log(target, error))
}

/// Reads from all servers, and records the results if they are equal.
async fn compare<C: DatabaseClient>(
    sessions: &mut [ClientSession<C>],
    op: &WorkloadOp,
    progress: &WorkloadProgress,
) -> Result<(), String> {
    for session in sessions.iter_mut() {
        session
            .connect()
            .await
            .map_err(|error| unreadable(&session.target, &error, progress))?;
    }
    let op = &op.skipping_to(C::first_offset());
    let name = match op.call {
        Call::ReadSet | Call::ReadCounter | Call::ReadBalances | Call::Txn(_) => "final-read",
        Call::Poll { .. } => "drain",
        _ => op.name(),
    };
    // The record spans all reads, so it is valid if any one server is current.
    let servers = if sessions.len() > 1 {
        "all servers"
    } else {
        sessions[0].target.answering_node()
    };
    let record = sessions[0].begin(name, op, servers);
    let read = async |session: &mut ClientSession<C>| match read_whole(session, op).await {
        Ok(value) => {
            progress.mark_reached(&session.target);
            Ok((&*session.target.server().node, value))
        }
        Err(error) => Err(unreadable(&session.target, &error, progress)),
    };
    let results: Result<Vec<_>, _> = join_all(sessions.iter_mut().map(read))
        .await
        .into_iter()
        .collect();
    match results
        .and_then(|results| agreed(op, results).inspect_err(|_| progress.count_disagreement()))
    {
        Ok(value) => {
            record.ok(&value);
            Ok(())
        }
        Err(problem) => {
            record.fail(&problem);
            Err(problem)
        }
    }
}

fn agreed(op: &WorkloadOp, mut results: Vec<(&str, Value)>) -> Result<Value, String> {
    let (first, value) = results.remove(0);
    let Some((second, other)) = results.iter().find(|(_, other)| *other != value) else {
        return Ok(value);
    };
    let about = op
        .history_key()
        .map_or(String::new(), |key| format!(" on key {key}"));
    let only = |ours: &Value, theirs: &Value| -> Vec<Value> {
        match (ours, theirs) {
            (Value::Array(ours), Value::Array(theirs))
                if !matches!(op.call, Call::ReadBalances) =>
            {
                ours.iter()
                    .filter(|one| !theirs.contains(one))
                    .cloned()
                    .collect()
            }
            _ => Vec::new(),
        }
    };
    let extras = [
        (first, *second, only(&value, other)),
        (*second, first, only(other, &value)),
    ];
    let mut extras = extras
        .iter()
        .flat_map(|(has, lacks, all)| all.iter().map(move |one| (has, lacks, one)));
    let lost = extras.clone().find_map(|(_, lacks, one)| {
        // A log's record is an offset and a value.
        let value = if let Call::Poll { .. } = op.call {
            &one[1]
        } else {
            one
        };
        Some((
            lacks,
            value.as_u64().filter(|value| was_acknowledged(*value))?,
        ))
    });
    let difference = match (lost, extras.next()) {
        (Some((lacks, value)), _) => {
            format!("{lacks} lacks the value {value}, whose write was acknowledged")
        }
        (_, Some((has, _, extra))) => format!("only {has} has {:.200}", extra.to_string()),
        _ => format!(
            "{:.200} against {:.200}",
            value.to_string(),
            other.to_string()
        ),
    };
    Err(format!(
        "{first} and {second} disagree{about}: {difference}"
    ))
}

/// Reads a whole object, in a form that is equal on equal replicas.
async fn read_whole<C: DatabaseClient>(
    session: &mut ClientSession<C>,
    op: &WorkloadOp,
) -> ClientResult<Value> {
    let mut result = session.invoke(op).await?;
    if let (Call::ReadSet, Value::Array(elements)) = (&op.call, &mut result) {
        elements.sort_by_cached_key(|element| (element.as_u64(), element.to_string()));
    }
    if let Call::Poll { mut from } = op.call {
        while let Some(next) = next_offset(&result).filter(|next| *next > from) {
            from = next;
            let more = session
                .invoke(&WorkloadOp {
                    call: Call::Poll { from },
                    ..*op
                })
                .await?;
            match (&mut result, more) {
                (Value::Array(records), Value::Array(more)) => records.extend(more),
                (_, malformed) => return Ok(malformed),
            }
        }
    }
    Ok(result)
}

/// Empties a queue through the first server. After an error, the next server comes first.
async fn drain<C: DatabaseClient>(
    sessions: &mut [ClientSession<C>],
    op: &WorkloadOp,
    progress: &WorkloadProgress,
) -> Result<(), String> {
    let session = &mut sessions[0];
    let dequeue_all = async {
        session.connect().await?;
        while !session.perform(op).await?.is_null() {}
        Ok(())
    };
    if let Err(error) = dequeue_all.await {
        let problem = unreadable(&session.target, &error, progress);
        sessions.rotate_left(1);
        return Err(problem);
    }
    // The last dequeue found the queue empty, and no enqueue has been acknowledged since.
    session
        .begin("drain", op, session.target.answering_node())
        .ok(&json!([]));
    Ok(())
}
