//! Per-CPU caches for indirect control flow in JIT code: the return cache and the jump cache (like
//! QEMU's TB jump cache).

use super::store::StoreInner;
use crate::memory::PAGE_SIZE;

/// The return cache and jump cache of one CPU. They hold addresses of JIT code, which are the same
/// for all machines that share a store, and nothing that a guest can observe.
#[repr(C)]
pub(crate) struct JumpCache {
    /// The store generation that the entries belong to; see `CodeStore::generation`.
    generation: u64,
    /// The binding epoch for which the CPU's fast TLB code entries are valid; see
    /// `JitBindings::binding_epoch`.
    pub(crate) binding_epoch: u64,
    /// The number of the store's traces that [`Self::retarget_to_traces`] has processed.
    traces_seen: usize,
    /// The block at which the last chain ran out of budget.
    pub(super) last: JumpTarget,
    /// The return cache: the landing pads of calls, indexed by a hash of the guest stack address of
    /// the return address. An entry is only a prediction, since the guest can return anywhere, so
    /// every landing pad verifies the return address.
    pub(super) returns: [*const u8; Self::RETURNS],
    /// The jump cache: recently used blocks, indexed by a hash of their linear address (see
    /// [`Self::slot`]). A hit must be verified against the store address that is currently mapped
    /// at that linear address.
    pub(super) targets: [JumpTarget; Self::TARGETS],
    /// For each pair of neighboring slots, whether the odd one holds the newer entry.
    odd_is_newer: [bool; Self::TARGETS / 2],
}

/// A compiled block in the code store. Only 64-bit code is compiled.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct JumpTarget {
    /// The store address: the store page number times the page size, plus the offset in the page.
    pub store_addr: u32,
    /// The number of instructions charged on entry.
    pub len: u32,
    /// The entry point for chained jumps.
    pub entry: *const u8,
}

/// An empty entry. It is in store page 0, which holds no code.
const NO_TARGET: JumpTarget = JumpTarget {
    store_addr: 0,
    len: 0,
    entry: std::ptr::null(),
};

impl JumpCache {
    /// The number of entries in the return cache; a power of two.
    pub(super) const RETURNS: usize = 2048;
    /// The number of entries in the jump cache; a power of two. A `Cpu` must still fit on the stack.
    pub(super) const TARGETS: usize = 2048;
    /// The multiplier of the Fibonacci hash of an address.
    pub(super) const HASH: u32 = 0x9e37_79b9;

    pub(crate) const fn new() -> Self {
        Self {
            generation: 0,
            binding_epoch: 0,
            traces_seen: 0,
            last: NO_TARGET,
            returns: [std::ptr::null(); Self::RETURNS],
            targets: [NO_TARGET; Self::TARGETS],
            odd_is_newer: [false; _],
        }
    }

    /// Clears the caches unless they belong to store generation `generation`.
    #[inline]
    pub(crate) fn sync(&mut self, generation: u64) {
        if self.generation != generation {
            self.generation = generation;
            (self.last, self.traces_seen) = (NO_TARGET, 0);
            self.returns.fill(std::ptr::null());
            self.targets.fill(NO_TARGET);
        }
    }

    /// Redirects jump cache entries to the traces built since the last call, which saves the jump
    /// through their first blocks.
    pub(super) fn retarget_to_traces(&mut self, store: &StoreInner) {
        let seen = std::mem::replace(&mut self.traces_seen, store.trace_log.len());
        let Some(new @ [_, ..]) = store.trace_log.get(seen..) else {
            return;
        };
        // A trace's linear address, and so its slot, is unknown. Filter the entries by page offset.
        let offset = |target: &JumpTarget| target.store_addr as usize % PAGE_SIZE as usize;
        let mut starts_trace = [false; PAGE_SIZE as usize];
        new.iter()
            .for_each(|trace| starts_trace[offset(trace)] = true);
        for target in self
            .targets
            .iter_mut()
            .filter(|target| starts_trace[offset(target)])
        {
            *target = store.target(target.store_addr).unwrap_or(*target);
        }
    }

    /// Caches a block of the guest page at linear address `page`.
    pub(crate) fn insert(&mut self, page: u64, target: JumpTarget) {
        let slot = Self::slot(page | (u64::from(target.store_addr) % PAGE_SIZE));
        // Evict the older entry of the pair, so that two hot targets never evict each other.
        let is_odd = slot & 1 != 0;
        if std::mem::replace(&mut self.odd_is_newer[slot / 2], is_odd) == is_odd {
            self.targets[slot ^ 1] = self.targets[slot];
        }
        self.targets[slot] = target;
    }

    /// Looks up the block at `linear`, and returns it if its store address is `store_addr`.
    #[inline]
    pub(crate) fn target(&self, linear: u64, store_addr: u64) -> Option<JumpTarget> {
        let slot = Self::slot(linear);
        let known = [&self.last, &self.targets[slot], &self.targets[slot ^ 1]];
        known
            .into_iter()
            .find(|target| u64::from(target.store_addr) == store_addr && store_addr >= PAGE_SIZE)
            .copied()
    }

    /// The jump cache slot of a linear address. JIT code computes the same hash.
    fn slot(linear: u64) -> usize {
        (linear as u32).wrapping_mul(Self::HASH) as usize >> (32 - Self::TARGETS.ilog2())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_two_targets_of_a_pair_of_slots_are_both_cached() {
        let addresses = (PAGE_SIZE..).filter(|linear| JumpCache::slot(*linear) / 2 == 7);
        let (mut cache, mut previous) = (JumpCache::new(), None);
        let mut orders = std::collections::BTreeSet::new();
        for linear in addresses
            .filter(|linear| linear.count_ones() % 2 == 0)
            .take(100)
        {
            cache.insert(
                linear & !(PAGE_SIZE - 1),
                JumpTarget {
                    store_addr: linear as u32,
                    ..NO_TARGET
                },
            );
            if let Some(previous) = previous.replace(linear) {
                assert!(
                    [previous, linear]
                        .iter()
                        .all(|at| cache.target(*at, *at).is_some())
                );
                orders.insert([previous, linear].map(JumpCache::slot));
            }
        }
        assert_eq!(orders.len(), 4);
    }
}
