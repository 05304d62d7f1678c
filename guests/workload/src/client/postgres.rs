//! PostgreSQL.

use tokio::task::JoinSet;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error, NoTls, SimpleQueryMessage};

use super::sql::{SqlConnection, SqlReply};
use super::{ClientError, ClientResult, ConnectTarget};

pub struct PostgresConnection {
    client: Client,
    /// Dropping it closes the socket, even while a query is pending.
    _io: JoinSet<Result<(), Error>>,
}

fn classify(error: Error) -> ClientError {
    let Some(reply) = error.as_db_error() else {
        return error.into();
    };
    // Class 40 is "transaction rollback", but it also has 40003, "statement completion unknown".
    match *reply.code() {
        SqlState::T_R_SERIALIZATION_FAILURE | SqlState::T_R_DEADLOCK_DETECTED => {
            ClientError::rejected(reply.message())
        }
        SqlState::READ_ONLY_SQL_TRANSACTION => ClientError::aborted(reply.message()),
        _ => ClientError::unknown(reply.message()),
    }
}

impl SqlConnection for PostgresConnection {
    const TEXT: &str = "TEXT";
    const ON_CONFLICT: &str = "ON CONFLICT (k, id) DO UPDATE SET";
    const SET_ISOLATION: &str = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL";
    const IS_REPLICA: &str = "SELECT pg_is_in_recovery()::int";

    async fn open(target: ConnectTarget) -> ClientResult<Self> {
        let (server, option) = (target.server(), |name| target.config.option(name));
        let mut config = Config::new();
        config
            .host(&server.host)
            .port(server.port)
            .dbname(option("database"));
        config.user(option("user")).password(option("password"));
        let (client, connection) = config.connect(NoTls).await?;
        let mut io = JoinSet::new();
        io.spawn(connection);
        // Random transactions often deadlock, and by default wait a second. Only a superuser may change that.
        _ = client.batch_execute("SET deadlock_timeout = '20ms'").await;
        Ok(Self { client, _io: io })
    }

    async fn execute(&mut self, statement: &str) -> ClientResult<SqlReply> {
        let mut reply = SqlReply::default();
        for message in self
            .client
            .simple_query(statement)
            .await
            .map_err(classify)?
        {
            match message {
                SimpleQueryMessage::Row(row) => reply
                    .rows
                    .push(row.try_get(0)?.unwrap_or_default().to_owned()),
                SimpleQueryMessage::CommandComplete(rows) => reply.affected = rows,
                _ => {}
            }
        }
        Ok(reply)
    }
}
