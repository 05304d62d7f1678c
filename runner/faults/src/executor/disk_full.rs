//! The `disk-full` fault on mounted disks.
//!
//! A block device can only report a generic I/O error, to which ext4 responds by becoming
//! read-only. For a mounted disk, the node's init therefore makes the file system itself full. The
//! injector tracks the full disks across reboots. It sends init the complete set whenever the set
//! changes, and after each boot, between mounting the disks and starting the programs. It sends
//! nothing to a node that is down or booting, because the guest's console driver drops input that
//! arrives before it is ready.
//!
//! For an unmounted disk, or a fault that is limited to some operations, the device instead fails
//! writes to blocks that were never written, like an exhausted thin pool.

use chaosrun_protocol::control::Action as GuestAction;

use crate::FaultExecutor;
use crate::control::NodeControl;
use crate::resolver::FaultResolver;
use chaosrun_language::plan::fault::DiskOpFilter;

impl FaultResolver<'_> {
    /// Whether a fault fills the file system on a disk instead of failing the disk's operations.
    pub(crate) fn fills_filesystem(&self, node: usize, disk: usize, ops: &DiskOpFilter) -> bool {
        let DiskOpFilter {
            chance,
            times: None,
            offset_bytes: 0,
            length_bytes: None,
            ..
        } = ops
        else {
            return false;
        };
        let disk = &self.plan.nodes[node].disks[disk];
        chance.is_certain() && disk.mount.is_some() && !disk.read_only
    }
}

impl NodeControl<'_> {
    /// Marks a disk as full on behalf of the fault `id`.
    pub(crate) fn begin_disk_full(&mut self, id: u64, node: usize, disk: usize) {
        self.nodes.get_mut(node).full.insert((id, disk));
        self.send_full_disks(node);
    }

    /// Ends the effect of the fault `id` on a disk.
    pub(crate) fn end_disk_full(&mut self, id: u64, node: usize, disk: usize) {
        if self.nodes.get_mut(node).full.remove(&(id, disk)) {
            self.send_full_disks(node);
        }
    }

    fn send_full_disks(&mut self, node: usize) {
        let status = self.nodes.get_mut(node);
        let listens = status.mounted == Some(status.boot);
        if !listens || !self.nodes.is_up(node) {
            return;
        }
        let full = self.nodes.get_mut(node).full.iter();
        let full: Vec<usize> = full.map(|(_, disk)| *disk).collect();
        let disks = self.plan.nodes[node].disks.iter().enumerate();
        let disks = disks
            .filter(|(index, _)| full.contains(index))
            .map(|(_, disk)| disk.name.clone())
            .collect();
        self.send_to_init(node, GuestAction::DisksFull { disks });
    }
}

impl FaultExecutor<'_> {
    /// Reports that a node's init has mounted its disks. Init then waits briefly for the set of
    /// full disks.
    pub fn on_disks_mounted(&mut self, node: usize) {
        let status = self.control.nodes.get_mut(node);
        status.mounted = Some(status.boot);
        self.control.send_file_damage(node);
        if !self.control.nodes.get_mut(node).full.is_empty() {
            self.control.send_full_disks(node);
        }
    }
}
