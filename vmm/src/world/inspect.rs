//! Debugger access to the nodes of a simulated cluster: their VMs, their breakpoints, and their
//! positions in the streams of random decisions.

use std::sync::{Arc, Mutex};

use super::backend::NodeBackend;
use super::{World, WorldError};
use crate::disk::VirtualDisk;
use crate::machine::{BreakpointHit, BreakpointSet, Machine, MachineProbe};
use crate::tape::StreamState;
use crate::time::VirtTime;

impl World {
    /// Passes a node's machine to a closure for reading; `None` if the node is down. A replayed
    /// boot is executed first, so restore a snapshot before continuing the run.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn inspect<R>(
        &mut self,
        node: usize,
        read: impl FnOnce(&Machine) -> R,
    ) -> Result<Option<R>, WorldError> {
        let backend = self.current_backend(node)?;
        Ok(backend.and_then(|backend| backend.inspect()).map(read))
    }

    /// A node's backend, caught up to the current time; `None` if the node is down or does not
    /// exist.
    fn current_backend(
        &mut self,
        node: usize,
    ) -> Result<Option<&mut Box<dyn NodeBackend>>, WorldError> {
        self.check_not_poisoned()?;
        if node >= self.nodes.len() {
            return Ok(None);
        }
        self.catch_up(node)?;
        Ok(self.nodes[node].backend.as_mut())
    }

    /// Passes a node's machine to a closure for modification; `None` if the node is down or
    /// replaying its boot. Restore a snapshot before continuing the real run.
    ///
    /// # Errors
    /// If an engine failed.
    pub fn modify<R>(
        &mut self,
        node: usize,
        change: impl FnOnce(&mut Machine) -> R,
    ) -> Result<Option<R>, WorldError> {
        let backend = self.current_backend(node)?;
        Ok(backend
            .and_then(|backend| backend.machine_mut())
            .map(change))
    }

    /// Attaches a probe to a node, or removes it. It stays attached across restarts and restores.
    pub fn set_probe(&mut self, node: usize, probe: Option<Arc<Mutex<dyn MachineProbe>>>) {
        if let Some(node) = self.nodes.get_mut(node) {
            node.probe = probe;
        }
    }

    /// How often a node has been powered on, and the last time. That time is exact only until the node's
    /// clock drift changes.
    pub fn last_power_on(&self, node: usize) -> Option<(u64, VirtTime)> {
        let node = self.nodes.get(node)?;
        Some((node.state.incarnations, node.world_time(VirtTime(0))))
    }

    /// Copies of a node's disks, whether it is on or off.
    pub fn copy_disks(&mut self, node: usize) -> Vec<VirtualDisk> {
        (0..)
            .map_while(|index| self.nodes.get_mut(node)?.disk_mut(index).cloned())
            .collect()
    }

    /// Sets breakpoints on a node until the next restore. Call it before each step, because a
    /// restarted node has none. A replayed boot never hits them.
    ///
    /// # Errors
    /// If the node's engine does not support breakpoints.
    pub fn watch(&mut self, node: usize, breakpoints: &BreakpointSet) -> Result<(), WorldError> {
        let Some(node) = self.nodes.get_mut(node) else {
            return Ok(());
        };
        let backend = node.backend.as_mut();
        let waits = backend.map_or(Ok(()), |backend| backend.watch(breakpoints));
        waits.map_err(|source| WorldError::Engine {
            node: node.name.clone(),
            source,
        })
    }

    /// Starts tracking a node's writes to the pages of these linear addresses, until the next
    /// restore.
    pub fn track_page_writes(&mut self, node: usize, addresses: &[u64]) {
        if let Some(machine) = self.machine_mut(node) {
            machine.track_page_writes(addresses);
        }
    }

    /// Whether a node may have written a tracked page since the last call. Tracking does not
    /// survive a restart, and the result is then `true`.
    pub fn take_pages_written(&mut self, node: usize) -> bool {
        self.machine_mut(node)
            .is_none_or(Machine::take_pages_written)
    }

    /// A node's machine, unless the node is down or replaying its boot.
    pub(super) fn machine_mut(&mut self, node: usize) -> Option<&mut Machine> {
        self.nodes.get_mut(node)?.backend.as_mut()?.machine_mut()
    }

    /// Takes a node's breakpoint hits in order, with their times converted to world time.
    pub fn take_hits(&mut self, node: usize) -> Vec<BreakpointHit> {
        let Some(node) = self.nodes.get_mut(node) else {
            return Vec::new();
        };
        let machine = node
            .backend
            .as_mut()
            .and_then(|backend| backend.machine_mut());
        let hits = machine.map(Machine::take_hits).unwrap_or_default();
        let in_world = |hit: BreakpointHit| BreakpointHit {
            time: node.world_time(hit.time),
            ..hit
        };
        hits.into_iter().map(in_world).collect()
    }

    /// The positions of a node's SDK and scheduler streams. Empty if the node is down or replaying
    /// its boot.
    pub fn stream_positions(&mut self, node: usize) -> Vec<StreamState> {
        self.machine_mut(node)
            .map(|machine| machine.stream_positions())
            .unwrap_or_default()
    }
}
