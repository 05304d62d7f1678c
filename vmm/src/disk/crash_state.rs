//! Explicit choices of the unflushed pages that survive a power loss.

use super::{SECTOR, VirtualDisk, base_page};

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

    /// Like [`Self::write_back`], but leaves out a changed sector that has others on both sides, if there is
    /// one. A record then looks complete at both ends.
    pub(crate) fn write_back_with_hole(&mut self, index: u64) {
        let Some(&bytes) = self.cache.get(index) else {
            return;
        };
        let old = self
            .durable
            .get(index)
            .copied()
            .unwrap_or_else(|| base_page(&self.config.base, index));
        let sectors = (0_u8..).zip(
            bytes
                .chunks(SECTOR as usize)
                .zip(old.chunks(SECTOR as usize)),
        );
        let changed = Vec::from_iter(
            sectors
                .filter(|(_, (new, old))| new != old)
                .map(|(sector, _)| sector),
        );
        let hole: u8 = if changed.len() >= 3 {
            1 << changed[changed.len() / 2]
        } else {
            0
        };
        self.persist_sectors(index, !hole, &bytes);
    }

    /// Makes one unflushed page durable, as a disk may at any time.
    pub(crate) fn write_back(&mut self, index: u64) {
        if let Some(&bytes) = self.cache.get(index) {
            self.persist_sectors(index, super::ALL_SECTORS, &bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_chance::Chance;

    use super::*;
    use crate::tape::Tape;

    #[test]
    fn a_hole_is_always_between_two_changed_sectors() {
        for (changed, expected) in [
            (1..2, "01000000"),
            (1..3, "01100000"),
            (1..4, "01010000"),
            (0..8, "11110111"),
        ] {
            let (mut disk, mut page) = (VirtualDisk::blank("data", 4096).unwrap(), [0; 4096]);
            page[changed.start * 512..changed.end * 512].fill(b'1');
            disk.write(0, &page, false).unwrap();
            disk.write_back_with_hole(0);
            disk.power_loss(Chance::NEVER, &mut Tape::new(0).stream("power"));
            disk.peek(0, &mut page);
            assert_eq!(
                String::from_iter(
                    page.iter()
                        .step_by(512)
                        .map(|byte| char::from(*byte | b'0'))
                ),
                expected
            );
        }
    }
}
