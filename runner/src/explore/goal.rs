//! Goal feedback: tracks the snapshots with the best value of a published number that the search
//! maximizes or minimizes.
//!
//! A name with many values does not distinguish states (see `cell`). Without this feedback, the
//! search would never climb a long series of values in which each step is unlikely.

use std::collections::BTreeMap;

use chaosrun_language::plan::model::SearchGoal;
use chaosrun_simulator::run::observed::{ObservedState, ObservedValue, is_high_water_mark};
use serde::{Deserialize, Serialize};

/// The number of buckets of remaining run time. Each bucket has half the time of the previous one,
/// and holds one entry.
const TIME_BUCKETS: u32 = 8;

/// A goal and its best entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GoalFeedback<T> {
    pub goal: SearchGoal,
    /// The best value that any node has published.
    #[serde(rename = "furthest")]
    pub best: Option<i64>,
    /// Entries with their values, by bucket of remaining time. An entry with less time left must
    /// have a better value. Earlier entries stay because a branch cannot continue from the end of a
    /// run.
    #[serde(rename = "moments")]
    entries: BTreeMap<u32, (i64, T)>,
}

impl<T> GoalFeedback<T> {
    /// Creates the feedback for a goal whose value has not been published yet.
    pub fn new(goal: SearchGoal) -> Self {
        Self {
            goal,
            best: None,
            entries: BTreeMap::new(),
        }
    }

    /// Updates the best value from `observed`. Returns the best value of any node in that state,
    /// unless an entry with at least as much time `left` is at least as good.
    pub fn observe(&mut self, observed: &ObservedState, left: TimeLeft) -> Option<i64> {
        let value = self.value_in(observed)?;
        if self.best.is_none_or(|best| self.is_better(value, best)) {
            self.best = Some(value);
        }
        let mut before = self.entries.range(..=left.bucket());
        let known = before.any(|(_, (known, _))| !self.is_better(value, *known));
        (!known).then_some(value)
    }

    fn value_in(&self, observed: &ObservedState) -> Option<i64> {
        let by_node = observed.values.get(&self.goal.value).into_iter().flatten();
        let numbers = by_node.filter_map(|(_, value)| match value {
            ObservedValue::Number(number) => Some(*number),
            ObservedValue::Text(_) => None,
        });
        numbers.reduce(|a, b| if self.is_better(a, b) { a } else { b })
    }

    /// Drops the later entries with the same high-water mark as `observed`, so that it can replace them. The
    /// program may have moved away from the mark by then.
    pub fn drop_stale_marks(&mut self, observed: &ObservedState, is_later: impl Fn(&T) -> bool) {
        if is_high_water_mark(&self.goal.value) {
            let mark = self.value_in(observed);
            self.entries
                .retain(|_, (value, entry)| Some(*value) != mark || !is_later(entry));
        }
    }

    /// Adds an entry, and drops those with no more time left and no better value.
    pub fn insert(&mut self, value: i64, left: TimeLeft, entry: T) {
        let bucket = left.bucket();
        let direction = self.goal.direction;
        self.entries
            .retain(|at, (known, _)| *at < bucket || direction.is_better(*known, value));
        self.entries.insert(bucket, (value, entry));
    }

    fn is_better(&self, value: i64, than: i64) -> bool {
        self.goal.direction.is_better(value, than)
    }

    /// The entries, from the most remaining time to the least.
    pub fn entries(&self) -> impl Iterator<Item = &T> {
        self.entries.values().map(|(_, entry)| entry)
    }

    /// Like [`Self::entries`], but mutable.
    pub fn entries_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.values_mut().map(|(_, entry)| entry)
    }
}

/// The remaining virtual time of a run, and the run's total length.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeLeft {
    pub ns: u64,
    pub total_ns: u64,
}

impl TimeLeft {
    /// The time bucket: how often the total must be halved to reach the remaining time.
    fn bucket(self) -> u32 {
        let ratio = self.total_ns / self.ns.max(1);
        ratio.max(1).ilog2().min(TIME_BUCKETS - 1)
    }
}

#[cfg(test)]
mod tests {
    use chaosrun_language::plan::model::GoalDirection;

    use super::*;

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
    fn the_best_value_of_any_node_counts() {
        let left = TimeLeft {
            ns: 9,
            total_ns: 10,
        };
        for (direction, order) in [
            (GoalDirection::Highest, [&[3, 5][..], &[6, 0], &[6], &[-9]]),
            (GoalDirection::Lowest, [&[-3, -5], &[0, -6], &[-6], &[9]]),
        ] {
            let value = "lag".to_owned();
            let mut feedback = GoalFeedback::new(SearchGoal { value, direction });
            assert_eq!(feedback.observe(&ObservedState::default(), left), None);
            let improved = order.map(|values| {
                let value = feedback.observe(&observed(values), left);
                value
                    .into_iter()
                    .for_each(|value| feedback.insert(value, left, ()));
                value.map(i64::abs)
            });
            assert_eq!(improved, [Some(5), Some(6), None, None]);
            assert_eq!(feedback.best.map(i64::abs), Some(6));
        }
    }

    #[test]
    fn the_earliest_entry_with_a_high_water_mark_wins() {
        for (name, expected) in [("lag (x1000)", 10), ("lag", 20)] {
            let value = name.to_owned();
            let direction = GoalDirection::Highest;
            let mut feedback = GoalFeedback::new(SearchGoal { value, direction });
            let mut state = ObservedState::default();
            state
                .values
                .insert(name.into(), [(0, ObservedValue::Number(7))].into());
            for at_ns in [20, 10, 30] {
                let left = TimeLeft {
                    ns: 1000 - at_ns,
                    total_ns: 1000,
                };
                feedback.drop_stale_marks(&state, |known_ns| *known_ns > at_ns);
                if let Some(value) = feedback.observe(&state, left) {
                    feedback.insert(value, left, at_ns);
                }
            }
            assert!(feedback.entries().eq([&expected]), "{feedback:?}");
        }
    }

    #[test]
    fn an_entry_with_less_time_left_needs_a_better_value() {
        let value = "lag".to_owned();
        let direction = GoalDirection::Highest;
        let mut feedback = GoalFeedback::new(SearchGoal { value, direction });
        for (value, left, expected) in [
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
            assert_eq!(feedback.entries().copied().collect::<Vec<_>>(), expected);
        }
    }
}
