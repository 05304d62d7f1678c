//! NATS JetStream. Each log is a subject of one stream, with the stream's sequence numbers as offsets.

use async_nats::ConnectOptions;
use async_nats::jetstream::stream::{Config, RawMessageErrorKind, StorageType};
use async_nats::jetstream::{self, Context};
use serde_json::{Value, json};

use super::{ClientResult, ConnectTarget, DatabaseClient, unsupported};
use crate::operation::{Call, WorkloadOp};

/// Each record of a poll takes one request.
const POLL_BATCH: usize = 4;

pub struct JetStreamClient {
    target: ConnectTarget,
    context: Context,
    stream: String,
}

impl DatabaseClient for JetStreamClient {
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
            num_replicas: config
                .option("replicas")
                .parse()
                .unwrap_or(config.servers.len().min(5)),
            storage: match config.option("storage") {
                "memory" => StorageType::Memory,
                _ => StorageType::File,
            },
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
            Call::Poll { mut from } => {
                let stream = self.context.get_stream_no_info(&self.stream).await?;
                let mut records = Vec::new();
                while records.len() < POLL_BATCH {
                    let message = match stream
                        .get_first_raw_message_by_subject(&subject, from.max(1))
                        .await
                    {
                        Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => break,
                        other => other?,
                    };
                    records.push(json!([message.sequence, op.codec.decode(&message.payload)]));
                    from = message.sequence + 1;
                }
                Ok(records.into())
            }
            _ => unsupported(op),
        }
    }
}
