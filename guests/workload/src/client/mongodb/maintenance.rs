//! The administration commands of MongoDB, and its validation of a collection.

use std::sync::OnceLock;

use mongodb::bson::{Bson, Document, doc};

use super::{MongoClient, classify};
use crate::client::{
    ClientError, ClientResult, DatabaseClient, ServerHealth, await_change, changed, pause_action,
    unknown_action,
};

/// The members of the replica set before any change.
static MEMBERS: OnceLock<Vec<Bson>> = OnceLock::new();

impl MongoClient {
    async fn admin(&self, command: Document) -> ClientResult<Document> {
        self.collection
            .client()
            .database("admin")
            .run_command(command)
            .await
            .map_err(classify)
    }

    async fn command(&self, command: Document) -> ClientResult<Document> {
        let database = self
            .collection
            .client()
            .database(&self.collection.namespace().db);
        database.run_command(command).await.map_err(classify)
    }

    async fn primary(&self) -> ClientResult<String> {
        let role = self.admin(doc! { "isMaster": 1 }).await?;
        Ok(role
            .get_str("primary")
            .map_err(|_| ClientError::rejected("it knows no primary"))?
            .to_owned())
    }

    /// The connection to the primary, unless that is this one.
    async fn other_primary(&self) -> ClientResult<Option<Self>> {
        match self
            .primary()
            .await
            .and_then(|address| self.target.at(&address))
        {
            Ok(target) if target.server().node != self.target.server().node => {
                Self::connect(target).await.map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Releases all locks of backups. They outlive their connections.
    pub(super) async fn unlock(&self) {
        while self.admin(doc! { "fsyncUnlock": 1 }).await.is_ok() {}
    }

    /// Changes the members to those of the first configuration for which `keeps` holds. Returns their number.
    async fn reconfigure(&self, keeps: impl Fn(usize) -> bool) -> ClientResult<usize> {
        let mut config = self
            .admin(doc! { "replSetGetConfig": 1 })
            .await?
            .get_document("config")?
            .clone();
        let current = config.get_array("members")?;
        let all = MEMBERS.get_or_init(|| current.clone()).iter().enumerate();
        let members = Vec::from_iter(
            all.filter(|(index, _)| keeps(*index))
                .map(|(_, member)| member.clone()),
        );
        let count = members.len();
        if count != current.len() {
            config.insert("version", config.get_i32("version")? + 1);
            config.insert("members", members);
            self.admin(doc! { "replSetReconfig": config }).await?;
        }
        Ok(count)
    }

    pub(super) async fn restore_members(&self) -> ClientResult<usize> {
        self.reconfigure(|_| true).await
    }

    /// Removes a member and adds it again. The primary refuses to remove itself.
    async fn change_members(&self, choice: u64) -> ClientResult<String> {
        let count = self.restore_members().await?;
        let fewer = self
            .reconfigure(|index| index != choice as usize % count)
            .await?;
        pause_action(choice).await;
        changed(
            "after a removal, the set",
            fewer,
            self.restore_members().await?,
        )
    }

    async fn toggle_index(&self, choice: u64) -> ClientResult<String> {
        let (collection, name) = (self.collection.name(), format!("i{}", choice % 2));
        let key = if choice.is_multiple_of(2) {
            doc! { "v": 1 }
        } else {
            doc! { "_id": -1, "absent": 1 }
        };
        let create =
            doc! { "createIndexes": collection, "indexes": [{ "key": key, "name": &name }] };
        _ = self
            .command(doc! { "dropIndexes": collection, "index": name })
            .await;
        let reply = self.command(create).await?;
        changed(
            "the number of indexes",
            reply.get_i32("numIndexesBefore")?,
            reply.get_i32("numIndexesAfter")?,
        )
    }

    pub(super) async fn perform_action(&self, action: &str, choice: u64) -> ClientResult<String> {
        match action {
            "checkpoint" => self
                .admin(doc! { "fsync": 1 })
                .await
                .map(|_| "flushed its files".to_owned()),
            "backup" => {
                self.admin(doc! { "fsync": 1, "lock": true }).await?;
                pause_action(choice % 5).await;
                self.unlock().await;
                Ok("locked and unlocked its files".to_owned())
            }
            "compact" => {
                let reply = self
                    .command(doc! { "compact": self.collection.name(), "force": true })
                    .await?;
                Ok(format!(
                    "freed {} bytes",
                    reply.get("bytesFreed").unwrap_or(&Bson::Int32(0))
                ))
            }
            "transfer-leader" => {
                let (other, before) = (self.other_primary().await?, self.primary().await?);
                let step_down = doc! { "replSetStepDown": 2, "secondaryCatchUpPeriodSecs": 1 };
                other.as_ref().unwrap_or(self).admin(step_down).await?;
                let primary = async || Ok(self.primary().await.unwrap_or_else(|_| before.clone()));
                await_change("the primary", before.clone(), primary).await
            }
            "build-index" => {
                self.other_primary()
                    .await?
                    .as_ref()
                    .unwrap_or(self)
                    .toggle_index(choice)
                    .await
            }
            "change-members" => {
                self.other_primary()
                    .await?
                    .as_ref()
                    .unwrap_or(self)
                    .change_members(choice)
                    .await
            }
            _ => unknown_action(action),
        }
    }

    pub(super) async fn validate(&self) -> ClientResult<ServerHealth> {
        let name = self.collection.name();
        let result = self.command(doc! { "validate": name }).await?;
        if !result.get_bool("valid")? {
            return Ok(ServerHealth::Damaged(
                result
                    .get("errors")
                    .map(Bson::to_string)
                    .unwrap_or_default(),
            ));
        }
        let hashes = self
            .command(doc! { "dbHash": 1, "collections": [name] })
            .await?;
        Ok(ServerHealth::Sound {
            checks: "`validate` and `dbHash`",
            hash: format!("the hash {}", hashes.get_str("md5")?),
        })
    }
}
