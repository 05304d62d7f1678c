//! Checkpoints in files: a head, which has everything but pages and calls those by their numbers, and then
//! the pages. Whoever writes the file compresses and seals it.

use std::io::{self, Read, Write};
use std::sync::Arc;

use chaosrun_x86::PAGE_SIZE;
use serde::{Deserialize, Serialize};

use super::{Checkpoint, SavedNode, SavedWorld};
use crate::disk::{Disk, PackedDisk};
use crate::machine::Fitting;
use crate::shelf::{self, Packing, Shelf, UnpackError};
use crate::tape::StreamState;
use crate::time::VirtTime;
use crate::world::body::Maker;
use crate::world::fabric::FabricState;
use crate::world::life::PackedLiving;
use crate::world::machine::Factory;
use crate::world::node::NodeState;
use crate::world::window::Pending;
use crate::world::{NodeConfig, WorldConfig, WorldEvent};

/// A [`SavedWorld`] without its pages.
#[derive(Serialize, Deserialize)]
struct PackedWorld {
    now: VirtTime,
    nodes: Vec<PackedNode>,
    fabric: FabricState,
    pending: Vec<Pending>,
    emitted: u64,
    events: Vec<WorldEvent>,
    chain: u128,
}

#[derive(Serialize, Deserialize)]
struct PackedNode {
    state: NodeState,
    body: Option<PackedLiving>,
    disks: Vec<PackedDisk>,
    power: StreamState,
}

impl Checkpoint {
    /// Writes the checkpoint, for this build of chaosrun only: what machines do next is a matter of each.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        // Every field is named, so that a new one can't be forgotten.
        let SavedWorld {
            now,
            nodes,
            fabric,
            pending,
            emitted,
            events,
            chain,
            // Is compiled again.
            code: _,
        } = &*self.0;
        let mut packing = Packing::default();
        let world = PackedWorld {
            now: *now,
            nodes: nodes.iter().map(|node| node.pack(&mut packing)).collect(),
            fabric: fabric.clone(),
            pending: pending.clone(),
            emitted: *emitted,
            events: events.clone(),
            chain: *chain,
        };
        shelf::write(out, &world, &packing)
    }

    /// Reads the checkpoint of a world of this configuration. Worlds that are made of it have what is not in
    /// the file from their own: kernels and what disks began with. Boots that the file leaves out are looked
    /// for among those of `config`, and are executed if they are not there.
    ///
    /// # Errors
    /// It is of another build or of another world, or says something impossible.
    pub fn read(input: &mut dyn Read, config: &WorldConfig) -> Result<Self, UnpackError> {
        let world: PackedWorld = shelf::read_head(input, false)?;
        if world.nodes.len() != config.nodes.len() {
            return Err(UnpackError::Other("it has another number of nodes"));
        }
        let most = config.nodes.iter().map(|node| fitting(node).most_pages());
        let shelf = Shelf::read(input, most.sum())?;
        let boots = config.boots.or_once();
        let (tape, code) = (Arc::new(config.tape.clone()), config.new_code());
        let factory = |node: &NodeConfig| Factory::new(node.clone(), &tape, code.clone(), &boots);
        let factories: Vec<_> = config.nodes.iter().map(factory).collect();
        for ((node, config), factory) in world.nodes.iter().zip(&config.nodes).zip(&factories) {
            if node
                .body
                .as_ref()
                .is_some_and(PackedLiving::needs_beginning)
            {
                factory.prepare(&config.disks);
            }
        }
        let nodes = world.nodes.into_iter().zip(&config.nodes).zip(&factories);
        let nodes = nodes.map(|((node, config), factory)| node.unpack(config, factory, &shelf));
        Ok(Self(Arc::new(SavedWorld {
            now: world.now,
            nodes: nodes.collect::<Result<_, _>>()?,
            fabric: world.fabric,
            pending: world.pending,
            emitted: world.emitted,
            events: world.events,
            chain: world.chain,
            code: None,
        })))
    }
}

fn fitting(node: &NodeConfig) -> Fitting<'_> {
    Fitting {
        pages: (node.memory / PAGE_SIZE) as usize,
        vcpus: node.vcpus as usize,
        disks: &node.disks,
    }
}

impl SavedNode {
    fn pack(&self, packing: &mut Packing) -> PackedNode {
        let Self {
            state,
            body,
            disks,
            power,
        } = self;
        PackedNode {
            state: state.clone(),
            body: body.as_ref().map(|body| PackedLiving::pack(body, packing)),
            disks: disks.iter().map(|disk| disk.pack(packing)).collect(),
            power: power.clone(),
        }
    }
}

impl PackedNode {
    fn unpack(
        self,
        config: &NodeConfig,
        factory: &Factory,
        shelf: &Shelf,
    ) -> Result<SavedNode, UnpackError> {
        // The machine has them, if there is one.
        let own: &[Disk] = if self.body.is_some() {
            &[]
        } else {
            &config.disks
        };
        let body = self
            .body
            .map(|body| body.unpack(factory, fitting(config), shelf));
        Ok(SavedNode {
            state: self.state,
            body: body.transpose()?,
            disks: Disk::unpack_all(own, self.disks, shelf)?,
            power: self.power,
        })
    }
}
