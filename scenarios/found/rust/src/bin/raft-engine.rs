use chaosrun_found::{Change, Result, Store};
use raft_engine::{Config, Engine, LogBatch, ReadableSize};

const GROUP: u64 = 1;

struct Adapter(Engine);

impl Store for Adapter {
    fn open(directory: &str) -> Result<Self> {
        Ok(Self(Engine::open(Config {
            dir: format!("{directory}/store"),
            target_file_size: ReadableSize::kb(64),
            purge_threshold: ReadableSize::kb(256),
            ..Config::default()
        })?))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let mut batch = LogBatch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.put(GROUP, key.into(), value)?,
                None => batch.delete(GROUP, key.into()),
            }
        }
        self.0.write(&mut batch, true)?;
        Ok(())
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(GROUP, key.as_bytes()))
    }

    fn maintain(&mut self) -> Result<()> {
        self.0.purge_expired_files()?;
        Ok(())
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
