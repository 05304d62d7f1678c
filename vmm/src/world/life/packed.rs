//! Machines of nodes in files.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Life, SavedLiving, SavedStage};
use crate::machine::{Begun, Fitting, ImageId, PackedBegun, PackedMachine};
use crate::shelf::{Packing, Shelf, UnpackError};
use crate::world::body::SavedBody;
use crate::world::machine::Factory;

/// A [`SavedLiving`] with the numbers of its pages.
#[derive(Serialize, Deserialize)]
pub struct PackedLiving {
    image: Option<ImageId>,
    life: Life,
    touched: bool,
    stage: PackedStage,
}

#[derive(Serialize, Deserialize)]
enum PackedStage {
    Begun(Box<PackedBegun>),
    Machine(Box<PackedMachine>),
    /// Of its RAM only what has changed since its beginning is there.
    Changed(Box<PackedMachine>),
}

impl PackedLiving {
    /// A machine for a file.
    ///
    /// # Panics
    /// If it is a scripted one of a test.
    pub fn pack(body: &SavedBody, packing: &mut Packing) -> Self {
        let SavedLiving {
            image,
            life,
            touched,
            stage,
        } = body
            .downcast_ref()
            .expect("only worlds of real machines are written to files");
        Self {
            image: *image,
            life: *life,
            touched: *touched,
            stage: match stage {
                SavedStage::Begun(begun) => PackedStage::Begun(Box::new(begun.own().pack(packing))),
                SavedStage::Machine(machine) => match machine.pack_changes(packing) {
                    Some(changed) => PackedStage::Changed(Box::new(changed)),
                    None => PackedStage::Machine(Box::new(machine.pack(packing))),
                },
            },
        }
    }

    /// Whether it can't be unpacked without its beginning.
    pub fn needs_beginning(&self) -> bool {
        !matches!(self.stage, PackedStage::Machine(_))
    }

    /// The machine that was packed, of the node whose machines `factory` makes.
    ///
    /// # Errors
    /// It does not fit.
    pub fn unpack(
        self,
        factory: &Factory,
        fitting: Fitting<'_>,
        shelf: &Shelf,
    ) -> Result<SavedBody, UnpackError> {
        // Boots are kept by their images for all runs, so that no file may say what a node's is.
        let config = factory.newborn(self.life, fitting.disks.to_vec());
        let other = || UnpackError::Other("a node boots something else");
        if self.image != config.image {
            return Err(other());
        }
        let beginning = || factory.boots.beginning(&config, config.image?);
        let stage = match self.stage {
            PackedStage::Begun(own) => {
                let own = own.unpack(fitting, shelf)?;
                let begun = Begun::resume(&config, beginning().ok_or_else(other)?, own);
                SavedStage::Begun(Box::new(begun.ok_or_else(other)?))
            }
            PackedStage::Machine(machine) => {
                SavedStage::Machine(Box::new(machine.unpack(fitting, None, shelf)?))
            }
            PackedStage::Changed(machine) => {
                let since = beginning().ok_or_else(other)?;
                SavedStage::Machine(Box::new(machine.unpack(fitting, Some(&since), shelf)?))
            }
        };
        Ok(Arc::new(SavedLiving {
            image: self.image,
            life: self.life,
            touched: self.touched,
            stage,
        }))
    }
}
