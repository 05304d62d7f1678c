//! ZooKeeper. A set is the children of a znode, and a lock an ephemeral znode whose zxid is the token.

mod maintenance;

use std::time::Duration;

use serde_json::{Value, json};
use zookeeper_client::{Acls, Client, CreateMode, Error, Stat};

use super::{
    ClientError, ClientResult, ConnectTarget, DatabaseClient, LEASE_SECONDS, ServerHealth,
    unsupported,
};
use crate::config::GeneratorKind;
use crate::operation::{Call, WorkloadOp};
use crate::value::ValueCodec;

pub struct ZooKeeperClient {
    target: ConnectTarget,
    client: Client,
    root: String,
}

fn classify(error: Error) -> ClientError {
    match error {
        Error::BadVersion | Error::NodeExists | Error::NoNode => ClientError::rejected(error),
        _ => error.into(),
    }
}

fn if_exists<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NoNode) => Ok(None),
        other => other.map(Some),
    }
}

impl ZooKeeperClient {
    async fn create(&self, path: &str, data: &[u8], mode: CreateMode) -> Result<Stat, Error> {
        Ok(self
            .client
            .create(path, data, &mode.with_acls(Acls::anyone_all()))
            .await?
            .0)
    }

    async fn mkdir(&self, path: &str) -> Result<(), Error> {
        self.client
            .mkdir(path, &CreateMode::Persistent.with_acls(Acls::anyone_all()))
            .await
    }

    /// Makes the next read linearizable. `sync` does not, because it needs no quorum.
    async fn catch_up(&self) -> Result<(), Error> {
        if !self.target.reads_locally() {
            self.client.set_data(&self.root, &[], None).await?;
        }
        Ok(())
    }

    async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>, Error> {
        self.catch_up().await?;
        if_exists(self.client.get_data(path).await)
    }

    async fn request(&self, op: &WorkloadOp) -> Result<Value, Error> {
        let path = format!("{}/{}", self.root, op.key);
        let data = op
            .written()
            .map_or(Vec::new(), |value| op.codec.encode(value).into_bytes());
        Ok(match op.call {
            Call::Read => op
                .codec
                .decode_option(self.read(&path).await?.map(|(data, _)| data)),
            Call::Write(_) => {
                if if_exists(self.client.set_data(&path, &data, None).await)?.is_none() {
                    self.create(&path, &data, CreateMode::Persistent).await?;
                }
                Value::Null
            }
            Call::Clear => self
                .client
                .delete(&path, None)
                .await
                .map(|()| Value::Null)?,
            Call::Cas { old, .. } => match self.read(&path).await? {
                Some((stored, stat)) if op.codec.decode(&stored) == old => {
                    self.client
                        .set_data(&path, &data, Some(stat.version))
                        .await?;
                    json!(true)
                }
                _ => json!(false),
            },
            Call::Insert(value) => {
                let child = format!("{path}/{value}");
                if if_exists(self.create(&child, &data, CreateMode::Persistent).await)?.is_none() {
                    self.mkdir(&path).await?;
                    self.create(&child, &data, CreateMode::Persistent).await?;
                }
                Value::Null
            }
            Call::ReadSet => {
                self.catch_up().await?;
                let children = if_exists(self.client.list_children(&path).await)?;
                ValueCodec::Fixed(0).decode_list(children.unwrap_or_default())
            }
            Call::Generate => json!(self.client.set_data(&self.root, &[], None).await?.version),
            Call::Acquire => json!(self.create(&path, &[], CreateMode::Ephemeral).await?.czxid),
            Call::Release { .. } => {
                let stat = self.client.check_stat(&path).await?;
                if stat.is_some_and(|stat| stat.ephemeral_owner == self.client.session_id().0) {
                    self.client.delete(&path, None).await?;
                }
                Value::Null
            }
            _ => unsupported(op),
        })
    }
}

impl DatabaseClient for ZooKeeperClient {
    const UNDONE_ACTIONS: &[&str] = &["change-members"];

    /// A znode that is created again repeats its versions, which would defeat a compare-and-set.
    fn deletes(generator: GeneratorKind) -> bool {
        generator == GeneratorKind::Register
    }

    async fn maintain(&mut self, action: &str, choice: u64) -> ClientResult<String> {
        self.perform_action(action, choice).await
    }

    async fn restore(&mut self) -> ClientResult<()> {
        self.restore_members().await.map(drop)
    }

    async fn check(&mut self) -> ClientResult<ServerHealth> {
        self.compare_digests().await
    }

    async fn connect(target: ConnectTarget) -> ClientResult<Self> {
        let lease = Duration::from_secs(LEASE_SECONDS.into()).max(target.config.timeout());
        let connector = Client::connector()
            .with_session_timeout(lease)
            .with_fail_eagerly();
        let client = connector.connect(&target.address().await?).await?;
        Ok(Self {
            target,
            client,
            root: format!("/{}", target.config.namespace()),
        })
    }

    async fn set_up(&mut self) -> ClientResult<()> {
        Ok(self.mkdir(&self.root).await?)
    }

    async fn invoke(&mut self, op: &WorkloadOp) -> ClientResult<Value> {
        self.request(op).await.map_err(classify)
    }
}
