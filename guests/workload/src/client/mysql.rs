//! MySQL and MariaDB.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, OptsBuilder, Row, Value};

use super::sql::{INDEXED_COLUMNS, SqlConnection, SqlReply};
use super::{
    ClientError, ClientResult, ConnectPurpose, ConnectTarget, ServerHealth, pause_action,
    unknown_action,
};

// InnoDB rolls back at least the statement for each of these errors.
const ER_CHECKREAD: u16 = 1020;
const ER_LOCK_WAIT_TIMEOUT: u16 = 1205;
const ER_LOCK_DEADLOCK: u16 = 1213;
/// The answer of a server with `--read-only`.
const ER_OPTION_PREVENTS_STATEMENT: u16 = 1290;

pub struct MysqlConnection(Conn);

#[cfg(feature = "tls")]
fn ssl_options(identity: &'static str) -> mysql_async::SslOpts {
    // The library fails without its built-in roots, although it then ignores them.
    let options = mysql_async::SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    if identity.is_empty() {
        return options;
    }
    let path = std::path::Path::new(identity);
    options.with_client_identity(Some(mysql_async::ClientIdentity::new(
        path.into(),
        path.into(),
    )))
}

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

impl MysqlConnection {
    /// Runs a statement such as `CHECK TABLE`. Returns its messages, unless the last says that all is well.
    async fn complaints(&mut self, statement: String) -> ClientResult<Option<String>> {
        let rows: Vec<(String, String, String, String)> =
            self.0.query(statement).await.map_err(classify)?;
        let messages = Vec::from_iter(
            rows.into_iter()
                .map(|(.., kind, text)| format!("{kind}: {text}")),
        );
        Ok(messages
            .last()
            .is_none_or(|last| last != "status: OK")
            .then(|| messages.join("; ")))
    }

    /// Holds a lock for a while. Closing the connection would release it too.
    async fn lock(
        &mut self,
        statements: &[&str],
        unlock: &str,
        choice: u64,
    ) -> ClientResult<String> {
        for statement in statements {
            self.execute(statement).await?;
        }
        pause_action(choice % 4).await;
        self.execute(unlock).await?;
        Ok(format!("held `{}`", statements.join("; ")))
    }

    /// Adds or drops a part of the table without blocking writes, depending on whether `view` lists it.
    async fn toggle(
        &mut self,
        table: &str,
        (view, part): (&str, &str),
        [add, drop]: [&str; 2],
    ) -> ClientResult<String> {
        let gauge = format!(
            "SELECT COUNT(*) FROM information_schema.{view} WHERE table_schema = DATABASE() \
             AND table_name = '{table}' AND {part}"
        );
        let change = if self.execute(&gauge).await?.rows == ["0"] {
            add
        } else {
            drop
        };
        let what = format!("the number of {view} with {part}");
        self.change(
            (&what, &gauge),
            &[&format!("ALTER TABLE {table} {change}, LOCK = NONE")],
        )
        .await
    }
}

impl SqlConnection for MysqlConnection {
    const TEXT: &str = "LONGTEXT";
    const ON_CONFLICT: &str = "ON DUPLICATE KEY UPDATE";
    const SET_ISOLATION: &str = "SET SESSION TRANSACTION ISOLATION LEVEL";
    const IS_REPLICA: &str = "SELECT CONCAT(@@read_only) NOT IN ('0', 'OFF')";
    const PLANS: [&str; 2] = [
        "SET max_seeks_for_key = 1",
        "SET max_seeks_for_key = DEFAULT",
    ];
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
        #[cfg(feature = "tls")]
        let options = options.ssl_opts(
            target
                .config
                .uses_tls()
                .then(|| ssl_options(option("identity"))),
        );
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

    async fn maintain(&mut self, table: &str, action: &str, choice: u64) -> ClientResult<String> {
        let (pick, is_mariadb) = (
            choice as usize % 3,
            self.execute("SELECT VERSION()")
                .await?
                .rows
                .concat()
                .contains("MariaDB"),
        );
        match action {
            "backup" if is_mariadb => {
                self.lock(
                    &["BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT"],
                    "BACKUP STAGE END",
                    choice,
                )
                .await
            }
            "backup" => {
                self.lock(&["FLUSH TABLES WITH READ LOCK"], "UNLOCK TABLES", choice)
                    .await
            }
            "flush-table" => {
                self.lock(
                    &[&format!("FLUSH TABLES {table} FOR EXPORT")],
                    "UNLOCK TABLES",
                    choice,
                )
                .await
            }
            "rewrite-table" => match self.complaints(format!("OPTIMIZE TABLE {table}")).await? {
                Some(complaints) => Err(ClientError::unknown(complaints)),
                None => Ok("the table was recreated".to_owned()),
            },
            "build-index" => {
                let changes = [
                    format!("ADD INDEX i{pick} ({})", INDEXED_COLUMNS[pick]),
                    format!("DROP INDEX i{pick}"),
                ];
                self.toggle(
                    table,
                    ("statistics", &format!("index_name = 'i{pick}'")),
                    [&changes[0], &changes[1]],
                )
                .await
            }
            "alter-table" => {
                let add = [
                    "ADD COLUMN extra BIGINT",
                    "ADD COLUMN extra BIGINT DEFAULT 7 AFTER id",
                ][pick % 2];
                self.toggle(
                    table,
                    ("columns", "column_name = 'extra'"),
                    [add, "DROP COLUMN extra"],
                )
                .await
            }
            _ => unknown_action(action),
        }
    }

    async fn check(&mut self, table: &str) -> ClientResult<ServerHealth> {
        match self
            .complaints(format!("CHECK TABLE {table} EXTENDED"))
            .await?
        {
            Some(complaints) if complaints.to_lowercase().contains("corrupt") => {
                Ok(ServerHealth::Damaged(complaints))
            }
            Some(complaints) => Err(ClientError::unknown(complaints)),
            None => Ok(ServerHealth::Sound {
                checks: "`CHECK TABLE`",
                hash: String::new(),
            }),
        }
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
