//! Disks in files: what lies over their bases, and what is armed.

use serde::{Deserialize, Serialize};

use super::fault::{ArmedDiskFaults, DiskCounters};
use super::pages::DiskPages;
use super::{PAGE, VirtualDisk};
use crate::page_store::{PageList, PageStore, PageStoreWriter, SnapshotReadError};
use crate::tape::{StreamState, Tape};

/// A disk without its configuration, and with the numbers of its pages.
#[derive(Serialize, Deserialize)]
pub struct SerializedDisk {
    size: u64,
    durable: (PageList, Vec<u8>),
    cache: (PageList, Vec<u8>),
    under_way: Vec<(u64, Vec<u8>)>,
    faults: ArmedDiskFaults,
    stream: StreamState,
    counters: DiskCounters,
}

impl VirtualDisk {
    /// The disk for a file.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> SerializedDisk {
        // Every field is named, so that a new one can't be forgotten.
        let Self {
            config,
            durable,
            cache,
            interrupted_writes: under_way,
            faults,
            stream,
            counters,
        } = self;
        SerializedDisk {
            size: config.size,
            durable: durable.pack(writer),
            cache: cache.pack(writer),
            under_way: under_way.clone(),
            faults: faults.clone(),
            stream: stream.state().clone(),
            counters: *counters,
        }
    }

    /// This disk, of which only the configuration matters, as it was packed. Whoever has it attaches it to
    /// a tape.
    ///
    /// # Errors
    /// It was another one.
    pub fn unpack(
        &self,
        packed: SerializedDisk,
        store: &PageStore,
    ) -> Result<Self, SnapshotReadError> {
        let SerializedDisk {
            size,
            durable,
            cache,
            under_way,
            faults,
            stream,
            counters,
        } = packed;
        if size != self.config.size {
            return Err(SnapshotReadError::Other("a disk has another size"));
        }
        let count = size.div_ceil(PAGE);
        Ok(Self {
            config: self.config.clone(),
            durable: DiskPages::unpack(count, &durable, store)?,
            cache: DiskPages::unpack(count, &cache, store)?,
            interrupted_writes: under_way,
            faults,
            stream: Tape::default().resume(&stream),
            counters,
        })
    }

    /// As many of these disks, one after the other, as were packed.
    ///
    /// # Errors
    /// It was another number, or one was another one.
    pub fn unpack_all(
        disks: &[Self],
        packed: Vec<SerializedDisk>,
        store: &PageStore,
    ) -> Result<Vec<Self>, SnapshotReadError> {
        if disks.len() != packed.len() {
            return Err(SnapshotReadError::Other("a node has other disks"));
        }
        let pairs = disks.iter().zip(packed);
        pairs
            .map(|(disk, packed)| disk.unpack(packed, store))
            .collect()
    }
}
