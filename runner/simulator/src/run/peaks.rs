//! The moments inside a branch at which a published number turned around. The end of the branch does not show
//! them, and they are often where a program came closest to a failure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::observed::{ObservedState, ObservedValue, is_high_water_mark};

/// The limit on the values whose peaks are tracked, each of which costs copies of the state.
const MAX_VALUES: usize = 16;

/// The guests' state at a maximum or minimum of one value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeakState {
    /// When the state was reached, in nanoseconds of virtual time since power-on.
    pub at_ns: u64,
    /// The state, without assertion outcomes.
    pub state: ObservedState,
}

#[derive(Debug, Clone, Default)]
struct ValueCourse {
    is_rising: bool,
    /// The lowest minimum and the highest maximum.
    peaks: [Option<(i64, PeakState)>; 2],
}

#[derive(Debug, Clone, Default)]
pub(super) struct PeakTracker {
    values: BTreeMap<(String, usize), ValueCourse>,
    /// The last change of each high-water mark, which never turns around.
    marks: BTreeMap<(String, usize), PeakState>,
    last_change_ns: u64,
}

impl PeakTracker {
    /// Reports that a value of `state` is about to be set at `now_ns`.
    pub fn before_update(
        &mut self,
        state: &ObservedState,
        (name, node): (&str, usize),
        new: ObservedValue,
        now_ns: u64,
    ) {
        let old = state
            .values
            .get(name)
            .and_then(|by_node| by_node.get(&node));
        if old == Some(&new) {
            return;
        }
        if is_high_water_mark(name) {
            let key = (name.to_owned(), node);
            if self.marks.len() < MAX_VALUES || self.marks.contains_key(&key) {
                let (at_ns, mut state) = (now_ns + 1, without_outcomes(state));
                state.set(name, node, new);
                self.marks.insert(key, PeakState { at_ns, state });
            }
        }
        // An event is delivered once its time has passed.
        let at_ns = std::mem::replace(&mut self.last_change_ns, now_ns) + 1;
        let (Some(&ObservedValue::Number(old)), ObservedValue::Number(new)) = (old, new) else {
            return;
        };
        let (key, is_rising) = ((name.to_owned(), node), new > old);
        if self.values.len() == MAX_VALUES && !self.values.contains_key(&key) {
            return;
        }
        let course = self.values.entry(key).or_insert(ValueCourse {
            is_rising,
            ..ValueCourse::default()
        });
        let was_rising = std::mem::replace(&mut course.is_rising, is_rising);
        let peak = &mut course.peaks[usize::from(was_rising)];
        let is_beaten = |(best, _): &(i64, _)| old != *best && (old > *best) == was_rising;
        if was_rising != is_rising && peak.as_ref().is_none_or(is_beaten) {
            let state = without_outcomes(state);
            *peak = Some((old, PeakState { at_ns, state }));
        }
    }

    pub fn into_peaks(self) -> Vec<PeakState> {
        let peaks = self.values.into_values().flat_map(|course| course.peaks);
        let peaks = peaks.flatten().map(|(_, peak)| peak);
        peaks.chain(self.marks.into_values()).collect()
    }
}

fn without_outcomes(state: &ObservedState) -> ObservedState {
    ObservedState {
        values: state.values.clone(),
        down: state.down.clone(),
        ..ObservedState::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_high_water_mark_peaks_without_turning_around() {
        for (name, has_peak) in [("highest:lag (x1000)", true), ("highest:lag", false)] {
            let (mut tracker, mut state) = (PeakTracker::default(), ObservedState::default());
            for (now_ns, value) in [(10, 1), (20, 5), (30, 5)] {
                let value = ObservedValue::Number(value);
                tracker.before_update(&state, (name, 0), value, now_ns);
                state.set(name, 0, value);
            }
            let expected = has_peak.then_some(PeakState { at_ns: 21, state });
            assert_eq!(tracker.into_peaks(), expected.as_slice());
        }
    }
}
