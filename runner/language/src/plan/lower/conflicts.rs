//! Faults that cancel each other, as far as their moments and targets are fixed.

use std::collections::BTreeMap;

use super::Lowerer;
use super::fault::TimedFault;
use crate::plan::fault::{
    FaultEffect, FaultGenerator, FaultSpec, FaultTarget, FaultTrigger, NodeAction, NodePick,
    ScheduledFaults,
};
use crate::scenario::codes;
use crate::scenario::diag::Diag;
use crate::scenario::source::Span;
use crate::scenario::units::duration;
use crate::scenario::vocab::{Family, FaultKind, NetworkKind, NodeKind};

/// How much work this check may be: faults times the nodes that they hit.
const MAX_WORK: usize = 1_000_000;

const PAUSE: FaultKind = FaultKind::Node(NodeKind::Pause);
const RESUME: FaultKind = FaultKind::Node(NodeKind::Resume);
const HEAL: FaultKind = FaultKind::Network(NetworkKind::Heal);

/// What is known of a node at a moment.
#[derive(Default, Clone, Copy)]
struct NodeAvailability {
    /// Down until this moment, because of the fault written there.
    down: Option<(u64, Span)>,
    /// Paused until this moment.
    paused: Option<(u64, Span)>,
}

impl Lowerer<'_> {
    /// Warns of faults that do nothing because of others, and of heals without anything to heal.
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
            f.action.kind() == PAUSE && target(f).is_some_and(|t| t.pick != NodePick::All)
        });
        let may_be_paused =
            pauses_elsewhere || drawn_pauses || random.iter().any(|g| g.kinds.contains(&PAUSE));
        let mut states: BTreeMap<usize, NodeAvailability> = BTreeMap::new();
        for timed in &timed_faults {
            let fault = &schedule[timed.scheduled].faults[timed.fault];
            let Some(target) = target(fault).filter(|t| t.pick == NodePick::All) else {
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
                        format!("`{name}` is not paused at {}", duration(timed.at_ns)),
                    )
                    .label(timed.span, "does nothing")
                    .help("remove it, or pause the node first without `for`");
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
            "until something ends that".to_owned()
        } else {
            format!("until {}", duration(until))
        };
        let diag = Diag::warning(
            codes::CANCELLED_FAULT,
            format!("`{name}` {what} at {} already", duration(timed.at_ns)),
        )
        .label(
            timed.span,
            if what == "is paused" && !is_pause {
                "ends that early"
            } else {
                "has no effect"
            },
        )
        .label_opt(
            Some(earlier).filter(|e| *e != timed.span),
            format!("because of this, {until}"),
        )
        .help("choose another moment or node, or remove one of them");
        self.push(diag);
    }

    /// Warns of `heal`s before which no network fault can have begun.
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
            });
        }
        for timed in timed_faults {
            let fault = &schedule[timed.scheduled].faults[timed.fault];
            if fault.action.kind() == HEAL && first >= timed.at_ns {
                let diag = Diag::warning(
                    codes::HEAL_WITHOUT_FAULT,
                    format!(
                        "no network fault has begun before {}",
                        duration(timed.at_ns)
                    ),
                )
                .label(timed.span, "heals nothing")
                .help("remove it, or choose a later moment");
                self.push(diag);
            }
        }
    }
}

/// Moves a node's state on by a fault. Returns why the fault is useless, the place of the fault that
/// makes it so, and until when.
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
                return Some(("is down", span, until.min(end_ns)));
            }
            let useless = state
                .paused
                .map(|(until, span)| ("is paused", span, until.min(end_ns)));
            let until = restart_after.map_or(u64::MAX, |r| now.saturating_add(r.min_ns));
            state.down = Some((until, timed.span));
            state.paused = None;
            useless
        }
        NodeAction::Pause { .. } => {
            if let Some((until, span)) = state.down {
                return Some(("is down", span, until.min(end_ns)));
            }
            if let Some((until, span)) = state.paused {
                return Some(("is paused", span, until.min(end_ns)));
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
        | NodeAction::Restart { target }
        | NodeAction::Resume { target } => Some(target),
        NodeAction::Throttle { .. } => None,
    }
}

fn is_network_fault(fault: &FaultSpec) -> bool {
    let kind = fault.action.kind();
    kind.family() == Family::Network && kind.is_random_candidate()
}
