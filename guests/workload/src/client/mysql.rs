//! MySQL and MariaDB.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Row, Value};

use super::sql::{SqlConnection, SqlReply};
use super::{ClientError, ClientResult, ConnectPurpose, ConnectTarget};

// InnoDB rolls back at least the statement for each of these errors.
const ER_CHECKREAD: u16 = 1020;
const ER_LOCK_WAIT_TIMEOUT: u16 = 1205;
const ER_LOCK_DEADLOCK: u16 = 1213;
/// The answer of a server with `--read-only`.
const ER_OPTION_PREVENTS_STATEMENT: u16 = 1290;

pub struct MysqlConnection(Conn);

fn classify(error: Error) -> ClientError {
    let Error::Server(reply) = error else {
        return error.into();
    };
    match reply.code {
        ER_CHECKREAD | ER_LOCK_DEADLOCK => ClientError::rejected(reply),
        ER_LOCK_WAIT_TIMEOUT | ER_OPTION_PREVENTS_STATEMENT => ClientError::aborted(reply),
        _ => ClientError::unknown(reply),
    }
}

impl SqlConnection for MysqlConnection {
    const TEXT: &str = "LONGTEXT";
    const ON_CONFLICT: &str = "ON DUPLICATE KEY UPDATE";
    const SET_ISOLATION: &str = "SET SESSION TRANSACTION ISOLATION LEVEL";
    const IS_REPLICA: &str = "SELECT CONCAT(@@read_only) NOT IN ('0', 'OFF')";
    // `read_only` does not apply to privileged users.
    const DEMOTES_SILENTLY: bool = true;

    async fn open(target: ConnectTarget) -> ClientResult<Self> {
        let (server, option) = (target.server(), |name| target.config.option(name));
        let options = OptsBuilder::default()
            .ip_or_hostname(&server.host)
            .tcp_port(server.port)
            .prefer_socket(false)
            .user(Some(option("user")))
            .pass(Some(option("password")));
        let mut connection = Self(Conn::new(options).await?);
        let database = option("database").replace('`', "``");
        if target.purpose == ConnectPurpose::Setup {
            // root can write even to a replica.
            target.check_role(connection.execute(Self::IS_REPLICA).await?.rows == ["0"])?;
            connection
                .execute(&format!("CREATE DATABASE IF NOT EXISTS `{database}`"))
                .await?;
        }
        connection.execute(&format!("USE `{database}`")).await?;
        Ok(connection)
    }

    async fn execute(&mut self, statement: &str) -> ClientResult<SqlReply> {
        let rows: Vec<Row> = self.0.query(statement).await.map_err(classify)?;
        let first = |row: &Row| match row.as_ref(0) {
            Some(Value::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            _ => String::new(),
        };
        Ok(SqlReply {
            rows: rows.iter().map(first).collect(),
            affected: self.0.affected_rows(),
        })
    }
}
