//! The stages that inject a fault at a call or an edge of an earlier branch.

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_policies::TapePolicy;
use chaosrun_policies::released::crashes_of_attempt;
use chaosrun_vmm::tape::Stream;
use serde::{Deserialize, Serialize};

use super::{SearchStage, StagePlan};
use crate::explore::search::settings::round_up;
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::tree::ROOT;

/// How long a probe runs if its failure can show before the end of the run, besides the time of a boot.
pub(super) const PROBE_NS: u64 = 1_000_000_000;
/// The same for a crash state of a single node, which shows in its recovery.
const RECOVERY_NS: u64 = 150_000_000;
/// One in this many such probes runs to the end anyway, for the properties that are checked there.
const FULL_PROBE_ODDS: u64 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::explore::search) enum ProbeStage {
    #[serde(alias = "transitions")]
    CallSites,
    CrashStates,
    Edges,
}

impl ProbeStage {
    /// How long a probe runs if the plan has no workload.
    fn length_ns(self, search: &Search, branch: &PlannedBranch) -> u64 {
        let outage_ns = search
            .tree
            .get(ROOT)
            .at_ns
            .saturating_add(search.portfolio.downtime_ns);
        if self != Self::CrashStates {
            return outage_ns.saturating_add(PROBE_NS);
        }
        let crashes = branch
            .tape
            .probe()
            .map_or(1, |probe| crashes_of_attempt(probe.attempt));
        match search.portfolio.is_single_node {
            true => outage_ns
                .saturating_add(RECOVERY_NS)
                .saturating_mul(crashes.into()),
            false => outage_ns
                .saturating_mul(crashes.into())
                .saturating_add(PROBE_NS),
        }
    }

    const fn technique(self) -> SearchTechnique {
        match self {
            Self::CallSites => SearchTechnique::CallSites,
            Self::CrashStates => SearchTechnique::CrashStates,
            Self::Edges => SearchTechnique::Edges,
        }
    }
}

impl SearchStage for ProbeStage {
    fn is_ready(&self, search: &Search) -> bool {
        search.portfolio.sites.has_sites(self.technique())
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        let technique = self.technique();
        let grid_ns = search.settings.grid_ns;
        let probe = search
            .portfolio
            .sites
            .next_probe(technique, &mut search.tree, grid_ns, draws);
        let probe = probe.expect("the stage is ready");
        let mut branch = PlannedBranch {
            from: probe.from,
            tape: probe.tape,
            probes: probe.depth,
            site: Some(probe.site),
            is_extra: search.portfolio.is_exhaustive && probe.passes > 0,
            ..search.whole_run(technique.name())
        };
        if !search.portfolio.needs_final_reads && draws.below(FULL_PROBE_ODDS) != 0 {
            let length_ns = self.length_ns(search, &branch);
            let until_ns = search.tree.get(branch.from).at_ns.saturating_add(length_ns);
            branch.until_ns = branch.until_ns.min(round_up(until_ns, grid_ns));
        }
        search.shorten(&mut branch, draws);
        StagePlan {
            branch,
            replay_ns: probe.replay_ns,
            replayed: 0,
            passes: probe.passes,
        }
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.as_deref() == Some(self.technique().name())
    }
}
