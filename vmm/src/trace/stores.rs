//! The tracer's state for stores to mapped files.
//!
//! The CPU stops before each store to such a range. It then executes one instruction without the ranges.

use serde::{Deserialize, Serialize};

/// So many stores between two system calls are observed. Each costs as much as thousands of instructions.
const OBSERVED_STORES: u32 = 512;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct StoreTracer {
    /// The vCPU that has stopped before a store.
    stepping: Option<u32>,
    #[serde(skip)]
    since_call: u32,
}

impl StoreTracer {
    pub(super) fn on_store(&mut self, vcpu: u32) {
        (self.stepping, self.since_call) = (Some(vcpu), self.since_call.saturating_add(1));
    }

    /// Handles a system call, and returns whether stores are observed again from now on.
    pub(super) fn on_call(&mut self) -> bool {
        std::mem::take(&mut self.since_call) >= OBSERVED_STORES
    }

    pub(super) const fn may_observe(&self) -> bool {
        self.since_call < OBSERVED_STORES
    }

    /// Whether the next instruction of `vcpu` is the store at which it has stopped.
    pub fn take_step(&mut self, vcpu: u32) -> bool {
        self.stepping.take_if(|stopped| *stopped == vcpu).is_some()
    }
}
