use canopydb::{Database, DbOptions, EnvOptions, Error};
use chaosrun_found::{Change, Result, Store};

struct Adapter(Database);

impl Store for Adapter {
    fn open(directory: &str) -> Result<Self> {
        let mut options = DbOptions::new();
        options.default_commit_sync = true;
        options.checkpoint_target_size = 1 << 16;
        Ok(Self(Database::with_options(
            EnvOptions::new(directory),
            options,
        )?))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let transaction = self.0.begin_write()?;
        let mut tree = transaction.get_or_create_tree(b"entries")?;
        for (key, value) in changes {
            match value {
                Some(value) => tree.insert(key.as_bytes(), &value)?,
                None => _ = tree.delete(key.as_bytes())?,
            }
        }
        drop(tree);
        transaction.commit()?;
        Ok(())
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let transaction = self.0.begin_read()?;
        let Some(tree) = transaction.get_tree(b"entries")? else {
            return Ok(None);
        };
        let value = tree.get(key.as_bytes())?;
        Ok(value.map(|value| value.to_vec()))
    }

    fn maintain(&mut self) -> Result<()> {
        match self.0.compact() {
            Err(Error::CantCompact) => Ok(()),
            result => Ok(result?),
        }
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
