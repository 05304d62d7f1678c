use chaosrun_found::{Change, Result, Store};
use jammdb::{DB, Error};

struct Adapter(DB);

impl Store for Adapter {
    const SUPPORTS: &str = "transaction";

    fn open(directory: &str) -> Result<Self> {
        Ok(Self(DB::open(format!("{directory}/store.db"))?))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let transaction = self.0.tx(true)?;
        let bucket = transaction.get_or_create_bucket("entries")?;
        for (key, value) in changes {
            match value {
                Some(value) => _ = bucket.put(key, value)?,
                None if bucket.get(key).is_some() => _ = bucket.delete(key)?,
                None => {}
            }
        }
        Ok(transaction.commit()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        match self.0.tx(false)?.get_bucket("entries") {
            Err(Error::BucketMissing) => Ok(None),
            bucket => Ok(bucket?.get_kv(key).map(|entry| entry.value().to_vec())),
        }
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
