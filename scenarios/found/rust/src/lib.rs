//! Serves the requests of `chaosrun crash-test --adapter` from a [`Store`].

use std::io::{self, Write};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
/// A key and its new value, or `None` to delete it.
pub type Change<'a> = (&'a str, Option<Vec<u8>>);

pub trait Store: Sized {
    /// What the store supports besides `put`, `get`, `delete` and `reopen`.
    const SUPPORTS: &str = "transaction maintain";

    fn open(directory: &str) -> Result<Self>;
    /// Applies the changes atomically and durably.
    fn write(&mut self, changes: Vec<Change<'_>>) -> Result<()>;
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>>;

    fn maintain(&mut self) -> Result<()> {
        Err("unsupported".into())
    }

    fn close(self) -> Result<()> {
        Ok(())
    }
}

fn answer<S: Store>(store: &mut Option<S>, directory: &str, words: &[&str]) -> Result<String> {
    if words == ["reopen"] {
        store.take().map(S::close).transpose()?;
        *store = Some(S::open(directory)?);
        return Ok(String::new());
    }
    let store = store.as_mut().ok_or("the store is closed")?;
    match words {
        ["get", key] => {
            let value = store.get(key)?;
            return Ok(value.map_or(String::new(), |it| format!("x{}", const_hex::encode(it))));
        }
        ["maintain"] => store.maintain()?,
        _ => {
            let decode = |word: &&str| const_hex::decode(word.strip_prefix('x')?).ok();
            let pairs = words[1..].chunks(2);
            store.write(
                pairs
                    .map(|it| (it[0], it.get(1).and_then(decode)))
                    .collect(),
            )?;
        }
    }
    Ok(String::new())
}

pub fn serve<S: Store>() -> Result<()> {
    let directory = std::env::args().nth(1).ok_or("expected a directory")?;
    let mut store = Some(S::open(&directory)?);
    println!("supports put get delete reopen {}", S::SUPPORTS);
    for line in io::stdin().lines() {
        let line = line?;
        let words = Vec::from_iter(line.split(' '));
        let reply = match answer(&mut store, &directory, &words[1..]) {
            Ok(value) => format!("{} ok {value}\n", words[0]),
            Err(error) => format!("{} error {error:?}", words[0]).replace('\n', " ") + "\n",
        };
        io::stdout().write_all(reply.as_bytes())?;
    }
    store.map_or(Ok(()), S::close)
}
