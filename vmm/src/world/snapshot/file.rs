//! The serialized form of a cluster snapshot: a header with everything but the RAM and disk pages,
//! followed by the page store. The caller adds compression and the file envelope.

#[cfg(test)]
mod tests;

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
use crate::trace::CallEvent;
use crate::validate::{TIME_MAX, Validity, require, require_counters};
use crate::world::backend::MachineFactory;
use crate::world::connection::ArmedConnectionFaults;
use crate::world::fabric::FabricState;
use crate::world::factory::VmFactory;
use crate::world::node::WorldNodeState;
use crate::world::vm_backend::SerializedVmBackend;
use crate::world::window::PendingEmission;
use crate::world::{NodeConfig, WorldConfig, WorldEvent};

/// A [`WorldSnapshotData`] with its pages replaced by references into the page store.
#[derive(Serialize, Deserialize)]
struct SerializedWorld {
    now: VirtTime,
    nodes: Vec<SerializedNode>,
    fabric: FabricState,
    pending: Vec<PendingEmission>,
    emitted: u64,
    events: Vec<WorldEvent>,
    connections: ArmedConnectionFaults,
    trapped: Vec<CallEvent>,
    chain: u128,
}

impl SerializedWorld {
    /// Checks everything but the machines and disks, which are checked as they are unpacked.
    fn validate(&self, config: &WorldConfig) -> Validity {
        let count = config.nodes.len();
        require(self.nodes.len() == count, "the number of nodes differs")?;
        require(self.now <= TIME_MAX, "the cluster's time is out of range")?;
        for (node, config) in self.nodes.iter().zip(&config.nodes) {
            node.state
                .validate(self.now, config.vcpus, node.backend.is_some())?;
        }
        let mut sources = (self.pending.iter().map(|pending| pending.node))
            .chain(self.events.iter().filter_map(|event| event.node))
            .chain(self.trapped.iter().map(|call| call.node));
        require(
            sources.all(|node| node < count),
            "an event comes from an unknown node",
        )?;
        let times = self.events.iter().map(|event| event.time);
        let in_order = times.chain([self.now]).is_sorted()
            && self.pending.iter().all(|pending| pending.time >= self.now);
        require(in_order, "events are out of order")?;
        let nics = || config.nodes.iter().flat_map(|node| &node.nics);
        let ports_of = |network| nics().filter(|nic| nic.network == network).count();
        let ports: Vec<_> = (0..config.networks.len()).map(ports_of).collect();
        self.fabric.validate(self.now, count, &ports)?;
        require_counters(&[self.emitted])
    }
}

#[derive(Serialize, Deserialize)]
struct SerializedNode {
    state: WorldNodeState,
    backend: Option<SerializedVmBackend>,
    disks: Vec<SerializedDisk>,
    power: StreamState,
}

impl WorldSnapshot {
    /// Writes the snapshot. Only this build of chaosrun can read it, because others may behave
    /// differently.
    ///
    /// # Errors
    /// If writing fails.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        // Exhaustive destructuring: a new field fails to compile until it is handled.
        let WorldSnapshotData {
            now,
            nodes,
            fabric,
            pending,
            emitted,
            events,
            connections,
            trapped,
            chain,
            // A cache that the JIT refills.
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
            connections: connections.clone(),
            trapped: trapped.clone(),
            chain: *chain,
        };
        page_store::write(out, &world, &writer)
    }

    /// Reads the snapshot of a world with this configuration. Kernels and base disk images are not
    /// in the file and come from the configuration. So do boot snapshots, which are recorded again
    /// if `config.boots` lacks them.
    ///
    /// # Errors
    /// If the snapshot is damaged, or belongs to another build or configuration.
    pub fn read(input: &mut dyn Read, config: &WorldConfig) -> Result<Self, SnapshotReadError> {
        let world: SerializedWorld = page_store::read_header(input, false)?;
        world.validate(config).map_err(SnapshotReadError::Other)?;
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
                .backend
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
            connections: world.connections,
            trapped: world.trapped,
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
            backend,
            disks,
            power,
        } = self;
        SerializedNode {
            state: state.clone(),
            backend: backend
                .as_ref()
                .map(|backend| SerializedVmBackend::pack(backend, writer)),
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
        // While a node is on, its machine owns the disks.
        let own: &[VirtualDisk] = if self.backend.is_some() {
            &[]
        } else {
            &config.disks
        };
        let backend = self
            .backend
            .map(|backend| backend.unpack(factory, constraints(config), store));
        // The snapshot does not depend on the disks of a node that has never been on.
        let disks = match self.state.incarnations {
            0 => config.disks.clone(),
            _ => VirtualDisk::unpack_all(own, self.disks, store)?,
        };
        Ok(NodeSnapshot {
            state: self.state,
            backend: backend.transpose()?,
            disks,
            power: self.power,
        })
    }
}
