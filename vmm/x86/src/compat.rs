//! Deprecated names that keep programs written against release 678e370 compiling.

#![allow(deprecated, missing_docs)]

use chaosrun_compat::aliases;

use crate::{CodeCache, CodeStore, Cpu, CpuMemory, EdgeHit, PageBytes, PageContent, WatchSet};

aliases! {
    mod root {
        use ActivityState as Activity;
        use CoverageScope as Covered;
        use CpuExit as Exit;
        type Access = BusAccess;
        type CodeCounts = JitStats;
        type Gone = EdgeHit;
        type Memory = CpuMemory;
        type SavedCpu = CpuSnapshot;
        type Segment = SegmentRegister;
        type Watched = WatchSet;
        type WatchedData = Watchpoint;
    }
}

aliases! {
    impl CodeCache {
        fn is_of(&self, store: &CodeStore) -> bool = is_backed_by;
        fn put_back(&mut self) = note_restore;
    }
    impl CodeStore {
        fn for_others(&self) -> Self = with_separate_coverage;
        fn begin_afresh(&self) = flush;
        fn settle_waiting(&self) = flush_patches;
    }
    impl Cpu {
        fn cover(&mut self, enabled: bool) = set_coverage_enabled;
        fn glance(&mut self, addresses: &[u64]) = track_writes;
        fn take_glimpse(&mut self) -> bool = take_tracked_write;
    }
    impl CpuMemory {
        fn put_back(&mut self, offset: u64, content: PageContent<'_>) -> bool = restore_page;
    }
    impl EdgeHit {
        fn told(self) -> Option<u32> = guest_id;
    }
    impl PageContent<'_> {
        fn is_far_from(&self, page: &PageBytes) -> bool = looks_unrelated_to;
        fn fetch_beside(&self, page: &PageBytes) = prefetch_with;
    }
    impl WatchSet {
        fn is_written(&self) -> bool = is_write_only;
    }
}
