//! The search settings of a plan: what a search mutates, which coverage and goals guide it, and when
//! it stops.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::compat;
use super::model::ConsolePattern;

/// What a search mutates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExploreMode {
    /// Faults, inputs and the interleaving of vCPUs.
    Hybrid,
    /// Fault schedules.
    Faults,
    /// The guests' random choices.
    Inputs,
    /// The interleaving of vCPUs.
    Schedule,
    /// Only the seed.
    Random,
}

/// A way in which a search chooses its branches.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum SearchTechnique {
    /// Forks the snapshots that reached new states or coverage.
    Corpus,
    /// Runs seeds with drawn latencies, CPU speeds and subsets of fault kinds.
    Environment,
    /// Runs seeds in which each fault follows the system's reaction to the last one.
    Sequences,
    /// Injects faults at the least-tried call sites.
    CallSites,
    /// Enumerates the states that a power loss during a flush can leave.
    CrashStates,
    /// Another name for `call-sites`.
    Transitions,
    /// Holds or kills a thread at a coverage edge, mostly one that only faults reach.
    Edges,
    /// Crashes a server after each sync of its first start.
    FirstStart,
    /// Runs seeds with some of the actions, and without the faults that would interrupt the load.
    Calm,
    /// Runs seeds with many aimed faults, each as soon as the system has recovered from the last.
    Dense,
    /// Another name for `dense`.
    Lag,
    /// Tries each class of faults alone, and then at each moment of the reactions that it has seen.
    Trials,
}

impl SearchTechnique {
    /// All techniques.
    pub const ALL: [Self; 12] = [
        Self::Corpus,
        Self::Environment,
        Self::Sequences,
        Self::CallSites,
        Self::CrashStates,
        Self::Transitions,
        Self::Edges,
        Self::FirstStart,
        Self::Calm,
        Self::Dense,
        Self::Lag,
        Self::Trials,
    ];

    /// The technique that this name selects.
    #[must_use]
    pub const fn selected(self) -> Self {
        match self {
            Self::Transitions => Self::CallSites,
            Self::Lag => Self::Dense,
            other => other,
        }
    }

    /// The name in scenarios and reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Corpus => "corpus",
            Self::Environment => "environment",
            Self::Sequences => "sequences",
            Self::CallSites => "call-sites",
            Self::CrashStates => "crash-states",
            Self::Transitions => "transitions",
            Self::Edges => "edges",
            Self::FirstStart => "first-start",
            Self::Calm => "calm",
            Self::Dense => "dense",
            Self::Lag => "lag",
            Self::Trials => "trials",
        }
    }
}

/// The source of the code coverage that guides a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Coverage")]
pub enum CoverageSource {
    /// Conditional branch edges in user programs, recorded by the emulated CPU.
    Cpu,
    /// The same as `cpu`, including the kernel.
    Kernel,
    /// Edges reported by programs built with SanitizerCoverage.
    Sancov,
    /// Edges reported by kernels built with KCOV.
    Kcov,
    /// No coverage.
    None,
}

/// A published value that a search maximizes or minimizes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Goal")]
pub struct SearchGoal {
    /// The name of the value.
    pub value: String,
    /// Whether to maximize or minimize it.
    #[serde(rename = "way")]
    pub direction: GoalDirection,
}

/// Whether a search maximizes or minimizes a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Way")]
pub enum GoalDirection {
    /// Maximize.
    Highest,
    /// Minimize.
    Lowest,
}

impl GoalDirection {
    /// Whether `value` is strictly better than `than` in this direction.
    #[must_use]
    pub const fn is_better(self, value: i64, than: i64) -> bool {
        match self {
            Self::Highest => value > than,
            Self::Lowest => value < than,
        }
    }
}

/// The settings of a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Explore")]
pub struct ExploreSpec {
    /// What the search mutates.
    pub mode: ExploreMode,
    /// The techniques to use; all if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub techniques: Vec<SearchTechnique>,
    /// The number of rounds.
    pub rounds: u64,
    /// The number of branches per round.
    pub branches: u64,
    /// The maximum number of forks on the path to a branch.
    pub depth: u64,
    /// The coverage that guides the search, in addition to the state that guests publish.
    #[serde(deserialize_with = "compat::coverage")]
    pub coverage: CoverageSource,
    /// The name of the node set whose coverage counts; all nodes if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage_on: Option<String>,
    /// The values to maximize or minimize.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub goals: Vec<SearchGoal>,
    /// Console patterns by value name. The latest match counts as a published value.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub logs: BTreeMap<String, ConsolePattern>,
    /// Stop after this many consecutive rounds that find nothing new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plateau: Option<u64>,
    /// The seed of the search.
    pub seed: u64,
    /// The interval between the snapshots that branches start from.
    pub checkpoint_every_ns: u64,
    /// Stop after this many findings; 0 means no limit.
    pub stop_after: u64,
    /// Whether findings are minimized.
    pub minimize: bool,
    /// The limit on the search's wall-clock time on the host.
    pub wall_limit_ns: u64,
    /// How the search is divided into islands.
    #[serde(default, skip_serializing_if = "IslandSpec::is_default")]
    pub islands: IslandSpec,
    /// The call sites at which faults may be aimed; all if empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<SiteFilter>,
}

/// Selects the call sites that match all of its fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteFilter {
    /// A glob pattern for the file name of the calling program.
    pub program: Option<String>,
    /// A glob pattern for the absolute path of the call's file.
    pub file: Option<String>,
    /// The server's port.
    pub port: Option<u16>,
}

impl SiteFilter {
    /// Whether a call of `program` on this file or port is selected.
    #[must_use]
    pub fn matches(&self, program: &str, file: Option<&str>, port: Option<u16>) -> bool {
        let allows = |pattern: &Option<String>, text: Option<&str>| {
            pattern.as_ref().is_none_or(|pattern| {
                text.is_some_and(|text| {
                    glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(text))
                })
            })
        };
        self.port.is_none_or(|own| Some(own) == port)
            && allows(&self.program, Some(program))
            && allows(&self.file, file)
    }
}

impl fmt::Display for SiteFilter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("sites")?;
        self.program
            .iter()
            .try_for_each(|program| write!(out, " program={program:?}"))?;
        self.file
            .iter()
            .try_for_each(|file| write!(out, " file={file:?}"))?;
        self.port
            .iter()
            .try_for_each(|port| write!(out, " port={port}"))
    }
}

/// The division of a search into islands, which advance in epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Islands")]
pub struct IslandSpec {
    /// The number of islands. With one, the search has no epochs.
    pub count: u64,
    /// The length of an epoch, in guest instructions.
    pub epoch_instructions: u64,
    /// Whether islands adopt snapshots that other islands have found.
    pub exchange: bool,
}

impl Default for IslandSpec {
    fn default() -> Self {
        Self {
            count: 1,
            epoch_instructions: 4_000_000_000,
            exchange: true,
        }
    }
}

impl IslandSpec {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
