use chaosrun_found::{Change, Result, Store};

struct Adapter(sled::Db);

impl Store for Adapter {
    const SUPPORTS: &str = "transaction";

    fn open(directory: &str) -> Result<Self> {
        Ok(Self(sled::open(directory)?))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(key.as_bytes(), value),
                None => batch.remove(key.as_bytes()),
            }
        }
        self.0.apply_batch(batch)?;
        self.0.flush()?;
        Ok(())
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.get(key)?.map(|value| value.to_vec()))
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
