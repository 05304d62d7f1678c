//! The cache of boot snapshots, which lets nodes with the same boot image share one execution of
//! the early boot.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use chaosrun_x86::ProgramPages;

use super::code_pool::CodeStorePool;
use crate::engine::EngineKind;
use crate::machine::{BootSnapshot, ImageId, MachineConfig, MachineError};
use crate::model::MachineModel;

/// The maximum number of boot snapshots in memory. The least recently used one is evicted.
const IMAGES_MAX: usize = 16;

/// Persistent storage for boot snapshots. It is only a cache: an unreadable snapshot is recorded
/// again.
pub trait BootFileStore: Send + Sync {
    /// Loads the file `name`, if it exists.
    fn load(&self, name: &str) -> Option<Vec<u8>>;

    /// Announces that `name` is missing or unusable and is being recorded, which takes seconds.
    fn begin(&self, name: &str);

    /// Stores the file `name`. Failures are ignored.
    fn store(&self, name: &str, bytes: &[u8]);

    /// Reports that the stored file `name` is unusable, and why.
    fn refuse(&self, name: &str, why: &str);
}

/// A cache of boot snapshots, keyed by image and machine model. Clones share it. The default is
/// disabled, so that every machine executes its own boot. Results are the same either way.
#[derive(Clone, Default)]
pub struct BootCache(Option<Arc<BootCacheInner>>, Option<Arc<ProgramPages>>);

impl fmt::Debug for BootCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "BootCache(enabled)"
        } else {
            "BootCache(disabled)"
        })
    }
}

#[derive(Default)]
struct BootCacheInner {
    files: Option<Box<dyn BootFileStore>>,
    images: Mutex<BootCacheEntries>,
    code: CodeStorePool,
    executed: AtomicU64,
    loaded: AtomicU64,
    begun: AtomicU64,
}

/// Usage counters of a [`BootCache`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BootCacheStats {
    /// Boots that were executed and recorded.
    pub executed: u64,
    /// Boot snapshots loaded from files.
    pub loaded: u64,
    /// Machines that started from a boot snapshot.
    pub begun: u64,
}

#[derive(Default)]
struct BootCacheEntries {
    /// The slots, each with its last use for LRU eviction.
    entries: BTreeMap<(ImageId, MachineModel), (u64, Arc<BootCacheSlot>)>,
    uses: u64,
}

/// The cache entry of one image.
#[derive(Default)]
struct BootCacheSlot {
    /// Whether a thread has started to [prepare](BootCache::prepare) this entry.
    is_claimed: AtomicBool,
    /// Holds `None` if the image cannot have a boot snapshot.
    snapshot: OnceLock<Option<Arc<BootSnapshot>>>,
}

impl BootCache {
    /// A disabled cache: every machine executes its own boot.
    pub fn disabled() -> Self {
        Self::default()
    }

    /// An enabled cache, held in memory and, if given, in `files`.
    pub fn enabled(files: Option<Box<dyn BootFileStore>>) -> Self {
        Self(
            Some(Arc::new(BootCacheInner {
                files,
                ..BootCacheInner::default()
            })),
            None,
        )
    }

    /// The same cache, for worlds whose images have these programs under test.
    pub fn with_programs(self, pages: Option<ProgramPages>) -> Self {
        Self(self.0, pages.map(Arc::new))
    }

    pub(super) fn programs(&self) -> Option<Arc<ProgramPages>> {
        self.1.clone()
    }

    /// An image's id leaves out the engine, but only the exact engine can share its boots.
    fn serving(&self, config: &MachineConfig<'_>) -> Option<&Arc<BootCacheInner>> {
        self.0
            .as_ref()
            .filter(|_| config.engine == EngineKind::Exact)
    }

    /// The boot snapshot of `image`, recorded now if necessary. `None` if the cache is disabled or
    /// the image cannot have one.
    pub(super) fn snapshot(
        &self,
        config: &MachineConfig<'_>,
        image: ImageId,
    ) -> Option<Arc<BootSnapshot>> {
        let inner = self.serving(config)?;
        let snapshot = inner.get(config, image);
        inner.begun.fetch_add(snapshot.is_some().into(), Relaxed);
        snapshot
    }

    /// Loads or records a boot snapshot ahead of use, unless another thread has claimed it. Threads
    /// that need the same images thus split them instead of queuing for each.
    pub(super) fn prepare(&self, config: &MachineConfig<'_>, image: ImageId) {
        if let Some(inner) = self.serving(config)
            && !inner.slot(config, image).is_claimed.swap(true, Relaxed)
        {
            inner.get(config, image);
        }
    }

    /// This cache, or a new in-memory one if this is disabled.
    pub(super) fn or_in_memory(&self) -> Self {
        Self(Some(self.0.clone().unwrap_or_default()), self.programs())
    }

    /// The pool of JIT code stores for worlds that use this cache.
    pub(super) fn code_pool(&self) -> Option<&CodeStorePool> {
        self.0.as_ref().map(|inner| &inner.code)
    }

    /// The usage counters; all zero if the cache is disabled.
    pub fn counters(&self) -> BootCacheStats {
        let counters = |inner: &Arc<BootCacheInner>| BootCacheStats {
            executed: inner.executed.load(Relaxed),
            loaded: inner.loaded.load(Relaxed),
            begun: inner.begun.load(Relaxed),
        };
        self.0.as_ref().map(counters).unwrap_or_default()
    }
}

impl BootCacheInner {
    fn get(&self, config: &MachineConfig<'_>, image: ImageId) -> Option<Arc<BootSnapshot>> {
        // Other threads block until the first has finished. An error is dropped here because it
        // recurs when the machine is created.
        let make = || {
            self.load_or_record(config, image)
                .unwrap_or_default()
                .map(Arc::new)
        };
        self.slot(config, image).snapshot.get_or_init(make).clone()
    }

    fn slot(&self, config: &MachineConfig<'_>, image: ImageId) -> Arc<BootCacheSlot> {
        // One image boots differently under different machine models.
        let image = (image, config.tape.model());
        let mut images = self.images.lock().unwrap_or_else(|lock| lock.into_inner());
        images.uses += 1;
        let now = images.uses;
        if images.entries.len() >= IMAGES_MAX && !images.entries.contains_key(&image) {
            let oldest = images.entries.iter().min_by_key(|(_, (used, _))| *used);
            if let Some(oldest) = oldest.map(|(image, _)| *image) {
                images.entries.remove(&oldest);
            }
        }
        let (used, slot) = images.entries.entry(image).or_default();
        *used = now;
        Arc::clone(slot)
    }

    fn load_or_record(
        &self,
        config: &MachineConfig<'_>,
        image: ImageId,
    ) -> Result<Option<BootSnapshot>, MachineError> {
        let name = format!(
            "{}-{}",
            BootSnapshot::file_name(&image),
            config.tape.model()
        );
        if let Some(files) = &self.files
            && let Some(bytes) = files.load(&name)
        {
            match BootSnapshot::from_bytes(&bytes, config, image) {
                Ok(snapshot) => {
                    tracing::debug!(%name, "loaded a boot snapshot");
                    self.loaded.fetch_add(1, Relaxed);
                    return Ok(Some(snapshot));
                }
                Err(error) => files.refuse(&name, &error.to_string()),
            }
        }
        if let Some(files) = &self.files {
            files.begin(&name);
        }
        tracing::info!(%name, node = %config.name, "boot cache miss; recording the boot");
        let snapshot = BootSnapshot::record(config)?;
        tracing::debug!(%name, usable = snapshot.is_some(), "finished recording the boot");
        if let Some(snapshot) = &snapshot {
            self.executed.fetch_add(1, Relaxed);
            if let Some(files) = &self.files {
                files.store(&name, &snapshot.to_bytes(image));
            }
        }
        Ok(snapshot)
    }
}
