//! Warnings about scheduled faults that cancel each other, such as killing a node that is already
//! down. Only faults with fixed times and targets are analyzed.

use std::collections::BTreeMap;

use super::Lowerer;
use super::fault::TimedFault;
use crate::plan::fault::NetworkAction;
use crate::plan::fault::{
    FaultEffect, FaultGenerator, FaultSpec, FaultTarget, FaultTrigger, NodeAction, NodePick,
    ScheduledFaults,
};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::units::duration;
use crate::scenario::vocab::{Family, FaultKind, NodeKind};

/// The analysis is skipped if the number of (fault, node) pairs exceeds this.
const MAX_WORK: usize = 1_000_000;

const PAUSE: FaultKind = FaultKind::Node(NodeKind::Pause);
const RESUME: FaultKind = FaultKind::Node(NodeKind::Resume);

/// The statically known state of a node at one point of the schedule.
#[derive(Default, Clone, Copy)]
struct NodeAvailability {
    /// The time until which the node is down, and the span of the responsible fault.
    down: Option<(u64, Span)>,
    /// The time until which the node is paused, and the span of the responsible fault.
    paused: Option<(u64, Span)>,
}

impl Lowerer<'_> {
    /// Warns about faults that an earlier fault makes ineffective, and about a `heal` or `resume`
    /// with nothing to end.
    pub(super) fn check_conflicts(
        &mut self,
        schedule: &[ScheduledFaults],
        random: &[FaultGenerator],
        mut timed_faults: Vec<TimedFault>,
        end_ns: u64,
    ) {
        timed_faults.sort_by_key(|m| m.at_ns);
        self.check_unneeded_heals(schedule, random, &timed_faults);
        let fixed = |m: &TimedFault| {
            target(&schedule[m.scheduled].faults[m.fault])
                .filter(|t| t.pick == NodePick::All)
                .map(|t| self.members(&t.from).len())
        };
        if timed_faults
            .iter()
            .filter_map(fixed)
            .fold(0usize, usize::saturating_add)
            > MAX_WORK
        {
            return;
        }
        let pauses_elsewhere = schedule.iter().any(|s| {
            !matches!(s.trigger, FaultTrigger::At { .. })
                && s.faults.iter().any(|f| f.action.kind() == PAUSE)
        });
        let drawn_pauses = schedule.iter().flat_map(|s| &s.faults).any(|f| {
            f.action.kind() == PAUSE
                && target(f).is_some_and(|t| {
                    t.pick != NodePick::All || self.live.sets.contains_key(&t.from)
                })
        });
        let may_be_paused =
            pauses_elsewhere || drawn_pauses || random.iter().any(|g| g.kinds.contains(&PAUSE));
        let mut states: BTreeMap<usize, NodeAvailability> = BTreeMap::new();
        for timed in &timed_faults {
            let fault = &schedule[timed.scheduled].faults[timed.fault];
            let is_fixed =
                |t: &&FaultTarget| t.pick == NodePick::All && !self.live.sets.contains_key(&t.from);
            let Some(target) = target(fault).filter(is_fixed) else {
                continue;
            };
            let mut warned = false;
            for node in self.members(&target.from).to_vec() {
                let state = states.entry(node).or_default();
                if let Some((what, earlier, until)) = step(state, fault, timed, end_ns)
                    && !warned
                {
                    warned = true;
                    self.warn_cancelled(
                        what,
                        fault.action.kind() == PAUSE,
                        node,
                        timed,
                        earlier,
                        until,
                    );
                } else if fault.action.kind() == RESUME
                    && !warned
                    && !may_be_paused
                    && state.paused.is_none_or(|(until, _)| until <= timed.at_ns)
                {
                    warned = true;
                    let name = &self.nodes[node].name;
                    let diag = Diag::warning(
                        codes::HEAL_WITHOUT_FAULT,
                        format!("node `{name}` is not paused at {}", duration(timed.at_ns)),
                    )
                    .label(timed.span, "has no effect")
                    .help("remove this `resume`, or add an earlier `pause` without `for`");
                    self.push(diag);
                }
                if fault.action.kind() == RESUME {
                    states.entry(node).or_default().paused = None;
                }
            }
        }
    }

    fn warn_cancelled(
        &mut self,
        what: &str,
        is_pause: bool,
        node: usize,
        timed: &TimedFault,
        earlier: Span,
        until: u64,
    ) {
        let name = &self.nodes[node].name;
        let until = if until == u64::MAX {
            "until another fault ends it".to_owned()
        } else {
            format!("until {}", duration(until))
        };
        let diag = Diag::warning(
            codes::CANCELLED_FAULT,
            format!("node `{name}` {what} at {}", duration(timed.at_ns)),
        )
        .label(
            timed.span,
            if what == "is already paused" && !is_pause {
                "ends the pause early"
            } else {
                "has no effect"
            },
        )
        .label_opt(
            Some(earlier).filter(|e| *e != timed.span),
            format!("because of this fault, {until}"),
        )
        .help("choose another time or node, or remove one of the faults");
        self.push(diag);
    }

    /// Warns about a `heal` that comes before any network fault can have begun.
    fn check_unneeded_heals(
        &mut self,
        schedule: &[ScheduledFaults],
        random: &[FaultGenerator],
        timed_faults: &[TimedFault],
    ) {
        let of_network = |kind: &FaultKind| kind.family() == Family::Network;
        let mut first = u64::MAX;
        for generator in random.iter().filter(|g| g.kinds.iter().any(of_network)) {
            first = first.min(generator.start_ns);
        }
        for scheduled in schedule
            .iter()
            .filter(|s| s.faults.iter().any(is_network_fault))
        {
            first = first.min(match &scheduled.trigger {
                FaultTrigger::At { at_ns } => *at_ns,
                FaultTrigger::Every { start_ns, .. } | FaultTrigger::Between { start_ns, .. } => {
                    *start_ns
                }
                FaultTrigger::After { .. } => 0,
                FaultTrigger::Call(call) => call.start_ns,
            });
        }
        for timed in timed_faults {
            let fault = &schedule[timed.scheduled].faults[timed.fault];
            let heals_all = matches!(
                fault.action,
                FaultEffect::Network(NetworkAction::Heal { fault: None, .. })
            );
            if heals_all && first >= timed.at_ns {
                let diag = Diag::warning(
                    codes::HEAL_WITHOUT_FAULT,
                    format!("no network fault begins before {}", duration(timed.at_ns)),
                )
                .label(timed.span, "nothing to heal")
                .help("remove this `heal`, or move it to a later time");
                self.push(diag);
            }
        }
    }
}

/// Applies a fault to a node's state. If it conflicts with an earlier fault, returns the reason,
/// the span of that fault, and the time at which that fault ends.
fn step(
    state: &mut NodeAvailability,
    fault: &FaultSpec,
    timed: &TimedFault,
    end_ns: u64,
) -> Option<(&'static str, Span, u64)> {
    let now = timed.at_ns;
    state.down = state.down.filter(|(until, _)| *until > now);
    state.paused = state.paused.filter(|(until, _)| *until > now);
    let FaultEffect::Node(action) = &fault.action else {
        return None;
    };
    match action {
        NodeAction::Kill { restart_after, .. } | NodeAction::PowerLoss { restart_after, .. } => {
            if let Some((until, span)) = state.down {
                return Some(("is already down", span, until.min(end_ns)));
            }
            let useless = state
                .paused
                .map(|(until, span)| ("is already paused", span, until.min(end_ns)));
            let until = restart_after.map_or(u64::MAX, |r| now.saturating_add(r.min_ns));
            state.down = Some((until, timed.span));
            state.paused = None;
            useless
        }
        NodeAction::Pause { .. } => {
            if let Some((until, span)) = state.down {
                return Some(("is already down", span, until.min(end_ns)));
            }
            if let Some((until, span)) = state.paused {
                return Some(("is already paused", span, until.min(end_ns)));
            }
            let until = fault
                .duration
                .map_or(u64::MAX, |r| now.saturating_add(r.min_ns));
            state.paused = Some((until, timed.span));
            None
        }
        NodeAction::Restart { .. } => {
            *state = NodeAvailability::default();
            None
        }
        NodeAction::Resume { .. } | NodeAction::Throttle { .. } => None,
    }
}

/// The nodes that a fault stops or starts.
fn target(fault: &FaultSpec) -> Option<&FaultTarget> {
    let FaultEffect::Node(action) = &fault.action else {
        return None;
    };
    match action {
        NodeAction::Kill { target, .. }
        | NodeAction::PowerLoss { target, .. }
        | NodeAction::Pause { target }
        | NodeAction::Restart { target, .. }
        | NodeAction::Resume { target } => Some(target),
        NodeAction::Throttle { .. } => None,
    }
}

fn is_network_fault(fault: &FaultSpec) -> bool {
    let kind = fault.action.kind();
    kind.family() == Family::Network && kind.is_random_candidate()
}
