//! Explicit choices of the unflushed pages that survive a power loss.

use super::{VirtualDisk, base_page};

impl VirtualDisk {
    /// The indices of the unflushed pages that differ from the medium, in ascending order. Each subset of
    /// them therefore gives a different disk.
    pub(crate) fn changed_pages(&self) -> Vec<u64> {
        let mut changed = Vec::new();
        self.cache.for_each(&mut |index, _, bytes| {
            let is_durable = match self.durable.get(index) {
                Some(page) => **bytes == *page,
                None => **bytes == base_page(&self.config.base, index),
            };
            changed.extend((!is_durable).then_some(index));
        });
        changed
    }

    /// Makes one unflushed page durable, as a disk may at any time.
    pub(crate) fn write_back(&mut self, index: u64) {
        if let Some(&bytes) = self.cache.get(index) {
            self.persist_sectors(index, super::ALL_SECTORS, &bytes);
        }
    }
}
