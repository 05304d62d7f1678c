//! Moments that came furthest where a scenario wants a published value to go: as high or as low as possible.
//!
//! A value with many values tells no states apart (see `cell`), so that a long way up, each of whose steps is
//! likely to be the last, is gone by nobody who does not look at the value itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::plan::model::SearchGoal;
use crate::run::observed::{ObservedState, ObservedValue};

/// There is a moment for each half of the time that was left before it, up to so many.
const TIME_BUCKETS: u32 = 8;

/// A goal, and how far it was come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GoalFeedback<T> {
    pub goal: SearchGoal,
    /// The furthest value of any node, once one has shown it.
    pub furthest: Option<i64>,
    /// Moments by how often the time of a run was halved up to there, each with its value. One that comes
    /// later is further, since nobody can go on from the end of a run.
    moments: BTreeMap<u32, (i64, T)>,
}

impl<T> GoalFeedback<T> {
    /// A goal to which nobody has gone yet.
    pub fn new(goal: SearchGoal) -> Self {
        Self {
            goal,
            furthest: None,
            moments: BTreeMap::new(),
        }
    }

    /// The furthest value that a node shows at a moment, of whose run a part of `left` is to come. None if it
    /// was known to go as far with as much time.
    pub fn observe(&mut self, observed: &ObservedState, left: TimeLeft) -> Option<i64> {
        let by_node = observed.values.get(&self.goal.value).into_iter().flatten();
        let numbers = by_node.filter_map(|(_, value)| match value {
            ObservedValue::Number(number) => Some(*number),
            ObservedValue::Text(_) => None,
        });
        let value = numbers.reduce(|a, b| if self.is_better(a, b) { a } else { b })?;
        if self
            .furthest
            .is_none_or(|furthest| self.is_better(value, furthest))
        {
            self.furthest = Some(value);
        }
        let mut before = self.moments.range(..=left.halvings());
        let known = before.any(|(_, (known, _))| !self.is_better(value, *known));
        (!known).then_some(value)
    }

    /// Keeps a moment that came so far.
    pub fn insert(&mut self, value: i64, left: TimeLeft, entry: T) {
        let halvings = left.halvings();
        let way = self.goal.way;
        self.moments
            .retain(|at, (known, _)| *at < halvings || way.is_better(*known, value));
        self.moments.insert(halvings, (value, entry));
    }

    fn is_better(&self, value: i64, than: i64) -> bool {
        self.goal.way.is_better(value, than)
    }

    /// The moments to go on from.
    pub fn entries(&self) -> impl Iterator<Item = &T> {
        self.moments.values().map(|(_, entry)| entry)
    }

    /// The same, to change what is noted of them.
    pub fn entries_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.moments.values_mut().map(|(_, entry)| entry)
    }
}

/// A part of the time of a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeLeft {
    pub ns: u64,
    pub total_ns: u64,
}

impl TimeLeft {
    /// How often the whole has to be halved to be as short.
    fn halvings(self) -> u32 {
        let times = self.total_ns / self.ns.max(1);
        times.max(1).ilog2().min(TIME_BUCKETS - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::model::GoalDirection;

    fn observed(values: &[i64]) -> ObservedState {
        let mut observed = ObservedState::default();
        let by_node = values
            .iter()
            .copied()
            .map(ObservedValue::Number)
            .enumerate();
        observed.values.insert("lag".to_owned(), by_node.collect());
        observed
    }

    #[test]
    fn the_furthest_value_of_any_node_counts() {
        let left = TimeLeft {
            ns: 9,
            total_ns: 10,
        };
        for (way, order) in [
            (GoalDirection::Highest, [&[3, 5][..], &[6, 0], &[6], &[-9]]),
            (GoalDirection::Lowest, [&[-3, -5], &[0, -6], &[-6], &[9]]),
        ] {
            let value = "lag".to_owned();
            let mut feedback = GoalFeedback::new(SearchGoal { value, way });
            assert_eq!(feedback.observe(&ObservedState::default(), left), None);
            let further = order.map(|values| {
                let value = feedback.observe(&observed(values), left);
                value
                    .into_iter()
                    .for_each(|value| feedback.insert(value, left, ()));
                value.map(i64::abs)
            });
            assert_eq!(further, [Some(5), Some(6), None, None]);
            assert_eq!(feedback.furthest.map(i64::abs), Some(6));
        }
    }

    #[test]
    fn an_entry_with_less_time_left_needs_a_better_value() {
        let (value, way) = ("lag".to_owned(), GoalDirection::Highest);
        let mut feedback = GoalFeedback::new(SearchGoal { value, way });
        for (value, left, kept) in [
            (10, 1000, &[10][..]),
            (10, 300, &[10]),
            (50, 2, &[10, 50]),
            (20, 300, &[10, 20, 50]),
            (30, 600, &[30, 50]),
            (60, 1000, &[60]),
        ] {
            let left = TimeLeft {
                ns: left,
                total_ns: 1000,
            };
            if let Some(value) = feedback.observe(&observed(&[value]), left) {
                feedback.insert(value, left, value);
            }
            assert_eq!(feedback.entries().copied().collect::<Vec<_>>(), kept);
        }
    }
}
