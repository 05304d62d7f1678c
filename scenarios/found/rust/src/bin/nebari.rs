use chaosrun_found::{Change, Result, Store};
use nebari::io::fs::StdFile;
use nebari::tree::{Root, Unversioned};
use nebari::{Config, Roots};

struct Adapter(Roots<StdFile>);

impl Store for Adapter {
    fn open(directory: &str) -> Result<Self> {
        Ok(Self(
            Config::default_for(format!("{directory}/store")).open()?,
        ))
    }

    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()> {
        let transaction = self.0.transaction(&[Unversioned::tree("entries")])?;
        let mut tree = transaction.tree::<Unversioned>(0).ok_or("no tree")?;
        for (key, value) in changes {
            match value {
                Some(value) => tree.set(key.as_bytes().to_vec(), value)?,
                None => _ = tree.remove(key.as_bytes())?,
            }
        }
        drop(tree);
        Ok(transaction.commit()?)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let tree = self.0.tree(Unversioned::tree("entries"))?;
        Ok(tree.get(key.as_bytes())?.map(|value| value.to_vec()))
    }

    fn maintain(&mut self) -> Result<()> {
        Ok(self.0.tree(Unversioned::tree("entries"))?.compact()?)
    }
}

fn main() -> Result<()> {
    chaosrun_found::serve::<Adapter>()
}
