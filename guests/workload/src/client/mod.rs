//! The interface between the driver and the clients, each of which speaks one protocol.

#[cfg(feature = "adapter")]
mod adapter;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "nats")]
mod nats;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "s3")]
mod s3;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod sql;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::error::Error;
use std::fmt::Display;
use std::io;

use serde_json::Value;
use tokio::net::UnixDatagram;

use crate::config::{ServerAddress, WorkloadConfig};
use crate::driver;
use crate::operation::WorkloadOp;

/// The time after which an abandoned lock expires.
const LEASE_SECONDS: u32 = 2;
const REPLICA: &str = "it is a read-only replica";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectPurpose {
    Setup,
    Load,
    /// The only purpose for which a read-only replica is used.
    FinalRead,
}

#[derive(Debug, Clone, Copy)]
pub struct ConnectTarget {
    pub config: &'static WorkloadConfig,
    pub worker: usize,
    /// An index into the servers, which wraps around.
    pub server_index: usize,
    pub purpose: ConnectPurpose,
}

impl ConnectTarget {
    pub fn new(
        config: &'static WorkloadConfig,
        worker: usize,
        server_index: usize,
        purpose: ConnectPurpose,
    ) -> Self {
        Self {
            config,
            worker,
            server_index,
            purpose,
        }
    }

    pub fn server(&self) -> &'static ServerAddress {
        &self.config.servers[self.server_index % self.config.servers.len()]
    }

    fn is_final(&self) -> bool {
        self.purpose == ConnectPurpose::FinalRead
    }

    /// Whether reads come from the server's own copy, without a quorum.
    fn reads_locally(&self) -> bool {
        self.config.option("reads") == "local"
    }

    /// Doubts the result of an operation if its server has become a replica meanwhile.
    fn confirm_role(&self, is_primary: bool) -> ClientResult<()> {
        self.check_role(is_primary)
            .map_err(|error| ClientError::unknown(error.message()))
    }

    /// Refuses a read-only replica, whose reads are stale by design.
    fn check_role(&self, is_primary: bool) -> ClientResult<()> {
        match is_primary || self.is_final() {
            true => Ok(()),
            false => Err(ClientError::aborted(REPLICA)),
        }
    }
}

/// Why an operation did not succeed. `?` makes any error `Unknown`, which is always safe.
#[derive(Debug)]
pub enum ClientError {
    /// It had no effect, and the connection is still usable.
    Rejected(String),
    /// It had no effect, and the connection must be closed.
    Aborted(String),
    /// It may have taken effect, or may do so later.
    Unknown(String),
}

pub type ClientResult<T> = Result<T, ClientError>;

fn one_line(why: impl Display) -> String {
    format!("{:.300}", why.to_string().trim().replace('\n', " "))
}

/// An error with its causes.
fn describe(error: &dyn Error) -> String {
    let mut text = error.to_string();
    // gRPC errors end in a debug dump of their causes.
    text.truncate(text.find(", source: ").unwrap_or(text.len()));
    match error.source().map(describe) {
        Some(cause) if !text.contains(&cause) => format!("{text}: {cause}"),
        _ => text,
    }
}

impl ClientError {
    pub fn rejected(why: impl Display) -> Self {
        Self::Rejected(one_line(why))
    }

    pub fn aborted(why: impl Display) -> Self {
        Self::Aborted(one_line(why))
    }

    pub fn unknown(why: impl Display) -> Self {
        Self::Unknown(one_line(why))
    }

    /// Whether the error came from the server, which shows that the workload has reached it.
    pub fn is_answer(&self) -> bool {
        matches!(self, Self::Rejected(_)) || self.message() == REPLICA
    }

    pub fn message(&self) -> &str {
        let (Self::Rejected(why) | Self::Aborted(why) | Self::Unknown(why)) = self;
        why
    }
}

impl<E: Error> From<E> for ClientError {
    fn from(error: E) -> Self {
        Self::unknown(describe(&error))
    }
}

fn unsupported(op: &WorkloadOp) -> ! {
    unreachable!(
        "the scenario compiler allowed `{}` for this client",
        op.name()
    )
}

/// One connection to one server. It must never retry a write by itself.
pub trait DatabaseClient: Sized {
    /// Whether each connection starts a process.
    const STARTS_PROCESS: bool = false;

    async fn connect(target: ConnectTarget) -> ClientResult<Self>;

    /// Creates what the workload needs. It is repeated until it succeeds, so it must be idempotent.
    async fn set_up(&mut self) -> ClientResult<()>;

    async fn invoke(&mut self, op: &WorkloadOp) -> ClientResult<Value>;
}

/// Runs the workload with the client that it names.
pub async fn run(config: &'static WorkloadConfig, phases: &UnixDatagram) -> io::Result<()> {
    match config.client.as_str() {
        #[cfg(feature = "adapter")]
        "adapter" => driver::run::<adapter::AdapterClient>(config, phases).await,
        #[cfg(feature = "etcd")]
        "etcd" => driver::run::<etcd::EtcdClient>(config, phases).await,
        #[cfg(feature = "http")]
        "http" => driver::run::<http::TemplateClient>(config, phases).await,
        #[cfg(feature = "mongodb")]
        "mongodb" => driver::run::<mongodb::MongoClient>(config, phases).await,
        #[cfg(feature = "mysql")]
        "mysql" => driver::run::<sql::SqlClient<mysql::MysqlConnection>>(config, phases).await,
        #[cfg(feature = "nats")]
        "nats" => driver::run::<nats::JetStreamClient>(config, phases).await,
        #[cfg(feature = "postgres")]
        "postgres" => {
            driver::run::<sql::SqlClient<postgres::PostgresConnection>>(config, phases).await
        }
        #[cfg(feature = "redis")]
        "redis" => driver::run::<redis::RedisClient>(config, phases).await,
        #[cfg(feature = "s3")]
        "s3" => driver::run::<s3::S3Client>(config, phases).await,
        #[cfg(feature = "zookeeper")]
        "zookeeper" => driver::run::<zookeeper::ZooKeeperClient>(config, phases).await,
        other => Err(io::Error::other(format!(
            "this build lacks the cargo feature `{other}`"
        ))),
    }
}
