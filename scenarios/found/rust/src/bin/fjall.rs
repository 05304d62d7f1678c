use chaosrun_found::{Change, Result, Store};
use fjall::{Database, Keyspace, PersistMode};

struct Adapter(Database, Keyspace);

impl Store for Adapter {
    fn open(directory: &str) -> Result<Self> {
        let database = Database::builder(directory).open()?;
        let keyspace = database.keyspace("entries", Default::default)?;
        Ok(Self(database, keyspace))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let mut batch = self.0.batch().durability(Some(PersistMode::SyncAll));
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(&self.1, key, value),
                None => batch.remove(&self.1, key),
            }
        }
        Ok(batch.commit()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.1.get(key)?.map(|value| value.to_vec()))
    }

    fn maintain(&mut self) -> Result<()> {
        self.1.rotate_memtable_and_wait()?;
        Ok(self.1.major_compact()?)
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
