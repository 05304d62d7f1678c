//! A campaign's subjects and streams: their names, creation and removal.

use std::collections::BTreeSet;
use std::time::Duration;

use async_nats::Subscriber;
use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::link::{MIN_TIMEOUT, NatsLink, NatsResult, only_fatal, optional};
use crate::wire::PeerIdentity;

pub const ANNOUNCE: &str = "chaosrun.announce";
/// A new worker sends its id here, and coordinators answer on its [`welcome`] subject.
pub const DISCOVER: &str = "chaosrun.discover";
/// Carries the id of a campaign that is over.
pub const ENDED: &str = "chaosrun.ended";
/// The coordinator's name in the work queue. A worker's is its id.
pub const RESULTS: &str = "results";
const REGISTRY: &str = "KV_chaosrun";
/// The copies of each stream in a cluster, so that a campaign survives the loss of one server.
const REPLICAS: u8 = 3;

pub fn welcome(worker: u64) -> String {
    format!("chaosrun.welcome.{worker}")
}

/// One campaign on one connection.
#[derive(Clone)]
pub struct CampaignLink {
    pub link: NatsLink,
    pub id: u64,
}

impl CampaignLink {
    pub fn new(link: &NatsLink, id: u64) -> Self {
        Self {
            link: link.clone(),
            id,
        }
    }

    pub fn subject(&self, rest: &str) -> String {
        format!("chaosrun.{}.{rest}", self.id)
    }

    pub fn bucket(&self) -> String {
        format!("chaosrun_{}", self.id)
    }

    pub fn bucket_stream(&self) -> String {
        format!("OBJ_{}", self.bucket())
    }

    fn queue_stream(&self) -> String {
        format!("QUEUE_{}", self.bucket())
    }

    fn registry_key(&self) -> String {
        format!("$KV.chaosrun.{}", self.id)
    }

    async fn create_stream(&self, name: &str, mut config: Value) -> NatsResult {
        config["name"] = name.into();
        config["storage"] = "file".into();
        config["discard"] = "new".into();
        let call = format!("STREAM.CREATE.{name}");
        if self.link.client.server_info().cluster.is_some() {
            let mut replicated = config.clone();
            replicated["num_replicas"] = REPLICAS.into();
            // This fails in a cluster that is too small or has already lost a server.
            if self.link.api(&call, replicated).await.is_ok() {
                return Ok(());
            }
        }
        match self.link.api(&call, config).await {
            // Another coordinator or another version of the server may have created it.
            Err(fault) if !self.has_stream(name).await? => Err(fault),
            _ => Ok(()),
        }
    }

    async fn has_stream(&self, name: &str) -> NatsResult<bool> {
        let call = format!("STREAM.INFO.{name}");
        Ok(optional(self.link.api(&call, Value::Null).await)?.is_some())
    }

    /// Waits until a [removal](Self::remove) that has begun erases the campaign's key, which is its last
    /// step. The server unlists a stream before it deletes its directory. A stream of the same name that is
    /// created in between loses its files, and then accepts messages without ever delivering one.
    async fn await_removal(&self, limit: Duration) -> NatsResult {
        if self.has_stream(&self.bucket_stream()).await?
            && self.has_stream(&self.queue_stream()).await?
        {
            return Ok(());
        }
        let key = self.registry_key();
        let erased = async {
            while self.link.read(REGISTRY, &key, 1).await.is_ok() {
                sleep(limit / 20).await;
            }
        };
        // The key stays if the streams were lost in another way.
        let _ = timeout(limit, erased).await;
        Ok(())
    }

    async fn delete_stream(&self, name: String) -> NatsResult {
        optional(
            self.link
                .api(&format!("STREAM.DELETE.{name}"), Value::Null)
                .await,
        )
        .map(drop)
    }

    /// Creates what is missing. The queue is always new, as a crash can leave consumers ahead of it.
    pub async fn create(&self, identity: &PeerIdentity, lease: Duration) -> NatsResult {
        self.await_removal(lease.min(MIN_TIMEOUT)).await?;
        self.delete_stream(self.queue_stream()).await?;
        let registry = json!({
            "subjects": ["$KV.chaosrun.>"],
            "max_msgs_per_subject": 1,
            "allow_direct": true,
        });
        let register = async {
            self.create_stream(REGISTRY, registry).await?;
            self.link
                .store(self.registry_key(), json!(identity).to_string().into())
                .await
        };
        // The registry outlives campaigns, so it may be on a server that is down. Only cleanup reads it.
        only_fatal(register.await)?;
        let subjects = ["C", "M"].map(|kind| format!("$O.{}.{kind}.>", self.bucket()));
        let bucket = json!({ "subjects": subjects, "allow_direct": true });
        self.create_stream(&self.bucket_stream(), bucket).await?;
        let queue = json!({
            "subjects": [self.subject("queue.*")],
            "retention": "workqueue",
            // Removes the jobs of dead workers.
            "max_age": 2 * nanoseconds(lease),
        });
        self.create_stream(&self.queue_stream(), queue).await
    }

    /// Starts the delivery of the queue's messages for `name`.
    pub async fn consume(&self, name: &str, lease: Duration) -> NatsResult<Subscriber> {
        self.delete_consumer(name).await?;
        let inbox = self.link.client.new_inbox();
        let messages = self.link.subscribe(&inbox).await?;
        let (stream, filter) = (self.queue_stream(), self.subject(&format!("queue.{name}")));
        let config = json!({
            "durable_name": name,
            "filter_subject": filter,
            "deliver_subject": inbox,
            "deliver_policy": "all",
            "ack_policy": "explicit",
            "ack_wait": nanoseconds(lease) / 2,
            // Limit unacknowledged deliveries, so that a burst of jobs cannot delay heartbeats.
            "max_ack_pending": 32,
            "inactive_threshold": nanoseconds(lease),
            "mem_storage": true,
        });
        let request = json!({ "stream_name": stream, "config": config });
        self.link
            .api(
                &format!("CONSUMER.CREATE.{stream}.{name}.{filter}"),
                request,
            )
            .await?;
        Ok(messages)
    }

    pub async fn check_consumer(&self, name: &str) -> NatsResult {
        let call = format!("CONSUMER.INFO.{}.{name}", self.queue_stream());
        self.link.api(&call, Value::Null).await.map(drop)
    }

    pub async fn delete_consumer(&self, name: &str) -> NatsResult {
        let call = format!("CONSUMER.DELETE.{}.{name}", self.queue_stream());
        optional(self.link.api(&call, Value::Null).await).map(drop)
    }

    pub async fn enqueue(&self, name: &str, message: Bytes) -> NatsResult {
        self.link
            .store(self.subject(&format!("queue.{name}")), message)
            .await
            .map(drop)
    }

    /// Dismisses the workers and deletes all data.
    pub async fn remove(&self) -> NatsResult {
        self.link.send(ENDED, &self.id).await?;
        let streams = [self.bucket_stream(), self.queue_stream()];
        let deleted = join_all(streams.map(|name| self.delete_stream(name))).await;
        only_fatal(self.link.erase(REGISTRY, &self.registry_key()).await)?;
        deleted.into_iter().collect()
    }

    /// Removes the campaign if the server has no connection to its coordinator. That is safe even if the
    /// coordinator is only cut off, since it recreates everything.
    pub async fn remove_if_dead(self) -> NatsResult {
        let ping = self
            .link
            .with_lease(MIN_TIMEOUT)
            .request(self.subject("ping"), Bytes::new())
            .await;
        match optional(ping) {
            Ok(None) => only_fatal(self.remove().await),
            other => only_fatal(other),
        }
    }
}

/// Removes the dead campaigns, apart from `own`.
pub async fn sweep(link: &NatsLink, own: Option<u64>) -> NatsResult {
    let keys = match link.subjects(REGISTRY).await {
        Ok(keys) => keys,
        unavailable => only_fatal(unavailable).map(|()| Vec::new())?,
    };
    // A crash of the server can lose a campaign's key and keep its streams.
    let streams = link.api("STREAM.NAMES", Value::Null).await?;
    let streams = streams["streams"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    let id_of = |name: &str| {
        let prefixes = ["$KV.chaosrun.", "OBJ_chaosrun_", "QUEUE_chaosrun_"];
        prefixes
            .iter()
            .find_map(|prefix| name.strip_prefix(prefix)?.parse().ok())
    };
    let ids: BTreeSet<u64> = keys
        .iter()
        .map(String::as_str)
        .chain(streams)
        .filter_map(id_of)
        .collect();
    let others = ids.into_iter().filter(|id| Some(*id) != own);
    join_all(others.map(|id| CampaignLink::new(link, id).remove_if_dead()))
        .await
        .into_iter()
        .collect()
}

fn nanoseconds(lease: Duration) -> u64 {
    lease.max(MIN_TIMEOUT).as_nanos() as u64
}
