//! Where jumps of compiled code lead that may lead to many places.

use crate::memory::PAGE_SIZE;

/// What a CPU remembers of that. It holds addresses of code, which are the same for all machines that share
/// it, and nothing that a guest could see.
#[repr(C)]
pub(crate) struct JumpCache {
    /// The code that they are in: see `CodeStore::generation`.
    generation: u64,
    /// The bindings that the CPU's shortcuts to code are right for: see `JitBindings::binding_epoch`.
    pub(crate) binding_epoch: u64,
    /// How many of the store's traces it has heard of.
    traces_seen: usize,
    /// The block at which the budget of the last chain ended.
    pub(super) last: JumpTarget,
    /// Where compiled code goes on behind its calls, by a hash of where the return address is on the stack.
    /// What is found is a guess, for nothing keeps a guest from returning elsewhere, so that every landing
    /// looks whether it leads where the return does.
    pub(super) returns: [*const u8; Self::COUNT],
    /// Blocks that are looked for again and again, by a hash of their linear addresses: see [`Self::slot`].
    /// Whoever finds one looks whether its place is the one that is at that address now.
    pub(super) targets: [JumpTarget; Self::COUNT],
}

/// A block of the store in 64-bit mode.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct JumpTarget {
    /// Its place in the store: the number of its page times the size of a page, and its position there.
    pub store_addr: u32,
    /// Instructions that it takes from the budget when it is entered.
    pub len: u32,
    /// Where jumps from other blocks lead.
    pub entry: *const u8,
}

/// It is in page 0 of the store, where no code is.
const NO_TARGET: JumpTarget = JumpTarget {
    store_addr: 0,
    len: 0,
    entry: std::ptr::null(),
};

impl JumpCache {
    /// How many of each kind; a power of two.
    pub(super) const COUNT: usize = 2048;
    /// An address is hashed by folding it over so many bits.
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

    /// Forgets all unless they are in the code of this generation.
    #[inline]
    pub(crate) fn sync(&mut self, generation: u64) {
        if self.generation != generation {
            self.generation = generation;
            (self.last, self.traces_seen) = (NO_TARGET, 0);
            self.returns.fill(std::ptr::null());
            self.targets.fill(NO_TARGET);
        }
    }

    /// Lets targets lead straight to the traces that they have got, instead of by way of their blocks.
    pub(super) fn retarget_to_traces(&mut self, traces: &[JumpTarget]) {
        for trace in traces
            .iter()
            .skip(std::mem::replace(&mut self.traces_seen, traces.len()))
        {
            // Whatever its page's address is, it leaves the lowest bits of the slot alone.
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

    /// Remembers a block of the page at a linear address.
    pub(crate) fn insert(&mut self, page: u64, target: JumpTarget) {
        self.targets[Self::slot(page | (u64::from(target.store_addr) % PAGE_SIZE))] = target;
    }

    /// The block at a linear address, which is at this place, if that is remembered.
    #[inline]
    pub(crate) fn target(&self, linear: u64, store_addr: u64) -> Option<JumpTarget> {
        let known = [&self.last, &self.targets[Self::slot(linear)]];
        known
            .into_iter()
            .find(|target| u64::from(target.store_addr) == store_addr && store_addr >= PAGE_SIZE)
            .copied()
    }

    /// Where the block at a linear address would be; compiled code calculates the same.
    fn slot(linear: u64) -> usize {
        (linear >> Self::FOLD ^ linear) as usize & (Self::COUNT - 1)
    }
}
