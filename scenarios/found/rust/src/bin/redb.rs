use chaosrun_found::{Change, Result, Store};
use redb::{Database, ReadableDatabase, TableDefinition, TableError};

const TABLE: TableDefinition<&str, &[u8]> = TableDefinition::new("entries");

struct Adapter(Database);

impl Store for Adapter {
    fn open(directory: &str) -> Result<Self> {
        Ok(Self(Database::create(format!("{directory}/store.redb"))?))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let transaction = self.0.begin_write()?;
        let mut table = transaction.open_table(TABLE)?;
        for (key, value) in changes {
            match value {
                Some(value) => table.insert(key, &*value)?,
                None => table.remove(key)?,
            };
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        match self.0.begin_read()?.open_table(TABLE) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(table?.get_owned(key)?.map(|value| value.value().to_vec())),
        }
    }

    fn maintain(&mut self) -> Result<()> {
        self.0.compact(redb::CompactionMode::Maximum)?;
        Ok(())
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
