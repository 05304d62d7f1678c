//! The serialized form of a disk: its overlay pages, armed faults and counters, without the base
//! image.

use serde::{Deserialize, Serialize};

use super::fault::{ArmedDiskFaults, DiskCounters};
use super::pages::DiskPages;
use super::{PAGE, VirtualDisk};
use crate::page_store::{PageList, PageStore, PageStoreWriter, SnapshotReadError};
use crate::tape::{StreamState, Tape};
use crate::validate::{Validity, require};

/// A disk's mutable state, with pages replaced by references into a page store.
#[derive(Serialize, Deserialize)]
pub struct SerializedDisk {
    size: u64,
    durable: (PageList, Vec<u8>),
    cache: (PageList, Vec<u8>),
    interrupted_writes: Vec<(u64, Vec<u8>)>,
    faults: ArmedDiskFaults,
    stream: StreamState,
    counters: DiskCounters,
}

impl SerializedDisk {
    fn validate(&self, disk: &VirtualDisk) -> Validity {
        require(self.size == disk.size(), "a disk has a different size")?;
        require(
            !self.cache.1.contains(&0),
            "an unflushed page has no sectors",
        )?;
        for (offset, bytes) in &self.interrupted_writes {
            let fits = !bytes.is_empty() && disk.extent(*offset, bytes.len() as u64).is_ok();
            require(fits, "an interrupted write has an invalid range")?;
        }
        self.counters.validate()
    }
}

impl VirtualDisk {
    /// Serializes the disk, adding its pages to the page store.
    pub fn pack(&self, writer: &mut PageStoreWriter) -> SerializedDisk {
        // Exhaustive destructuring: a new field fails to compile until it is handled.
        let Self {
            config,
            durable,
            cache,
            interrupted_writes,
            faults,
            stream,
            counters,
            // Comes from the tape.
            model: _,
        } = self;
        SerializedDisk {
            size: config.size,
            durable: durable.pack(writer),
            cache: cache.pack(writer),
            interrupted_writes: interrupted_writes.clone(),
            faults: faults.clone(),
            stream: stream.state().clone(),
            counters: *counters,
        }
    }

    /// Deserializes a disk, taking the configuration from `self`. The caller must attach the result
    /// to a tape.
    ///
    /// # Errors
    /// If the saved disk has a different size or is invalid.
    pub fn unpack(
        &self,
        serialized: SerializedDisk,
        store: &PageStore,
    ) -> Result<Self, SnapshotReadError> {
        serialized
            .validate(self)
            .map_err(SnapshotReadError::Other)?;
        let SerializedDisk {
            size,
            durable,
            cache,
            interrupted_writes,
            faults,
            stream,
            counters,
        } = serialized;
        let count = size.div_ceil(PAGE);
        Ok(Self {
            config: self.config.clone(),
            durable: DiskPages::unpack(count, &durable, store)?,
            cache: DiskPages::unpack(count, &cache, store)?,
            interrupted_writes,
            faults,
            stream: Tape::default().resume(&stream),
            model: self.model,
            counters,
        })
    }

    /// Deserializes one disk for each of `disks`, in order.
    ///
    /// # Errors
    /// If the number of disks differs, or as [`Self::unpack`].
    pub fn unpack_all(
        disks: &[Self],
        serialized: Vec<SerializedDisk>,
        store: &PageStore,
    ) -> Result<Vec<Self>, SnapshotReadError> {
        if disks.len() != serialized.len() {
            return Err(SnapshotReadError::Other(
                "a node has a different number of disks",
            ));
        }
        let pairs = disks.iter().zip(serialized);
        pairs
            .map(|(disk, serialized)| disk.unpack(serialized, store))
            .collect()
    }
}
