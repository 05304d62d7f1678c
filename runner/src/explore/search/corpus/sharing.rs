//! Exporting corpus entries to another search, and adopting those of another search.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chaosrun_simulator::executor::BranchSummary;
use chaosrun_vmm::engine::EdgeHit;
use serde::{Deserialize, Serialize};

use super::{Corpus, Elite, Novelty};
use crate::explore::cell::CellId;
use crate::explore::goal::{GoalFeedback, TimeLeft};
use crate::explore::tree::TreeNodeId;

/// A corpus entry of another search. Its visits count only since the [`CorpusMark`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharedEntry {
    elite: Elite,
    /// The edge for which it is on the coverage frontier.
    edge: Option<EdgeHit>,
}

impl SharedEntry {
    pub const fn node(&self) -> TreeNodeId {
        self.elite.node
    }

    pub const fn at_ns(&self) -> u64 {
        self.elite.at_ns
    }

    pub fn unvisited(&self) -> Self {
        let mut entry = self.clone();
        entry.elite.visits = 0;
        entry
    }

    pub const fn visits(&self) -> u64 {
        self.elite.visits
    }
}

/// What a corpus had seen at some time.
pub struct CorpusMark {
    edges: BTreeMap<u32, u32>,
    outcomes: BTreeSet<u64>,
    visits: BTreeMap<CellId, u64>,
}

impl Corpus {
    pub(in crate::explore::search) fn mark(&self) -> CorpusMark {
        CorpusMark {
            edges: self.edges.clone(),
            outcomes: self.outcomes.clone(),
            visits: self
                .cells
                .iter()
                .map(|(cell, elite)| (*cell, elite.visits))
                .collect(),
        }
    }

    /// The coverage since `mark`, and the entries that were visited since then or are not older than
    /// `first_node`. The entries of goals come first, and then the newest, which build on the others.
    pub(in crate::explore::search) fn changes(
        &self,
        mark: &CorpusMark,
        first_node: TreeNodeId,
    ) -> (BranchSummary, Vec<SharedEntry>) {
        let hit = |edge: &u32| EdgeHit {
            edge: *edge,
            times: 1 << self.edges[edge],
        };
        let edges = self
            .edges
            .iter()
            .filter(|(edge, bucket)| mark.edges.get(edge) != Some(bucket));
        let mut coverage = BranchSummary {
            coverage: edges.map(|(edge, _)| hit(edge)).collect(),
            ..BranchSummary::default()
        };
        coverage.observed.outcomes = &self.outcomes - &mark.outcomes;
        let cells = self.cells.iter().map(|(cell, elite)| {
            (
                elite,
                elite
                    .visits
                    .saturating_sub(*mark.visits.get(cell).unwrap_or(&0)),
                None,
            )
        });
        let frontier = self
            .frontier
            .iter()
            .map(|(edge, elite)| (elite, 0, Some(hit(edge))));
        let mut others: Vec<_> = cells.chain(frontier).collect();
        others.sort_by_key(|(elite, ..)| Reverse(elite.node));
        let goals = self.goals.iter().flat_map(GoalFeedback::entries);
        let mut entries: Vec<_> = goals.map(|elite| (elite, 0, None)).collect();
        entries.sort_by_key(|(elite, ..)| Reverse(elite.node));
        let entries = entries
            .into_iter()
            .chain(others)
            .filter(|(elite, visits, _)| *visits > 0 || elite.node >= first_node)
            .map(|(elite, visits, edge)| SharedEntry {
                elite: Elite {
                    visits,
                    ..elite.clone()
                },
                edge,
            });
        (coverage, entries.collect())
    }

    /// Offers another search's entry as if a branch had ended there. Returns its novelty if it is accepted,
    /// in which case `add` creates its tree node.
    pub(in crate::explore::search) fn adopt(
        &mut self,
        SharedEntry { elite, edge }: &SharedEntry,
        left: TimeLeft,
        add: impl FnOnce() -> TreeNodeId,
    ) -> Option<Novelty> {
        let summary = BranchSummary {
            at_ns: elite.at_ns,
            faults: elite.faults,
            observed: elite.observed.clone(),
            coverage: Vec::from_iter(*edge),
            ..BranchSummary::default()
        };
        let mut novelty = self.record_coverage(&summary);
        let node = self.offer(&summary, &mut novelty, left, add);
        // The offer has counted one visit.
        if let Some(known) = self.cells.get_mut(&self.mapper.cell(&summary.observed)) {
            known.visits = (known.visits + elite.visits).saturating_sub(1);
        }
        node.map(|_| novelty)
    }
}
