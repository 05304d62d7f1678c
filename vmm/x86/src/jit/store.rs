//! Compiled code that machines share.
//!
//! The machines of a cluster boot the same kernel and run the same programs, each out of memory of its own.
//! One copy of the compiled code for all of them takes a fraction of the host's caches, which is what the
//! speed of a cluster depends on: its machines take turns every millisecond or so. So code knows nothing of
//! the machine that it was made for. It belongs to a page of the guest's code, and pages are told apart by
//! their content. A machine may execute the code of a page as long as the page that it executes has that
//! content (see [`super::bind`]).
//!
//! Code that may be executed is changed only while nobody executes any. What wants to change it waits in a
//! list until then.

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
use crate::coverage::{CoverageMap, CoverageScope, EdgeHit};
use crate::memory::{PAGE_SIZE, PageBytes};
use crate::op::OpFn;
use crate::tlb::CODE_PAGES;

/// How often changes are put off because others execute code, before these have to stop for them. With many
/// threads there is always one that does.
const MAX_DEFERRALS: usize = 2048;

/// Compiled code for all machines that it is given to, on any threads. Which machines share code, and when
/// code is compiled, has no effect on what the machines do.
#[derive(Clone, Default)]
pub struct CodeStore {
    shared: Arc<SharedStore>,
    /// Where code notes which ways branches go. All that share code look at the same ones.
    coverage: CoverageMap,
    /// Whether CPUs may pause in front of atomic instructions.
    pauses: bool,
}

struct SharedStore {
    /// Held for reading by whoever executes code, and for writing by whoever changes it.
    exec_lock: RwLock<()>,
    /// Whether a change waits for nobody to execute code.
    has_pending: AtomicBool,
    /// What no other code has had.
    generation: AtomicU64,
    /// How often the changes that wait were put off.
    deferrals: AtomicUsize,
    inner: Mutex<StoreInner>,
}

/// See [`CodeStore`].
#[derive(Default)]
pub(super) struct StoreInner {
    /// What blocks usually execute.
    hot: CodeRegion,
    /// What traces do, which is most of what is executed, and so has pages of its own.
    traces: CodeRegion,
    /// What both seldom do.
    cold: CodeRegion,
    #[expect(
        clippy::vec_box,
        reason = "code points to the elements, so they must not move"
    )]
    sites: Vec<Box<PatchSite>>,
    /// Code points to these, too.
    bailouts: Vec<Arc<TraceBailout>>,
    /// The pages that any machine may be bound to, by their content.
    contents: BTreeMap<Box<PageBytes>, u32>,
    /// The blocks by their numbers.
    blocks: Vec<CompiledBlock>,
    /// For each page from 1 on, the places of its blocks in ascending order, with their numbers.
    pages: Vec<Vec<(u32, u32)>>,
    /// Jumps that are to lead to the blocks at places.
    pending_chains: Vec<(*const PatchSite, u32)>,
    /// The numbers of blocks that have got a trace, and the entries that they had before.
    pending_traces: Vec<(u32, *const u8)>,
    /// All traces, in the order in which they were made.
    pub trace_log: Vec<JumpTarget>,
    /// Whether all is to be forgotten.
    flush_requested: bool,
}

// SAFETY: the pointers lead to what this owns.
unsafe impl Send for StoreInner {}

/// What is known of a compiled block.
pub(super) struct CompiledBlock {
    /// As jumps know it: its trace, once it has one.
    pub target: JumpTarget,
    /// What the block is like that it was made from, and every block that has its code.
    pub shape: BlockShape,
    /// One for each of its operations.
    pub ops: Arc<[CompiledOp]>,
    /// The flags that have to be computed before handlers take over, with their operations'
    /// indices.
    pub deferred_flags: Box<[(usize, DeferredFlags)]>,
    /// Where it usually leads, unless it spans two pages.
    pub profile: Option<BranchProfile>,
    /// The jumps that were aimed at it.
    pub incoming: Vec<*const PatchSite>,
}

/// What has become of an operation.
#[derive(Clone, Copy)]
pub(super) struct CompiledOp {
    /// Its handler before it is compiled.
    pub handler: OpFn,
    /// What is in its place then.
    pub entry: OpFn,
    /// The address of its code, or 0 within a row.
    pub code: usize,
}

/// A number that is given out once in this process.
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
    /// A store for machines of whose code so much is `covered`, and
    /// which may [pause](crate::Cpu::pause_at_atomics).
    pub fn new(covered: CoverageScope, pauses: bool) -> Self {
        Self {
            shared: Arc::default(),
            coverage: CoverageMap::new(covered),
            pauses,
        }
    }

    /// The same code for the machines of somebody else, whose coverage is noted apart.
    pub fn with_separate_coverage(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            coverage: CoverageMap::new(self.covered()),
            pauses: self.pauses,
        }
    }

    /// Whether the machines may pause.
    pub fn has_pauses(&self) -> bool {
        self.pauses
    }

    /// Of what coverage is noted.
    pub fn covered(&self) -> CoverageScope {
        self.coverage.scope
    }

    /// The ways that were gone since the last time, ascending. The same programs that do the same have the
    /// same ones, wherever they are loaded. Counts are exact if machines ran one at a time; none runs
    /// meanwhile.
    pub fn take_coverage(&self) -> Vec<EdgeHit> {
        self.coverage.take()
    }

    pub(crate) fn coverage(&self) -> &CoverageMap {
        &self.coverage
    }

    /// Code is executed only by whoever has what this returns.
    pub(crate) fn enter(&self) -> RwLockReadGuard<'_, ()> {
        self.shared
            .exec_lock
            .read()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether [`Self::apply_pending`] has something to do.
    #[inline]
    pub(crate) fn has_pending_patches(&self) -> bool {
        self.shared.has_pending.load(Ordering::Relaxed)
    }

    /// Makes the changes that wait, unless others execute code. The caller does not.
    #[cold]
    pub(crate) fn apply_pending(&self) {
        let _gate = match self.shared.exec_lock.try_write() {
            Ok(gate) => gate,
            Err(TryLockError::Poisoned(gate)) => gate.into_inner(),
            Err(TryLockError::WouldBlock) => {
                if self.shared.deferrals.fetch_add(1, Ordering::Relaxed) != MAX_DEFERRALS {
                    return;
                }
                // The others let go of it behind their chains of blocks, since they see that changes wait.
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
        // SAFETY: nobody executes code without the gate.
        unsafe { inner.apply_patches() };
    }

    /// Notes that changes wait.
    pub(super) fn mark_pending(&self) {
        self.shared.has_pending.store(true, Ordering::Relaxed);
    }

    /// Forgets all code as soon as nobody executes any, as it does by itself when it is full.
    pub fn flush(&self) {
        self.request_flush(&mut self.inner());
    }

    /// Makes the changes that wait for nobody to execute code, if nobody does. The caller does not.
    pub fn flush_patches(&self) {
        if self.has_pending_patches() {
            self.apply_pending();
        }
    }

    /// What changes when code is forgotten, and differs from any other store's.
    pub(crate) fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Relaxed)
    }

    pub(super) fn inner(&self) -> MutexGuard<'_, StoreInner> {
        self.shared
            .inner
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Aims the jump at `site` straight at a block as soon as nobody executes code, if that is worth it.
    pub(super) fn chain(&self, site: &PatchSite, target: JumpTarget) {
        if site.request_chain(target.store_addr) {
            self.inner().pending_chains.push((site, target.store_addr));
            self.mark_pending();
        }
    }

    /// Forgets everything as soon as nobody executes code: there may be no room for more.
    pub(super) fn request_flush(&self, inner: &mut StoreInner) {
        inner.flush_requested = true;
        self.mark_pending();
    }
}

impl StoreInner {
    /// The page with this content, if there is one.
    pub(super) fn find_page(&self, content: &PageBytes) -> Option<u32> {
        self.contents.get(content).copied()
    }

    /// The page with this content.
    pub(super) fn page(&mut self, content: &PageBytes) -> Option<u32> {
        if let Some(page) = self.find_page(content) {
            return Some(page);
        }
        let page = self.new_page()?;
        self.contents.insert(Box::new(*content), page);
        Some(page)
    }

    /// A page for one machine alone.
    pub(super) fn new_page(&mut self) -> Option<u32> {
        (self.pages.len() + 1 < CODE_PAGES).then(|| {
            self.pages.push(Vec::new());
            self.pages.len() as u32
        })
    }

    /// The number of the block at a place.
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

    /// Where jumps to a place lead, if it has a block that is within its page.
    pub(super) fn target(&self, store_addr: u32) -> Option<JumpTarget> {
        let block = self.block(self.number(store_addr)?);
        block.profile.is_some().then_some(block.target)
    }

    /// Those of the block with a number.
    pub(super) fn profile(&mut self, number: u32) -> Option<&mut BranchProfile> {
        self.blocks[number as usize].profile.as_mut()
    }

    /// The block with a number.
    pub(super) fn block(&self, number: u32) -> &CompiledBlock {
        &self.blocks[number as usize]
    }

    /// The number of the next block.
    pub(super) fn next_number(&self) -> u32 {
        self.blocks.len() as u32
    }

    /// Room for the hot and the cold code of a block.
    pub(super) fn reserve_block(&mut self) -> Option<(*mut u8, *mut u8)> {
        Some((self.hot.reserve()?, self.cold.reserve()?))
    }

    /// The same for a trace.
    pub(super) fn reserve_trace(&mut self) -> Option<(*mut u8, *mut u8)> {
        Some((self.traces.reserve()?, self.cold.reserve()?))
    }

    /// Puts the code of a block into the room that there is for it.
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
            position.expect_err("a place has one block"),
            (store_addr, number),
        );
        self.blocks.push(block);
        self.hot.fill(&assembled.hot);
        self.connect(assembled, buffers);
    }

    /// The same for a trace, to which all that lead to its first block will lead as soon as code can be
    /// changed.
    pub(super) fn add_trace(
        &mut self,
        assembled: AssembledCode,
        buffers: (*mut u8, *mut u8),
        target: JumpTarget,
        bailouts: Vec<Arc<TraceBailout>>,
    ) {
        let number = self
            .number(target.store_addr)
            .expect("a trace is made of blocks");
        let old = std::mem::replace(&mut self.blocks[number as usize].target, target);
        self.pending_traces.push((number, old.entry));
        self.trace_log.push(target);
        self.bailouts.extend(bailouts);
        self.traces.fill(&assembled.hot);
        self.connect(assembled, buffers);
    }

    /// Adds the cold code, and lets the jumps of the hot code lead where they can.
    fn connect(&mut self, assembled: AssembledCode, (hot, cold): (*mut u8, *mut u8)) {
        self.cold.fill(&assembled.cold);
        for (jump_end, cold_offset) in assembled.jumps {
            // SAFETY: the positions are in the code, behind jumps, and nobody executes it yet.
            unsafe { set_jump(hot.add(jump_end), cold as usize + cold_offset) };
        }
        for mut site in assembled.exits {
            site.code = hot;
            let (lead, site) = (site.target, &raw const **self.sites.push_mut(site));
            if let StaticTarget::Near(store_addr) = lead
                && self.number(store_addr).is_some()
            {
                // SAFETY: the site is kept, and nobody executes the new code yet.
                unsafe {
                    (*site).request_chain(store_addr);
                    self.chain(site, store_addr);
                }
            }
        }
    }

    /// Aims a jump at the block at a place.
    ///
    /// # Safety
    /// The site is one of these, and nobody executes its code.
    unsafe fn chain(&mut self, site: *const PatchSite, store_addr: u32) {
        let number = self.number(store_addr).expect("jumps are aimed at blocks");
        let block = &mut self.blocks[number as usize];
        block.incoming.push(site);
        // SAFETY: the caller's promise.
        unsafe { (*site).chain(store_addr, block.target.entry) };
    }

    /// Makes the changes that wait.
    ///
    /// # Safety
    /// Nobody executes code.
    unsafe fn apply_patches(&mut self) {
        // SAFETY: the caller's promise; sites live as long as their code, and an entry begins with a payment.
        unsafe {
            for (number, old) in self.pending_traces.drain(..) {
                let CompiledBlock {
                    target,
                    incoming: aimed,
                    ..
                } = &mut self.blocks[number as usize];
                forward(old, target.entry);
                aimed.retain(|site| (**site).is_chained_to(target.store_addr));
                aimed
                    .iter()
                    .for_each(|site| (**site).chain(target.store_addr, target.entry));
            }
            for (site, store_addr) in std::mem::take(&mut self.pending_chains) {
                self.chain(site, store_addr);
            }
        }
    }
}
