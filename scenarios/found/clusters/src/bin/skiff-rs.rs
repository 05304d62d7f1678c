//! Usage: `skiff-rs OWN_ADDRESS FIRST_ADDRESS`. The first node founds the cluster, and the others join it.

use std::net::Ipv4Addr;
use std::time::Duration;

use chaosrun_found_clusters::{Registers, Result, init_logging, serve};
use skiff_rs::{Builder, Client};

/// The node's own address. A follower forwards requests.
struct SkiffNode(Ipv4Addr);

impl Registers for SkiffNode {
    async fn read(&self, key: &str) -> Result<Option<i64>> {
        Ok(Client::new(vec![self.0]).get(key).await?)
    }

    async fn write(&self, key: &str, value: i64) -> Result<()> {
        Ok(Client::new(vec![self.0]).insert(key, value).await?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    init_logging();
    let addresses: Vec<Ipv4Addr> = std::env::args()
        .skip(1)
        .flat_map(|word| word.parse())
        .collect();
    let [own, first] = addresses[..] else {
        return Err("expected two addresses".into());
    };
    let mut builder = Builder::new().set_dir("/data/skiff").bind(own);
    if own != first {
        // The README lets a node join only after the first one has a leader.
        while Client::new(vec![first]).get::<i64>("probe").await.is_err()
            && !std::fs::exists("/data/skiff")?
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        builder = builder.join_cluster(vec![first]);
    }
    let node = builder.build()?;
    tokio::select! {
        result = node.start() => Ok(result?),
        result = serve(SkiffNode(own)) => result,
    }
}
