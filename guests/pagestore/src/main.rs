//! An example system under test: a storage engine that runs transfers between accounts. After a restart, the
//! accounts must balance, and the number of commits must not have decreased.

mod block;
mod engine;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::time::Duration;

use chaosrun_sdk::serde_json::json;
use chaosrun_sdk::{assert_always, lifecycle, publish, random};

use block::{BLOCK_BYTES, BlockFile};
use engine::{BLOCKS, PAGES, PageEngine};

/// The page that counts the commits. The others are accounts, and all pages add up to zero.
const COMMITS: usize = 0;

fn transfer(engine: &mut PageEngine<impl BlockFile>, random: u64) -> io::Result<()> {
    let from = 1 + random as usize % (PAGES - 1);
    let (to, amount) = (1 + from % (PAGES - 1), random >> 32);
    engine.commit(&[
        (from, engine.pages[from].wrapping_sub(amount + 1)),
        (to, engine.pages[to].wrapping_add(amount)),
        (COMMITS, engine.pages[COMMITS].wrapping_add(1)),
    ])
}

fn is_balanced(pages: [u64; PAGES]) -> bool {
    pages.into_iter().fold(0, u64::wrapping_add) == 0
}

fn main() -> io::Result<()> {
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open("/data/pages")?;
    file.set_len((BLOCKS * BLOCK_BYTES) as u64)?;
    File::open("/data")?.sync_all()?;
    let mut engine = PageEngine::open(file)?;
    assert_always!(
        is_balanced(engine.pages),
        "the accounts balance",
        &json!({ "pages": engine.pages })
    );
    lifecycle::setup_complete(&json!({}));
    loop {
        publish("commits", engine.pages[COMMITS]);
        std::thread::sleep(Duration::from_millis(10));
        transfer(&mut engine, random::u64())?;
    }
}
