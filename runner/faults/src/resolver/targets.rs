//! Random selection of a fault's target nodes and of a partition's groups.

use chaosrun_vmm::tape::Stream;

use crate::resolver::FaultResolver;
use chaosrun_language::plan::fault::{FaultTarget, NodePick};

/// One node of a set, which [`FaultAim::prefer`](crate::FaultAim::prefer) may choose.
pub fn one_of(set: &str) -> FaultTarget {
    FaultTarget {
        from: set.to_owned(),
        pick: NodePick::Any { count: 1 },
    }
}

/// Draws `count` distinct elements of `from`, and returns them sorted.
pub(crate) fn sample(stream: &mut Stream, from: &[usize], count: usize) -> Vec<usize> {
    let mut left = from.to_vec();
    let mut drawn = Vec::new();
    for _ in 0..count.min(from.len()) {
        drawn.push(left.remove(stream.below(left.len() as u64) as usize));
    }
    drawn.sort_unstable();
    drawn
}

impl FaultResolver<'_> {
    /// Draws targets from the members of the target set that are `eligible`. `minority` and
    /// `majority` are relative to the whole set. Returns `None` if too few nodes are eligible.
    pub fn pick_targets(
        &mut self,
        name: &str,
        target: &FaultTarget,
        eligible: impl Fn(&Self, usize) -> bool,
    ) -> Option<Vec<usize>> {
        let all = self.members(&target.from);
        let size = all.len() as u64;
        let candidates: Vec<usize> = all
            .into_iter()
            .filter(|node| eligible(self, *node))
            .collect();
        let stream = self.random.stream(name);
        let count = match target.pick {
            NodePick::All => return (!candidates.is_empty()).then_some(candidates),
            NodePick::Any { count } => count,
            NodePick::Minority => stream.range(1, (size.saturating_sub(1) / 2).max(1)),
            NodePick::Majority => stream.range(size / 2 + 1, size),
        };
        let count = usize::try_from(count).ok()?;
        if count == 1
            && let Some(one) = self.aim.prefer(&candidates, self.random)
        {
            return Some(vec![one]);
        }
        (count > 0 && count <= candidates.len())
            .then(|| sample(self.random.stream(name), &candidates, count))
    }

    /// Splits `members` at random into `count` non-empty groups.
    pub(crate) fn draw_groups(
        &mut self,
        name: &str,
        members: &[usize],
        count: usize,
    ) -> Vec<Vec<usize>> {
        let count = count.min(members.len());
        let stream = self.random.stream(name);
        let mut groups = vec![Vec::new(); count];
        let mut left = members.to_vec();
        for group in &mut groups {
            group.push(left.remove(stream.below(left.len() as u64) as usize));
        }
        for node in left {
            groups[stream.below(count as u64) as usize].push(node);
        }
        for group in &mut groups {
            group.sort_unstable();
        }
        groups
    }
}
