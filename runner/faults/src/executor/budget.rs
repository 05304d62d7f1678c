//! The fault budget, which limits how many faults, impaired nodes and damaged disks a run may have
//! at once.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_language::plan::fault::FaultBudget;
use serde::{Deserialize, Serialize};

/// The share of the budget that a fault uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCost {
    /// The nodes that the fault kills, pauses or partitions off.
    pub nodes: BTreeSet<usize>,
    /// The nodes whose disks it may corrupt.
    pub disks: BTreeSet<usize>,
    /// Whether it has a duration.
    pub lasts: bool,
}

/// A budget and its current usage.
#[derive(Debug, Clone)]
pub struct BudgetUsage {
    budget: FaultBudget,
    /// The nodes that each active fault impairs, by fault ID.
    impaired: BTreeMap<u64, BTreeSet<usize>>,
    damaged: BTreeSet<usize>,
    last_begin: Option<u64>,
}

impl BudgetUsage {
    pub(crate) fn new(budget: FaultBudget) -> Self {
        Self {
            budget,
            impaired: BTreeMap::new(),
            damaged: BTreeSet::new(),
            last_begin: None,
        }
    }

    /// Whether a fault may start at `at`, given the number of `active` faults and the nodes that
    /// are `down`.
    pub fn allows(&self, at: u64, cost: &FaultCost, active: usize, down: &BTreeSet<usize>) -> bool {
        let max =
            |limit: Option<u64>, count: usize| limit.is_none_or(|limit| count as u64 <= limit);
        let mut nodes: BTreeSet<usize> = self.impaired.values().flatten().copied().collect();
        nodes.extend(down);
        nodes.extend(&cost.nodes);
        let mut disks = self.damaged.clone();
        disks.extend(&cost.disks);
        // A fault is checked only against the limits that it adds to.
        (cost.nodes.is_empty() || max(self.budget.nodes, nodes.len()))
            && (cost.disks.is_empty() || max(self.budget.disks, disks.len()))
            && (!cost.lasts || max(self.budget.faults, active + 1))
            && self.gap_end().is_none_or(|gap_end| at >= gap_end)
    }

    /// When the minimum gap after the last fault's start ends, if the budget has a gap.
    pub fn gap_end(&self) -> Option<u64> {
        if self.budget.gap_ns == 0 {
            return None;
        }
        Some(self.last_begin?.saturating_add(self.budget.gap_ns))
    }

    pub(crate) fn begin(&mut self, at: u64, id: u64, cost: FaultCost) {
        self.last_begin = Some(at);
        self.damaged.extend(cost.disks);
        if cost.lasts && !cost.nodes.is_empty() {
            self.impaired.insert(id, cost.nodes);
        }
    }

    /// Whether the fault with this ID makes the node unavailable.
    pub fn impairs(&self, id: u64, node: usize) -> bool {
        self.impaired
            .get(&id)
            .is_some_and(|nodes| nodes.contains(&node))
    }

    /// Whether any fault does.
    pub fn is_impaired(&self, node: usize) -> bool {
        self.impaired.values().any(|nodes| nodes.contains(&node))
    }

    pub(crate) fn end(&mut self, id: u64) {
        self.impaired.remove(&id);
    }
}
