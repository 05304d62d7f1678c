//! Checkpoints in files: a head, which has everything but pages and calls those by their numbers, and then
//! the pages. Whoever writes the file compresses and seals it.

use std::io::{self, Read, Write};
use std::sync::Arc;

use chaosrun_x86::PAGE_SIZE;
use serde::{Deserialize, Serialize};

use super::{NodeSnapshot, WorldSnapshot, WorldSnapshotData};
use crate::disk::{SerializedDisk, VirtualDisk};
use crate::machine::RestoreConstraints;
use crate::page_store::{self, PageStore, PageStoreWriter, SnapshotReadError};
use crate::tape::StreamState;
use crate::time::VirtTime;
use crate::world::backend::MachineFactory;
use crate::world::fabric::FabricState;
use crate::world::factory::VmFactory;
use crate::world::node::WorldNodeState;
use crate::world::vm_backend::SerializedVmBackend;
use crate::world::window::PendingEmission;
use crate::world::{NodeConfig, WorldConfig, WorldEvent};

/// A [`WorldSnapshotData`] without its pages.
#[derive(Serialize, Deserialize)]
struct SerializedWorld {
    now: VirtTime,
    nodes: Vec<SerializedNode>,
    fabric: FabricState,
    pending: Vec<PendingEmission>,
    emitted: u64,
    events: Vec<WorldEvent>,
    chain: u128,
}

#[derive(Serialize, Deserialize)]
struct SerializedNode {
    state: WorldNodeState,
    body: Option<SerializedVmBackend>,
    disks: Vec<SerializedDisk>,
    power: StreamState,
}

impl WorldSnapshot {
    /// Writes the checkpoint, for this build of chaosrun only: what machines do next is a matter of each.
    ///
    /// # Errors
    /// It can't be written.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        // Every field is named, so that a new one can't be forgotten.
        let WorldSnapshotData {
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
        let mut writer = PageStoreWriter::default();
        let world = SerializedWorld {
            now: *now,
            nodes: nodes.iter().map(|node| node.pack(&mut writer)).collect(),
            fabric: fabric.clone(),
            pending: pending.clone(),
            emitted: *emitted,
            events: events.clone(),
            chain: *chain,
        };
        page_store::write(out, &world, &writer)
    }

    /// Reads the checkpoint of a world of this configuration. Worlds that are made of it have what is not in
    /// the file from their own: kernels and what disks began with. Boots that the file leaves out are looked
    /// for among those of `config`, and are executed if they are not there.
    ///
    /// # Errors
    /// It is of another build or of another world, or says something impossible.
    pub fn read(input: &mut dyn Read, config: &WorldConfig) -> Result<Self, SnapshotReadError> {
        let world: SerializedWorld = page_store::read_header(input, false)?;
        if world.nodes.len() != config.nodes.len() {
            return Err(SnapshotReadError::Other("it has another number of nodes"));
        }
        let most = config
            .nodes
            .iter()
            .map(|node| constraints(node).max_pages());
        let store = PageStore::read(input, most.sum())?;
        let boots = config.boots.or_in_memory();
        let (tape, code) = (Arc::new(config.tape.clone()), config.new_code());
        let factory = |node: &NodeConfig| VmFactory::new(node.clone(), &tape, code.clone(), &boots);
        let factories: Vec<_> = config.nodes.iter().map(factory).collect();
        for ((node, config), factory) in world.nodes.iter().zip(&config.nodes).zip(&factories) {
            if node
                .body
                .as_ref()
                .is_some_and(SerializedVmBackend::needs_boot_snapshot)
            {
                factory.prepare(&config.disks);
            }
        }
        let nodes = world.nodes.into_iter().zip(&config.nodes).zip(&factories);
        let nodes = nodes.map(|((node, config), factory)| node.unpack(config, factory, &store));
        Ok(Self(Arc::new(WorldSnapshotData {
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

fn constraints(node: &NodeConfig) -> RestoreConstraints<'_> {
    RestoreConstraints {
        pages: (node.memory / PAGE_SIZE) as usize,
        vcpus: node.vcpus as usize,
        disks: &node.disks,
    }
}

impl NodeSnapshot {
    fn pack(&self, writer: &mut PageStoreWriter) -> SerializedNode {
        let Self {
            state,
            backend: body,
            disks,
            power,
        } = self;
        SerializedNode {
            state: state.clone(),
            body: body
                .as_ref()
                .map(|body| SerializedVmBackend::pack(body, writer)),
            disks: disks.iter().map(|disk| disk.pack(writer)).collect(),
            power: power.clone(),
        }
    }
}

impl SerializedNode {
    fn unpack(
        self,
        config: &NodeConfig,
        factory: &VmFactory,
        store: &PageStore,
    ) -> Result<NodeSnapshot, SnapshotReadError> {
        // The machine has them, if there is one.
        let own: &[VirtualDisk] = if self.body.is_some() {
            &[]
        } else {
            &config.disks
        };
        let body = self
            .body
            .map(|body| body.unpack(factory, constraints(config), store));
        Ok(NodeSnapshot {
            state: self.state,
            backend: body.transpose()?,
            disks: VirtualDisk::unpack_all(own, self.disks, store)?,
            power: self.power,
        })
    }
}
