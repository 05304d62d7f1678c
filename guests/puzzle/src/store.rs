//! A puzzle for crash search: an increasing number in a file, which must survive a power loss once
//! it has been published.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use chaosrun_sdk::publish;

const DIRECTORY: &str = "/data";
/// The delay before each increment.
const WORK: Duration = Duration::from_millis(3);

/// How the number is made durable. All modes but `Right` are bugs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SyncMode {
    /// Syncs the new file, renames it over the old one, syncs the directory, and only then
    /// publishes.
    Right,
    /// Renames the new file over the old one without syncing.
    Unsynced,
    /// Publishes the number before it is durable.
    Early,
    /// Syncs the file but not its directory, so the rename can be lost.
    Directory,
}

/// Stores increasing numbers forever, in the mode that the second argument names.
pub fn play() {
    let mode = match std::env::args().nth(2).as_deref() {
        Some("unsynced") => SyncMode::Unsynced,
        Some("early") => SyncMode::Early,
        Some("directory") => SyncMode::Directory,
        _ => SyncMode::Right,
    };
    let path = Path::new(DIRECTORY).join("number");
    let stored = fs::read_to_string(&path).ok();
    let mut number = stored.and_then(|text| text.parse().ok()).unwrap_or(0u64);
    // If a larger number was published before the restart, data was lost and `monotonic` fails.
    publish("kept", number);
    loop {
        sleep(WORK);
        number += 1;
        if mode == SyncMode::Early {
            publish("kept", number);
        }
        if let Err(error) = persist(&path, number, mode) {
            eprintln!("store: {error}");
            return;
        }
        publish("kept", number);
    }
}

fn persist(path: &Path, number: u64, mode: SyncMode) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    file.write_all(number.to_string().as_bytes())?;
    if mode != SyncMode::Unsynced {
        file.sync_all()?;
    }
    fs::rename(&new, path)?;
    match mode {
        SyncMode::Right | SyncMode::Early => File::open(DIRECTORY)?.sync_all(),
        SyncMode::Unsynced | SyncMode::Directory => Ok(()),
    }
}
