//! Per-CPU caches for indirect control flow in JIT code: the return cache and the jump cache (like
//! QEMU's TB jump cache).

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
    pub(super) returns: [*const u8; Self::COUNT],
    /// The jump cache: recently used blocks, indexed by a hash of their linear address (see
    /// [`Self::slot`]). A hit must be verified against the store address that is currently mapped
    /// at that linear address.
    pub(super) targets: [JumpTarget; Self::COUNT],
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
    /// The number of entries in each cache; a power of two.
    pub(super) const COUNT: usize = 2048;
    /// The shift of the XOR fold that hashes an address.
    pub(super) const FOLD: i8 = 9;

    pub(crate) const fn new() -> Self {
        Self {
            generation: 0,
            binding_epoch: 0,
            traces_seen: 0,
            last: NO_TARGET,
            returns: [std::ptr::null(); Self::COUNT],
            targets: [NO_TARGET; Self::COUNT],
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
    pub(super) fn retarget_to_traces(&mut self, traces: &[JumpTarget]) {
        for trace in traces
            .iter()
            .skip(std::mem::replace(&mut self.traces_seen, traces.len()))
        {
            // The page's linear address is unknown, but it does not affect the lowest bits of the
            // slot index.
            let apart = PAGE_SIZE as usize >> Self::FOLD;
            let slots = self
                .targets
                .iter_mut()
                .skip(Self::slot(trace.store_addr.into()) % apart)
                .step_by(apart);
            slots
                .filter(|target| target.store_addr == trace.store_addr)
                .for_each(|target| *target = *trace);
        }
    }

    /// Caches a block of the guest page at linear address `page`.
    pub(crate) fn insert(&mut self, page: u64, target: JumpTarget) {
        self.targets[Self::slot(page | (u64::from(target.store_addr) % PAGE_SIZE))] = target;
    }

    /// Looks up the block at `linear`, and returns it if its store address is `store_addr`.
    #[inline]
    pub(crate) fn target(&self, linear: u64, store_addr: u64) -> Option<JumpTarget> {
        let known = [&self.last, &self.targets[Self::slot(linear)]];
        known
            .into_iter()
            .find(|target| u64::from(target.store_addr) == store_addr && store_addr >= PAGE_SIZE)
            .copied()
    }

    /// The jump cache slot of a linear address. JIT code computes the same hash.
    fn slot(linear: u64) -> usize {
        (linear >> Self::FOLD ^ linear) as usize & (Self::COUNT - 1)
    }
}
