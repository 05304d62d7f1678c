//! The actions of JetStream's API on a stream.

use futures_util::StreamExt;
use serde_json::{Value, json};

use super::JetStreamClient;
use crate::client::{ClientError, ClientResult, await_change, pause_action, unknown_action};

impl JetStreamClient {
    async fn request(&self, what: &str, body: Value) -> ClientResult<Value> {
        let reply: Value = self
            .context
            .request(format!("STREAM.{what}.{}", self.stream), &body)
            .await?;
        match reply["error"]["description"].as_str() {
            Some(error) => Err(ClientError::rejected(error)),
            None => Ok(reply),
        }
    }

    pub(super) async fn scale_to(&self, replicas: usize) -> ClientResult<()> {
        let mut config = self.request("INFO", json!({})).await?["config"].take();
        if config["num_replicas"] != replicas {
            config["num_replicas"] = replicas.into();
            self.request("UPDATE", config).await?;
        }
        Ok(())
    }

    /// Removes a replica, and makes a new one. That one receives the whole stream.
    async fn change_members(&self, choice: u64) -> ClientResult<String> {
        let current = async || {
            let info = self.request("INFO", json!({})).await.unwrap_or_default();
            let followers = info["cluster"]["replicas"].as_array().into_iter().flatten();
            Ok(1 + followers
                .filter(|follower| follower["current"] == true)
                .count()
                == self.replicas())
        };
        self.scale_to(self.replicas()).await?;
        // An operator would not remove a replica while another is behind.
        if !current().await? {
            return Err(ClientError::rejected("a replica is behind"));
        }
        self.scale_to(self.replicas() - 1).await?;
        pause_action(choice).await;
        self.scale_to(self.replicas()).await?;
        await_change("", false, current)
            .await
            .map(|_| "a new replica has caught up".to_owned())
    }

    /// Writes to a subject that no log uses, and deletes that from the middle of the stream.
    async fn delete_messages(&self, choice: u64) -> ClientResult<String> {
        let (subject, mut last) = (format!("{}.deleted", self.stream), 0);
        for _ in 0..=choice % 4 {
            let payload = vec![b'x'; 64 << (choice % 11)];
            last = self
                .context
                .publish(subject.clone(), payload.into())
                .await?
                .await?
                .sequence;
        }
        if choice.is_multiple_of(3) {
            self.request("MSG.DELETE", json!({ "seq": last })).await?;
            return Ok(format!("erased message {last}"));
        }
        Ok(format!(
            "purged {}",
            self.request("PURGE", json!({ "filter": subject })).await?["purged"]
        ))
    }

    async fn backup(&self) -> ClientResult<String> {
        let client = self.context.client();
        let (inbox, mut bytes) = (client.new_inbox(), 0);
        let mut chunks = client.subscribe(inbox.clone()).await?;
        self.request(
            "SNAPSHOT",
            json!({ "deliver_subject": inbox, "no_consumers": true }),
        )
        .await?;
        while let Some(chunk) = chunks
            .next()
            .await
            .filter(|chunk| !chunk.payload.is_empty())
        {
            bytes += chunk.payload.len();
            if let Some(reply) = chunk.reply {
                client.publish(reply, "".into()).await?;
            }
        }
        match bytes {
            0 => Err(ClientError::unknown("the snapshot is empty")),
            _ => Ok(format!("received a snapshot of {bytes} bytes")),
        }
    }

    pub(super) async fn perform_action(&self, action: &str, choice: u64) -> ClientResult<String> {
        match action {
            "delete-messages" => self.delete_messages(choice).await,
            "backup" => self.backup().await,
            "transfer-leader" => {
                let before = self.request("INFO", json!({})).await?["cluster"]["leader"].take();
                self.request("LEADER.STEPDOWN", json!({})).await?;
                let leader = async || {
                    let mut info = self.request("INFO", json!({})).await.unwrap_or_default();
                    let leader = info["cluster"]["leader"].take();
                    Ok(if leader.is_string() {
                        leader
                    } else {
                        before.clone()
                    })
                };
                await_change("the leader", before.clone(), leader).await
            }
            "change-members" => self.change_members(choice).await,
            _ => unknown_action(action),
        }
    }
}
