//! Workloads in a plan: a generator of operations, and the client that sends them to servers.
//!
//! The guest program in `guests/workload` reads a [`WorkloadSpec`] as JSON.

use std::collections::BTreeMap;

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::history::CheckedModel;
use super::model::{EventRate, NodeSpec, ReadySignal};
use super::property::ConsistencyLevel;
use super::{ModelRule, Plan};

/// The time without faults after which a system that has not recovered counts as broken instead of slow.
/// Maelstrom waits equally long before its final reads.
pub const RECOVERY_NS: u64 = 10_000_000_000;

/// The node that runs all workloads of a scenario.
pub const WORKLOAD_NODE: &str = "workload";

/// The node set that faults use instead of `all`. A restarted workload would reuse its values.
pub const SYSTEM_NODES: &str = "all but workload";

/// The event with which the driver of a store reports each step.
pub const STORE_EVENT: &str = "chaosrun.store";

/// The disk on which the driver of a store keeps its own state. No fault hits it.
pub const DRIVER_DISK: &str = "chaosrun-driver";

/// The program with which that driver makes a traced call once the store is idle.
pub const IDLE_PROGRAM: &str = "chaosrun-idle";

/// The initial balance of each account of a bank.
pub(super) const OPENING_BALANCE: u64 = 100;

/// The kind of operations that a workload generates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadGenerator {
    /// Reads and writes of single keys.
    Register,
    /// Reads, writes and compare-and-set.
    CasRegister,
    /// Additions to sets, and reads of whole sets.
    Set,
    /// Increments and reads of counters.
    Counter,
    /// Transfers between accounts, and reads of all balances.
    Bank,
    /// Transactions that append to lists and read them.
    ListAppend,
    /// Transactions that write and read registers.
    RwRegister,
    /// Enqueues and dequeues.
    Queue,
    /// Appends to logs, and polls or watches from an offset.
    Log,
    /// Requests for new IDs.
    UniqueIds,
    /// Acquisitions of locks that return fencing tokens.
    Lock,
}

impl WorkloadGenerator {
    pub(super) const fn model(self) -> CheckedModel {
        match self {
            Self::Register => CheckedModel::Register,
            Self::CasRegister => CheckedModel::CasRegister,
            Self::Set => CheckedModel::Set,
            Self::Counter => CheckedModel::Counter,
            Self::Bank => CheckedModel::Bank,
            Self::ListAppend => CheckedModel::ListAppend,
            Self::RwRegister => CheckedModel::RwRegister,
            Self::Queue => CheckedModel::Queue,
            Self::Log => CheckedModel::Stream,
            Self::UniqueIds => CheckedModel::UniqueIds,
            Self::Lock => CheckedModel::FencingTokens,
        }
    }

    /// The operations that a client must implement.
    pub(super) const fn operations(self) -> &'static [&'static str] {
        match self {
            Self::Register => &["read", "write"],
            Self::CasRegister => &["read", "write", "cas"],
            Self::Set | Self::Counter => &["add", "read"],
            Self::Bank => &["setup", "transfer", "read"],
            Self::ListAppend | Self::RwRegister => &["txn"],
            Self::Queue => &["enqueue", "dequeue"],
            Self::Log => &["send", "poll"],
            Self::UniqueIds => &["generate"],
            Self::Lock => &["acquire", "release"],
        }
    }
}

/// The protocol that a workload speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadClient {
    /// JSON lines to a program of the user's.
    Adapter,
    /// etcd's v3 API.
    Etcd,
    /// HTTP requests from templates.
    Http,
    /// MongoDB.
    Mongodb,
    /// MySQL and MariaDB.
    #[serde(alias = "mariadb")]
    Mysql,
    /// NATS JetStream.
    Nats,
    /// PostgreSQL.
    #[serde(alias = "postgresql")]
    Postgres,
    /// Redis and Valkey.
    #[serde(alias = "valkey")]
    Redis,
    /// Amazon S3 and compatible stores.
    S3,
    /// ZooKeeper.
    Zookeeper,
    /// Kafka and compatible brokers.
    Kafka,
}

impl WorkloadClient {
    /// The client's name, which is also the guest program's cargo feature for it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Adapter => "adapter",
            Self::Etcd => "etcd",
            Self::Http => "http",
            Self::Mongodb => "mongodb",
            Self::Mysql => "mysql",
            Self::Nats => "nats",
            Self::Postgres => "postgres",
            Self::Redis => "redis",
            Self::S3 => "s3",
            Self::Zookeeper => "zookeeper",
            Self::Kafka => "kafka",
        }
    }
}

/// A server that a workload connects to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadServer {
    /// The server's node.
    pub node: String,
    /// The IPv4 address to connect to. For an adapter, that of the node that runs it.
    pub host: String,
    /// The TCP port to connect to.
    pub port: u16,
}

/// How the `http` client performs one kind of operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HttpTemplate {
    /// The request method.
    pub method: String,
    /// The template of the path and query.
    pub path: String,
    /// The templates of the request headers.
    pub headers: BTreeMap<String, String>,
    /// The template of the request body.
    pub body: String,
    /// The JSON pointer to the result in the response.
    pub result: String,
    /// The status codes that mean that the request had no effect.
    pub fail: Vec<i64>,
    /// The JSON pointer to an error in a successful response; empty for the usual places.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A workload. Each absent part of the operation mix is drawn from the seed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadSpec {
    /// The name of the workload and of its history.
    pub name: String,
    /// The kind of operations.
    pub generator: WorkloadGenerator,
    /// The protocol.
    pub client: WorkloadClient,
    /// The servers, which must be replicas of the same data.
    pub servers: Vec<WorkloadServer>,
    /// The client's options, including defaults.
    pub options: BTreeMap<String, String>,
    /// The templates of the `http` client, by operation.
    pub requests: BTreeMap<String, HttpTemplate>,
    /// The isolation level that SQL clients request.
    pub isolation: Option<ConsistencyLevel>,
    /// The number of connections.
    pub concurrency: u64,
    /// The time after which an operation's outcome is unknown.
    pub timeout_ns: u64,
    /// The number of keys in use at a time, or of a bank's accounts.
    pub keys: Option<u64>,
    /// The initial balance of each account of a bank.
    pub balance: u64,
    /// The size of each stored value.
    pub value_bytes: Option<u64>,
    /// The most steps in a transaction.
    pub transaction_size: Option<u64>,
    /// The highest average rate of operations over all connections.
    pub rate: Option<EventRate>,
    /// The share of reads.
    pub reads: Option<Chance>,
    /// Whether the data is wider, with deletes, large values, long transactions and old keys.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub wide_data: bool,
    /// Whether the servers check their own data at the end.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub checks_servers: bool,
    /// Whether it probes each server during an outage, and goes on until its throughput has returned.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub checks_availability: bool,
    /// Whether its model lets a read miss an acknowledged write, so that the final reads wait for those.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub allows_stale_reads: bool,
}

impl WorkloadSpec {
    /// Whether its set-up joins all servers into a cluster, so that they may become ready only afterwards.
    fn forms_cluster(&self) -> bool {
        self.client == WorkloadClient::Mongodb || self.options.contains_key("cluster-replicas")
    }
}

impl Plan {
    /// Whether the workloads' node is powered on only once the rest of the cluster is ready. A queue or table
    /// that is created earlier may get fewer replicas than the scenario describes.
    #[must_use]
    pub fn holds_workloads(&self) -> bool {
        self.has(ModelRule::OpenPolicies)
            && self.ready.signal == ReadySignal::SetupComplete
            && !self.workloads().all(WorkloadSpec::forms_cluster)
    }

    /// Whether a node is off while the servers start, so that their start does not depend on its programs.
    #[must_use]
    pub fn starts_late(&self, node: &NodeSpec) -> bool {
        node.runs_suite || node.name == WORKLOAD_NODE && self.holds_workloads()
    }
}

/// What a workload must achieve in the quiet period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryGoal {
    /// A new write is acknowledged.
    WritesResume,
    /// All data is read back.
    FinalRead,
    /// All data is read back from every server, with the same results.
    ReplicasAgree,
    /// The servers' own checks find no damage, and their hashes are equal.
    ServersConsistent,
    /// Writes are about as fast as they have been before.
    ThroughputReturns,
}
