//! NATS JetStream. Each log is a subject of one stream, with the stream's sequence numbers as offsets.

mod maintenance;

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use async_nats::ConnectOptions;
use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use async_nats::jetstream::stream::{
    Config, DirectGetErrorKind, RawMessageErrorKind, StorageType, Stream,
};
use async_nats::jetstream::{self, Context};
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::{ClientError, ClientResult, ConnectTarget, DatabaseClient, unsupported};
use crate::operation::{Call, OpVariation, WorkloadOp};

/// Each record of a poll takes one request.
const POLL_BATCH: usize = 4;
/// Where replicas have disagreed, each is asked about this many times, so that a retry cannot pass by luck.
const DISPUTED_SAMPLES: usize = 16;

/// The keys and offsets at which replicas have disagreed.
static DISPUTED: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

/// A stream's sequence number and the value there, or `None` at the end of a log.
type LogRecord = Option<(u64, Value)>;

pub struct JetStreamClient {
    target: ConnectTarget,
    context: Context,
    stream: String,
}

impl DatabaseClient for JetStreamClient {
    const UNDONE_ACTIONS: &[&str] = &["change-members"];

    async fn maintain(&mut self, action: &str, choice: u64) -> ClientResult<String> {
        self.perform_action(action, choice).await
    }

    async fn restore(&mut self) -> ClientResult<()> {
        self.scale_to(self.replicas()).await
    }

    async fn connect(target: ConnectTarget) -> ClientResult<Self> {
        let mut options = ConnectOptions::new()
            .ignore_discovered_servers()
            .max_reconnects(1);
        let (user, password) = (
            target.config.option("user"),
            target.config.option("password"),
        );
        if !user.is_empty() {
            options = options.user_and_password(user.to_owned(), password.to_owned());
        }
        #[cfg(feature = "tls")]
        if let Some(config) = super::tls::client_config() {
            options = options.require_tls(true).tls_client_config(config);
        }
        let mut context = jetstream::new(options.connect(target.server().authority()).await?);
        context.set_timeout(target.config.timeout());
        Ok(Self {
            target,
            context,
            stream: target.config.namespace(),
        })
    }

    async fn set_up(&mut self) -> ClientResult<()> {
        let config = self.target.config;
        let stream = Config {
            name: self.stream.clone(),
            subjects: vec![format!("{}.*", self.stream)],
            num_replicas: self.replicas(),
            storage: match config.option("storage") {
                "memory" => StorageType::Memory,
                _ => StorageType::File,
            },
            allow_direct: true,
            ..Config::default()
        };
        Ok(self.context.create_stream(stream).await.map(drop)?)
    }

    async fn invoke(&mut self, op: &WorkloadOp) -> ClientResult<Value> {
        let subject = format!("{}.{}", self.stream, op.key);
        match op.call {
            Call::Send(value) => {
                let ack = self
                    .context
                    .publish(subject, op.codec.encode(value).into())
                    .await?;
                Ok(json!(ack.await?.sequence))
            }
            Call::Poll { from } if op.has(OpVariation::Scan) => {
                self.consume(subject, op, from.max(1)).await
            }
            Call::Poll { mut from } => {
                let replicated = match self.target.is_final() {
                    true => self.replicated_stream().await?,
                    false => None,
                };
                let mut records = Vec::new();
                while records.len() < POLL_BATCH {
                    let record = match &replicated {
                        Some(stream) => {
                            read_from_replicas(stream, &subject, op, from.max(1)).await?
                        }
                        None => self.read_from_leader(&subject, op, from.max(1)).await?,
                    };
                    let Some((sequence, value)) = record else {
                        break;
                    };
                    records.push(json!([sequence, value]));
                    from = sequence + 1;
                }
                Ok(records.into())
            }
            _ => unsupported(op),
        }
    }
}

impl JetStreamClient {
    fn replicas(&self) -> usize {
        let config = self.target.config;
        config
            .option("replicas")
            .parse()
            .unwrap_or(config.servers.len().min(5))
    }

    /// Reads through a new consumer, and acknowledges each record.
    async fn consume(&self, subject: String, op: &WorkloadOp, from: u64) -> ClientResult<Value> {
        let config = pull::Config {
            filter_subject: subject,
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: from,
            },
            inactive_threshold: self.target.config.timeout(),
            ..pull::Config::default()
        };
        let consumer = self
            .context
            .create_consumer_on_stream(config, &self.stream)
            .await?;
        let mut messages = consumer
            .fetch()
            .max_messages(4 * POLL_BATCH)
            .messages()
            .await?;
        let (mut records, mut deliveries) = (Vec::new(), 0);
        while let Some(message) = messages.next().await {
            let message = message.map_err(ClientError::unknown)?;
            let info = message.info().map_err(ClientError::unknown)?;
            deliveries += 1;
            // A delivery can be lost on its way, and would be repeated later.
            if info.consumer_sequence != deliveries || info.delivered > 1 {
                break;
            }
            // The server moves a start beyond the end of the stream back to its end.
            if info.stream_sequence >= from {
                records.push(json!([
                    info.stream_sequence,
                    op.codec.decode(&message.payload)
                ]));
            }
            message.ack().await.map_err(ClientError::unknown)?;
        }
        Ok(records.into())
    }

    async fn read_from_leader(
        &self,
        subject: &str,
        op: &WorkloadOp,
        from: u64,
    ) -> ClientResult<LogRecord> {
        let stream = self.context.get_stream_no_info(&self.stream).await?;
        match stream.get_first_raw_message_by_subject(subject, from).await {
            Ok(message) => Ok(Some((message.sequence, op.codec.decode(&message.payload)))),
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The stream, if it has several replicas that answer direct gets, as they do since NATS 2.9.
    async fn replicated_stream(&self) -> ClientResult<Option<Stream>> {
        let stream = self.context.get_stream(&self.stream).await?;
        let info = stream.cached_info();
        // A follower that is far behind does not answer direct gets.
        let mut followers = info.cluster.iter().flat_map(|cluster| &cluster.replicas);
        if let Some(follower) = followers.find(|follower| !follower.current) {
            return Err(ClientError::rejected(format!(
                "the replica on {} is not current",
                follower.name
            )));
        }
        let is_replicated = info.config.allow_direct && info.config.num_replicas > 1;
        Ok(is_replicated.then_some(stream))
    }
}

/// Reads a record several times. A random replica answers each direct get, whichever server receives it.
async fn read_from_replicas(
    stream: &Stream,
    subject: &str,
    op: &WorkloadOp,
    from: u64,
) -> ClientResult<LogRecord> {
    let disputed = || DISPUTED.lock().unwrap_or_else(PoisonError::into_inner);
    let rounds = if disputed().contains(&(op.key, from)) {
        DISPUTED_SAMPLES
    } else {
        1
    };
    let read = async |_| match stream
        .direct_get_next_for_subject(subject, Some(from))
        .await
    {
        Ok(message) => Ok(Some((message.sequence, op.codec.decode(&message.payload)))),
        Err(error) if error.kind() == DirectGetErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    };
    let mut answers =
        try_join_all((0..rounds * stream.cached_info().config.num_replicas).map(read)).await?;
    answers.dedup();
    if let [one, other, ..] = &answers[..] {
        disputed().insert((op.key, from));
        let (one, other) = (json!(one), json!(other));
        return Err(ClientError::rejected(format!(
            "replicas disagree on key {} from offset {from}: {one} against {other}",
            op.key
        )));
    }
    Ok(answers.pop().flatten())
}
