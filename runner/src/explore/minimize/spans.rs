//! The first pass for a dense timeline, which removes whole spans of time with their faults.
//!
//! Its faults follow each other closely, and each meets a system that has recovered. So the later ones can
//! move up when a span goes, and the run gets shorter with each step. Another replica may lead by then, so
//! the later faults are also tried on the other replicas.

use std::collections::BTreeMap;
use std::ops::Range;

use chaosrun_language::plan::Plan;
use chaosrun_policies::released::ENVIRONMENT;
use serde_json::Value;

use super::{Minimizer, SUFFIX, last_ns, reseeded};
use crate::explore::reproducer::{Reproducer, ScheduledFault, has_source};

/// The time of the first fault once those before it are gone. Some writes have succeeded by then.
const LEAD_NS: u64 = 500_000_000;
/// The most ways to move the faults to other replicas.
const MAX_ROTATIONS: usize = 4;

/// What the pass needs to know about the scenario.
#[derive(Debug, Clone)]
pub struct DenseLayout {
    /// The length of the quiet period.
    quiet_ns: u64,
    /// For each node, the next one among its replicas.
    successors: BTreeMap<String, String>,
    rotations: usize,
}

impl DenseLayout {
    /// The layout of a plan's nodes.
    #[must_use]
    pub fn of(plan: &Plan) -> Self {
        let mut groups = BTreeMap::<usize, Vec<&String>>::new();
        for (node, group) in plan.nodes.iter().zip(plan.replica_groups()) {
            groups.entry(group).or_default().push(&node.name);
        }
        let pairs = groups
            .values()
            .flat_map(|names| names.iter().zip(names.iter().cycle().skip(1)));
        let largest = groups.values().map(Vec::len).max().unwrap_or(1);
        Self {
            quiet_ns: (plan.run.duration_ns).saturating_sub(plan.faults.quiet_from_ns),
            successors: pairs
                .map(|(name, next)| ((*name).clone(), (*next).clone()))
                .collect(),
            rotations: (largest - 1).min(MAX_ROTATIONS),
        }
    }

    fn rotate(&self, scheduled: &mut ScheduledFault) {
        let fault = &mut scheduled.fault;
        fault
            .affected_nodes
            .iter_mut()
            .for_each(|name| self.rotate_names(name));
        for (key, value) in &mut fault.details.named {
            match (key.as_str(), value) {
                ("call", call) => call
                    .get_mut("node")
                    .into_iter()
                    .for_each(|node| self.rotate_value(node)),
                ("sides" | "to", value) => self.rotate_value(value),
                _ => {}
            }
        }
    }

    fn rotate_value(&self, value: &mut Value) {
        match value {
            Value::String(names) => self.rotate_names(names),
            Value::Array(items) => items.iter_mut().for_each(|item| self.rotate_value(item)),
            _ => {}
        }
    }

    fn rotate_names(&self, names: &mut String) {
        let next = |name| self.successors.get(name).map_or(name, String::as_str);
        *names = Vec::from_iter(names.split(',').map(next)).join(",");
    }

    /// `base` without the faults that begin in `span`: as it is, and with the later ones on other replicas.
    fn without(&self, base: &Reproducer, span: Range<u64>) -> Vec<Reproducer> {
        let mut shorter = base.clone();
        let faults = shorter.faults.get_or_insert_default();
        faults.retain(|it| !span.contains(&it.at_ns) || has_source(&it.fault, ENVIRONMENT));
        let first_later = faults.partition_point(|it| it.at_ns < span.end);
        let resume_ns = span.start.max(LEAD_NS).min(span.end);
        for later in &mut faults[first_later..] {
            later.at_ns -= span.end - resume_ns;
        }
        let rotations = if first_later < faults.len() {
            self.rotations
        } else {
            0
        };
        shorter.duration_ns = base.duration_ns.saturating_sub(span.end - resume_ns);
        let rotated = |last: &Reproducer| {
            let mut next = last.clone();
            next.faults
                .iter_mut()
                .flatten()
                .skip(first_later)
                .for_each(|it| self.rotate(it));
            Some(next)
        };
        std::iter::successors(Some(shorter), rotated)
            .take(rotations + 1)
            .collect()
    }

    /// The start of each fault that is not an action or a part of the environment, and then that of the quiet
    /// period.
    fn boundaries(&self, run: &Reproducer) -> Vec<u64> {
        let faults = run.faults.as_deref().unwrap_or_default();
        let is_disturbance = |it: &&ScheduledFault| {
            it.fault.action_name().is_none() && !has_source(&it.fault, ENVIRONMENT)
        };
        let mut times = Vec::from_iter(faults.iter().filter(is_disturbance).map(|it| it.at_ns));
        times.push(
            run.duration_ns
                .saturating_sub(self.quiet_ns)
                .max(last_ns(faults) + 1),
        );
        times.dedup();
        times
    }
}

impl<E> Minimizer<'_, E> {
    pub(super) fn remove_spans(
        &mut self,
        from: Reproducer,
        layout: &DenseLayout,
    ) -> Result<Reproducer, E> {
        let mut best = match self.may_move {
            true => from,
            // The final checks saw the failure, so any fault may have done the damage.
            false => self.bisect_end(from, layout)?,
        };
        let times = layout.boundaries(&best);
        let count = times.len() - 1;
        for kept in (0..)
            .map(|power| 1 << power)
            .take_while(|kept| *kept <= count / 2)
        {
            let candidates = layout.without(&best, 0..times[count - kept]);
            if let Some(last) = self.first_failing(&candidates)? {
                best = last;
                break;
            }
        }
        let mut size = layout.boundaries(&best).len() / 4;
        while layout.boundaries(&best).len() > SUFFIX && size > 0 {
            best = self.remove_spans_of(size, best, layout)?;
            size /= 2;
        }
        let faults = best.faults.as_deref().unwrap_or_default();
        self.tail_ns = best.duration_ns.saturating_sub(last_ns(faults));
        Ok(best)
    }

    /// Finds the fewest first faults that fail. Such runs repeat the original up to their quiet period.
    fn bisect_end(&mut self, from: Reproducer, layout: &DenseLayout) -> Result<Reproducer, E> {
        let times = layout.boundaries(&from);
        let (mut passing, mut failing) = (0, times.len() - 1);
        let end_ns = times[failing];
        let mut best = None;
        while failing - passing > 1 {
            let middle = passing.midpoint(failing);
            match self.first_failing(&layout.without(&from, times[middle]..end_ns))? {
                Some(shorter) => {
                    failing = middle;
                    best = Some(shorter);
                }
                None => passing = middle,
            }
        }
        Ok(best.unwrap_or(from))
    }

    /// Tries to remove each span of `size` faults. It goes backwards, so that the runs share their
    /// beginnings.
    fn remove_spans_of(
        &mut self,
        size: usize,
        from: Reproducer,
        layout: &DenseLayout,
    ) -> Result<Reproducer, E> {
        let mut best = from;
        // The last fault is the one that the failure followed.
        let mut end = layout.boundaries(&best).len().saturating_sub(2);
        while end > 0 {
            let times = layout.boundaries(&best);
            let start = end.saturating_sub(size);
            let Some(&end_ns) = times.get(end) else { break };
            let start_ns = if start == 0 { 0 } else { times[start] };
            let mut candidates = layout.without(&best, start_ns..end_ns);
            candidates.push(reseeded(candidates[0].clone(), start_ns, 1));
            best = self.first_failing(&candidates)?.unwrap_or(best);
            end = start;
        }
        Ok(best)
    }
}
