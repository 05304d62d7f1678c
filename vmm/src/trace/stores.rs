//! The tracer's state for stores to mapped files.
//!
//! The CPU stops before each store to such a range. It then executes one instruction without the ranges.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// So many stores between two system calls are all observed. Each costs as much as thousands of instructions.
const ALL_STORES: u32 = 512;
/// After those, only the first few in a page are, until another page gets a store. A large copy then does not
/// hide the update of a header that follows it.
const STORES_PER_PAGE: u32 = 4;
const STORES_MAX: u32 = 8192;
const PAGE: u64 = 4096;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StoreTracer {
    /// The vCPU that has stopped before a store.
    stepping: Option<u32>,
    #[serde(skip)]
    since_call: u32,
    /// The address of the last store's page, and the number of consecutive stores to it.
    #[serde(skip)]
    page: u64,
    #[serde(skip)]
    in_page: u32,
}

impl StoreTracer {
    pub(super) fn on_store(&mut self, vcpu: u32, address: u64) {
        self.stepping = Some(vcpu);
        self.since_call = self.since_call.saturating_add(1);
        let page = address / PAGE * PAGE;
        if page != self.page {
            self.page = page;
            self.in_page = 0;
        }
        self.in_page = self.in_page.saturating_add(1);
    }

    /// Handles a system call, and returns whether more stores are observed from now on.
    pub(super) fn on_call(&mut self) -> bool {
        std::mem::take(&mut self.since_call) >= ALL_STORES
    }

    pub(super) const fn may_observe(&self) -> bool {
        self.since_call < STORES_MAX
    }

    /// The parts of the `mapped` ranges in which the next store is observed.
    pub(super) fn observed_ranges(&self, mapped: Vec<Range<u64>>) -> Vec<Range<u64>> {
        if self.since_call < ALL_STORES || self.in_page < STORES_PER_PAGE {
            return mapped;
        }
        let after_page = self.page.saturating_add(PAGE);
        let parts = mapped.into_iter().flat_map(|it| {
            [
                it.start..it.end.min(self.page),
                it.start.max(after_page)..it.end,
            ]
        });
        parts.filter(|part| !part.is_empty()).collect()
    }

    /// Whether the next instruction of `vcpu` is the store at which it has stopped.
    pub fn take_step(&mut self, vcpu: u32) -> bool {
        self.stepping.take_if(|stopped| *stopped == vcpu).is_some()
    }
}
