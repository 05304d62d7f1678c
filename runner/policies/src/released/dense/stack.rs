//! Dense timelines of a stack of services that the user's own commands load and check.
//!
//! Such a load reports no single writes, so faults are paced by the clock. A restart costs seconds, so the
//! few crashes of a timeline go mostly to the requests between services, where work is half done.

use crate::PolicyContext;
use crate::released::aimed::AimedFaults;
use chaosrun_faults::{log_uniform_over, mounted_disk};
use std::collections::BTreeMap;

use chaosrun_vmm::tape::Stream;
use chaosrun_vmm::trace::CallEvent;

use super::super::SEQUENCE;
use super::super::permits::FaultPermit;
use super::super::probe::SiteFault;
use super::sites::{CallRoute, SiteCandidate};
use super::{DensePhase, DenseStep, MS};
use chaosrun_language::scenario::vocab::{FaultKind, ProcessKind};

/// The time in which the load starts, and the run learns its sites.
const FIRST_REST_NS: u64 = 1_500 * MS;
const REST_NS: (u64, u64) = (200 * MS, 800 * MS);
/// A load sends only a few requests a second, so a trap waits this long before other sites join it.
pub(super) const WIDEN_EVERY_NS: u64 = 1_200 * MS;
/// The timeouts of requests that services commonly use, in milliseconds.
const TIMEOUTS_MS: [u64; 6] = [1_000, 1_000, 1_000, 2_000, 3_000, 5_000];
/// One in this many outages ends before any such timeout.
const SHORT_OUTAGE_ODDS: u64 = 8;
/// The numbers of calls that a trap lets pass. Otherwise it would only meet the first call of each request.
const SKIPS: [u64; 4] = [0, 0, 1, 2];
/// The same for stalls and resets. A stall before a handler's first call adds little to a stall of the
/// request itself. Before the second, it lets a retry overtake a handler that has read but not yet written.
const OPERATION_SKIPS: [u64; 6] = [0, 1, 1, 1, 1, 2];

#[derive(Debug, Clone, Default)]
pub(super) struct StackState {
    /// How often the stack has recovered from all of its faults, including once before the first.
    rests: u64,
    /// The faults at each route: the crashes, or else all others.
    tries: BTreeMap<(bool, CallRoute), u64>,
}

pub(super) const fn step_weight(step: DenseStep) -> u64 {
    match step {
        DenseStep::Crash | DenseStep::PowerLoss => 9,
        DenseStep::Operation => 8,
        DenseStep::Partition | DenseStep::Pause => 2,
        DenseStep::Rolling | DenseStep::Other => 1,
        DenseStep::Lag | DenseStep::LateMessage => 0,
    }
}

/// Of the faults at a call, keeps those of its connection if there are any.
pub(super) fn prefer_connection_faults(faults: &mut Vec<SiteFault<'_>>) {
    let stall = faults
        .iter()
        .copied()
        .find(|it| matches!(it, SiteFault::Stall(_)));
    if let Some(stall) = stall {
        faults.retain(|it| matches!(it, SiteFault::Reset(_)));
        faults.extend([stall; 3]);
    }
}

/// Before a request, a service loses the same work if only its process is killed, which saves a boot.
pub(super) fn prefer_process_kills(permits: &mut Vec<FaultPermit<'_>>) {
    let is_process_kill =
        |permit: &FaultPermit<'_>| permit.kind == FaultKind::Process(ProcessKind::ProcessKill);
    if permits.iter().any(is_process_kill) {
        permits.retain(is_process_kill);
    }
}

const fn is_crash(step: DenseStep) -> bool {
    matches!(step, DenseStep::Crash | DenseStep::PowerLoss)
}

const fn route_weight(step: DenseStep, route: CallRoute) -> u64 {
    match route {
        CallRoute::Request { .. } => 12,
        CallRoute::Reply { .. } if is_crash(step) => 1,
        CallRoute::Reply { .. } => 6,
        CallRoute::Disk { .. } if matches!(step, DenseStep::PowerLoss) => 24,
        CallRoute::Disk { .. } if is_crash(step) => 5,
        CallRoute::Disk { .. } => 1,
    }
}

impl AimedFaults {
    pub(crate) const fn stack_rests(&self) -> u64 {
        self.dense.stack.rests
    }

    pub(super) fn rest_stack(&mut self, at: u64, cx: &mut PolicyContext<'_, '_>) {
        let rest_ns = match self.dense.stack.rests {
            0 => FIRST_REST_NS,
            _ => log_uniform_over(cx.stream(SEQUENCE), REST_NS.0, REST_NS.1),
        };
        self.dense.stack.rests += 1;
        self.dense.phase = DensePhase::Resting {
            until_ns: at + rest_ns,
        };
    }

    /// The sites for a kind of fault, best first. Routes that it has not hit yet are the likeliest.
    pub(super) fn stack_sites(
        &mut self,
        at: u64,
        step: DenseStep,
        cx: &mut PolicyContext<'_, '_>,
    ) -> Vec<SiteCandidate> {
        let targets = self.step_targets(at, step, cx);
        let mut routes = Vec::from_iter(self.dense.sites.by_route(step));
        routes.retain(|(route, _)| targets.contains(&route.node()));
        let tries = &self.dense.stack.tries;
        let stream = cx.stream(SEQUENCE);
        let mut ordered = Vec::new();
        while !routes.is_empty() {
            let weights = Vec::from_iter(routes.iter().map(|(route, _)| {
                let tries = tries.get(&(is_crash(step), *route)).copied().unwrap_or(0);
                (64 * route_weight(step, *route) / 8u64.pow(tries.min(3) as u32)).max(1)
            }));
            let (route, mut sites) = routes.remove(draw_index(stream, &weights));

            let calls = Vec::from_iter(sites.iter().map(|(_, calls)| calls.isqrt().max(1)));
            let (key, _) = sites.swap_remove(draw_index(stream, &calls));
            ordered.push(SiteCandidate {
                key,
                nodes: vec![route.node()],
                is_routine: true,
            });
        }
        ordered
    }

    pub(super) fn count_stack_try(
        &mut self,
        step: DenseStep,
        event: &CallEvent,
        cx: &mut PolicyContext<'_, '_>,
    ) {
        let is_on_disk = mounted_disk(cx.plan, event).is_some();
        if let Some(route) = CallRoute::of(event.node, &event.call, is_on_disk) {
            *self
                .dense
                .stack
                .tries
                .entry((is_crash(step), route))
                .or_default() += 1;
        }
    }

    pub(super) fn draw_stack_skip(
        &mut self,
        step: DenseStep,
        cx: &mut PolicyContext<'_, '_>,
    ) -> u64 {
        let skips: &[u64] = match step {
            DenseStep::Operation => &OPERATION_SKIPS,
            _ => &SKIPS,
        };
        skips[cx.stream(SEQUENCE).below(skips.len() as u64) as usize]
    }

    /// Draws how long an outage lasts: mostly for a timeout and the start of a retry.
    pub(super) fn draw_stack_outage(
        &mut self,
        longest_ns: u64,
        cx: &mut PolicyContext<'_, '_>,
    ) -> u64 {
        let stream = cx.stream(SEQUENCE);
        let ns = match stream.below(SHORT_OUTAGE_ODDS) {
            0 => log_uniform_over(stream, 50 * MS, 1_000 * MS),
            _ => {
                (TIMEOUTS_MS[stream.below(TIMEOUTS_MS.len() as u64) as usize]
                    + stream.range(300, 900))
                    * MS
            }
        };
        ns.min(longest_ns)
    }
}

/// Draws an index with a chance in proportion to its weight. No weight may be zero.
fn draw_index(stream: &mut Stream, weights: &[u64]) -> usize {
    let drawn = stream.below(weights.iter().sum());
    let mut total = 0;
    let position = weights.iter().position(|weight| {
        total += weight;
        drawn < total
    });
    position.unwrap_or(0)
}
