use candystore::{CandyStore, Config};
use chaosrun_found::{Change, Result, Store};

struct Adapter(CandyStore);

impl Store for Adapter {
    const SUPPORTS: &str = "maintain max-value=65471";

    fn open(directory: &str) -> Result<Self> {
        let config = Config {
            initial_capacity: 1000,
            max_data_file_size: 1 << 17,
            compaction_min_threshold: 1 << 14,
            ..Config::default()
        };
        Ok(Self(CandyStore::open(
            format!("{directory}/store"),
            config,
        )?))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        for (key, value) in changes {
            match value {
                Some(value) => _ = self.0.set(key, value)?,
                None => _ = self.0.remove(key)?,
            }
        }
        Ok(self.0.flush()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(key)?)
    }

    fn maintain(&mut self) -> Result<()> {
        Ok(self.0.checkpoint()?)
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
