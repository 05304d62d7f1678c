//! The serialized form of a node's VM, for snapshot files of a whole cluster.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Incarnation, VmBackendSnapshot, VmStageSnapshot};
use crate::machine::{
    ImageId, ReplayedBoot, RestoreConstraints, SerializedMachine, SerializedReplayedBoot,
};
use crate::page_store::{PageStore, PageStoreWriter, SnapshotReadError};
use crate::validate::require_counters;
use crate::world::backend::BackendSnapshot;
use crate::world::factory::VmFactory;

/// A [`VmBackendSnapshot`] with its pages replaced by references into a page store.
#[derive(Serialize, Deserialize)]
pub struct SerializedVmBackend {
    image: Option<ImageId>,
    incarnation: Incarnation,
    diverged: bool,
    stage: SerializedVmStage,
}

#[derive(Serialize, Deserialize)]
enum SerializedVmStage {
    Replaying(Box<SerializedReplayedBoot>),
    Machine(Box<SerializedMachine>),
    /// A machine whose RAM is stored as a diff against its boot snapshot.
    Diff(Box<SerializedMachine>),
}

impl SerializedVmBackend {
    /// Serializes a backend's snapshot, adding its pages to the page store.
    ///
    /// # Panics
    /// If the backend is a scripted one from a test.
    pub fn pack(backend: &BackendSnapshot, writer: &mut PageStoreWriter) -> Self {
        let VmBackendSnapshot {
            image,
            incarnation,
            diverged,
            stage,
        } = backend
            .downcast_ref()
            .expect("only worlds of real machines are written to files");
        Self {
            image: *image,
            incarnation: *incarnation,
            diverged: *diverged,
            stage: match stage {
                VmStageSnapshot::Replaying(replay) => {
                    SerializedVmStage::Replaying(Box::new(replay.state().pack(writer)))
                }
                VmStageSnapshot::Machine(machine) => match machine.pack_changes(writer) {
                    Some(changed) => SerializedVmStage::Diff(Box::new(changed)),
                    None => SerializedVmStage::Machine(Box::new(machine.pack(writer))),
                },
            },
        }
    }

    /// Whether deserializing needs the image's boot snapshot.
    pub fn needs_boot_snapshot(&self) -> bool {
        !matches!(self.stage, SerializedVmStage::Machine(_))
    }

    /// Deserializes the snapshot for the node that `factory` belongs to.
    ///
    /// # Errors
    /// If it does not match the node's configuration.
    pub fn unpack(
        self,
        factory: &VmFactory,
        constraints: RestoreConstraints<'_>,
        store: &PageStore,
    ) -> Result<BackendSnapshot, SnapshotReadError> {
        require_counters(&[self.incarnation.number]).map_err(SnapshotReadError::Other)?;
        // Recompute the image id instead of trusting the file: it is the key of the boot cache,
        // which all runs share.
        let config = factory.power_on_config(self.incarnation, constraints.disks.to_vec());
        let other = || SnapshotReadError::Other("a node boots a different image");
        if self.image != config.image {
            return Err(other());
        }
        let boot_snapshot = || factory.boots.snapshot(&config, config.image?);
        let stage = match self.stage {
            SerializedVmStage::Replaying(state) => {
                let state = state.unpack(constraints, store)?;
                let replay =
                    ReplayedBoot::resume(&config, boot_snapshot().ok_or_else(other)?, state);
                VmStageSnapshot::Replaying(Box::new(replay.ok_or_else(other)?))
            }
            SerializedVmStage::Machine(machine) => {
                VmStageSnapshot::Machine(Box::new(machine.unpack(constraints, None, store)?))
            }
            SerializedVmStage::Diff(machine) => {
                let since = boot_snapshot().ok_or_else(other)?;
                VmStageSnapshot::Machine(Box::new(machine.unpack(
                    constraints,
                    Some(&since),
                    store,
                )?))
            }
        };
        let validity = match &stage {
            VmStageSnapshot::Replaying(replay) => replay.state().validate(&config),
            // Windows do not account for such frames, because a world takes them after each run.
            VmStageSnapshot::Machine(machine) if machine.has_frames() => {
                Err("a machine holds unsent frames")
            }
            VmStageSnapshot::Machine(machine) => machine.validate(&config),
        };
        validity.map_err(SnapshotReadError::Other)?;
        Ok(Arc::new(VmBackendSnapshot {
            image: self.image,
            incarnation: self.incarnation,
            diverged: self.diverged,
            stage,
        }))
    }
}
