//! PostgreSQL.

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error, NoTls, SimpleQueryMessage};

use super::sql::{INDEXED_COLUMNS, SqlConnection, SqlReply};
use super::{ClientError, ClientResult, ConnectTarget, ServerHealth, pause_action, unknown_action};

pub struct PostgresConnection {
    client: Client,
    /// Dropping it closes the socket, even while a query is pending.
    _io: JoinSet<Result<(), Error>>,
}

async fn open_socket(target: ConnectTarget) -> ClientResult<TcpStream> {
    let authority = target.server().authority();
    let socket = TcpStream::connect(&authority).await?;
    #[cfg(feature = "tls")]
    let socket = match target.config.uses_tls() {
        true => start_tls(socket, &authority).await?,
        false => socket,
    };
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Sends an `SSLRequest`, and returns a plain connection to the tunnel.
#[cfg(feature = "tls")]
async fn start_tls(mut socket: TcpStream, authority: &str) -> ClientResult<TcpStream> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
    socket.write_all(&SSL_REQUEST).await?;
    if socket.read_u8().await? != b'S' {
        return Err(ClientError::aborted("the server does not offer TLS"));
    }
    Ok(TcpStream::connect(super::tls::tunnel(socket, authority, &[]).await?).await?)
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

impl PostgresConnection {
    async fn is_at_least(&mut self, major: u32) -> ClientResult<bool> {
        let number: u32 = self
            .execute("SHOW server_version_num")
            .await?
            .rows
            .concat()
            .parse()?;
        Ok(number >= major * 10_000)
    }

    /// Puts the server into backup mode for a while. Closing the connection would end it too.
    async fn backup(&mut self, choice: u64) -> ClientResult<String> {
        let [start, stop] = match self.is_at_least(15).await? {
            true => ["pg_backup_start('chaosrun', true)", "pg_backup_stop(false)"],
            false => [
                "pg_start_backup('chaosrun', true, false)",
                "pg_stop_backup(false, false)",
            ],
        };
        let first = self
            .execute(&format!("SELECT {start}"))
            .await?
            .rows
            .concat();
        pause_action(choice).await;
        let last = self
            .execute(&format!("SELECT lsn FROM {stop}"))
            .await?
            .rows
            .concat();
        Ok(format!("the backup spans the log from {first} to {last}"))
    }
}

impl SqlConnection for PostgresConnection {
    const TEXT: &str = "TEXT";
    const ON_CONFLICT: &str = "ON CONFLICT (k, id) DO UPDATE SET";
    const SET_ISOLATION: &str = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL";
    const IS_REPLICA: &str = "SELECT pg_is_in_recovery()::int";
    const PLANS: [&str; 2] = ["SET enable_seqscan = off", "RESET enable_seqscan"];

    async fn open(target: ConnectTarget) -> ClientResult<Self> {
        let option = |name| target.config.option(name);
        let mut config = Config::new();
        config.dbname(option("database"));
        config.user(option("user")).password(option("password"));
        let (client, connection) = config
            .connect_raw(open_socket(target).await?, NoTls)
            .await?;
        let mut io = JoinSet::new();
        io.spawn(connection);
        // Random transactions often deadlock, and by default wait a second. Only a superuser may change that.
        _ = client.batch_execute("SET deadlock_timeout = '20ms'").await;
        Ok(Self { client, _io: io })
    }

    async fn maintain(&mut self, table: &str, action: &str, choice: u64) -> ClientResult<String> {
        let (own, pick) = (format!("'{table}'::regclass"), choice as usize % 3);
        let index = format!("{table}_{pick}");
        let indexes =
            format!("SELECT max(indexrelid) FROM pg_index WHERE indrelid = {own} AND indisvalid");
        let (what, gauge, statements) = match action {
            "backup" => return self.backup(choice).await,
            "checkpoint" => {
                let gauge = "SELECT checkpoint_lsn FROM pg_control_checkpoint()".to_owned();
                ("the checkpoint", gauge, vec!["CHECKPOINT".to_owned()])
            }
            "vacuum" => {
                let statement = format!("VACUUM {} {table}", ["", "FREEZE", "ANALYZE"][pick]);
                // Older servers report their statistics too late, and stall after a clock jump.
                if !self.is_at_least(15).await? {
                    self.execute(&statement).await?;
                    let pages = format!("SELECT relpages FROM pg_class WHERE oid = {own}");
                    let pages = self.execute(&pages).await?.rows.concat();
                    return Ok(format!("the vacuum left {pages} pages"));
                }
                (
                    "the number of vacuums",
                    format!("SELECT pg_stat_get_vacuum_count({own})"),
                    vec![statement],
                )
            }
            "rewrite-table" => {
                let statement = match choice % 2 {
                    0 => format!("VACUUM FULL {table}"),
                    _ => format!("CLUSTER {table} USING {table}_pkey"),
                };
                (
                    "the table's file",
                    format!("SELECT pg_relation_filenode({own})"),
                    vec![statement],
                )
            }
            "build-index" if choice.is_multiple_of(4) && self.is_at_least(12).await? => (
                "the newest index",
                indexes,
                vec![format!("REINDEX TABLE CONCURRENTLY {table}")],
            ),
            "build-index" => {
                let create = format!(
                    "CREATE INDEX CONCURRENTLY {index} ON {table} ({})",
                    INDEXED_COLUMNS[pick]
                );
                (
                    "the newest index",
                    indexes,
                    vec![format!("DROP INDEX CONCURRENTLY IF EXISTS {index}"), create],
                )
            }
            // A change that rewrites the table would empty it for older snapshots, as documented.
            "alter-table" => {
                let change = format!(
                    "ALTER TABLE {table} DROP COLUMN IF EXISTS extra, ADD COLUMN extra BIGINT"
                );
                (
                    "the last column",
                    format!("SELECT relnatts FROM pg_class WHERE oid = {own}"),
                    vec![change],
                )
            }
            _ => unknown_action(action),
        };
        self.change(
            (what, &gauge),
            &Vec::from_iter(statements.iter().map(String::as_str)),
        )
        .await
    }

    async fn prepare_check(&mut self) {
        _ = self.execute("CREATE EXTENSION IF NOT EXISTS amcheck").await;
    }

    async fn check(&mut self, table: &str) -> ClientResult<ServerHealth> {
        let indexes = format!(
            "SELECT bt_index_check(indexrelid, true) FROM pg_index, pg_class c \
             WHERE c.oid = '{table}'::regclass AND indrelid IN (c.oid, c.reltoastrelid) \
             AND indisvalid AND indisready"
        );
        if let Err(error) = self.client.batch_execute(&indexes).await {
            let is_damage = [
                Some(&SqlState::DATA_CORRUPTED),
                Some(&SqlState::INDEX_CORRUPTED),
            ]
            .contains(&error.code());
            let error = classify(error);
            return if is_damage {
                Ok(ServerHealth::Damaged(error.message().to_owned()))
            } else {
                Err(error)
            };
        }
        if self.is_at_least(14).await? {
            let heap = format!("SELECT msg FROM verify_heapam('{table}', check_toast => true)");
            if let Some(message) = self.execute(&heap).await?.rows.pop() {
                return Ok(ServerHealth::Damaged(message));
            }
        }
        Ok(ServerHealth::Sound {
            checks: "`amcheck`",
            hash: String::new(),
        })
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
