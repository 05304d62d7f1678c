//! The moments at which all nodes of a cluster are ready, in the cache, so that running a scenario again
//! begins there.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use chaosrun_vmm::envelope::EnvelopeFormat;

use super::artifact::open_store;
use super::progress::say;
use super::{Exit, Failure, OrExit};
use crate::artifact::DiskCache;
use crate::run::{ReadyCache, StoredRun};

/// What files have in front of their name, which stands for plan and seed, and of the run. The version
/// changes with what a [`StoredRun`] has.
const HEADER: EnvelopeFormat = EnvelopeFormat {
    magic: *b"CRREADY\n",
    version: 2,
};
/// How many instructions getting ready has to take besides the boots, for being kept. They are about half a
/// second, and to read or write a cluster of four nodes is a tenth. By the host's clock, its load would
/// decide where the next run begins.
const MIN_INSTRUCTIONS: u64 = 50_000_000;
/// How many runs of one process are kept. More would only push each other out of the cache.
const MAX_STORED: usize = 50;

/// See the module.
pub(super) struct DiskReadyCache {
    files: Arc<DiskCache>,
    /// Runs that are being written while they go on.
    writers: Mutex<Vec<JoinHandle<()>>>,
}

impl DiskReadyCache {
    /// What is in the user's cache.
    ///
    /// # Errors
    /// There is none.
    pub fn open() -> Result<Self, Failure> {
        let files = DiskCache::for_ready_snapshots(&open_store()?).or_exit(Exit::HostCannot)?;
        Ok(Self {
            files: Arc::new(files),
            writers: Mutex::default(),
        })
    }
}

impl ReadyCache for DiskReadyCache {
    fn find(&self, name: &str) -> Option<Vec<u8>> {
        let file = self.files.load(name)?;
        let content = HEADER.decode(&file).map_err(|error| error.to_string());
        let run = content.and_then(|content| {
            let run = content.strip_prefix(name.as_bytes());
            run.ok_or_else(|| "it is of another plan or seed".to_owned())
        });
        let run = run.inspect_err(|why| self.refuse(name, why));
        run.ok().map(<[u8]>::to_vec)
    }

    fn wants(&self, executed: u64) -> bool {
        let writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
        writers.len() < MAX_STORED && executed >= MIN_INSTRUCTIONS
    }

    fn keep(&self, name: &str, run: StoredRun) {
        let (files, name) = (Arc::clone(&self.files), name.to_owned());
        let write = move || {
            let named = run.to_bytes().map(|run| [name.as_bytes(), &run].concat());
            let stored = named.and_then(|bytes| files.store(&name, &HEADER.encode(&bytes)));
            if let Err(error) = stored {
                let path = files.path(&name);
                let path = path.display();
                say(&format!(
                    "chaosrun: a ready cluster was not kept as {path}: {error}"
                ));
            }
        };
        let writer = thread::Builder::new().name("ready".to_owned()).spawn(write);
        // What the host does not give is done without.
        if let Ok(writer) = writer {
            let mut writers = self.writers.lock().unwrap_or_else(PoisonError::into_inner);
            writers.push(writer);
        }
    }

    fn refuse(&self, name: &str, why: &str) {
        let path = self.files.path(name);
        let shown = path.display();
        say(&format!(
            "chaosrun: {shown} is not used, and executed again: {why}"
        ));
        self.files.remove(name);
    }
}

impl Drop for DiskReadyCache {
    fn drop(&mut self) {
        let writers = self
            .writers
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        for writer in writers.drain(..) {
            // A panic has been told already.
            let _ = writer.join();
        }
    }
}
