//! Deprecated names that keep programs written against release 678e370 compiling.
//!
//! Each module here is re-exported by the module that it is named after. Enums, tuple structs and traits
//! are re-exports, because a type alias cannot replace them everywhere.

#![allow(deprecated, missing_docs)]

use crate::{CodeCache, CodeStore, Cpu, CpuMemory, EdgeHit, PageBytes, PageContent, WatchSet};

pub(crate) mod root {
    #[deprecated(note = "use `ActivityState`")]
    pub use crate::ActivityState as Activity;
    #[deprecated(note = "use `CoverageScope`")]
    pub use crate::CoverageScope as Covered;
    #[deprecated(note = "use `CpuExit`")]
    pub use crate::CpuExit as Exit;

    #[deprecated(note = "use `BusAccess`")]
    pub type Access = crate::BusAccess;
    #[deprecated(note = "use `JitStats`")]
    pub type CodeCounts = crate::JitStats;
    #[deprecated(note = "use `EdgeHit`")]
    pub type Gone = crate::EdgeHit;
    #[deprecated(note = "use `CpuMemory`")]
    pub type Memory = crate::CpuMemory;
    #[deprecated(note = "use `CpuSnapshot`")]
    pub type SavedCpu = crate::CpuSnapshot;
    #[deprecated(note = "use `SegmentRegister`")]
    pub type Segment = crate::SegmentRegister;
    #[deprecated(note = "use `WatchSet`")]
    pub type Watched = crate::WatchSet;
    #[deprecated(note = "use `Watchpoint`")]
    pub type WatchedData = crate::Watchpoint;
}

impl CodeCache {
    #[doc(hidden)]
    #[deprecated(note = "use `is_backed_by`")]
    pub fn is_of(&self, store: &CodeStore) -> bool {
        self.is_backed_by(store)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `note_restore`")]
    pub fn put_back(&mut self) {
        self.note_restore();
    }
}

impl CodeStore {
    #[doc(hidden)]
    #[deprecated(note = "use `with_separate_coverage`")]
    pub fn for_others(&self) -> Self {
        self.with_separate_coverage()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `flush`")]
    pub fn begin_afresh(&self) {
        self.flush();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `flush_patches`")]
    pub fn settle_waiting(&self) {
        self.flush_patches();
    }
}

impl Cpu {
    #[doc(hidden)]
    #[deprecated(note = "use `set_coverage_enabled`")]
    pub fn cover(&mut self, enabled: bool) {
        self.set_coverage_enabled(enabled);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `track_writes`")]
    pub fn glance(&mut self, addresses: &[u64]) {
        self.track_writes(addresses);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `take_tracked_write`")]
    pub fn take_glimpse(&mut self) -> bool {
        self.take_tracked_write()
    }
}

impl CpuMemory {
    #[doc(hidden)]
    #[deprecated(note = "use `restore_page`")]
    pub fn put_back(&mut self, offset: u64, content: PageContent<'_>) -> bool {
        self.restore_page(offset, content)
    }
}

impl EdgeHit {
    #[doc(hidden)]
    #[deprecated(note = "use `guest_id`")]
    pub fn told(self) -> Option<u32> {
        self.guest_id()
    }
}

impl PageContent<'_> {
    #[doc(hidden)]
    #[deprecated(note = "use `looks_unrelated_to`")]
    pub fn is_far_from(&self, page: &PageBytes) -> bool {
        self.looks_unrelated_to(page)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `prefetch_with`")]
    pub fn fetch_beside(&self, page: &PageBytes) {
        self.prefetch_with(page);
    }
}

impl WatchSet {
    #[doc(hidden)]
    #[deprecated(note = "use `is_write_only`")]
    pub fn is_written(&self) -> bool {
        self.is_write_only()
    }
}
