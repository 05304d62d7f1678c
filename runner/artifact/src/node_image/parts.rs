//! The parts of a plan's images that do not depend on which other nodes exist.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use chaosrun_language::plan::model::{GuestSource, GuestSpec, Plan};

use super::{GuestSymbols, ImageBuilder, NodeImage, NodeKernel, SharedInitrd};
use crate::disk_image::DiskFile;
use crate::error::ArtifactError;
use crate::provenance::DebugProgram;
use crate::sparse::SparseContent;

/// What an [`ImageBuilder`] has loaded and built. Images for a subset of the same nodes can be made from
/// it without reading a file or running a program. Clones share the contents.
#[derive(Clone, Default)]
pub struct ImageParts {
    /// Kernels by their hash in the plan.
    pub(super) kernels: BTreeMap<String, Arc<NodeKernel>>,
    /// The executables of crates and binaries, which several guests may share.
    pub(super) programs: Vec<(GuestSource, Arc<[u8]>)>,
    /// The debug information of crates.
    pub(super) symbols: Vec<(GuestSource, GuestSymbols)>,
    /// Empty file systems by size.
    pub(super) formatted: BTreeMap<u64, SparseContent>,
    /// Open disk images by hash.
    pub(super) disks: BTreeMap<String, Arc<DiskFile>>,
    /// Shared initrds, keyed by their inputs.
    pub(super) shared: BTreeMap<String, Arc<SharedInitrd>>,
}

impl ImageParts {
    /// The programs of a plan's crate and binary guests, by guest. Only the cache is read.
    #[must_use]
    pub fn debug_programs(&self, plan: &Plan) -> BTreeMap<String, DebugProgram> {
        let guests = plan.guests.iter();
        guests
            .filter_map(|(name, guest)| Some((name.clone(), self.debug_program(guest)?)))
            .collect()
    }

    fn debug_program(&self, guest: &GuestSpec) -> Option<DebugProgram> {
        let (_, loaded) = self
            .programs
            .iter()
            .find(|(source, _)| *source == guest.program)?;
        let (symbols, sources) = match guest.program {
            GuestSource::Binary { .. } => (Arc::clone(loaded), None),
            _ => {
                let (_, found) = self
                    .symbols
                    .iter()
                    .find(|(source, _)| *source == guest.program)?;
                (fs::read(&found.path).ok()?.into(), found.sources.clone())
            }
        };
        Some(DebugProgram {
            loaded: Arc::clone(loaded),
            symbols,
            sources,
        })
    }
}

impl ImageBuilder<'_> {
    /// Builds the images of all nodes, reusing `parts`. Also returns the parts of the result.
    ///
    /// # Errors
    /// See [`node_images`](super::node_images).
    pub fn all_nodes(
        mut self,
        parts: ImageParts,
    ) -> Result<(Vec<NodeImage>, ImageParts), ArtifactError> {
        self.parts = parts;
        let images = self
            .plan
            .nodes
            .iter()
            .map(|node| self.node(node))
            .collect::<Result<_, _>>()?;
        Ok((images, self.parts))
    }
}
