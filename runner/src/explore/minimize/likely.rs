//! Short runs with only the faults that came around the time of the damage.
//!
//! Most failures need one fault, or two that overlap. Guessing them takes a few short runs, where the removal
//! of faults from a whole timeline takes dozens of long ones.

use std::ops::Range;

use chaosrun_faults::is_crash;
use chaosrun_language::scenario::vocab::{FaultKind, ProcessKind};
use chaosrun_policies::released::ENVIRONMENT;

use super::frugal::{LEAD_NS, length_ns, moved, only};
use super::{ROUNDINGS, Reproducer, ScheduledFault};
use crate::explore::reproducer::has_source;
use crate::explore::shrink::with_roles;

/// The most faults that are tried alone.
const MAX_SUSPECTS: usize = 3;
/// A second attempt meets the load at another point.
const SECOND_LEAD_NS: u64 = LEAD_NS + 300_000_000;
/// A system has usually recovered from a fault after this time.
const MAX_PAIR_GAP_NS: u64 = 5_000_000_000;

fn kind_of(scheduled: &ScheduledFault) -> Option<FaultKind> {
    FaultKind::from_name(&scheduled.fault.name)
}

/// The indices of the `groups` of faults that may have done damage at `at_ns`: the last to begin, the next,
/// the next crash, those still in effect, and the last of all. The ones that restart nothing come first, as
/// they cost less.
fn suspects(groups: &[&[ScheduledFault]], at_ns: u64) -> Vec<usize> {
    let crashes = |index: &usize| groups[*index].iter().filter_map(kind_of).any(is_crash);
    let lasts = |it: &ScheduledFault| it.at_ns.saturating_add(length_ns(&it.fault)) >= at_ns;
    let next = groups.partition_point(|group| group[0].at_ns <= at_ns);
    let nearest = [
        next.checked_sub(1),
        Some(next),
        (next..groups.len()).find(crashes),
    ];
    let in_effect = (0..next).rev().filter(|it| groups[*it].iter().any(lasts));
    let all = nearest.into_iter().flatten().chain(in_effect);
    let mut chosen = Vec::new();
    for index in all.chain(groups.len().checked_sub(1)) {
        if index < groups.len() && !chosen.contains(&index) && chosen.len() < MAX_SUSPECTS {
            chosen.push(index);
        }
    }
    chosen.sort_by_key(crashes);
    chosen
}

/// The fault at a fixed time, unless it needs a call. A short run may never make the call that it came at.
fn untriggered(mut scheduled: ScheduledFault) -> ScheduledFault {
    if !matches!(kind_of(&scheduled), Some(FaultKind::Operation(_))) {
        scheduled.fault.details.named.remove("call");
    }
    scheduled
}

/// The runs to try, in order, if the damage was done at the start of `span_ns` and seen at its end.
/// `quiet_ns` is the length of the quiet period.
pub fn likely_candidates(
    from: &Reproducer,
    span_ns: &Range<u64>,
    quiet_ns: u64,
) -> Vec<Reproducer> {
    let is_disturbance = |it: &&ScheduledFault| {
        it.fault.action_name().is_none() && !has_source(&it.fault, ENVIRONMENT)
    };
    let (commands, faults): (Vec<_>, Vec<_>) = (from.faults.iter().flatten())
        .filter(is_disturbance)
        .cloned()
        .partition(|it| kind_of(it) == Some(FaultKind::Process(ProcessKind::Exec)));
    // Faults that begin together stay together.
    let groups = Vec::from_iter(faults.chunk_by(|a, b| a.at_ns == b.at_ns));
    let run = |kept: Vec<ScheduledFault>, start_ns: u64| {
        // An early command usually sets up the workload.
        let early = commands.iter().filter(|it| it.at_ns < LEAD_NS).cloned();
        let kept = moved(kept, start_ns).into_iter();
        let kept = kept.map(|it| it.rounded(ROUNDINGS[0]));
        only(from, &Vec::from_iter(early.chain(kept)), quiet_ns)
    };
    // Another replica may lead this early.
    let by_role = |run: Reproducer| with_roles(&run, None).pop().unwrap_or(run);
    let suspects = suspects(&groups, span_ns.start);
    let first = (suspects.iter()).map(|it| by_role(run(groups[*it].to_vec(), LEAD_NS)));
    let second = suspects.iter().map(|it| {
        let faults = groups[*it].iter().cloned().map(untriggered);
        run(faults.collect(), SECOND_LEAD_NS)
    });
    let earliest = suspects.iter().copied().min().unwrap_or(0);
    let pairs = suspects.iter().filter_map(|&index| {
        let (partner, own) = (groups[earliest.min(index.checked_sub(1)?)], groups[index]);
        let is_close = own[0].at_ns.abs_diff(partner[0].at_ns) <= MAX_PAIR_GAP_NS;
        is_close.then(|| by_role(run([partner, own].concat(), LEAD_NS)))
    });
    first.chain(second).chain(pairs).collect()
}
