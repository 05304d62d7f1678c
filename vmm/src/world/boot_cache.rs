//! The beginnings of lives that are known, so that each image is booted once.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

use super::code_pool::CodeStorePool;
use crate::machine::{BootSnapshot, ImageId, MachineConfig, MachineError};
use crate::model::MachineModel;

/// The most images whose beginnings are kept in memory.
const IMAGES_MAX: usize = 16;

/// Where beginnings are kept between processes. What is found there only saves time: a beginning that can't
/// be read is executed again.
pub trait BootFileStore: Send + Sync {
    /// What was stored for a name, if it is there.
    fn load(&self, name: &str) -> Option<Vec<u8>>;

    /// There is nothing usable for a name, and what is to be stored is being made, which takes seconds.
    fn begin(&self, name: &str);

    /// Stores something. What can't be stored is not.
    fn store(&self, name: &str, bytes: &[u8]);

    /// What was stored for a name is not usable, and why.
    fn refuse(&self, name: &str, why: &str);
}

/// The beginnings of lives. Copies are the same one. By default there are none, and each machine executes its
/// boot; that has no effect on results.
#[derive(Clone, Default)]
pub struct BootCache(Option<Arc<BootCacheInner>>);

impl fmt::Debug for BootCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "Boots(once)"
        } else {
            "Boots(fresh)"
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

/// What [`BootCache`] were good for so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BootCacheStats {
    /// Images whose beginning was executed.
    pub executed: u64,
    /// Images whose beginning was found in a file.
    pub loaded: u64,
    /// Lives that began as others had.
    pub begun: u64,
}

#[derive(Default)]
struct BootCacheEntries {
    /// By image, with when it was used last.
    entries: BTreeMap<(ImageId, MachineModel), (u64, Arc<BootCacheSlot>)>,
    uses: u64,
}

/// The place of an image's beginning.
#[derive(Default)]
struct BootCacheSlot {
    /// Whether somebody has [prepared](BootCache::prepare) it, or is at it.
    is_claimed: AtomicBool,
    /// `None` inside if the image has none.
    snapshot: OnceLock<Option<Arc<BootSnapshot>>>,
}

impl BootCache {
    /// Each machine executes its boot.
    pub fn disabled() -> Self {
        Self::default()
    }

    /// Each image is booted once; what that gives is kept in memory, and in `files`.
    pub fn enabled(files: Option<Box<dyn BootFileStore>>) -> Self {
        Self(Some(Arc::new(BootCacheInner {
            files,
            ..BootCacheInner::default()
        })))
    }

    /// The beginning of a machine's life, which is executed now if nobody has yet. `None` if all machines
    /// with this image have to execute their boots.
    pub(super) fn snapshot(
        &self,
        config: &MachineConfig<'_>,
        image: ImageId,
    ) -> Option<Arc<BootSnapshot>> {
        let inner = self.0.as_ref()?;
        let snapshot = inner.get(config, image);
        inner.begun.fetch_add(snapshot.is_some().into(), Relaxed);
        snapshot
    }

    /// Reads or executes a beginning that will be asked for, unless another thread is at it. So threads that
    /// need the same images share the work, instead of waiting for each other at each.
    pub(super) fn prepare(&self, config: &MachineConfig<'_>, image: ImageId) {
        if let Some(inner) = &self.0
            && !inner.slot(config, image).is_claimed.swap(true, Relaxed)
        {
            inner.get(config, image);
        }
    }

    /// These, or others that know each image once if these know none.
    pub(super) fn or_in_memory(&self) -> Self {
        Self(Some(self.0.clone().unwrap_or_default()))
    }

    /// Where worlds with these boots leave their compiled code.
    pub(super) fn code_pool(&self) -> Option<&CodeStorePool> {
        self.0.as_ref().map(|inner| &inner.code)
    }

    /// What they were good for so far; nothing if each machine executes its boot.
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
        // Whoever comes second waits for the first. An error is found again by whoever makes the machine.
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
                    self.loaded.fetch_add(1, Relaxed);
                    return Ok(Some(snapshot));
                }
                Err(error) => files.refuse(&name, &error.to_string()),
            }
        }
        if let Some(files) = &self.files {
            files.begin(&name);
        }
        let snapshot = BootSnapshot::record(config)?;
        if let Some(snapshot) = &snapshot {
            self.executed.fetch_add(1, Relaxed);
            if let Some(files) = &self.files {
                files.store(&name, &snapshot.to_bytes(image));
            }
        }
        Ok(snapshot)
    }
}
