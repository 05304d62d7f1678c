//! The states at the ends of long surges. Further trials start from them, so that several interruptions of
//! the catch-up share the cost of the writes.

use std::collections::BTreeMap;

use chaosrun_policies::trials::TrialFault;
use chaosrun_policies::trials::weights::PREFIX_TRIALS;
use serde::{Deserialize, Serialize};

use crate::explore::tree::TreeNodeId;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct SurgePrefix {
    node: TreeNodeId,
    trials_left: u32,
    /// The instructions that lead to it, until a trial has paid for their replay.
    instructions: u64,
}

/// The latest prefix of each class of surges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::explore::search) struct SurgePrefixes(BTreeMap<u32, SurgePrefix>);

impl SurgePrefixes {
    pub fn add(&mut self, surge: TrialFault, node: TreeNodeId, instructions: u64) {
        let prefix = SurgePrefix {
            node,
            trials_left: PREFIX_TRIALS,
            instructions,
        };
        self.0.insert(surge.into(), prefix);
    }

    /// Takes a turn at a prefix whose class `has_yield`. Returns it with the cost of its replay.
    pub(super) fn take(&mut self, has_yield: impl Fn(u32) -> bool) -> Option<(TreeNodeId, u64)> {
        let (&class, prefix) = self.0.iter_mut().find(|(class, _)| has_yield(**class))?;
        let taken = (prefix.node, std::mem::take(&mut prefix.instructions));
        prefix.trials_left = prefix.trials_left.saturating_sub(1);
        if prefix.trials_left == 0 {
            self.0.remove(&class);
        }
        Some(taken)
    }

    pub fn node_ids(&self) -> impl Iterator<Item = TreeNodeId> {
        self.0.values().map(|prefix| prefix.node)
    }
}
