//! The actions of etcd's maintenance and cluster APIs, and its hash of all keys.

use etcd_client::{AlarmAction, AlarmType, CompactionOptions, MemberAddOptions, ResponseHeader};

use super::{EtcdClient, watch};
use crate::client::{
    ClientError, ClientResult, DatabaseClient, ServerHealth, changed, pause_action, unknown_action,
};

/// The port of learners that never start, on the loopback address of each member.
const LEARNER_URL: &str = "http://127.0.0.1:1";

impl EtcdClient {
    pub(super) async fn perform_action(
        &mut self,
        action: &str,
        choice: u64,
    ) -> ClientResult<String> {
        // A status waits while the member restores its store, so only actions that need one ask for it.
        match action {
            "compact" => {
                let kept = [0, 0, 1, 3, 10, 100][choice as usize % 6];
                let status = self.client.status().await?;
                let revision = (status.header().map_or(0, ResponseHeader::revision) - kept).max(1);
                // A physical compaction also waits until the old revisions are deleted.
                let options = choice
                    .is_multiple_of(5)
                    .then(|| CompactionOptions::new().with_physical());
                self.client.compact(revision, options).await?;
                watch::note_compaction(revision);
                Ok(format!("the history now starts at revision {revision}"))
            }
            "defragment" => {
                self.client.defragment().await?;
                let size = self.client.status().await?.db_size();
                Ok(format!("the database now has {size} bytes"))
            }
            "backup" => {
                let (mut snapshot, mut bytes) = (self.client.snapshot().await?, 0);
                while let Some(part) = snapshot.message().await? {
                    bytes += part.blob().len();
                }
                Ok(format!("received a snapshot of {bytes} bytes"))
            }
            "transfer-leader" => {
                let status = self.client.status().await?;
                let own = status.header().map_or(0, ResponseHeader::member_id);
                self.take_leadership(status.leader(), own).await
            }
            "change-members" => self.add_and_remove_learner(choice).await,
            _ => unknown_action(action),
        }
    }

    async fn take_leadership(&mut self, leader: u64, own: u64) -> ClientResult<String> {
        let members = self.client.member_list().await?;
        let member = members
            .members()
            .iter()
            .find(|member| member.id() == leader && leader != own);
        let url = member.and_then(|member| member.client_urls().first());
        let url = url.ok_or_else(|| ClientError::rejected("no other member leads"))?;
        Self::connect(self.target.at(url)?)
            .await?
            .client
            .move_leader(own)
            .await?;
        changed("the leader", leader, self.client.status().await?.leader())
    }

    /// A learner does not vote, so one that stays behind does no harm.
    async fn add_and_remove_learner(&mut self, choice: u64) -> ClientResult<String> {
        let members = self.client.member_list().await?;
        let left = members
            .members()
            .iter()
            .find(|member| member.peer_urls() == [LEARNER_URL]);
        let id = match left {
            Some(learner) => learner.id(),
            None => {
                let options = MemberAddOptions::new().with_is_learner();
                let added = self.client.member_add([LEARNER_URL], Some(options)).await?;
                pause_action(choice).await;
                added.member().map_or(0, |member| member.id())
            }
        };
        let count = self.client.member_remove(id).await?.members().len();
        Ok(format!(
            "the learner {id:x} joined and left {count} members"
        ))
    }

    pub(super) async fn hash_and_alarms(&mut self) -> ClientResult<ServerHealth> {
        let alarms = self
            .client
            .alarm(AlarmAction::Get, AlarmType::None, None)
            .await?;
        if alarms
            .alarms()
            .iter()
            .any(|alarm| alarm.alarm() == AlarmType::Corrupt)
        {
            return Ok(ServerHealth::Damaged(
                "the alarm CORRUPT is active".to_owned(),
            ));
        }
        let reply = self.client.hash_kv(0).await?;
        let (first, last) = (
            reply.compact_version(),
            reply.header().map_or(0, ResponseHeader::revision),
        );
        let hash = format!("the hash {:x} of revisions {first} to {last}", reply.hash());
        Ok(ServerHealth::Sound {
            checks: "`HashKV` and the alarms",
            hash,
        })
    }
}
