//! Descriptions of branches: a planned branch relative to the search tree, and a witness, which
//! describes the same timeline from power-on.

use chaosrun_language::plan::model::{ForkSpec, RedrawSpec, StartSpec};
use chaosrun_vmm::tape::Tape;
use serde::{Deserialize, Serialize};

use crate::explore::strategy::Strategy;
use crate::explore::tree::{SearchTree, TreeNodeId};

/// A branch that the search has planned and whose result it has not yet admitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedBranch {
    /// The tree node whose snapshot the branch starts from.
    pub from: TreeNodeId,
    /// The tape that supplies the branch's random decisions.
    pub tape: Tape,
    /// When the branch ends, in nanoseconds of virtual time since power-on.
    pub until_ns: u64,
    /// The strategy that produced the tape.
    #[serde(rename = "arm")]
    pub strategy: Strategy,
    /// The number of the long run that the branch belongs to; `None` for a short branch.
    #[serde(rename = "runner")]
    pub(super) long_run: Option<u64>,
    /// The name of the technique that planned the branch, unless that is the corpus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) technique: Option<String>,
    /// The number of call sites that the timeline probes.
    #[serde(default)]
    pub(super) probes: u32,
    /// The key of the site that this branch probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) site: Option<u64>,
    /// Whether the branch continues past failures that are not fatal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::explore) survives_failures: bool,
    /// The coverage edges that the branch reports as sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::explore) observed_edges: Option<Vec<u32>>,
    /// Set if the branch starts the cluster in another way than the root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::explore) own_start: Option<StartSpec>,
    /// Whether it only fills the window of an exhaustive search.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_extra: bool,
}

/// The description of a timeline that violated a property or was inconclusive, sufficient to run it
/// again from power-on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The tree node from which the last branch started.
    pub from: TreeNodeId,
    /// The times at which seeds change, with the new seeds.
    pub forks: Vec<ForkSpec>,
    /// Individual decisions that are redrawn with other seeds.
    pub redraws: Vec<RedrawSpec>,
    /// The time of the violation or of the branch's end, in nanoseconds of virtual time since
    /// power-on.
    pub at_ns: u64,
    /// The round, counted from one.
    pub round: u64,
    /// The strategy of the last branch.
    #[serde(rename = "arm")]
    pub strategy: Strategy,
}

impl Witness {
    /// Ends the faults of a dense timeline once the `length_ns` that its branch ran are over.
    ///
    /// That takes a further fork. The lengths of earlier faults depend on when the quiet period is due, so a
    /// smaller `quiet-after` in the timeline's own fork would change what has led to the failure.
    pub(super) fn end_dense_faults(&mut self, length_ns: u64) {
        let Some(last) = self.forks.iter().rfind(|fork| fork.faults.is_some()) else {
            return;
        };
        let faults_end_ns = last.at_ns.saturating_add(last.quiet_after_ns.unwrap_or(0));
        let is_after_all_forks = self.forks.iter().all(|fork| fork.at_ns < length_ns);
        if last.starts_dense_faults() && is_after_all_forks && length_ns < faults_end_ns {
            self.forks.push(ForkSpec {
                at_ns: length_ns,
                // Only a new seed moves the quiet period.
                faults: last.faults.map(|seed| seed ^ 1),
                quiet_after_ns: Some(0),
                ..ForkSpec::default()
            });
        }
    }

    /// The timeline that leads through `tree` to the end of `branch`.
    pub(super) fn from_branch(
        branch: &PlannedBranch,
        tree: &SearchTree,
        at_ns: u64,
        round: u64,
    ) -> Self {
        let redraws = branch.tape.redraws().iter().map(|redraw| RedrawSpec {
            stream: redraw.stream.clone(),
            number: redraw.numbers.start,
            count: redraw.numbers.end.saturating_sub(redraw.numbers.start),
            seed: redraw.seed,
        });
        let mut forks = tree.forks(branch.from, &branch.tape);
        // Such a branch has new seeds from the root on, so it has a fork.
        if let (Some(start), Some(first)) = (branch.own_start, forks.first_mut()) {
            first.start = start;
        }
        Self {
            from: branch.from,
            forks,
            redraws: redraws.collect(),
            at_ns,
            round,
            strategy: branch.strategy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dense_timeline_is_cut_short_without_a_change_to_its_past() {
        let dense = ForkSpec {
            faults: Some(6),
            dense: Some(true),
            quiet_after_ns: Some(100),
            ..ForkSpec::default()
        };
        let forks_after = |length_ns| {
            let mut witness = Witness {
                from: crate::explore::tree::ROOT,
                forks: vec![dense.clone()],
                redraws: Vec::new(),
                at_ns: length_ns,
                round: 1,
                strategy: Strategy::Fresh,
            };
            witness.end_dense_faults(length_ns);
            witness.forks
        };
        let end = ForkSpec {
            at_ns: 40,
            faults: Some(7),
            quiet_after_ns: Some(0),
            ..ForkSpec::default()
        };
        assert_eq!(forks_after(40), [dense.clone(), end]);
        assert_eq!(forks_after(100), [dense]);
    }
}
