//! What each class of faults costs in this system: the instructions from its start to the next fault.

use std::collections::BTreeMap;

use chaosrun_policies::trials::TrialFault;
use serde::{Deserialize, Serialize};

/// A surge costs as much as another fault for each of this many writes. Other faults interrupt it, so that
/// cannot be measured.
const WRITES_PER_FAULT: u64 = 48;
/// The cost of an ordinary fault.
pub(super) const UNIT: u64 = 16;

/// The number of faults of each class, and their instructions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FaultCosts(BTreeMap<u32, (u32, u64)>);

impl FaultCosts {
    pub fn add(&mut self, fault: TrialFault, instructions: u64) {
        let (count, total) = self.0.entry(fault.into()).or_default();
        (*count, *total) = (count.saturating_add(1), total.saturating_add(instructions));
    }

    pub fn count(&self, fault: TrialFault) -> u64 {
        self.0
            .get(&fault.into())
            .map_or(0, |(count, _)| (*count).into())
    }

    /// The median of the classes' means.
    fn ordinary(&self) -> u64 {
        let means = self
            .0
            .values()
            .map(|(count, total)| total / u64::from(*count).max(1));
        let mut means = Vec::from_iter(means);
        means.sort_unstable();
        means.get(means.len() / 2).copied().unwrap_or(1).max(1)
    }

    /// The cost of each class in [units](UNIT). None counts as much cheaper than an ordinary one, because the
    /// next fault often pays for a part of it.
    pub fn relative(&self) -> impl Fn(TrialFault) -> u64 {
        let ordinary = self.ordinary();
        move |fault| {
            if let Some(writes) = fault.surge_writes() {
                return UNIT * (1 + writes / WRITES_PER_FAULT);
            }
            let (count, total) = self.0.get(&fault.into()).copied().unwrap_or_default();
            let measured = total.saturating_mul(UNIT) / ordinary;
            (measured.saturating_add(2 * UNIT) / (u64::from(count) + 2))
                .clamp(UNIT * 2 / 3, UNIT << 16)
        }
    }
}
