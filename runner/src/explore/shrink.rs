//! The minimizer's shrinking pass: small simplifications that make a reproducer easier to read once
//! it has few faults.

use chaosrun_faults::FaultCall;

use super::reproducer::{Reproducer, ScheduledFault};

/// Faults are not shortened below this duration, in nanoseconds.
const MIN_DURATION_NS: u64 = 50_000_000;
/// The number of early calls that are tried in place of a later one.
const MAX_NTH: u64 = 6;

/// All reproducers that are one step simpler than `base`, largest steps first. Every step strictly
/// reduces something, so repeated shrinking terminates.
pub(super) fn shrink(base: &Reproducer) -> Vec<Reproducer> {
    let mut all = Vec::new();
    let mut add = |change: &mut dyn FnMut(&mut Reproducer)| change(all.push_mut(base.clone()));
    for part in chunk_ranges(base.redraws.len()) {
        add(&mut |candidate| drop(candidate.redraws.drain(part.clone())));
    }
    for part in chunk_ranges(base.decisions.len()) {
        add(&mut |candidate| drop(candidate.decisions.drain(part.clone())));
    }
    let faults = base.faults.as_deref().unwrap_or_default();
    for (index, scheduled) in faults.iter().enumerate() {
        for weaker in with_fewer_targets(scheduled).chain(shorter(scheduled)) {
            add(&mut |candidate| candidate.faults.get_or_insert_default()[index] = weaker.clone());
        }
    }
    all
}

/// Variants of fault number `index` whose system call trigger survives a rebuild of the program: it counts
/// calls from the start of the run, or at least names no site.
pub(super) fn plainer_triggers(base: &Reproducer, index: usize) -> Vec<Reproducer> {
    let variant = |nth: Option<u64>| {
        let mut candidate = base.clone();
        let scheduled = &mut candidate.faults.as_mut()?[index];
        FaultCall {
            site: None,
            nth,
            ..FaultCall::of(&scheduled.fault).filter(|call| !call.is_edge())?
        }
        .store_in(&mut scheduled.fault);
        scheduled.at_ns = nth.map_or(scheduled.at_ns, |_| 0);
        Some(candidate)
    };
    let last_nth = if index == 0 { MAX_NTH } else { 0 };
    let counted = (1..=last_nth).map(Some);
    counted.chain([None]).filter_map(variant).collect()
}

/// The variant that names roles instead of nodes, which survives a rebuild: in all faults, or `only` in one.
pub(super) fn with_roles(base: &Reproducer, only: Option<usize>) -> Vec<Reproducer> {
    let mut candidate = base.clone();
    for (index, scheduled) in candidate.faults.iter_mut().flatten().enumerate() {
        let details = &mut scheduled.fault.details.named;
        if details.contains_key("role") && only.is_none_or(|only| only == index) {
            details.insert("by_role".to_owned(), true.into());
        }
    }
    Vec::from_iter((candidate != *base).then_some(candidate))
}

/// Ranges that cover `0..count` as a whole, then in halves, in quarters, and so on down to single
/// indices.
fn chunk_ranges(count: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    let halved = |size: &usize| (*size > 1).then(|| size.div_ceil(2));
    let sizes = std::iter::successors((count > 0).then_some(count), halved);
    sizes.flat_map(move |size| {
        (0..count)
            .step_by(size)
            .map(move |from| from..count.min(from + size))
    })
}

fn with_fewer_targets(scheduled: &ScheduledFault) -> impl Iterator<Item = ScheduledFault> {
    // A partition is specified by its sides, not by its targets.
    let has_sides = scheduled.fault.details.named.contains_key("sides");
    let count = scheduled.fault.affected_nodes.len();
    let removable = if count > 1 && !has_sides { count } else { 0 };
    (0..removable).map(|node| {
        let mut fewer = scheduled.clone();
        fewer.fault.affected_nodes.remove(node);
        fewer
    })
}

fn shorter(scheduled: &ScheduledFault) -> impl Iterator<Item = ScheduledFault> {
    let whole = scheduled.fault.max_duration_ns.unwrap_or(0);
    [whole / 8, whole / 2]
        .into_iter()
        .filter(|ns| *ns >= MIN_DURATION_NS)
        .map(|ns| ScheduledFault {
            fault: scheduled.fault.clone().lasting(ns),
            ..scheduled.clone()
        })
}
