//! The call sites that a branch reached, each with one call that a search can probe.

use std::collections::BTreeMap;
use std::io;

use chaosrun_vmm::trace::{CallEvent, CallKind, CallPhase};
use serde::{Deserialize, Serialize};

use super::activity::mix;
use super::call_contexts::{CallContext, ContextClass, ContextTracker};
use super::exhaustive_probe::ReadId;
use crate::plan::Plan;
use crate::validation::{require, require_plausible};
use chaosrun_policies::released::TimelineSurvey;

/// The limit on the sites of one branch. Guests can have any number.
pub const MAX_SITES: usize = 2_000;

/// One occurrence of a call site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteVisit {
    /// The call.
    pub event: CallEvent,
    /// The number of different faults that the plan allows there.
    pub probes: u64,
    /// How often the branch reached the site.
    pub count: u64,
    /// Whether the call's file is outside the node's mounted disks, where durable state is expected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_peripheral: bool,
    /// Set in an exhaustive search.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<CallContext>,
}

impl SiteVisit {
    /// Identifies the site, together with its context.
    pub fn key(&self) -> u64 {
        visit_key(&self.event, self.context)
    }

    /// Whether the site is a coverage edge rather than a call.
    pub fn is_edge(&self) -> bool {
        self.event.call.kind == CallKind::Edge
    }

    /// Checks a deserialized visit from a timeline that ends at `end_ns`.
    pub fn validate(&self, end_ns: u64) -> io::Result<()> {
        require(self.probes > 0, "a call site has no faults to try")?;
        require(
            self.event.time.as_nanos() <= end_ns,
            "a call comes after the end of its run",
        )?;
        require(
            self.context.is_none_or(|it| it.errors <= self.probes),
            "a call site has too many errors",
        )?;
        require_plausible("calls and probes", [self.count, self.probes])
    }
}

/// Identifies a site and phase. Flushes of different sizes count as different sites.
pub(super) fn visit_key(event: &CallEvent, context: Option<CallContext>) -> u64 {
    let phase = chaosrun_policies::phase_number(event.phase);
    let size = match event.unflushed_pages {
        // An exhaustive search pays for each size, and tries several flushes of one.
        pages if context.is_some_and(|it| it.class == ContextClass::Recovery) => {
            u32::from(pages > 1)
        }
        pages if context.is_some() => [2, 3, 8, 64].partition_point(|least| *least <= pages) as u32,
        // One more page than usual is often one that an earlier step failed to sync.
        few @ 0..8 => few.saturating_sub(1) as u32,
        many => many.ilog2() + 4,
    };
    let context = context.map_or(0, |context| u64::from(context.hash) << 49);
    context | u64::from(event.call.site) << 16 | u64::from(phase << 8 | size)
}

/// Whether a call is on a file outside the node's data disks.
fn is_peripheral(plan: &Plan, event: &CallEvent) -> bool {
    let mut mounts = plan.nodes[event.node]
        .disks
        .iter()
        .flat_map(|disk| &disk.mount)
        .peekable();
    mounts.peek().is_some()
        && event
            .call
            .file
            .as_deref()
            .is_some_and(|file| mounts.all(|mount| !file.starts_with(mount)))
}

/// Samples one occurrence of each site uniformly.
#[derive(Debug, Default)]
pub(super) struct SiteSampler {
    /// The visits and their ranks by key.
    visits: BTreeMap<u64, (u64, SiteVisit)>,
    contexts: ContextTracker,
    /// The reads whose context awaits their result, by node.
    pending_reads: BTreeMap<(usize, ReadId), SiteVisit>,
}

impl SiteSampler {
    pub fn add(&mut self, event: &CallEvent, plan: &Plan, survey: &TimelineSurvey<'_, '_>) {
        let context = self.contexts.next(event, plan, survey);
        let visit = || {
            let probes = survey.possible_probes(event);
            (probes > 0).then(|| SiteVisit {
                event: event.clone(),
                probes: context.map_or(probes, |context| probes.min(context.max_probes(event))),
                count: 1,
                is_peripheral: is_peripheral(plan, event),
                context,
            })
        };
        if context.is_none() || event.call.kind != CallKind::Read {
            self.offer(event, context, visit);
        } else if let Some(visit) = visit() {
            let read = (event.time.as_nanos(), event.call.site);
            self.pending_reads.insert((event.node, read), visit);
        }
    }

    pub fn finish_read(&mut self, node: usize, read: ReadId, is_at_end: bool) {
        let Some(mut visit) = self.pending_reads.remove(&(node, read)) else {
            return;
        };
        if !is_at_end && let Some(context) = &mut visit.context {
            self.contexts
                .count_data_read(visit.event.call.site, context);
        }
        self.offer(&visit.event, visit.context, || Some(visit.clone()));
    }

    /// Counts an occurrence, and keeps its `visit` if it ranks first so far.
    fn offer(
        &mut self,
        event: &CallEvent,
        context: Option<CallContext>,
        visit: impl FnOnce() -> Option<SiteVisit>,
    ) {
        let visits = &mut self.visits;
        let key = visit_key(event, context);
        let is_full = visits.len() >= MAX_SITES;
        let rank = match context {
            // Most writes belong to the largest values, which cost the most to verify.
            // Only some of them have all errors.
            Some(_) if matches!(event.call.kind, CallKind::Write | CallKind::PartialWrite) => {
                let lacks =
                    u64::from(!event.traits.needs_space) * 2 + u64::from(!event.traits.spans_pages);
                lacks << 62 | event.time.as_nanos()
            }
            _ => mix(0, event.time.as_nanos()),
        };
        let count = match visits.get_mut(&key) {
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
        if let Some(visit) = visit() {
            visits.insert(key, (rank, SiteVisit { count, ..visit }));
        }
    }

    pub fn take(&mut self) -> Vec<SiteVisit> {
        while let Some(&(node, read)) = self.pending_reads.keys().next() {
            self.finish_read(node, read, false);
        }
        let mut visits = Vec::new();
        for (_, visit) in std::mem::take(self).visits.into_values() {
            // A trap that is armed before a call also catches its return.
            if visit.event.phase == CallPhase::Before && visit.context.is_none() {
                visits.push_mut(visit.clone()).event.phase = CallPhase::After;
            }
            visits.push(visit);
        }
        visits
    }
}
