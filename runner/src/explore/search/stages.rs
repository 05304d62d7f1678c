//! Stages: the ways in which a search plans a branch. The [scheduler](super::scheduler) chooses among them.

mod dense;
mod forks;
mod probes;
mod seeds;
mod starts;
mod trials;

use chaosrun_language::plan::model::SearchTechnique;
use chaosrun_vmm::tape::Stream;
use dense::DenseStage;
use serde::{Deserialize, Serialize};

use super::{PlannedBranch, Search};
pub(super) use dense::MAX_EXTENSION_NS;
pub(super) use forks::{ForkStage, LongRun};
use probes::ProbeStage;
pub(super) use seeds::SeedStage;
pub(super) use starts::StartStage;

/// One way to plan branches.
pub(super) trait SearchStage {
    /// Whether it has anything to start from.
    fn is_ready(&self, search: &Search) -> bool;

    /// Plans a branch. It is only called while the stage is ready.
    fn plan(&self, search: &mut Search, draws: &mut Stream) -> StagePlan;

    /// Whether `branch` is of the kind that this stage plans.
    fn owns(&self, branch: &PlannedBranch) -> bool;
}

/// A branch, with the costs that its result will not show.
pub(super) struct StagePlan {
    pub branch: PlannedBranch,
    /// The virtual time that the executor must replay to reach the branch's start.
    pub replay_ns: u64,
    /// The same in instructions, for a stage that knows them.
    pub replayed: u64,
    /// How often the stage has tried all of its options at that point before.
    pub passes: u64,
}

impl From<PlannedBranch> for StagePlan {
    fn from(branch: PlannedBranch) -> Self {
        Self {
            branch,
            replay_ns: 0,
            replayed: 0,
            passes: 0,
        }
    }
}

/// A stage as a checkpoint stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StageId {
    Seeds(SeedStage),
    Probes(ProbeStage),
    Forks(ForkStage),
    Starts(StartStage),
    #[serde(alias = "lag")]
    Dense,
    Trials,
}

impl StageId {
    /// The stage of a technique or of plain seeds. The corpus has several, and so gets `None`.
    pub const fn of(technique: Option<SearchTechnique>) -> Option<Self> {
        Some(match technique {
            None => Self::Seeds(SeedStage::Plain),
            Some(SearchTechnique::Environment) => Self::Seeds(SeedStage::Environment),
            Some(SearchTechnique::Sequences) => Self::Seeds(SeedStage::Sequences),
            Some(SearchTechnique::Calm) => Self::Seeds(SeedStage::Calm),
            Some(SearchTechnique::CallSites | SearchTechnique::Transitions) => {
                Self::Probes(ProbeStage::CallSites)
            }
            Some(SearchTechnique::CrashStates) => Self::Probes(ProbeStage::CrashStates),
            Some(SearchTechnique::Edges) => Self::Probes(ProbeStage::Edges),
            Some(SearchTechnique::FirstStart) => Self::Starts(StartStage::Crash),
            Some(SearchTechnique::Dense | SearchTechnique::Lag) => Self::Dense,
            Some(SearchTechnique::Trials) => Self::Trials,
            Some(SearchTechnique::Corpus) => return None,
        })
    }

    pub fn stage(&self) -> &dyn SearchStage {
        match self {
            Self::Seeds(stage) => stage,
            Self::Probes(stage) => stage,
            Self::Forks(stage) => stage,
            Self::Starts(stage) => stage,
            Self::Dense => &DenseStage,
            Self::Trials => &trials::TrialStage,
        }
    }
}
