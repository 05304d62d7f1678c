//! etcd. Its API defines no error as definite, so all are unknown outcomes.
//!
//! A log is the sequence of a key's values, with revisions as offsets, and polls read it from a watch.

mod maintenance;
mod watch;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, GetOptions, KeyValue, PutOptions, ResponseHeader,
    Txn, TxnOp,
};
use serde_json::{Value, json};

use super::{
    ClientError, ClientResult, ConnectTarget, DatabaseClient, LEASE_SECONDS, ServerHealth,
    unsupported,
};
use crate::config::GeneratorKind;
use crate::operation::{Call, OpVariation, WorkloadOp};

pub struct EtcdClient {
    target: ConnectTarget,
    client: Client,
    prefix: String,
    watches: watch::OpenWatches,
}

fn revision(header: Option<&ResponseHeader>) -> Value {
    json!(header.map(ResponseHeader::revision))
}

impl EtcdClient {
    async fn range(&mut self, key: &str, mut options: GetOptions) -> ClientResult<Vec<KeyValue>> {
        if self.target.reads_locally() {
            options = options.with_serializable();
        }
        Ok(self.client.get(key, Some(options)).await?.take_kvs())
    }

    /// Applies `then` if `when` holds, and returns the new revision in that case.
    async fn conditional(&mut self, when: Compare, then: TxnOp) -> ClientResult<Option<Value>> {
        let reply = self
            .client
            .txn(Txn::new().when([when]).and_then([then]))
            .await?;
        Ok(reply.succeeded().then(|| revision(reply.header())))
    }
}

impl DatabaseClient for EtcdClient {
    fn deletes(generator: GeneratorKind) -> bool {
        [
            GeneratorKind::Register,
            GeneratorKind::CasRegister,
            GeneratorKind::Log,
        ]
        .contains(&generator)
    }

    fn first_offset() -> u64 {
        watch::compacted_revision().cast_unsigned()
    }

    async fn maintain(&mut self, action: &str, choice: u64) -> ClientResult<String> {
        self.perform_action(action, choice).await
    }

    async fn check(&mut self) -> ClientResult<ServerHealth> {
        self.hash_and_alarms().await
    }

    async fn connect(target: ConnectTarget) -> ClientResult<Self> {
        let (user, password) = (
            target.config.option("user"),
            target.config.option("password"),
        );
        let options = (!user.is_empty()).then(|| ConnectOptions::new().with_user(user, password));
        let mut client = Client::connect([target.address().await?], options).await?;
        let prefix = target.config.namespace();
        // The library connects lazily, which would make writes to a dead server indefinite.
        client
            .get(&*prefix, Some(GetOptions::new().with_serializable()))
            .await?;
        Ok(Self {
            target,
            client,
            prefix,
            watches: watch::OpenWatches::of(target),
        })
    }

    async fn set_up(&mut self) -> ClientResult<()> {
        Ok(self.client.put(&*self.prefix, "", None).await.map(drop)?)
    }

    async fn invoke(&mut self, op: &WorkloadOp) -> ClientResult<Value> {
        let (key, codec) = (&*format!("{}/{}/", self.prefix, op.key), op.codec);
        let text = op
            .written()
            .map_or(String::new(), |value| codec.encode(value));
        Ok(match op.call {
            Call::Read if op.has(OpVariation::Scan) => {
                let pairs = self
                    .range(key, GetOptions::new().with_from_key().with_limit(3))
                    .await?;
                codec.decode_option(
                    pairs
                        .iter()
                        .find(|pair| pair.key() == key.as_bytes())
                        .map(KeyValue::value),
                )
            }
            Call::Clear | Call::Delete => match self.client.delete(key, None).await? {
                reply if reply.deleted() == 0 => {
                    return Err(ClientError::rejected("the key is absent"));
                }
                reply => revision(reply.header()),
            },
            Call::Read => codec.decode_option(
                self.range(key, GetOptions::new())
                    .await?
                    .first()
                    .map(KeyValue::value),
            ),
            Call::Write(_) | Call::Send(_) | Call::Generate => {
                revision(self.client.put(key, text, None).await?.header())
            }
            Call::Cas { old, .. } => {
                let unchanged = Compare::value(key, CompareOp::Equal, codec.encode(old));
                json!(
                    self.conditional(unchanged, TxnOp::put(key, text, None))
                        .await?
                        .is_some()
                )
            }
            Call::Insert(value) => revision(
                self.client
                    .put(format!("{key}{value}"), text, None)
                    .await?
                    .header(),
            ),
            Call::ReadSet => codec.decode_list(
                self.range(key, GetOptions::new().with_prefix())
                    .await?
                    .iter()
                    .map(KeyValue::value),
            ),
            Call::Poll { from } => self.poll(op, key, from.cast_signed()).await?,
            Call::Acquire => {
                let lease = self
                    .client
                    .lease_grant(LEASE_SECONDS.into(), None)
                    .await?
                    .id();
                let take = TxnOp::put(key, "", Some(PutOptions::new().with_lease(lease)));
                let token = self
                    .conditional(Compare::version(key, CompareOp::Equal, 0), take)
                    .await?;
                token.ok_or_else(|| ClientError::rejected("the lock is held"))?
            }
            Call::Release { token } => {
                let is_ours = Compare::mod_revision(key, CompareOp::Equal, token);
                json!(
                    self.conditional(is_ours, TxnOp::delete(key, None))
                        .await?
                        .is_some()
                )
            }
            _ => unsupported(op),
        })
    }
}
