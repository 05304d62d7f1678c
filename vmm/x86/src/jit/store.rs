//! The code store: JIT code shared by all machines of a cluster.
//!
//! The machines of a cluster run the same kernel and programs, each from its own RAM, and take
//! turns about every millisecond. Their speed is limited by the host's caches, so one shared copy
//! of the code is much faster than one per machine. JIT code therefore contains nothing
//! machine-specific. It belongs to a *store page*, which is identified by the content of a guest
//! code page. A machine may execute a store page's code while its own page has that content (see
//! [`super::bind`]).
//!
//! Installed code is patched only while no thread executes any. Patches are queued until then.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, TryLockError};

use super::JumpTarget;
use super::cold::AssembledCode;
use super::liveness::DeferredFlags;
use super::patch::{PatchSite, StaticTarget, forward, set_jump};
use super::region::CodeRegion;
use super::trace::{BranchProfile, TraceBailout};
use crate::block::BlockShape;
use crate::coverage::{CoverageMap, CoverageScope, EdgeHit, ProgramPages};
use crate::memory::{PAGE_SIZE, PageBytes};
use crate::op::OpFn;
use crate::tlb::CODE_PAGES;

/// How often pending patches are deferred because other threads execute code, before those threads
/// are made to stop. With many threads, one is always executing.
const MAX_DEFERRALS: usize = 2048;

/// JIT code that can be shared by any number of machines on any threads. Neither sharing nor the
/// time of compilation affects what the machines do.
#[derive(Clone, Default)]
pub struct CodeStore {
    shared: Arc<SharedStore>,
    /// The coverage counters. All machines that share code must use the same coverage scope.
    coverage: CoverageMap,
    /// Whether the code has preemption points before atomic instructions.
    pauses: bool,
}

struct SharedStore {
    /// The execution lock: held for reading to execute code, and for writing to patch or flush it.
    exec_lock: RwLock<()>,
    /// Whether patches or a flush are pending.
    has_pending: AtomicBool,
    /// Identifies the current code. It is unique in the process and changes at each flush.
    generation: AtomicU64,
    /// How often the pending patches have been deferred.
    deferrals: AtomicUsize,
    inner: Mutex<StoreInner>,
}

/// The mutex-protected contents of a [`CodeStore`].
#[derive(Default)]
pub(super) struct StoreInner {
    /// The hot code of blocks.
    hot: CodeRegion,
    /// The hot code of traces. It accounts for most execution time, so it gets separate pages.
    traces: CodeRegion,
    /// The cold code of blocks and traces.
    cold: CodeRegion,
    #[expect(
        clippy::vec_box,
        reason = "JIT code points to the elements, so they must not move"
    )]
    sites: Vec<Box<PatchSite>>,
    /// Bailout records, kept alive because JIT code points to them.
    bailouts: Vec<Arc<TraceBailout>>,
    /// The shared store pages, by content.
    contents: BTreeMap<Box<PageBytes>, u32>,
    /// The compiled blocks, by block number.
    blocks: Vec<CompiledBlock>,
    /// For each store page from 1 on, its blocks as (store address, block number), sorted by
    /// address.
    pages: Vec<Vec<(u32, u32)>>,
    /// Jumps waiting to be chained, with the store addresses of their targets.
    pending_chains: Vec<(*const PatchSite, u32)>,
    /// Blocks waiting to be redirected to their new traces, as (block number, old entry point).
    pending_traces: Vec<(u32, *const u8)>,
    /// All traces, in the order in which they were built.
    pub trace_log: Vec<JumpTarget>,
    /// Whether a flush is pending.
    flush_requested: bool,
}

// SAFETY: the pointers refer to data that this struct owns.
unsafe impl Send for StoreInner {}

/// Metadata of a compiled block.
pub(super) struct CompiledBlock {
    /// The target for jumps to this block: its trace, once it has one.
    pub target: JumpTarget,
    /// The shape of the block that was compiled. Every block that this code is attached to has the
    /// same shape.
    pub shape: BlockShape,
    /// One entry per op.
    pub ops: Arc<[CompiledOp]>,
    /// The flags to compute before a fallback to the interpreter, each with the index of the op
    /// that falls back.
    pub deferred_flags: Box<[(usize, DeferredFlags)]>,
    /// The branch profile; `None` for a block that spans two pages.
    pub profile: Option<BranchProfile>,
    /// The jumps that have been chained to this block.
    pub incoming: Vec<*const PatchSite>,
}

/// The entry points of one compiled op.
#[derive(Clone, Copy)]
pub(super) struct CompiledOp {
    /// The op's interpreter handler.
    pub handler: OpFn,
    /// The handler to install instead: a trampoline into the code, or `handler` if the op is not an
    /// entry point.
    pub entry: OpFn,
    /// The address of the op's code, or 0 inside a run of pushes or pops.
    pub code: usize,
}

/// Returns a number that is unique within the process.
pub(super) fn new_generation() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

impl Default for SharedStore {
    fn default() -> Self {
        Self {
            exec_lock: RwLock::new(()),
            has_pending: AtomicBool::new(false),
            generation: AtomicU64::new(new_generation()),
            deferrals: AtomicUsize::new(0),
            inner: Mutex::default(),
        }
    }
}

impl std::fmt::Debug for CodeStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CodeStore").finish_non_exhaustive()
    }
}

impl CodeStore {
    /// Creates a store that collects coverage for the scope `covered`. If `pauses` is set, its code
    /// has [preemption points](crate::Cpu::pause_at_atomics).
    pub fn new(covered: CoverageScope, pauses: bool) -> Self {
        Self::for_programs(covered, pauses, None)
    }

    /// Like [`Self::new`]. In user mode, only the edges in `pages` count, and they have exact IDs.
    pub fn for_programs(
        covered: CoverageScope,
        pauses: bool,
        pages: Option<Arc<ProgramPages>>,
    ) -> Self {
        Self {
            shared: Arc::default(),
            coverage: CoverageMap::new(covered, pages),
            pauses,
        }
    }

    /// Returns a handle that shares this store's code but has its own coverage counters.
    pub fn with_separate_coverage(&self) -> Self {
        self.in_place_of(self)
    }

    /// Whether this store's code can stand in for that of `other`.
    pub fn suits(&self, other: &Self) -> bool {
        (self.covered(), self.pauses) == (other.covered(), other.pauses)
            && (!self.covered().counts(true) || self.coverage.pages == other.coverage.pages)
    }

    /// Like [`Self::with_separate_coverage`], for the programs of a store that this one [suits](Self::suits).
    pub fn in_place_of(&self, other: &Self) -> Self {
        assert!(self.suits(other), "the code counts other edges");
        // This store's pages may be loaded already.
        let source = if self.coverage.pages == other.coverage.pages {
            self
        } else {
            other
        };
        Self {
            shared: Arc::clone(&self.shared),
            coverage: self.coverage.separate(source.coverage.pages.clone()),
            pauses: self.pauses,
        }
    }

    /// Whether the code has preemption points.
    pub fn has_pauses(&self) -> bool {
        self.pauses
    }

    /// The coverage scope.
    pub fn covered(&self) -> CoverageScope {
        self.coverage.scope
    }

    /// Returns the edges hit since the last call, in ascending order, and resets their counters.
    /// Edge IDs do not depend on where a program is loaded. Counts are exact if the machines ran
    /// one at a time. No machine may run during the call.
    pub fn take_coverage(&self) -> Vec<EdgeHit> {
        self.coverage.hits(true)
    }

    /// Like [`Self::take_coverage`], without resetting the counters.
    pub fn peek_coverage(&self) -> Vec<EdgeHit> {
        self.coverage.hits(false)
    }

    pub(crate) fn coverage(&self) -> &CoverageMap {
        &self.coverage
    }

    /// Acquires the execution lock, which must be held while executing JIT code.
    pub(crate) fn enter(&self) -> RwLockReadGuard<'_, ()> {
        self.shared
            .exec_lock
            .read()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether [`Self::apply_pending`] has work to do.
    #[inline]
    pub(crate) fn has_pending_patches(&self) -> bool {
        self.shared.has_pending.load(Ordering::Relaxed)
    }

    /// Applies pending patches or a pending flush. If other threads are executing code, defers the
    /// work up to [`MAX_DEFERRALS`] times. The caller must not hold the execution lock.
    #[cold]
    pub(crate) fn apply_pending(&self) {
        let _gate = match self.shared.exec_lock.try_write() {
            Ok(gate) => gate,
            Err(TryLockError::Poisoned(gate)) => gate.into_inner(),
            Err(TryLockError::WouldBlock) => {
                if self.shared.deferrals.fetch_add(1, Ordering::Relaxed) != MAX_DEFERRALS {
                    return;
                }
                // The other threads see the pending flag and release the lock at the end of their
                // current chain of blocks.
                self.shared
                    .exec_lock
                    .write()
                    .unwrap_or_else(PoisonError::into_inner)
            }
        };
        self.shared.deferrals.store(0, Ordering::Relaxed);
        self.shared.has_pending.store(false, Ordering::Relaxed);
        let mut inner = self.inner();
        if inner.flush_requested {
            *inner = StoreInner::default();
            self.shared
                .generation
                .store(new_generation(), Ordering::Relaxed);
            return;
        }
        // SAFETY: the execution lock is held for writing, so no thread is executing code.
        unsafe { inner.apply_patches() };
    }

    /// Sets the flag that patches or a flush are pending.
    pub(super) fn mark_pending(&self) {
        self.shared.has_pending.store(true, Ordering::Relaxed);
    }

    /// Discards all code as soon as no thread executes any. This also happens automatically when
    /// the store is full.
    pub fn flush(&self) {
        self.request_flush(&mut self.inner());
    }

    /// Applies pending patches, unless other threads are executing code. Must not be called from
    /// within a run.
    pub fn flush_patches(&self) {
        if self.has_pending_patches() {
            self.apply_pending();
        }
    }

    /// The store's generation, which changes at each flush and differs from that of any other
    /// store.
    pub(crate) fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Relaxed)
    }

    pub(super) fn inner(&self) -> MutexGuard<'_, StoreInner> {
        self.shared
            .inner
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a patch that chains `site` to `target`, unless the site has been patched too often.
    pub(super) fn chain(&self, site: &PatchSite, target: JumpTarget) {
        if site.request_chain(target.store_addr) {
            self.inner().pending_chains.push((site, target.store_addr));
            self.mark_pending();
        }
    }

    /// Schedules a flush, typically because the store is full.
    pub(super) fn request_flush(&self, inner: &mut StoreInner) {
        inner.flush_requested = true;
        self.mark_pending();
    }
}

impl StoreInner {
    /// The shared store page with this content, if there is one.
    pub(super) fn find_page(&self, content: &PageBytes) -> Option<u32> {
        self.contents.get(content).copied()
    }

    /// Finds or creates the shared store page with this content. Returns `None` if the store is
    /// full.
    pub(super) fn page(&mut self, content: &PageBytes) -> Option<u32> {
        if let Some(page) = self.find_page(content) {
            return Some(page);
        }
        let page = self.new_page()?;
        self.contents.insert(Box::new(*content), page);
        Some(page)
    }

    /// Allocates a store page that is not indexed by content. Returns `None` if the store is full.
    pub(super) fn new_page(&mut self) -> Option<u32> {
        (self.pages.len() + 1 < CODE_PAGES).then(|| {
            self.pages.push(Vec::new());
            self.pages.len() as u32
        })
    }

    /// The number of the block at a store address.
    pub(super) fn number(&self, store_addr: u32) -> Option<u32> {
        let blocks = self
            .pages
            .get((store_addr as usize / PAGE_SIZE as usize).checked_sub(1)?)?;
        Some(
            blocks[blocks
                .binary_search_by_key(&store_addr, |block| block.0)
                .ok()?]
            .1,
        )
    }

    /// The jump target at a store address, if a block that does not span two pages is there.
    pub(super) fn target(&self, store_addr: u32) -> Option<JumpTarget> {
        let block = self.block(self.number(store_addr)?);
        block.profile.is_some().then_some(block.target)
    }

    /// The branch profile of block `number`.
    pub(super) fn profile(&mut self, number: u32) -> Option<&mut BranchProfile> {
        self.blocks[number as usize].profile.as_mut()
    }

    pub(super) fn block(&self, number: u32) -> &CompiledBlock {
        &self.blocks[number as usize]
    }

    /// The number that the next block will get.
    pub(super) fn next_number(&self) -> u32 {
        self.blocks.len() as u32
    }

    /// Reserves space for the hot and cold code of a block.
    pub(super) fn reserve_block(&mut self) -> Option<(*mut u8, *mut u8)> {
        Some((self.hot.reserve()?, self.cold.reserve()?))
    }

    /// Reserves space for the hot and cold code of a trace.
    pub(super) fn reserve_trace(&mut self) -> Option<(*mut u8, *mut u8)> {
        Some((self.traces.reserve()?, self.cold.reserve()?))
    }

    /// Installs a block's code in the space reserved for it.
    pub(super) fn add(
        &mut self,
        assembled: AssembledCode,
        buffers: (*mut u8, *mut u8),
        block: CompiledBlock,
    ) {
        let (store_addr, number) = (block.target.store_addr, self.next_number());
        let others = &mut self.pages[store_addr as usize / PAGE_SIZE as usize - 1];
        let position = others.binary_search_by_key(&store_addr, |block| block.0);
        others.insert(
            position.expect_err("duplicate block at one store address"),
            (store_addr, number),
        );
        self.blocks.push(block);
        self.hot.fill(&assembled.hot);
        self.connect(assembled, buffers);
    }

    /// Installs a trace. Jumps to its first block are redirected to it when patches are next
    /// applied.
    pub(super) fn add_trace(
        &mut self,
        assembled: AssembledCode,
        buffers: (*mut u8, *mut u8),
        target: JumpTarget,
        bailouts: Vec<Arc<TraceBailout>>,
    ) {
        let number = self
            .number(target.store_addr)
            .expect("a trace starts at a compiled block");
        let old = std::mem::replace(&mut self.blocks[number as usize].target, target);
        self.pending_traces.push((number, old.entry));
        self.trace_log.push(target);
        self.bailouts.extend(bailouts);
        self.traces.fill(&assembled.hot);
        self.connect(assembled, buffers);
    }

    /// Installs the cold code, resolves the jumps to it, and chains the jumps whose targets in the
    /// same page are already compiled.
    fn connect(&mut self, assembled: AssembledCode, (hot, cold): (*mut u8, *mut u8)) {
        self.cold.fill(&assembled.cold);
        for (jump_end, cold_offset) in assembled.jumps {
            // SAFETY: the positions are the ends of jumps in the new code, which no thread executes
            // yet.
            unsafe { set_jump(hot.add(jump_end), cold as usize + cold_offset) };
        }
        for mut site in assembled.exits {
            site.code = hot;
            let (lead, site) = (site.target, &raw const **self.sites.push_mut(site));
            if let StaticTarget::Near(store_addr) = lead
                && self.number(store_addr).is_some()
            {
                // SAFETY: the store owns the site, and no thread executes the new code yet.
                unsafe {
                    (*site).request_chain(store_addr);
                    self.chain(site, store_addr);
                }
            }
        }
    }

    /// Chains a jump to the block at `store_addr`.
    ///
    /// # Safety
    /// `site` must belong to this store, and no thread may be executing its code.
    unsafe fn chain(&mut self, site: *const PatchSite, store_addr: u32) {
        let number = self
            .number(store_addr)
            .expect("the target of a chained jump is compiled");
        let block = &mut self.blocks[number as usize];
        block.incoming.push(site);
        // SAFETY: guaranteed by the caller.
        unsafe { (*site).chain(store_addr, block.target.entry) };
    }

    /// Applies the pending patches.
    ///
    /// # Safety
    /// No thread may be executing JIT code.
    unsafe fn apply_patches(&mut self) {
        // SAFETY: guaranteed by the caller. Sites live as long as their code, and each entry point
        // starts with a budget charge or an exchange of registers, which no jump enters in the middle.
        unsafe {
            for (number, old) in self.pending_traces.drain(..) {
                let CompiledBlock {
                    target, incoming, ..
                } = &mut self.blocks[number as usize];
                forward(old, target.entry);
                incoming.retain(|site| (**site).is_chained_to(target.store_addr));
                incoming
                    .iter()
                    .for_each(|site| (**site).chain(target.store_addr, target.entry));
            }
            for (site, store_addr) in std::mem::take(&mut self.pending_chains) {
                self.chain(site, store_addr);
            }
        }
    }
}
