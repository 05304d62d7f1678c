//! Machines of nodes in files.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Incarnation, VmBackendSnapshot, VmStageSnapshot};
use crate::machine::{
    ImageId, ReplayedBoot, RestoreConstraints, SerializedMachine, SerializedReplayedBoot,
};
use crate::page_store::{PageStore, PageStoreWriter, SnapshotReadError};
use crate::world::backend::BackendSnapshot;
use crate::world::factory::VmFactory;

/// A [`VmBackendSnapshot`] with the numbers of its pages.
#[derive(Serialize, Deserialize)]
pub struct SerializedVmBackend {
    image: Option<ImageId>,
    life: Incarnation,
    touched: bool,
    stage: SerializedVmStage,
}

#[derive(Serialize, Deserialize)]
enum SerializedVmStage {
    Begun(Box<SerializedReplayedBoot>),
    Machine(Box<SerializedMachine>),
    /// Of its RAM only what has changed since its beginning is there.
    Changed(Box<SerializedMachine>),
}

impl SerializedVmBackend {
    /// A machine for a file.
    ///
    /// # Panics
    /// If it is a scripted one of a test.
    pub fn pack(body: &BackendSnapshot, writer: &mut PageStoreWriter) -> Self {
        let VmBackendSnapshot {
            image,
            incarnation,
            diverged: touched,
            stage,
        } = body
            .downcast_ref()
            .expect("only worlds of real machines are written to files");
        Self {
            image: *image,
            life: *incarnation,
            touched: *touched,
            stage: match stage {
                VmStageSnapshot::Replaying(begun) => {
                    SerializedVmStage::Begun(Box::new(begun.state().pack(writer)))
                }
                VmStageSnapshot::Machine(machine) => match machine.pack_changes(writer) {
                    Some(changed) => SerializedVmStage::Changed(Box::new(changed)),
                    None => SerializedVmStage::Machine(Box::new(machine.pack(writer))),
                },
            },
        }
    }

    /// Whether it can't be unpacked without its beginning.
    pub fn needs_boot_snapshot(&self) -> bool {
        !matches!(self.stage, SerializedVmStage::Machine(_))
    }

    /// The machine that was packed, of the node whose machines `factory` makes.
    ///
    /// # Errors
    /// It does not fit.
    pub fn unpack(
        self,
        factory: &VmFactory,
        constraints: RestoreConstraints<'_>,
        store: &PageStore,
    ) -> Result<BackendSnapshot, SnapshotReadError> {
        // Boots are kept by their images for all runs, so that no file may say what a node's is.
        let config = factory.power_on_config(self.life, constraints.disks.to_vec());
        let other = || SnapshotReadError::Other("a node boots something else");
        if self.image != config.image {
            return Err(other());
        }
        let boot_snapshot = || factory.boots.snapshot(&config, config.image?);
        let stage = match self.stage {
            SerializedVmStage::Begun(own) => {
                let own = own.unpack(constraints, store)?;
                let begun = ReplayedBoot::resume(&config, boot_snapshot().ok_or_else(other)?, own);
                VmStageSnapshot::Replaying(Box::new(begun.ok_or_else(other)?))
            }
            SerializedVmStage::Machine(machine) => {
                VmStageSnapshot::Machine(Box::new(machine.unpack(constraints, None, store)?))
            }
            SerializedVmStage::Changed(machine) => {
                let since = boot_snapshot().ok_or_else(other)?;
                VmStageSnapshot::Machine(Box::new(machine.unpack(
                    constraints,
                    Some(&since),
                    store,
                )?))
            }
        };
        Ok(Arc::new(VmBackendSnapshot {
            image: self.image,
            incarnation: self.life,
            diverged: self.touched,
            stage,
        }))
    }
}
