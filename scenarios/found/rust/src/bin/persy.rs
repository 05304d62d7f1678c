use chaosrun_found::{Change, Result, Store};
use persy::{ByteVec, Config, Persy, PersyId, ValueMode};

/// Records in a segment, and an index of their keys.
struct Adapter(Persy);

impl Store for Adapter {
    const SUPPORTS: &str = "transaction";

    fn open(directory: &str) -> Result<Self> {
        let path = format!("{directory}/store.persy");
        let persy = Persy::open_or_create_with(path, Config::new(), |_| Ok(()))?;
        if !persy.exists_segment("values")? {
            let mut transaction = persy.begin()?;
            transaction.create_segment("values")?;
            transaction.create_index::<ByteVec, PersyId>("keys", ValueMode::Replace)?;
            transaction.prepare()?.commit()?;
        }
        Ok(Self(persy))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let mut transaction = self.0.begin()?;
        for (key, value) in changes {
            let key = ByteVec::from(key.as_bytes());
            match (transaction.one::<_, PersyId>("keys", &key)?, value) {
                (Some(id), Some(value)) => transaction.update("values", &id, &value)?,
                (None, Some(value)) => {
                    let id = transaction.insert("values", &value)?;
                    transaction.put("keys", key, id)?;
                }
                (Some(id), None) => {
                    transaction.delete("values", &id)?;
                    transaction.remove::<_, PersyId>("keys", key, None)?;
                }
                (None, None) => {}
            }
        }
        Ok(transaction.prepare()?.commit()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        match self.0.one("keys", &ByteVec::from(key.as_bytes()))? {
            Some(id) => Ok(Some(
                self.0
                    .read("values", &id)?
                    .ok_or("an indexed record is missing")?,
            )),
            None => Ok(None),
        }
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
