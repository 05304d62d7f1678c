//! The call sites that a branch reached, with one occurrence of each at which a search can inject a fault.

use std::collections::BTreeMap;

use chaosrun_vmm::trace::{CallEvent, CallPhase};
use serde::{Deserialize, Serialize};

use super::controller::RunController;

/// The limit on the sites of one branch. Guests can have any number.
const MAX_SITES: usize = 2_000;

/// One occurrence of a call site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteVisit {
    /// The call.
    pub event: CallEvent,
    /// The number of different faults that the plan allows there.
    pub probes: u64,
    /// How often the branch reached the site.
    pub count: u64,
}

/// Identifies a site and phase. Flushes of very different sizes count as different sites.
pub(crate) fn site_key(event: &CallEvent) -> u64 {
    let phase = super::tape_policy::phase_number(event.phase);
    let size = event.unflushed_pages.checked_ilog2().unwrap_or(0);
    u64::from(event.call.site) << 16 | u64::from(phase << 8 | size)
}

/// Samples one occurrence of each site uniformly.
#[derive(Debug, Default)]
pub(super) struct SiteSampler(BTreeMap<u64, (u64, SiteVisit)>);

impl SiteSampler {
    pub fn add(&mut self, event: CallEvent, controller: &RunController<'_>) {
        let (key, is_full) = (site_key(&event), self.0.len() >= MAX_SITES);
        let rank = event.time.as_nanos().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let count = match self.0.get_mut(&key) {
            Some((best, visit)) => {
                visit.count += 1;
                if rank >= *best {
                    return;
                }
                visit.count
            }
            None if is_full => return,
            None => 1,
        };
        if let probes @ 1.. = controller
            .injector()
            .possible_probes(controller.since_ready(), &event)
        {
            self.0.insert(
                key,
                (
                    rank,
                    SiteVisit {
                        event,
                        probes,
                        count,
                    },
                ),
            );
        }
    }

    pub fn take(&mut self) -> Vec<SiteVisit> {
        let mut visits = Vec::new();
        for (_, visit) in std::mem::take(&mut self.0).into_values() {
            // A trap that is armed before a call also catches its return.
            if visit.event.phase == CallPhase::Before {
                visits.push_mut(visit.clone()).event.phase = CallPhase::After;
            }
            visits.push(visit);
        }
        visits
    }
}
