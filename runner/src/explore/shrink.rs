//! Small steps by which a finding gets easier to read, once it has few faults.

use super::reproducer::{Reproducer, ScheduledFault};

/// Faults are not made shorter than this, in nanoseconds.
const MIN_DURATION_NS: u64 = 50_000_000;

/// All differences that are simpler by one step, the largest steps first. No way of such steps is endless.
pub(super) fn shrink(base: &Reproducer) -> Vec<Reproducer> {
    let mut all = Vec::new();
    let mut add = |change: &mut dyn FnMut(&mut Reproducer)| change(all.push_mut(base.clone()));
    for part in chunk_ranges(base.redraws.len()) {
        add(&mut |one| drop(one.redraws.drain(part.clone())));
    }
    for part in chunk_ranges(base.decisions.len()) {
        add(&mut |one| drop(one.decisions.drain(part.clone())));
    }
    let steps = base.faults.as_deref().unwrap_or_default();
    for (index, step) in steps.iter().enumerate() {
        for milder in with_fewer_targets(step).chain(shorter(step)) {
            add(&mut |one| one.faults.get_or_insert_default()[index] = milder.clone());
        }
    }
    all
}

/// All of so many things, each half of them, each quarter, and so on down to each one.
fn chunk_ranges(count: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    let halved = |size: &usize| (*size > 1).then(|| size.div_ceil(2));
    let sizes = std::iter::successors((count > 0).then_some(count), halved);
    sizes.flat_map(move |size| {
        (0..count)
            .step_by(size)
            .map(move |from| from..count.min(from + size))
    })
}

fn with_fewer_targets(step: &ScheduledFault) -> impl Iterator<Item = ScheduledFault> {
    // A partition is written by its sides.
    let has_sides = step.fault.details.named.contains_key("sides");
    let count = step.fault.affected_nodes.len();
    (0..count)
        .filter(move |_| count > 1 && !has_sides)
        .map(|node| {
            let mut fewer = step.clone();
            fewer.fault.affected_nodes.remove(node);
            fewer
        })
}

fn shorter(step: &ScheduledFault) -> impl Iterator<Item = ScheduledFault> {
    let whole = step.fault.max_duration_ns.unwrap_or(0);
    [whole / 8, whole / 2]
        .into_iter()
        .filter(|ns| *ns >= MIN_DURATION_NS)
        .map(|ns| ScheduledFault {
            fault: step.fault.clone().lasting(ns),
            ..step.clone()
        })
}
