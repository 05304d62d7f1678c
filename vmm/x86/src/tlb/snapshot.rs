//! Saving, restoring and hashing the TLB.

use serde::{Deserialize, Serialize};

use super::{AccessKind, EMPTY, ENTRIES, GLOBAL, NONE, SLOW, TABLES, Tlb, TlbEntry, index};
use crate::memory::PAGE_SIZE;

/// A snapshot of a TLB: the entries in use, sorted by position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TlbSnapshot(Vec<TlbEntrySnapshot>);

/// One entry of a [`TlbSnapshot`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TlbEntrySnapshot {
    /// The linear address of the page, with the table number in bits 8-11 and the span in bits 0-7.
    key: u64,
    add: u64,
}

impl TlbEntrySnapshot {
    fn page(self) -> u64 {
        self.key & !(PAGE_SIZE - 1)
    }

    fn table(self) -> usize {
        (self.key % PAGE_SIZE) as usize >> 8
    }

    fn position(self) -> usize {
        self.table() * ENTRIES + index(self.key)
    }

    /// The entry's contribution to the TLB's digest, using the SplitMix64 finalizer.
    pub(super) fn digest(self) -> u64 {
        let mix = |z: u64| {
            let z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            z ^ z >> 31
        };
        mix(mix(self.key).wrapping_add(self.add))
    }
}

impl TlbSnapshot {
    /// Whether the entries are well-formed, have distinct positions, and point to pages that
    /// satisfy `inside`.
    pub(crate) fn fits(&self, inside: impl Fn(u64) -> bool) -> bool {
        let fits = |entry: &TlbEntrySnapshot| {
            entry.table() < TABLES
                && (12..=30).contains(&(entry.key as u8 & !GLOBAL))
                && inside(entry.page().wrapping_add(entry.add))
        };
        self.0.iter().all(fits) && self.0.is_sorted_by(|a, b| a.position() < b.position())
    }
}

impl Tlb {
    pub(super) fn entry_snapshot(&self, position: usize) -> Option<TlbEntrySnapshot> {
        let TlbEntry { tag, add } = self.entries[position];
        (tag != EMPTY).then(|| TlbEntrySnapshot {
            key: tag & !SLOW | ((position / ENTRIES) as u64) << 8 | u64::from(self.spans[position]),
            add,
        })
    }

    /// Takes a snapshot.
    pub(crate) fn save(&self) -> TlbSnapshot {
        let mut all = Vec::with_capacity(self.counts.iter().sum());
        all.extend(
            self.used
                .all_from(0)
                .filter_map(|position| self.entry_snapshot(position)),
        );
        TlbSnapshot(all)
    }

    /// Restores a snapshot. Unchanged entries keep their fast TLB entries, but the first store to
    /// each page takes the slow path.
    pub(crate) fn restore(&mut self, saved: &TlbSnapshot) {
        let mut others = self.used.clone();
        for entry in &saved.0 {
            let position = entry.position();
            others.set(position, false);
            if self.entry_snapshot(position) != Some(*entry) {
                let slow = SLOW * u64::from(AccessKind::at(position) == AccessKind::Write);
                let (tag, add) = (entry.page() | slow, entry.add);
                self.set(position, TlbEntry { tag, add }, entry.key as u8);
            }
        }
        others
            .all_from(0)
            .for_each(|position| self.set(position, NONE, 0));
        self.protect_all();
    }

    /// Feeds the architecturally relevant content to `sink`.
    pub(crate) fn hash_into(&self, sink: &mut dyn FnMut(&[u8])) {
        sink(&self.digests[0].wrapping_add(self.digests[1]).to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holding(pages: &[(u64, u64)]) -> Box<Tlb> {
        let mut tlb = Tlb::new();
        for (page, frame) in pages {
            tlb.insert(
                AccessKind::Write,
                true,
                page * PAGE_SIZE,
                frame * PAGE_SIZE,
                12,
                true,
            );
        }
        tlb
    }

    #[test]
    fn an_address_space_flush_equals_never_having_had_the_entries() {
        let local = Vec::from_iter((0..300).map(|n| (n * 7, n)));
        let [mut flushed, wanted] = [&local[..], &[]].map(|pages| {
            let mut tlb = holding(pages);
            for page in [7, 8, 4095] {
                tlb.insert(
                    AccessKind::Write,
                    true,
                    page * PAGE_SIZE,
                    0,
                    12 | GLOBAL,
                    true,
                );
            }
            tlb
        });
        flushed.flush_address_space();
        let state = |tlb: &Tlb| {
            (
                tlb.save(),
                tlb.digests,
                tlb.counts,
                Vec::from_iter(tlb.fast_stores.all_from(0)),
            )
        };
        assert_eq!(state(&flushed), state(&wanted));
        assert_eq!(flushed.find(AccessKind::Write, true, 0), None);
    }

    #[test]
    fn digest_depends_only_on_the_entries() {
        let wanted = holding(&[(1, 5), (2, 6)]);
        let displaced = 1 + ENTRIES as u64;
        assert_eq!(
            holding(&[(2, 6), (displaced, 9), (1, 5)]).digests,
            wanted.digests
        );
        for other in [
            &[(1, 6), (2, 5)][..],
            &[(1, 5)],
            &[(displaced, 5), (2, 6), (3, 7)],
        ] {
            let mut other = holding(other);
            assert_ne!(other.digests, wanted.digests);
            other.restore(&wanted.save());
            assert_eq!(
                (other.digests, other.save()),
                (wanted.digests, wanted.save())
            );
            assert!(
                other.is_consistent(|_| true, |_| false),
                "restored write entries must be marked slow"
            );
        }
    }
}
