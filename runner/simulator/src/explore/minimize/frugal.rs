//! Minimization with few runs, for failures that a test finds after all faults have ended.
//!
//! Such runs are long, but the damage is permanent, and a run with only the first faults repeats the original
//! exactly up to there. Bisection therefore finds the last necessary fault, which is often the only one.

use super::{CandidateTester, MinimizePass, Minimized, Minimizer, Reproducer, ScheduledFault};

/// How long a shortened run goes on after its last fault. A fault at a system call may have to wait for it.
const MARGIN_NS: u64 = 2_000_000_000;

/// Like [`minimize`](super::minimize), but it keeps times and durations as they are. `quiet_ns` is the length
/// of the quiet period at the end of a run.
///
/// # Errors
/// Returns the tester's error.
#[doc(hidden)]
pub fn minimize_frugally<E>(
    from: Reproducer,
    quiet_ns: u64,
    reproduces: CandidateTester<'_, E>,
) -> Result<Option<Minimized>, E> {
    let faults = from.faults.clone().unwrap_or_default();
    let mut minimizer = Minimizer {
        reseeds: 0,
        ..Minimizer::new(&from, false, reproduces)
    };
    let mut attempt = |pass, kept: &[ScheduledFault]| {
        minimizer.first_failing(pass, &[only(&from, kept, quiet_ns)])
    };
    // Faults that begin together stay together.
    let groups = Vec::from_iter(faults.chunk_by(|a, b| a.at_ns == b.at_ns));
    let (mut passing, mut failing, mut best) = (0, groups.len(), None);
    while failing - passing > 1 {
        let middle = passing.midpoint(failing);
        match attempt(MinimizePass::Remove, &groups[..middle].concat())? {
            Some(shorter) => (failing, best) = (middle, Some(shorter)),
            None => passing = middle,
        }
    }
    for first in (1..failing).rev().take(2) {
        if let Some(last) = attempt(MinimizePass::Sample, &groups[first..failing].concat())? {
            best = Some(last);
            break;
        }
    }
    if best.is_none() {
        best = minimizer.first_failing(MinimizePass::Original, std::slice::from_ref(&from))?;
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

/// `base` with only these faults, and with its quiet period soon after the last.
fn only(base: &Reproducer, faults: &[ScheduledFault], quiet_ns: u64) -> Reproducer {
    let last = faults
        .chunk_by(|a, b| a.at_ns == b.at_ns)
        .next_back()
        .unwrap_or_default();
    let end_ns = last
        .iter()
        .map(|it| {
            it.at_ns
                .saturating_add(it.fault.max_duration_ns.unwrap_or(0))
        })
        .max();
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
