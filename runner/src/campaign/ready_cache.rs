//! The on-disk cache of ready snapshots. A ready snapshot is taken when all nodes have become
//! ready, and later runs of the same cluster and seed start from it.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use chaosrun_artifact::DiskCache;
use chaosrun_simulator::executor::batch::lock;
use chaosrun_simulator::run::{ReadyCache, StoredRun};
use chaosrun_vmm::envelope::EnvelopeFormat;

use super::context::{BootMode, Campaign};
use super::error::{CampaignError, Classify, ErrorClass};

/// The file header. The payload is the cache key, which covers plan and seed, followed by the
/// serialized run. Raise the version when the contents of a [`StoredRun`] change.
const HEADER: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRREADY\n",
    version: 2,
};
/// A snapshot is stored only if becoming ready took this many instructions, not counting boots.
/// That is about half a second, against a tenth to read or write a four-node snapshot. A wall-clock
/// threshold would let host load decide where the next run starts.
const MIN_INSTRUCTIONS: u64 = 50_000_000;
/// The most snapshots that one cache handle stores. More would only evict each other.
const MAX_STORED: usize = 50;

/// A handle to the cache. Dropping it waits for pending writes.
pub(super) struct DiskReadyCache {
    campaign: Campaign,
    files: Arc<DiskCache>,
    /// Threads that write snapshots while their runs continue.
    writers: Mutex<Vec<SnapshotWriter>>,
    held: Mutex<Option<(String, StoredRun)>>,
}

struct SnapshotWriter {
    name: String,
    /// `None` once it has finished.
    thread: Option<JoinHandle<()>>,
}

impl SnapshotWriter {
    fn wait(&mut self) {
        // The panic hook has already reported any panic.
        _ = self.thread.take().map(JoinHandle::join);
    }
}

impl DiskReadyCache {
    fn await_writers(&self, name: &str) {
        let mut writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        writers
            .iter_mut()
            .filter(|writer| writer.name == name)
            .for_each(SnapshotWriter::wait);
    }
}

impl Campaign {
    /// Opens the user's cache of ready snapshots. `None` with [`BootMode::Fresh`].
    pub(super) fn ready_cache(&self) -> Result<Option<DiskReadyCache>, CampaignError> {
        if self.options().boot == BootMode::Fresh {
            return Ok(None);
        }
        let files = DiskCache::for_ready_snapshots(&self.store()?).classify(ErrorClass::Host)?;
        Ok(Some(DiskReadyCache {
            campaign: self.clone(),
            files: Arc::new(files),
            writers: Mutex::default(),
            held: Mutex::default(),
        }))
    }
}

impl ReadyCache for DiskReadyCache {
    fn find(&self, name: &str) -> Option<Vec<u8>> {
        self.await_writers(name);
        let file = self.files.load(name)?;
        let content = HEADER.decode(&file).map_err(|error| error.to_string());
        let run = content.and_then(|content| {
            let run = content.strip_prefix(name.as_bytes());
            run.ok_or_else(|| "it belongs to a different plan or seed".to_owned())
        });
        let run = run.inspect_err(|why| self.refuse(name, why));
        run.ok().map(<[u8]>::to_vec)
    }

    fn wants(&self, executed: u64) -> bool {
        let writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        writers.len() < MAX_STORED && executed >= MIN_INSTRUCTIONS
    }

    fn keep(&self, name: &str, run: StoredRun) {
        let key = name.to_owned();
        let files = Arc::clone(&self.files);
        let name = name.to_owned();
        let campaign = self.campaign.clone();
        let write = move || {
            let named = run.to_bytes().map(|run| [name.as_bytes(), &run].concat());
            let stored = named.and_then(|bytes| files.store(&name, &HEADER.encode(&bytes)));
            if let Err(error) = stored {
                let path = files.path(&name);
                let path = path.display();
                campaign.note(&format!(
                    "cannot cache the ready snapshot as {path}: {error}"
                ));
            }
        };
        let writer = thread::Builder::new().name("ready".to_owned()).spawn(write);
        // If the thread cannot be spawned, the snapshot is not cached.
        if let Ok(writer) = writer {
            let mut writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
            writers.push(SnapshotWriter {
                name: key,
                thread: Some(writer),
            });
        }
    }

    fn refuse(&self, name: &str, why: &str) {
        let path = self.files.path(name);
        let path = path.display();
        self.campaign
            .note(&format!("discarding the cached snapshot {path}: {why}"));
        self.files.remove(name);
        lock(&self.held).take();
    }

    fn hold(&self, name: &str, run: &StoredRun) {
        *lock(&self.held) = Some((name.to_owned(), run.clone()));
    }

    fn held(&self, name: &str) -> Option<StoredRun> {
        let held = lock(&self.held);
        held.as_ref()
            .filter(|(own, _)| own == name)
            .map(|(_, run)| run.clone())
    }
}

impl Drop for DiskReadyCache {
    fn drop(&mut self) {
        let writers = self
            .writers
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        writers.iter_mut().for_each(SnapshotWriter::wait);
    }
}
