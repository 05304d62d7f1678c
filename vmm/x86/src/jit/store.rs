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

use super::Target;
use super::owed::Owed;
use super::region::Region;
use super::site::{Lead, Site, forward, set_jump};
use super::tails::Made;
use super::trace::{Bail, Habits};
use crate::block::Shape;
use crate::coverage::{Coverage, Covered, Gone};
use crate::memory::{PAGE_SIZE, PageBytes};
use crate::op::OpFn;
use crate::tlb::CODE_PAGES;

/// How often changes are put off because others execute code, before these have to stop for them. With many
/// threads there is always one that does.
const PATIENCE: usize = 2048;

/// Compiled code for all machines that it is given to, on any threads. Which machines share code, and when
/// code is compiled, has no effect on what the machines do.
#[derive(Clone, Default)]
pub struct CodeStore {
    shared: Arc<Shared>,
    /// Where code notes which ways branches go. All that share code look at the same ones.
    coverage: Coverage,
    /// Whether CPUs may pause in front of atomic instructions.
    pauses: bool,
}

struct Shared {
    /// Held for reading by whoever executes code, and for writing by whoever changes it.
    gate: RwLock<()>,
    /// Whether a change waits for nobody to execute code.
    waiting: AtomicBool,
    /// What no other code has had.
    generation: AtomicU64,
    /// How often the changes that wait were put off.
    put_off: AtomicUsize,
    inner: Mutex<Inner>,
}

/// See [`CodeStore`].
#[derive(Default)]
pub(super) struct Inner {
    /// What blocks usually execute.
    hot: Region,
    /// What traces do, which is most of what is executed, and so has pages of its own.
    traces: Region,
    /// What both seldom do.
    cold: Region,
    #[expect(
        clippy::vec_box,
        reason = "code points to the elements, so they must not move"
    )]
    sites: Vec<Box<Site>>,
    /// Code points to these, too.
    bails: Vec<Arc<Bail>>,
    /// The pages that any machine may be bound to, by their content.
    contents: BTreeMap<Box<PageBytes>, u32>,
    /// The blocks by their numbers.
    blocks: Vec<Compiled>,
    /// For each page from 1 on, the places of its blocks in ascending order, with their numbers.
    pages: Vec<Vec<(u32, u32)>>,
    /// Jumps that are to lead to the blocks at places.
    aims: Vec<(*const Site, u32)>,
    /// The numbers of blocks that have got a trace, and the entries that they had before.
    traced: Vec<(u32, *const u8)>,
    /// All traces, in the order in which they were made.
    pub news: Vec<Target>,
    /// Whether all is to be forgotten.
    outlived: bool,
}

// SAFETY: the pointers lead to what this owns.
unsafe impl Send for Inner {}

/// What is known of a compiled block.
pub(super) struct Compiled {
    /// As jumps know it: its trace, once it has one.
    pub target: Target,
    /// What the block is like that it was made from, and every block that has its code.
    pub shape: Shape,
    /// One for each of its operations.
    pub pieces: Arc<[CompiledOp]>,
    /// The flags that have to be computed before handlers take over, with their operations'
    /// indices.
    pub owed: Box<[(usize, Owed)]>,
    /// Where it usually leads, unless it spans two pages.
    pub habits: Option<Habits>,
    /// The jumps that were aimed at it.
    pub aimed: Vec<*const Site>,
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

impl Default for Shared {
    fn default() -> Self {
        Self {
            gate: RwLock::new(()),
            waiting: AtomicBool::new(false),
            generation: AtomicU64::new(new_generation()),
            put_off: AtomicUsize::new(0),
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
    pub fn new(covered: Covered, pauses: bool) -> Self {
        Self {
            shared: Arc::default(),
            coverage: Coverage::new(covered),
            pauses,
        }
    }

    /// The same code for the machines of somebody else, whose coverage is noted apart.
    pub fn for_others(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            coverage: Coverage::new(self.covered()),
            pauses: self.pauses,
        }
    }

    /// Whether the machines may pause.
    pub fn has_pauses(&self) -> bool {
        self.pauses
    }

    /// Of what coverage is noted.
    pub fn covered(&self) -> Covered {
        self.coverage.of
    }

    /// The ways that were gone since the last time, ascending. The same programs that do the same have the
    /// same ones, wherever they are loaded. Counts are exact if machines ran one at a time; none runs
    /// meanwhile.
    pub fn take_coverage(&self) -> Vec<Gone> {
        self.coverage.take()
    }

    pub(crate) fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// Code is executed only by whoever has what this returns.
    pub(crate) fn enter(&self) -> RwLockReadGuard<'_, ()> {
        self.shared
            .gate
            .read()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether [`Self::settle`] has something to do.
    #[inline]
    pub(crate) fn waiting(&self) -> bool {
        self.shared.waiting.load(Ordering::Relaxed)
    }

    /// Makes the changes that wait, unless others execute code. The caller does not.
    #[cold]
    pub(crate) fn settle(&self) {
        let _gate = match self.shared.gate.try_write() {
            Ok(gate) => gate,
            Err(TryLockError::Poisoned(gate)) => gate.into_inner(),
            Err(TryLockError::WouldBlock) => {
                if self.shared.put_off.fetch_add(1, Ordering::Relaxed) != PATIENCE {
                    return;
                }
                // The others let go of it behind their chains of blocks, since they see that changes wait.
                self.shared
                    .gate
                    .write()
                    .unwrap_or_else(PoisonError::into_inner)
            }
        };
        self.shared.put_off.store(0, Ordering::Relaxed);
        self.shared.waiting.store(false, Ordering::Relaxed);
        let mut inner = self.inner();
        if inner.outlived {
            *inner = Inner::default();
            self.shared
                .generation
                .store(new_generation(), Ordering::Relaxed);
            return;
        }
        // SAFETY: nobody executes code without the gate.
        unsafe { inner.change() };
    }

    /// Notes that changes wait.
    pub(super) fn remind(&self) {
        self.shared.waiting.store(true, Ordering::Relaxed);
    }

    /// Forgets all code as soon as nobody executes any, as it does by itself when it is full.
    pub fn begin_afresh(&self) {
        self.overflow(&mut self.inner());
    }

    /// Makes the changes that wait for nobody to execute code, if nobody does. The caller does not.
    pub fn settle_waiting(&self) {
        if self.waiting() {
            self.settle();
        }
    }

    /// What changes when code is forgotten, and differs from any other store's.
    pub(crate) fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Relaxed)
    }

    pub(super) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.shared
            .inner
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Aims the jump at `site` straight at a block as soon as nobody executes code, if that is worth it.
    pub(super) fn aim(&self, site: &Site, target: Target) {
        if site.ask(target.place) {
            self.inner().aims.push((site, target.place));
            self.remind();
        }
    }

    /// Forgets everything as soon as nobody executes code: there may be no room for more.
    pub(super) fn overflow(&self, inner: &mut Inner) {
        inner.outlived = true;
        self.remind();
    }
}

impl Inner {
    /// The page with this content, if there is one.
    pub(super) fn known(&self, content: &PageBytes) -> Option<u32> {
        self.contents.get(content).copied()
    }

    /// The page with this content.
    pub(super) fn page(&mut self, content: &PageBytes) -> Option<u32> {
        if let Some(page) = self.known(content) {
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
    pub(super) fn number(&self, place: u32) -> Option<u32> {
        let blocks = self
            .pages
            .get((place as usize / PAGE_SIZE as usize).checked_sub(1)?)?;
        Some(blocks[blocks.binary_search_by_key(&place, |block| block.0).ok()?].1)
    }

    /// Where jumps to a place lead, if it has a block that is within its page.
    pub(super) fn target(&self, place: u32) -> Option<Target> {
        let block = self.block(self.number(place)?);
        block.habits.is_some().then_some(block.target)
    }

    /// Those of the block with a number.
    pub(super) fn habits(&mut self, number: u32) -> Option<&mut Habits> {
        self.blocks[number as usize].habits.as_mut()
    }

    /// The block with a number.
    pub(super) fn block(&self, number: u32) -> &Compiled {
        &self.blocks[number as usize]
    }

    /// The number of the next block.
    pub(super) fn next_number(&self) -> u32 {
        self.blocks.len() as u32
    }

    /// Room for the hot and the cold code of a block.
    pub(super) fn room(&mut self) -> Option<(*mut u8, *mut u8)> {
        Some((self.hot.place()?, self.cold.place()?))
    }

    /// The same for a trace.
    pub(super) fn room_for_trace(&mut self) -> Option<(*mut u8, *mut u8)> {
        Some((self.traces.place()?, self.cold.place()?))
    }

    /// Puts the code of a block into the room that there is for it.
    pub(super) fn add(&mut self, made: Made, room: (*mut u8, *mut u8), block: Compiled) {
        let (place, number) = (block.target.place, self.next_number());
        let others = &mut self.pages[place as usize / PAGE_SIZE as usize - 1];
        let position = others.binary_search_by_key(&place, |block| block.0);
        others.insert(
            position.expect_err("a place has one block"),
            (place, number),
        );
        self.blocks.push(block);
        self.hot.fill(&made.hot);
        self.connect(made, room);
    }

    /// The same for a trace, to which all that lead to its first block will lead as soon as code can be
    /// changed.
    pub(super) fn add_trace(
        &mut self,
        made: Made,
        room: (*mut u8, *mut u8),
        target: Target,
        bails: Vec<Arc<Bail>>,
    ) {
        let number = self
            .number(target.place)
            .expect("a trace is made of blocks");
        let old = std::mem::replace(&mut self.blocks[number as usize].target, target);
        self.traced.push((number, old.entry));
        self.news.push(target);
        self.bails.extend(bails);
        self.traces.fill(&made.hot);
        self.connect(made, room);
    }

    /// Adds the cold code, and lets the jumps of the hot code lead where they can.
    fn connect(&mut self, made: Made, (hot, cold): (*mut u8, *mut u8)) {
        self.cold.fill(&made.cold);
        for (behind, tail) in made.jumps {
            // SAFETY: the positions are in the code, behind jumps, and nobody executes it yet.
            unsafe { set_jump(hot.add(behind), cold as usize + tail) };
        }
        for mut site in made.exits {
            site.code = hot;
            let (lead, site) = (site.lead, &raw const **self.sites.push_mut(site));
            if let Lead::Near(place) = lead
                && self.number(place).is_some()
            {
                // SAFETY: the site is kept, and nobody executes the new code yet.
                unsafe {
                    (*site).ask(place);
                    self.aim(site, place);
                }
            }
        }
    }

    /// Aims a jump at the block at a place.
    ///
    /// # Safety
    /// The site is one of these, and nobody executes its code.
    unsafe fn aim(&mut self, site: *const Site, place: u32) {
        let number = self.number(place).expect("jumps are aimed at blocks");
        let block = &mut self.blocks[number as usize];
        block.aimed.push(site);
        // SAFETY: the caller's promise.
        unsafe { (*site).aim(place, block.target.entry) };
    }

    /// Makes the changes that wait.
    ///
    /// # Safety
    /// Nobody executes code.
    unsafe fn change(&mut self) {
        // SAFETY: the caller's promise; sites live as long as their code, and an entry begins with a payment.
        unsafe {
            for (number, old) in self.traced.drain(..) {
                let Compiled { target, aimed, .. } = &mut self.blocks[number as usize];
                forward(old, target.entry);
                aimed.retain(|site| (**site).is_for(target.place));
                aimed
                    .iter()
                    .for_each(|site| (**site).aim(target.place, target.entry));
            }
            for (site, place) in std::mem::take(&mut self.aims) {
                self.aim(site, place);
            }
        }
    }
}
