//! Usage: `hiqlite MEMBER SNAPSHOT_ENTRIES`. The members are the hosts `n1` to `n3`.

use std::time::Duration;

use chaosrun_found_clusters::{Registers, Result, init_logging, serve};
use hiqlite::{Client, LogSync, Node, NodeConfig, Param};

const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS registers (name TEXT PRIMARY KEY, value INTEGER)";
const SECRET: &str = "a secret of a test cluster";

struct HiqliteNode(Client);

impl Registers for HiqliteNode {
    async fn read(&self, key: &str) -> Result<Option<i64>> {
        let query = "SELECT value FROM registers WHERE name = $1";
        let mut rows = self
            .0
            .query_consistent(query, vec![Param::from(key)])
            .await?;
        Ok(rows.first_mut().map(|row| row.get("value")))
    }

    async fn write(&self, key: &str, value: i64) -> Result<()> {
        let statement = "REPLACE INTO registers VALUES ($1, $2)";
        self.0
            .execute(statement, vec![key.into(), value.into()])
            .await?;
        Ok(())
    }

    async fn compare_and_set(&self, key: &str, old: i64, new: i64) -> Result<bool> {
        let statement = "UPDATE registers SET value = $1 WHERE name = $2 AND value = $3";
        Ok(self
            .0
            .execute(statement, vec![new.into(), key.into(), old.into()])
            .await?
            == 1)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    init_logging();
    let numbers: Vec<u64> = std::env::args()
        .skip(1)
        .flat_map(|word| word.parse())
        .collect();
    let [node_id, snapshot_entries] = numbers[..] else {
        return Err("expected two numbers".into());
    };
    let member = |id| Node {
        id,
        addr_raft: format!("n{id}:8100"),
        addr_api: format!("n{id}:8200"),
    };
    let client = hiqlite::start_node(NodeConfig {
        node_id,
        nodes: (1..=3).map(member).collect(),
        data_dir: "/data/hiqlite".into(),
        wal_sync: LogSync::Immediate,
        raft_config: NodeConfig::default_raft_config(snapshot_entries),
        secret_raft: SECRET.to_owned(),
        secret_api: SECRET.to_owned(),
        ..NodeConfig::default()
    })
    .await?;
    while client.execute(SCHEMA, Vec::new()).await.is_err() {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    serve(HiqliteNode(client)).await
}
