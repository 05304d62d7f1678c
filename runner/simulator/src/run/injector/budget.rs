//! The fault budget, which limits how many faults, impaired nodes and damaged disks a run may have
//! at once.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::fault::FaultBudget;

/// The share of the budget that a fault uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FaultCost {
    /// The nodes that the fault kills, pauses or partitions off.
    pub nodes: BTreeSet<usize>,
    /// The nodes whose disks it may corrupt.
    pub disks: BTreeSet<usize>,
    /// Whether it has a duration.
    pub lasts: bool,
}

/// A budget and its current usage.
#[derive(Debug, Clone)]
pub(super) struct BudgetUsage {
    budget: FaultBudget,
    /// The nodes that each active fault impairs, by fault ID.
    impaired: BTreeMap<u64, BTreeSet<usize>>,
    damaged: BTreeSet<usize>,
    last_begin: Option<u64>,
    /// The retries that are scheduled for the end of the current gap.
    retries: u32,
}

impl BudgetUsage {
    pub fn new(budget: FaultBudget) -> Self {
        Self {
            budget,
            impaired: BTreeMap::new(),
            damaged: BTreeSet::new(),
            last_begin: None,
            retries: 0,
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

    pub fn begin(&mut self, at: u64, id: u64, cost: FaultCost) {
        self.last_begin = Some(at);
        self.retries = 0;
        self.damaged.extend(cost.disks);
        if cost.lasts && !cost.nodes.is_empty() {
            self.impaired.insert(id, cost.nodes);
        }
    }

    pub fn impairs(&self, id: u64, node: usize) -> bool {
        self.impaired
            .get(&id)
            .is_some_and(|nodes| nodes.contains(&node))
    }

    pub fn is_impaired(&self, node: usize) -> bool {
        self.impaired.values().any(|nodes| nodes.contains(&node))
    }

    pub fn end(&mut self, id: u64) {
        self.impaired.remove(&id);
    }

    /// Checks the invariant that impaired and killed nodes are within the limit, and that each
    /// impairment belongs to an active fault.
    pub fn is_respected(&self, down: &BTreeSet<usize>, is_active: impl Fn(u64) -> bool) -> bool {
        let mut nodes: BTreeSet<usize> = self.impaired.values().flatten().copied().collect();
        nodes.extend(down);
        let max = self.budget.nodes;
        max.is_none_or(|max| nodes.len() as u64 <= max)
            && self.impaired.keys().all(|id| is_active(*id))
    }

    /// Counts a retry at the end of the current gap, unless it already has `max`.
    pub fn add_retry(&mut self, max: u32) -> bool {
        let has_room = self.retries < max;
        self.retries += u32::from(has_room);
        has_room
    }
}
