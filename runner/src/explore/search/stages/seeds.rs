//! The stages that run new seeds from the root.

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_policies::TapePolicy;
use chaosrun_vmm::tape::{Stream, StreamTopic};
use serde::{Deserialize, Serialize};

use super::probes::PROBE_NS;
use super::{SearchStage, StagePlan};
use crate::explore::search::settings::{QUIET_ODDS, round_up};
use crate::explore::search::{PlannedBranch, Search};
use crate::explore::strategy::Strategy;
use crate::explore::tree::ROOT;

/// One in this many sequences keeps the scenario's own environment, and one in as many calm runs does not.
const FIXED_ENVIRONMENT_ODDS: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::explore::search) enum SeedStage {
    Plain,
    Environment,
    Sequences,
    Calm,
}

impl SeedStage {
    const fn name(self) -> &'static str {
        match self {
            Self::Plain => "seeds",
            Self::Environment => SearchTechnique::Environment.name(),
            Self::Sequences => SearchTechnique::Sequences.name(),
            Self::Calm => SearchTechnique::Calm.name(),
        }
    }

    /// The run of one of the scenario's own seeds.
    pub fn own_run(search: &Search, seed: u64) -> PlannedBranch {
        let mut branch = search.whole_run(Self::Plain.name());
        if seed != branch.tape.seed() {
            StreamTopic::ALL
                .into_iter()
                .for_each(|topic| branch.tape.reseed_topic(topic, seed));
        }
        branch
    }
}

impl SearchStage for SeedStage {
    fn is_ready(&self, search: &Search) -> bool {
        !search.portfolio.is_exhaustive || search.portfolio.sites.is_empty()
    }

    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan {
        if let Some(seed) = search
            .portfolio
            .own_seeds
            .pop_front_if(|_| *self == Self::Plain)
        {
            return Self::own_run(search, seed).into();
        }
        let portfolio = &search.portfolio;
        let settings = &search.settings;
        let mut branch = search.whole_run(self.name());
        branch.tape = Strategy::Fresh.mutate(&branch.tape, draws);
        branch.is_extra = portfolio.is_exhaustive;
        let hints = &mut branch.tape.hints;
        hints.sequences = *self == Self::Sequences;
        hints.calm = *self == Self::Calm;
        hints.vary = match self {
            Self::Environment => true,
            _ if !portfolio.uses(SearchTechnique::Environment) => false,
            Self::Sequences => draws.below(FIXED_ENVIRONMENT_ODDS) != 0,
            // A slow environment leaves fewer operations.
            Self::Calm => draws.below(FIXED_ENVIRONMENT_ODDS) == 0,
            Self::Plain => false,
        };
        // A healthy cluster executes the most instructions and shows the least.
        if *self != Self::Plain && !portfolio.needs_final_reads && draws.below(QUIET_ODDS) != 0 {
            let until_ns = round_up(settings.quiet_ns.saturating_add(PROBE_NS), settings.grid_ns);
            branch.until_ns = branch.until_ns.min(until_ns);
        }
        search.shorten(&mut branch, draws);
        branch.into()
    }

    fn owns(&self, branch: &PlannedBranch) -> bool {
        branch.technique.as_deref() == Some(self.name())
    }
}

impl Search {
    /// A branch from the root to the end, with the root's tape.
    pub(super) fn whole_run(&self, technique: &str) -> PlannedBranch {
        PlannedBranch {
            from: ROOT,
            tape: self.tree.get(ROOT).tape.clone(),
            until_ns: self.settings.end_ns,
            strategy: Strategy::Everything,
            long_run: None,
            technique: Some(technique.to_owned()),
            probes: 0,
            site: None,
            survives_failures: false,
            observed_edges: None,
            own_start: None,
            is_extra: false,
        }
    }

    /// Usually makes `branch` a short timeline, if the plan allows those.
    pub(super) fn shorten(&self, branch: &mut PlannedBranch, draws: &mut Stream) {
        if let Some(short) = self.portfolio.short {
            let load_ns = self
                .settings
                .quiet_ns
                .saturating_sub(self.tree.get(branch.from).at_ns);
            short.shorten(branch, load_ns, draws);
        }
    }
}
