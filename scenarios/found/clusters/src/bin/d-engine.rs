//! Usage: `d-engine CONFIG`. It uses the file backends, and member N is the host `nN`.

use std::sync::Arc;

use chaosrun_found_clusters::{Registers, Result, init_logging, serve};
use d_engine::{ClientApi, EmbeddedEngine, FileStateMachine, FileStorageEngine};

struct EngineNode(EmbeddedEngine);

impl Registers for EngineNode {
    fn leader_elsewhere(&self) -> Option<String> {
        let leader = self.0.leader_info()?.leader_id;
        (leader != self.0.node_id()).then(|| format!("n{leader}"))
    }

    async fn read(&self, key: &str) -> Result<Option<i64>> {
        match self.0.client().get_linearizable(key).await? {
            Some(bytes) => Ok(Some(str::from_utf8(&bytes)?.parse()?)),
            None => Ok(None),
        }
    }

    async fn write(&self, key: &str, value: i64) -> Result<()> {
        Ok(self.0.client().put(key, value.to_string()).await?)
    }

    async fn compare_and_set(&self, key: &str, old: i64, new: i64) -> Result<bool> {
        let client = self.0.client();
        Ok(client
            .compare_and_swap(key, Some(old.to_string()), new.to_string())
            .await?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    init_logging();
    let config = std::env::args()
        .nth(1)
        .ok_or("expected a configuration file")?;
    let log = Arc::new(FileStorageEngine::new("/data/storage".into())?);
    let state = Arc::new(FileStateMachine::new("/data/state".into()).await?);
    serve(EngineNode(
        EmbeddedEngine::start_custom(log, state, Some(&config)).await?,
    ))
    .await
}
