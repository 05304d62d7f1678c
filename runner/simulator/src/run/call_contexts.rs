//! The contexts in which an exhaustive search tries each call site.
//!
//! A stack says little about a script or a generic helper. So a site counts again for its first call, for
//! each call that precedes it, and during recovery. What a crash makes of a flush depends on its data, so
//! several flushes of a site count. So do several reads that return data, because an ignored error does no
//! harm at the end of a file.

use std::collections::BTreeMap;

use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase};
use serde::{Deserialize, Serialize};

use super::activity::mix;
use super::call_sites::visit_key;
use crate::plan::Plan;
use crate::plan::workload::IDLE_PROGRAM;
use chaosrun_faults::mounted_disk;
use chaosrun_policies::released::TimelineSurvey;

/// After its first flush of some size, a site gets so many crash states at each of so many further ones.
const LATER_FLUSH_STATES: u64 = 3;
const LATER_FLUSHES: u32 = 6;
/// So many of a site's first reads that return data each count. The later ones count as one.
const FIRST_READS: u32 = 4;

/// The context of a call, which distinguishes the visits of one site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallContext {
    /// It has 15 bits.
    pub hash: u16,
    /// How many of the faults there are errors. They come last.
    pub errors: u64,
    /// The kind of context.
    pub class: ContextClass,
}

/// The kinds of [`CallContext`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ContextClass {
    /// The first visit of the site.
    First,
    /// A later visit.
    Later,
    /// A visit during recovery.
    Recovery,
    /// It counts only if its site handles the error, and so has no other context.
    AfterError,
    /// The end of a workload that a failed sync has not stopped.
    AfterFailedSync,
}

impl ContextClass {
    fn hash(self, detail: u32) -> u16 {
        (mix(self as u64 + 1, detail.into()) >> 49) as u16
    }
}

impl CallContext {
    /// How many of the faults at `event` are tried in this context.
    pub const fn max_probes(self, event: &CallEvent) -> u64 {
        match (self.class, event.phase) {
            (ContextClass::Later, CallPhase::Flush(_)) => LATER_FLUSH_STATES,
            (ContextClass::Recovery, CallPhase::Flush(_)) => 2 * LATER_FLUSH_STATES,
            _ => u64::MAX,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ContextTracker {
    /// How often each site has occurred, by its key without a hash.
    counts: BTreeMap<u64, u32>,
    /// How many reads of each site have returned data, before a crash and in recovery.
    data_reads: BTreeMap<(u32, bool), u32>,
    /// The site of the last call that changed a disk.
    previous: u32,
    /// The same for stores to mapped files, which are too frequent to count as the context of a call.
    previous_store: u32,
}

impl ContextTracker {
    /// The context of the branch's next call, if the search is exhaustive and the call is on a disk.
    pub fn next(
        &mut self,
        event: &CallEvent,
        plan: &Plan,
        survey: &TimelineSurvey<'_, '_>,
    ) -> Option<CallContext> {
        let call = &event.call;
        if plan.faults.exhaustive.is_empty() || mounted_disk(plan, event).is_none() {
            return None;
        }
        let stage = survey.stage();
        let is_idle = &*call.program == IDLE_PROGRAM;
        let previous = match call.kind {
            _ if event.phase != CallPhase::Before => 0,
            CallKind::Store => std::mem::replace(&mut self.previous_store, call.site),
            kind if kind.is_change() || kind.is_sync() => {
                std::mem::replace(&mut self.previous, call.site)
            }
            _ => 0,
        };
        let first = CallContext {
            hash: 0,
            errors: 0,
            class: ContextClass::First,
        };
        let count = self
            .counts
            .entry(visit_key(event, Some(first)))
            .or_default();
        *count = count.saturating_add(1);
        let (class, detail) = match stage.error {
            Some((kind, site)) if is_idle && kind.is_sync() && !stage.has_crashed => {
                (ContextClass::AfterFailedSync, site)
            }
            Some(_) => (ContextClass::AfterError, 0),
            None if stage.has_crashed => (ContextClass::Recovery, previous),
            None if *count == 1 => (ContextClass::First, 0),
            None if event.phase == CallPhase::Flush(1) => {
                (ContextClass::Later, *count % LATER_FLUSHES)
            }
            None => (ContextClass::Later, previous),
        };
        Some(CallContext {
            hash: class.hash(detail),
            errors: survey.exhaustive_errors(event),
            class,
        })
    }

    /// Refines the context of a read that has returned data.
    pub fn count_data_read(&mut self, site: u32, context: &mut CallContext) {
        let is_recovery = context.class == ContextClass::Recovery;
        let count = self.data_reads.entry((site, is_recovery)).or_default();
        *count = (*count).min(FIRST_READS) + 1;
        context.hash = context.class.hash(*count);
    }
}
