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
use super::compile::Made;
use super::owed::Owed;
use super::region::Region;
use super::site::{Lead, Site, set_jump};
use crate::block::{Block, Shape};
use crate::coverage::{Coverage, Covered, Gone};
use crate::memory::PageBytes;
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
    /// What is usually executed.
    hot: Region,
    /// What is not.
    cold: Region,
    #[expect(
        clippy::vec_box,
        reason = "code points to the elements, so they must not move"
    )]
    sites: Vec<Box<Site>>,
    /// The pages that any machine may be bound to, by their content.
    contents: BTreeMap<Box<PageBytes>, u32>,
    /// The last page's number; there is no page 0.
    last_page: u32,
    /// The blocks by their numbers.
    blocks: Vec<Compiled>,
    /// Their numbers by their places: see [`Compiled::place`].
    places: BTreeMap<u32, u32>,
    /// Jumps that are to lead to blocks.
    aims: Vec<(*const Site, Target)>,
    /// Whether all is to be forgotten.
    outlived: bool,
}

// SAFETY: the pointers lead to what this owns.
unsafe impl Send for Inner {}

/// What is known of a compiled block.
pub(super) struct Compiled {
    /// Where jumps from other blocks lead.
    pub entry: *const u8,
    /// The number of its page, shifted left by the binary logarithm of a page's size, and its position there.
    pub place: u32,
    /// What the block is like that it was made from, and every block that has its code.
    pub shape: Shape,
    /// What the handlers of its operations are before it is compiled.
    pub handlers: Arc<[OpFn]>,
    /// What they are then.
    pub entries: Box<[(usize, OpFn)]>,
    /// The flags that have to be computed before handlers take over, with their operations'
    /// indices.
    pub owed: Box<[(usize, Owed)]>,
}

impl Compiled {
    /// As jumps know it.
    pub(super) fn target(&self, block: &Block) -> Target {
        Target {
            place: self.place,
            len: block.len.into(),
            entry: self.entry,
        }
    }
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
        for (site, target) in inner.aims.drain(..) {
            // SAFETY: sites live as long as their code, which nobody executes.
            unsafe { (*site).aim(target.place, target.entry) };
        }
    }

    /// Forgets all code as soon as nobody executes any, so that what is executed from now on is laid out
    /// together: while a machine boots, much is compiled that is hardly executed afterwards.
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
            self.inner().aims.push((site, target));
            self.shared.waiting.store(true, Ordering::Relaxed);
        }
    }

    /// Forgets everything as soon as nobody executes code: there may be no room for more.
    pub(super) fn overflow(&self, inner: &mut Inner) {
        inner.outlived = true;
        self.shared.waiting.store(true, Ordering::Relaxed);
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
        (self.last_page + 1 < CODE_PAGES as u32).then(|| {
            self.last_page += 1;
            self.last_page
        })
    }

    /// The number of the block at a place.
    pub(super) fn number(&self, place: u32) -> Option<u32> {
        self.places.get(&place).copied()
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

    /// Puts the code of a block into the room that there is for it.
    pub(super) fn add(
        &mut self,
        made: Made,
        (hot, cold): (*mut u8, *mut u8),
        place: u32,
        (shape, handlers): (Shape, Arc<[OpFn]>),
    ) {
        self.hot.fill(&made.hot);
        self.cold.fill(&made.cold);
        for (behind, tail) in made.jumps {
            // SAFETY: the positions are in the code, behind jumps, and nobody executes it yet.
            unsafe { set_jump(hot.add(behind), cold as usize + tail) };
        }
        let entry = |(index, position)| {
            // SAFETY: the entries are positions in the code, which keeps to the calling convention of
            // handlers.
            let entry = unsafe { std::mem::transmute::<*const u8, OpFn>(cold.add(position)) };
            (index, entry)
        };
        let number = self.next_number();
        let first = self.places.insert(place, number);
        assert!(first.is_none(), "a place has one block");
        self.blocks.push(Compiled {
            entry: hot,
            place,
            shape,
            handlers,
            entries: made.entries.into_iter().map(entry).collect(),
            owed: made.owed.into(),
        });
        for mut site in made.exits {
            site.code = hot;
            if let Lead::Near(place) = site.lead
                && let Some(target) = self.number(place)
            {
                // SAFETY: nobody executes the new code yet.
                unsafe { site.aim(place, self.block(target).entry) };
            }
            self.sites.push(site);
        }
    }
}
