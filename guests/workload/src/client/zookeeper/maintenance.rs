//! The actions of ZooKeeper, and its comparison of each transaction's digest with the leader's.

use std::sync::OnceLock;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use zookeeper_client::{CreateMode, EnsembleUpdate};

use super::ZooKeeperClient;
use crate::client::{
    ClientError, ClientResult, DatabaseClient, ServerHealth, await_change, pause_action,
    unknown_action,
};

/// The lines `server.ID=ADDRESSES` of the voters before any change.
static MEMBERS: OnceLock<Vec<String>> = OnceLock::new();

fn is_voter(member: &str) -> bool {
    member.contains(":participant")
}

impl ZooKeeperClient {
    async fn members(&self) -> ClientResult<Vec<String>> {
        self.client.sync("/zookeeper/config").await?;
        let text = String::from_utf8(self.client.get_config().await?.0)?;
        Ok(text
            .lines()
            .filter(|line| line.starts_with("server."))
            .map(str::to_owned)
            .collect())
    }

    async fn update(&self, member: &str) -> ClientResult<()> {
        // A member that joins must name its client port.
        let mut member = member.to_owned();
        if !member.contains(';') {
            member += &format!(";{}", self.target.server().port);
        }
        let [joinings, leavings] = [Some(&*member), None].map(Option::into_iter);
        let update = EnsembleUpdate::Incremental { joinings, leavings };
        Ok(self.client.update_ensemble(update, None).await.map(drop)?)
    }

    /// Gives the members their votes back, and returns all voters.
    pub(super) async fn restore_members(&self) -> ClientResult<&'static [String]> {
        let mut current = self.members().await?;
        current.retain(|member| is_voter(member));
        let all = MEMBERS.get_or_init(|| current.clone());
        for member in all
            .iter()
            .filter(|member| !current.iter().any(|other| other.starts_with(*member)))
        {
            self.update(member).await?;
        }
        Ok(all)
    }

    /// Makes any voter an observer for a while; a leader then hands over to another. A member that is removed
    /// instead could not restart.
    async fn change_members(&mut self, choice: u64) -> ClientResult<String> {
        let all = self.restore_members().await?;
        let Some(member) = all
            .get(choice as usize % all.len().max(1))
            .filter(|_| all.len() > 2)
        else {
            return Err(ClientError::rejected(
                "the ensemble has fewer than three voters",
            ));
        };
        // The change itself can break this connection, so the member must be restored in any case.
        let demoted = self
            .update(&member.replace(":participant", ":observer"))
            .await;
        pause_action(choice).await;
        let target = self.target;
        let restore = async || {
            let attempt = async { Self::connect(target).await?.restore_members().await };
            Ok(attempt.await.map_or(all.len() - 1, <[_]>::len))
        };
        demoted.and(
            await_change(
                "after a demotion, the number of voters",
                all.len() - 1,
                restore,
            )
            .await,
        )
    }

    /// The end of a session is one transaction that deletes all of its znodes.
    async fn close_session(&self, choice: u64) -> ClientResult<String> {
        let (owner, parent) = (
            Self::connect(self.target).await?,
            format!("{}/session-{choice}", self.root),
        );
        owner.mkdir(&parent).await?;
        for _ in 0..=choice % 8 {
            owner
                .create(
                    &format!("{parent}/n"),
                    b"ephemeral",
                    CreateMode::EphemeralSequential,
                )
                .await?;
        }
        let count = async || Ok(self.client.list_children(&parent).await?.len());
        self.client.sync(&parent).await?;
        let before = count().await?;
        drop(owner);
        await_change("the number of its znodes", before, count).await
    }

    pub(super) async fn perform_action(
        &mut self,
        action: &str,
        choice: u64,
    ) -> ClientResult<String> {
        match action {
            "change-members" => self.change_members(choice).await,
            "close-session" => self.close_session(choice).await,
            _ => unknown_action(action),
        }
    }

    async fn digest_mismatches(&self) -> ClientResult<u64> {
        let (mut socket, mut text) = (
            TcpStream::connect(self.target.address().await?).await?,
            String::new(),
        );
        socket.write_all(b"mntr").await?;
        socket.read_to_string(&mut text).await?;
        match text
            .lines()
            .find_map(|line| line.strip_prefix("zk_digest_mismatches_count"))
        {
            Some(count) => Ok(count.trim().parse()?),
            None => Err(ClientError::rejected(format!(
                "`mntr` reports no digests: {text:.100}"
            ))),
        }
    }

    /// A write makes the server compare its digest with the leader's. Earlier mismatches do not count,
    /// because a snapshot can be one transaction ahead of its digest.
    pub(super) async fn compare_digests(&self) -> ClientResult<ServerHealth> {
        self.client.sync(&self.root).await?;
        let before = self.digest_mismatches().await?;
        self.client.set_data(&self.root, &[], None).await?;
        Ok(match self.digest_mismatches().await? {
            count if count == before => ServerHealth::Sound {
                checks: "the comparison of digests",
                hash: String::new(),
            },
            count => ServerHealth::Damaged(format!(
                "its digest differs from the leader's, and has done so {count} times"
            )),
        })
    }
}
