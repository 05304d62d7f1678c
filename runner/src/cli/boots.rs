//! `--boot`: whether boots that were executed before are executed again.

use chaosrun_vmm::world::BootCache;

use super::artifact::open_store;
use super::progress::say;
use super::ready::DiskReadyCache;
use super::{Exit, Failure, OrExit};
use crate::artifact::BootSnapshotStore;

/// What is done about boots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum BootMode {
    /// What a node boots is executed once, and kept in the cache.
    #[default]
    Once,
    /// Each node executes each boot.
    Fresh,
}

impl BootMode {
    /// The clusters that need not get ready again, unless all is to be executed.
    pub(super) fn ready_cache(self) -> Result<Option<DiskReadyCache>, Failure> {
        match self {
            Self::Fresh => Ok(None),
            Self::Once => DiskReadyCache::open().map(Some),
        }
    }

    /// The boots that are known.
    pub(super) fn boot_cache(self) -> Result<BootCache, Failure> {
        match self {
            Self::Fresh => Ok(BootCache::disabled()),
            Self::Once => {
                let store = open_store()?;
                let stored = BootSnapshotStore::open(&store, say).or_exit(Exit::HostCannot)?;
                Ok(BootCache::enabled(Some(Box::new(stored))))
            }
        }
    }
}
