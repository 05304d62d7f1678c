//! The actions of Redis: rewriting its files, and changing its replication.

use std::collections::BTreeMap;

use redis::aio::MultiplexedConnection;
use redis::cmd;

use super::{RedisClient, open};
use crate::client::{ClientError, ClientResult, await_change, unknown_action};

const SENTINEL_PORT: u16 = 26379;

/// The name of the first primary that a Sentinel watches, and its address.
async fn watched_primary(sentinel: &mut MultiplexedConnection) -> ClientResult<(String, String)> {
    let all: Vec<BTreeMap<String, String>> =
        cmd("SENTINEL").arg("MASTERS").query_async(sentinel).await?;
    let field = |name| all.first().and_then(|primary| primary.get(name)).cloned();
    field("name")
        .zip(field("ip"))
        .ok_or_else(|| ClientError::rejected("the Sentinel watches nothing"))
}

impl RedisClient {
    pub(super) async fn info(&mut self, section: &str, field: &str) -> ClientResult<String> {
        let text: String = self.call(("INFO", section)).await?;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        value
            .map(str::to_owned)
            .ok_or_else(|| ClientError::rejected(format!("`INFO` has no `{field}`")))
    }

    /// Runs a command that forks, and waits until the child has succeeded.
    async fn in_background(
        &mut self,
        command: &[&str],
        [running, status]: [&str; 2],
    ) -> ClientResult<String> {
        self.call::<()>(command).await?;
        let running = async || self.info("persistence", running).await;
        await_change("", "1".to_owned(), running).await?;
        match self.info("persistence", status).await? {
            result if result == "ok" => Ok(format!("{status} is ok")),
            result => Err(ClientError::unknown(format!("{status} is {result}"))),
        }
    }

    /// `FAILOVER` would confuse Sentinels, so it is only used if the node has none.
    async fn fail_over(&mut self) -> ClientResult<String> {
        let Ok(mut sentinel) = open(
            self.target.config,
            &format!("{}:{SENTINEL_PORT}", self.target.server().host),
        )
        .await
        else {
            self.call::<()>(("FAILOVER", "TIMEOUT", 1000)).await?;
            return await_change("its role", "master".to_owned(), async || {
                self.info("replication", "role").await
            })
            .await;
        };
        let (name, before) = watched_primary(&mut sentinel).await?;
        cmd("SENTINEL")
            .arg(("FAILOVER", name))
            .exec_async(&mut sentinel)
            .await?;
        await_change("the primary", before, async || {
            Ok(watched_primary(&mut sentinel).await?.1)
        })
        .await
    }

    pub(super) async fn perform_action(&mut self, action: &str) -> ClientResult<String> {
        match action {
            "rewrite-log" => {
                self.in_background(
                    &["BGREWRITEAOF"],
                    ["aof_rewrite_in_progress", "aof_last_bgrewrite_status"],
                )
                .await
            }
            "snapshot" => {
                self.in_background(
                    &["BGSAVE"],
                    ["rdb_bgsave_in_progress", "rdb_last_bgsave_status"],
                )
                .await
            }
            "resync" => {
                let peer = if self.info("replication", "role").await? == "master" {
                    "replica"
                } else {
                    "master"
                };
                match self.call(("CLIENT", "KILL", "TYPE", peer)).await? {
                    0_u64 => Err(ClientError::rejected("it has no replication link")),
                    count => Ok(format!("closed {count} of its replication links")),
                }
            }
            "failover" if self.routing.is_some() => self.take_over_shard().await,
            "failover" => self.fail_over().await,
            _ => unknown_action(action),
        }
    }
}
