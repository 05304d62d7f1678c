//! Requests with deadlines, and what their errors mean.
//!
//! JetStream replies are read as plain JSON: the client's typed replies need fields that nats-server 2.9 does
//! not send, and its errors often hide the server's error code.

use std::time::Duration;

use async_nats::jetstream::ErrorCode;
use async_nats::{Client, Message, RequestErrorKind, Subscriber};
use bytes::Bytes;
use futures_util::StreamExt;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{DistributedError, ServerOptions, wire};

/// Even with a short lease, a loaded server gets this long to answer.
pub const MIN_TIMEOUT: Duration = Duration::from_secs(2);

/// This many [`NatsFault::Stalled`] without a finished job in between count as a full store.
const MAX_STALLS: u32 = 3;

#[derive(Debug, thiserror::Error)]
pub enum NatsFault {
    #[error(transparent)]
    Fatal(#[from] DistributedError),
    /// Nobody listens on the subject, or a stream, consumer or message is gone or corrupt.
    #[error("the campaign's data is gone")]
    Missing,
    /// The connection works, but a request got no reply. Servers do not report a full disk in any other way.
    #[error("the server answers but JetStream does not, so its disk is probably full or stuck")]
    Stalled,
    #[error("no answer")]
    TimedOut,
    #[error("{0}")]
    Transient(String),
}

impl NatsFault {
    /// Makes a stall fatal if it is one too many.
    pub fn count_stall(self, stalls: &mut u32) -> Self {
        if matches!(self, Self::Stalled) {
            *stalls += 1;
            if *stalls >= MAX_STALLS {
                return DistributedError::StoreFull(self.to_string()).into();
            }
        }
        self
    }
}

pub type NatsResult<T = ()> = Result<T, NatsFault>;

/// Turns [`NatsFault::Missing`] into `None`.
pub fn optional<T>(result: NatsResult<T>) -> NatsResult<Option<T>> {
    match result {
        Err(NatsFault::Missing) => Ok(None),
        result => result.map(Some),
    }
}

/// Ignores the errors that a later retry may overcome.
pub fn only_fatal<T>(result: NatsResult<T>) -> NatsResult {
    match result {
        Err(fault @ NatsFault::Fatal(_)) => Err(fault),
        _ => Ok(()),
    }
}

fn transient(error: impl ToString) -> NatsFault {
    NatsFault::Transient(wire::printable(&error.to_string()))
}

#[derive(Clone)]
pub struct NatsLink {
    pub client: Client,
    timeout: Duration,
}

impl NatsLink {
    pub fn new(client: Client, lease: Duration) -> Self {
        Self {
            client,
            timeout: lease.max(MIN_TIMEOUT),
        }
    }

    pub fn with_lease(&self, lease: Duration) -> Self {
        Self::new(self.client.clone(), lease)
    }

    async fn in_time<T>(&self, future: impl Future<Output = T>) -> NatsResult<T> {
        timeout(self.timeout, future)
            .await
            .map_err(|_| NatsFault::TimedOut)
    }

    pub async fn subscribe(&self, subject: impl Into<String>) -> NatsResult<Subscriber> {
        self.in_time(self.client.subscribe(subject.into()))
            .await?
            .map_err(transient)
    }

    /// Publishes without waiting for the server.
    pub async fn send(&self, subject: impl Into<String>, message: &impl Serialize) -> NatsResult {
        self.in_time(self.client.publish(subject.into(), wire::encode(message)))
            .await?
            .map_err(transient)
    }

    /// Removes a delivered message from the work queue.
    pub async fn acknowledge(&self, message: &Message) -> NatsResult {
        match &message.reply {
            Some(reply) if reply.starts_with("$JS.ACK.") => self.send(reply.as_str(), &()).await,
            _ => Ok(()),
        }
    }

    pub async fn request(&self, subject: String, payload: Bytes) -> NatsResult<Message> {
        self.in_time(self.client.request(subject, payload))
            .await?
            .map_err(|error| match error.kind() {
                RequestErrorKind::NoResponders => NatsFault::Missing,
                _ => transient(error),
            })
    }

    /// A round trip that does not involve JetStream.
    async fn echo(&self) -> NatsResult {
        let inbox = self.client.new_inbox();
        let mut echoes = self.subscribe(&inbox).await?;
        self.send(inbox, &()).await?;
        echoes.next().await.map(drop).ok_or(NatsFault::Missing)
    }

    /// Publishes to a stream or to JetStream's API, and returns the reply.
    pub async fn store(&self, subject: String, payload: Bytes) -> NatsResult<Value> {
        let mut is_reachable = false;
        let probe = async {
            sleep(self.timeout / 2).await;
            is_reachable = matches!(timeout(self.timeout / 8, self.echo()).await, Ok(Ok(())));
            std::future::pending().await
        };
        let reply = tokio::select! {
            reply = self.request(subject, payload) => reply,
            never = probe => never,
        };
        let reply = match reply {
            Err(NatsFault::TimedOut) if is_reachable => return Err(NatsFault::Stalled),
            reply => reply?,
        };
        let reply: Value = serde_json::from_slice(&reply.payload).map_err(transient)?;
        match reply.get("error") {
            Some(error) => Err(classify(error)),
            None => Ok(reply),
        }
    }

    pub async fn api(&self, call: &str, body: Value) -> NatsResult<Value> {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.store(format!("$JS.API.{call}"), body.into()).await
    }

    /// Checks that JetStream answers. Its absence is only fatal at first, since a server may be starting.
    pub async fn check_jetstream(&self, server: &ServerOptions, is_first: bool) -> NatsResult {
        if optional(self.api("INFO", Value::Null).await)?.is_some() {
            return Ok(());
        }
        let error = DistributedError::NoJetstream(server.redacted_url());
        Err(if is_first {
            error.into()
        } else {
            transient(error)
        })
    }

    /// Reads a subject's next message and its sequence number, without a consumer.
    pub async fn read(&self, stream: &str, subject: &str, from: u64) -> NatsResult<(u64, Bytes)> {
        let query = json!({ "seq": from, "next_by_subj": subject });
        let reply = self
            .request(
                format!("$JS.API.DIRECT.GET.{stream}"),
                query.to_string().into(),
            )
            .await?;
        let sequence = reply.headers.and_then(|headers| {
            headers
                .get(async_nats::header::NATS_SEQUENCE)?
                .as_str()
                .parse()
                .ok()
        });
        Ok((sequence.ok_or(NatsFault::Missing)?, reply.payload))
    }

    /// The subjects that have messages in a stream.
    pub async fn subjects(&self, stream: &str) -> NatsResult<Vec<String>> {
        let info = self
            .api(
                &format!("STREAM.INFO.{stream}"),
                json!({ "subjects_filter": ">" }),
            )
            .await?;
        let subjects = info["state"]["subjects"].as_object();
        Ok(subjects
            .into_iter()
            .flat_map(|map| map.keys().cloned())
            .collect())
    }

    /// Deletes a subject's messages one by one. After a purge by subject, nats-server 2.9.10 counts the
    /// purged bytes against its storage limit until it restarts.
    pub async fn erase(&self, stream: &str, subject: &str) -> NatsResult {
        let mut from = 1;
        while let Some((sequence, _)) = optional(self.read(stream, subject, from).await)? {
            from = sequence.saturating_add(1);
            let message = json!({ "seq": sequence, "no_erase": true });
            self.api(&format!("STREAM.MSG.DELETE.{stream}"), message)
                .await?;
        }
        Ok(())
    }
}

fn classify(error: &Value) -> NatsFault {
    let text = wire::printable(error["description"].as_str().unwrap_or("unknown error"));
    let is_full = ["no space", "quota", "maximum bytes"]
        .iter()
        .any(|words| text.contains(words));
    match serde_json::from_value(error["err_code"].clone()).unwrap_or_default() {
        _ if is_full => DistributedError::StoreFull(text).into(),
        ErrorCode::ACCOUNT_RESOURCES_EXCEEDED
        | ErrorCode::INSUFFICIENT_RESOURCES
        | ErrorCode::STORAGE_RESOURCES_EXCEEDED => DistributedError::StoreFull(text).into(),
        ErrorCode::MAXIMUM_CONSUMERS_LIMIT
        | ErrorCode::MAXIMUM_STREAMS_LIMIT
        | ErrorCode::STREAM_MAX_BYTES_REQUIRED
        | ErrorCode::CONSUMER_MAX_PENDING_ACK_EXCESS => DistributedError::Limit(text).into(),
        ErrorCode::STREAM_NOT_FOUND
        | ErrorCode::CONSUMER_NOT_FOUND
        | ErrorCode::JETSTREAM_NOT_ENABLED
        | ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT => NatsFault::Missing,
        _ => NatsFault::Transient(text),
    }
}
