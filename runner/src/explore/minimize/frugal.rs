//! Minimization with few runs, for failures that a test finds after all faults have ended.
//!
//! Such runs are long, but the damage is permanent, and a run with only the first faults repeats the original
//! exactly up to there. Bisection therefore finds the last necessary fault, which is often the only one.

use std::ops::Range;

use chaosrun_faults::FaultCall;
use chaosrun_language::scenario::scalar::duration;
use chaosrun_outcome::outcome::event::InjectedFault;
use chaosrun_policies::released::ENVIRONMENT;

use super::{CandidateTester, Minimized, Minimizer, Reproducer, ScheduledFault};
use crate::explore::reproducer::has_source;

/// How long a shortened run goes on after its last fault. A fault at a system call may have to wait for it.
const MARGIN_NS: u64 = 2_000_000_000;

/// When a fault begins once those before it are gone. The load has started by then.
pub(super) const LEAD_NS: u64 = 2_500_000_000;
/// The delays and the numbers of the calls with which a single fault is tried. Whether it does damage often
/// depends on where the load is, and a request can make several calls at one site.
const ATTEMPTS: [(u64, Option<u64>); 4] = [
    (0, None),
    (330_000_000, Some(2)),
    (710_000_000, None),
    (1_090_000_000, Some(3)),
];
const MAX_SINGLE_ATTEMPTS: usize = 5;

/// The faults of `run` that begin in `span_ns`, apart from its environment.
fn faults_in(run: &Reproducer, span_ns: &Range<u64>) -> Vec<ScheduledFault> {
    let is_inside =
        |it: &&ScheduledFault| span_ns.contains(&it.at_ns) && !has_source(&it.fault, ENVIRONMENT);
    run.faults
        .iter()
        .flatten()
        .filter(is_inside)
        .cloned()
        .collect()
}

/// Moves faults so that the first begins at `start_ns`.
pub(super) fn moved(mut faults: Vec<ScheduledFault>, start_ns: u64) -> Vec<ScheduledFault> {
    let first_ns = faults.first().map_or(0, |it| it.at_ns);
    faults
        .iter_mut()
        .for_each(|it| it.at_ns = it.at_ns.saturating_sub(first_ns) + start_ns);
    faults
}

/// Short runs with one of the faults that begin in `span_ns`, the likeliest first.
pub fn single_fault_candidates(
    from: &Reproducer,
    span_ns: Range<u64>,
    quiet_ns: u64,
) -> Vec<Reproducer> {
    let suspects = faults_in(from, &span_ns);
    // Faults that a trial has begun together are mostly needed together.
    let is_pair = matches!(&suspects[..], [first, second] if first.at_ns == second.at_ns);
    let attempts = ATTEMPTS[..if is_pair { 1 } else { ATTEMPTS.len() }]
        .iter()
        .flat_map(|attempt| suspects.iter().map(move |it| (it.clone(), attempt)));
    let candidates = attempts
        .take(MAX_SINGLE_ATTEMPTS)
        .map(|(mut suspect, (delay_ns, nth))| {
            if let Some(call) = FaultCall::of(&suspect.fault) {
                FaultCall { nth: *nth, ..call }.store_in(&mut suspect.fault);
            }
            only(from, &moved(vec![suspect], LEAD_NS + delay_ns), quiet_ns)
        });
    candidates.collect()
}

/// Like [`minimize`](super::minimize), but it keeps durations and the gaps between faults. `quiet_ns` is the
/// length of the quiet period at the end of a run. If a span of time is `suspected`, its faults come first.
///
/// # Errors
/// Returns the tester's error.
pub fn minimize_frugally<E>(
    from: Reproducer,
    quiet_ns: u64,
    suspected: Option<Range<u64>>,
    reproduces: CandidateTester<'_, E>,
) -> Result<Option<Minimized>, E> {
    let faults = from.faults.clone().unwrap_or_default();
    let mut minimizer = Minimizer {
        reseeds: 0,
        ..Minimizer::new(&from, false, reproduces)
    };
    let mut attempt =
        |kept: &[ScheduledFault]| minimizer.first_failing(&[only(&from, kept, quiet_ns)]);
    // Faults that begin together stay together.
    let groups = Vec::from_iter(faults.chunk_by(|a, b| a.at_ns == b.at_ns));
    let (mut passing, mut failing) = (0, groups.len());
    let mut best = None;
    if let Some(span_ns) = suspected {
        let end = groups.partition_point(|group| group[0].at_ns < span_ns.end);
        let start = groups.partition_point(|group| group[0].at_ns < span_ns.start);
        // Its faults have been tried alone.
        let has_several = groups[start..end].concat().len() > 1;
        let first = start.saturating_sub(usize::from(!has_several));
        let last = (start.saturating_sub(2)..=first).rev();
        let shortened = last.map(|first| moved(groups[first..end].concat(), LEAD_NS));
        for kept in shortened.chain([groups[..end].concat()]) {
            best = attempt(&kept)?;
            if best.is_some() {
                // Nothing is left to bisect, and the last faults have been tried alone.
                failing = 0;
                break;
            }
        }
    }
    while failing > passing + 1 {
        let middle = passing.midpoint(failing);
        match attempt(&groups[..middle].concat())? {
            Some(shorter) => {
                failing = middle;
                best = Some(shorter);
            }
            None => passing = middle,
        }
    }
    for first in (1..failing).rev().take(2) {
        if let Some(last) = attempt(&groups[first..failing].concat())? {
            best = Some(last);
            break;
        }
    }
    if best.is_none() {
        best = minimizer.first_failing(std::slice::from_ref(&from))?;
    }
    let Some(best) = best else { return Ok(None) };
    // `Minimized::confirm` tries the removal of each of a few faults.
    let is_few = best.faults.as_ref().is_none_or(|left| left.len() <= 2);
    Ok(Some(Minimized {
        difference: if is_few {
            best
        } else {
            minimizer.remove_faults(best)?
        },
        faults_before: faults.len(),
        complete: false,
        tried: minimizer.stats,
    }))
}

/// How long a fault may last, or keep a program from running.
pub(super) fn length_ns(fault: &InjectedFault) -> u64 {
    let detail = |name| duration(fault.details.named.get(name)?.as_str()?).ok();
    let lengths = [
        fault.max_duration_ns,
        detail("restart-after"),
        detail("grace"),
    ];
    lengths.into_iter().flatten().max().unwrap_or(0)
}

/// `base` with only these faults, and with its quiet period soon after the last.
pub(super) fn only(base: &Reproducer, faults: &[ScheduledFault], quiet_ns: u64) -> Reproducer {
    let ends = faults
        .iter()
        .map(|it| it.at_ns.saturating_add(length_ns(&it.fault)));
    let end_ns = ends.max();
    let duration_ns = end_ns
        .unwrap_or(0)
        .saturating_add(MARGIN_NS + quiet_ns)
        .min(base.duration_ns);
    let mut shorter = Reproducer {
        faults: Some(faults.to_vec()),
        duration_ns,
        ..base.clone()
    };
    shorter.forks.retain(|fork| fork.at_ns < duration_ns);
    shorter
}
