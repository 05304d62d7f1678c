//! The plan: a scenario with every name resolved, every default explicit, and every file named by
//! the hash of its content. It has no floats and no unordered maps, so that its canonical JSON, and
//! with it its hash, is the same on every machine and from either language.
//!
//! Units are in the names: `_ns` is virtual nanoseconds, `_bytes` bytes, `_bps` bits per second.
//! All moments count from when all nodes are ready.

use std::collections::BTreeMap;

use chaosrun_chance::Chance;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::compat;
use super::fault::FaultPlan;
use super::kernel::{DebianKernel, KernelName};
use super::property::PropertySpec;

pub use super::disk::{DiskSource, DiskSpec, Filesystem};
pub use super::guest::{GuestSource, GuestSpec, ReadinessProbe, RestartPolicy, RootStorage};

/// The version of the plan's form. A reader refuses others.
pub const FORMAT: u32 = 1;

/// The date of a scenario that sets none, 2024-01-01T00:00:00Z, in nanoseconds since 1970.
pub const DEFAULT_DATE_NS: i64 = 1_704_067_200_000_000_000;

/// Everything that a run needs to know, apart from the seed and the tape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The version of this form, [`FORMAT`].
    pub format: u32,
    /// The machine model: the version of all behaviour that the plan does not describe. 1 if absent.
    #[serde(
        default = "compat::first_model",
        skip_serializing_if = "compat::is_first_model"
    )]
    #[schemars(range(min = 1))]
    pub model: u32,
    /// The scenario's name.
    pub name: String,
    /// Which combination of the matrix this is, or empty.
    pub variant: String,
    /// What the scenario is about.
    pub description: String,
    /// Labels of the scenario, sorted.
    pub tags: Vec<String>,
    /// Sets of nodes that faults, links and properties refer to, by the selector that made them.
    /// The nodes are in the order of [`Plan::nodes`].
    pub node_sets: BTreeMap<String, Vec<String>>,
    /// The programs that nodes run.
    pub guests: BTreeMap<String, GuestSpec>,
    /// The networks, sorted by name.
    pub networks: Vec<NetworkSpec>,
    /// The machines, in the order of the scenario, which is the order of merging their effects.
    pub nodes: Vec<NodeSpec>,
    /// When a node counts as started.
    pub ready: ReadySpec,
    /// What goes wrong.
    pub faults: FaultPlan,
    /// What must hold, sorted by name.
    pub properties: Vec<PropertySpec>,
    /// How long, and with which seeds.
    pub run: RunSpec,
    /// How to search for other timelines, if asked to.
    pub explore: Option<ExploreSpec>,
    /// How the work is parted.
    pub shard: ShardSpec,
}

/// A file or tree of files, named by hash. Where it is on this machine is not part of the plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "by", rename_all = "kebab-case")]
pub enum Artifact {
    /// The content itself is known.
    Content {
        /// BLAKE3 of the content, in hexadecimal; of a tree, of its canonical listing; of a disk image,
        /// of its length and of those of its blocks that are not all zeros.
        blake3: String,
        /// How long it is.
        size_bytes: u64,
    },
    /// Only how to make it is known: it has not been fetched or built yet.
    Recipe {
        /// What it is called, e.g. `debian`, or a crate's package name.
        name: String,
        /// BLAKE3 of everything that decides the result.
        blake3: String,
    },
}

impl Artifact {
    /// The hash that names it.
    #[must_use]
    pub fn hash(&self) -> &str {
        match self {
            Self::Content { blake3, .. } | Self::Recipe { blake3, .. } => blake3,
        }
    }
}

/// A kernel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Kernel")]
pub struct KernelSpec {
    /// Which one.
    pub name: KernelName,
    /// Which of Debian's kernels, if it is not the current one.
    #[serde(default, skip_serializing_if = "DebianKernel::is_empty")]
    pub choice: DebianKernel,
    /// The image.
    pub image: Artifact,
    /// The initial RAM disk that comes with it.
    pub initrd: Option<Artifact>,
    /// Modules that are loaded besides the drivers of the node's devices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub modules: Vec<String>,
}

impl KernelSpec {
    /// What the artifact is called in the cache and on the command line, unless it is a file.
    #[must_use]
    pub fn artifact(&self) -> String {
        match self.choice.is_empty() {
            true => self.name.name().to_owned(),
            false => self.choice.name(),
        }
    }
}

/// A file to add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddedFile {
    /// Where the guest sees it.
    pub path: String,
    /// Its content.
    pub content: FileContent,
    /// Permission bits. What is in a directory keeps its own.
    pub mode: u32,
}

/// A file's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FileContent {
    /// Written in the scenario.
    Text(String),
    /// A file of the host.
    #[serde(alias = "artefact")]
    Artifact(Artifact),
    /// A directory of the host, with all that is in it.
    Tree(Artifact),
    /// A file or directory that a command makes.
    Made(BuildStep),
}

/// What a command of the host makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Made")]
pub struct BuildStep {
    /// The command, for the shell.
    pub command: String,
    /// The file or directory that it is given.
    pub from: Option<Artifact>,
}

impl BuildStep {
    /// The hash of what decides the result, in hexadecimal digits.
    #[must_use]
    pub fn recipe(&self) -> String {
        let from = self.from.as_ref().map_or("", Artifact::hash);
        let all = format!("made by a command 1\0{from}\0{}", self.command);
        blake3::hash(all.as_bytes()).to_hex().to_string()
    }
}

/// What executes instructions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Engine")]
pub enum EngineSetting {
    /// Whatever fits this host.
    Auto,
    /// The software CPU.
    Exact,
    /// The host's KVM.
    Kvm,
}

/// The level of x86-64 that a processor has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CpuLevel {
    /// Up to SSE4.2.
    #[default]
    V2,
    /// With AVX2, FMA, BMI2 and the like.
    V3,
}

impl CpuLevel {
    /// Whether it is what a plan means that says nothing of it.
    #[must_use]
    pub fn is_implied(&self) -> bool {
        *self == Self::V2
    }
}

/// A guest on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Workload")]
pub struct ProcessSpec {
    /// Which guest; also the name of the process.
    pub guest: String,
    /// Arguments, with those of the guest in front.
    pub args: Vec<String>,
    /// Environment: the guest's, the node's, this workload's; later ones have won.
    pub env: BTreeMap<String, String>,
}

/// How vcpus take turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "mode", rename_all = "kebab-case")]
#[schemars(rename = "Interleave")]
pub enum InterleaveSpec {
    /// A fixed number of instructions each.
    RoundRobin {
        /// Instructions per turn.
        quantum: u64,
    },
    /// A number drawn for each turn.
    Random {
        /// The shortest turn.
        min: u64,
        /// The longest turn.
        max: u64,
    },
    /// Turns that bring threads into each other's way: short ones, and ones of any length of which most
    /// end in front of atomics, futex calls or shared stores.
    Races {
        /// The longest turn.
        max: u64,
    },
    /// By priorities that are drawn for an epoch, and change at a few points of it.
    Pct {
        /// There are fewer points than this.
        depth: u8,
        /// The longest epoch.
        max: u64,
    },
}

/// A node's place on a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Nic")]
pub struct NicSpec {
    /// The network.
    pub network: String,
    /// IPv4 address, e.g. `10.1.0.1`.
    pub address: String,
    /// Bits of the network part of the address.
    pub prefix_len: u8,
    /// Ethernet address, e.g. `52:54:0a:01:00:01`.
    pub mac: String,
}

/// A node's clock at power-on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Clock")]
pub struct ClockSpec {
    /// True time at the first power-on, since 1970 in UTC. 2024-01-01 if absent.
    #[serde(
        default = "compat::date",
        skip_serializing_if = "compat::is_default_date"
    )]
    pub date_ns: i64,
    /// Ahead of true time by this; negative is behind.
    pub skew_ns: i64,
    /// Faster than true time by so many billionths.
    pub drift_ppb: i64,
}

/// What is kept of a console.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Console")]
pub struct ConsoleSpec {
    /// Whether it is written to a file.
    pub capture: bool,
    /// At most this much is kept.
    pub limit_bytes: u64,
    /// The kernel's `loglevel=`.
    pub loglevel: u8,
}

/// A machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Node")]
pub struct NodeSpec {
    /// Its name, which is also its host name.
    pub name: String,
    /// RAM, a multiple of 4096.
    pub memory_bytes: u64,
    /// Processors.
    pub vcpus: u32,
    /// What its processors are.
    #[serde(default, skip_serializing_if = "CpuLevel::is_implied")]
    pub cpu: CpuLevel,
    /// How they take turns.
    pub interleave: InterleaveSpec,
    /// Instructions per microsecond of virtual time.
    pub instructions_per_us: u64,
    /// What executes them.
    pub engine: EngineSetting,
    /// Cores of the host to bind to; no effect on the result.
    pub pin: Vec<u32>,
    /// The kernel.
    pub kernel: KernelSpec,
    /// Words to add to its command line.
    pub cmdline: Vec<String>,
    /// Programs, in the order of starting them.
    pub workloads: Vec<ProcessSpec>,
    /// Files to add.
    pub files: Vec<AddedFile>,
    /// Disks, in the order of /dev/vda, /dev/vdb, ...
    pub disks: Vec<DiskSpec>,
    /// Networks, in the order of eth0, eth1, ...
    pub nics: Vec<NicSpec>,
    /// Its clock.
    pub clock: ClockSpec,
    /// Labels, sorted.
    pub tags: Vec<String>,
    /// Roles, sorted.
    pub roles: Vec<String>,
    /// Its console.
    pub console: ConsoleSpec,
}

/// So many events in a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rate")]
pub struct EventRate {
    /// How many.
    pub count: u64,
    /// In this time.
    pub per_ns: u64,
}

/// A span of time from which one is drawn; both ends are equal for a fixed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Range")]
pub struct DurationRange {
    /// The shortest.
    pub min_ns: u64,
    /// The longest, which can be drawn, too.
    pub max_ns: u64,
}

impl From<(u64, u64)> for DurationRange {
    fn from((min_ns, max_ns): (u64, u64)) -> Self {
        Self { min_ns, max_ns }
    }
}

/// How a link treats frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LinkShape")]
pub struct LinkSpec {
    /// How long a frame travels.
    pub latency_ns: u64,
    /// How much longer it may travel.
    pub jitter_ns: u64,
    /// Whether frames overtake each other by that.
    #[serde(default = "compat::overtake")]
    pub overtake: bool,
    /// How much gets through.
    pub bandwidth_bps: u64,
    /// How much may wait.
    pub queue_bytes: u64,
    /// How many frames are lost.
    pub loss: Chance,
    /// How many arrive twice.
    pub duplicate: Chance,
    /// How many are damaged.
    pub corrupt: Chance,
    /// How many are overtaken.
    pub reorder: Chance,
    /// How long those are held back at most.
    pub reorder_window_ns: u64,
}

/// Which nodes reach each other directly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[schemars(rename = "Topology")]
pub enum TopologySpec {
    /// All.
    Mesh,
    /// All through one.
    Star {
        /// The node in the middle.
        hub: String,
    },
    /// Neighbours in the order of the members, and the last with the first.
    Ring,
    /// Neighbours in the order of the members.
    Line,
    /// Those that a link rule names.
    Links,
}

/// What is different from the network's shape in one direction between nodes. Rules are applied in
/// order; a later one wins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LinkRule")]
pub struct LinkOverride {
    /// The senders: a node set.
    pub from: String,
    /// The receivers: a node set.
    pub to: String,
    /// Whether nothing gets through.
    pub down: bool,
    /// The whole shape, with what the rule does not change filled in from the network.
    pub shape: LinkSpec,
}

/// What a network's losses and faults are about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Layer")]
pub enum FaultLayer {
    /// Packets; what finds neighbours (ARP, IPv6 Neighbor Discovery) passes.
    Ip,
    /// All frames.
    Ethernet,
}

/// A network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Network")]
pub struct NetworkSpec {
    /// Its name.
    pub name: String,
    /// Its first address, e.g. `10.1.0.0`.
    pub subnet: String,
    /// Bits of the network part.
    pub prefix_len: u8,
    /// The largest packet.
    pub mtu_bytes: u32,
    /// Who reaches whom.
    pub topology: TopologySpec,
    /// How links treat frames.
    pub shape: LinkSpec,
    /// What losses and faults are about.
    #[serde(default = "compat::layer")]
    pub layer: FaultLayer,
    /// Exceptions.
    pub links: Vec<LinkOverride>,
    /// The nodes on it, in the order of the plan's.
    pub members: Vec<String>,
    /// Whether traffic is written to a file.
    pub pcap: bool,
}

/// What is looked for in a console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Pattern")]
pub enum ConsolePattern {
    /// A piece of text.
    Text(String),
    /// A regular expression.
    Regex(String),
}

/// By what a node shows that it has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ReadySignal {
    /// Its guests call `setup_complete`; a node without guests counts as ready when it powers on.
    SetupComplete,
    /// Its console shows a pattern.
    Console {
        /// The pattern.
        pattern: ConsolePattern,
    },
    /// A guest sends an SDK event.
    Event {
        /// Its name.
        name: String,
    },
    /// A time has passed since power-on.
    After {
        /// How long.
        after_ns: u64,
    },
}

/// When a node counts as started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Ready")]
pub struct ReadySpec {
    /// How long it may take from power-on.
    pub within_ns: u64,
    /// How it is seen.
    pub signal: ReadySignal,
    /// The seed that decides until then, if that is not the run's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
}

/// How long, and with which seeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Run")]
pub struct RunSpec {
    /// From when all nodes are ready.
    pub duration_ns: u64,
    /// The first seed.
    pub seed_first: u64,
    /// The last seed.
    pub seed_last: u64,
    /// How often the state is hashed.
    pub hash_every_ns: u64,
    /// Whether the first failure ends the run.
    pub stop_on_failure: bool,
    /// How long it may take on the host's clock.
    pub wall_limit_ns: u64,
    /// From when on other seeds decide, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<ForkSpec>,
    /// Single decisions that no seed makes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<DecisionSpec>,
    /// Decisions that other seeds make.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redraws: Vec<RedrawSpec>,
}

/// Random choices in a row that another seed makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Redraw")]
pub struct RedrawSpec {
    /// The name of the stream that they are drawn from, as in docs/DETERMINISM.md.
    pub stream: String,
    /// The number of the first one in the stream, from 0.
    pub number: u64,
    /// How many they are.
    pub count: u64,
    /// The seed.
    pub seed: u64,
}

/// A single random choice that is made in advance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Decision")]
pub struct DecisionSpec {
    /// The name of the stream that it is drawn from, as in docs/DETERMINISM.md.
    pub stream: String,
    /// Its number in the stream, from 0.
    pub number: u64,
    /// What comes of it; a value that is not possible counts as the nearest one that is.
    pub value: u64,
}

/// A moment from which on random choices are drawn from other seeds. Those without one go on as before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Fork")]
pub struct ForkSpec {
    /// The moment, from when all nodes are ready.
    pub at_ns: u64,
    /// The seed of faults, and of what networks and disks do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub faults: Option<u64>,
    /// The seed of the guests' random numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<u64>,
    /// The seed of the turns of vCPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<u64>,
    /// The steps of the pass of PCT with which those turns begin; zero for the one that counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<u32>,
    /// Whether faults that are drawn come in storms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storms: Option<bool>,
    /// Whether crashes whose moments are drawn wait for what nodes do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ambushes: Option<bool>,
}

/// What exploration changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExploreMode {
    /// All of the below in turn.
    Hybrid,
    /// Fault schedules.
    Faults,
    /// The guests' random choices.
    Inputs,
    /// The interleaving of vcpus.
    Schedule,
    /// The seed.
    Random,
}

/// What of the executed code exploration looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Coverage")]
pub enum CoverageSource {
    /// Which ways the conditional branches of programs go, as the processor sees them.
    Cpu,
    /// Those of kernels as well.
    Kernel,
    /// What programs tell that were built with SanitizerCoverage.
    Sancov,
    /// What kernels with KCOV tell.
    Kcov,
    /// Nothing.
    None,
}

/// Where a published value is to go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Goal")]
pub struct SearchGoal {
    /// The value's name.
    pub value: String,
    /// The direction.
    pub way: GoalDirection,
}

/// A direction of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Way")]
pub enum GoalDirection {
    /// As high as possible.
    Highest,
    /// As low as possible.
    Lowest,
}

impl GoalDirection {
    /// Whether a value lies further there than another one.
    #[must_use]
    pub const fn is_better(self, value: i64, than: i64) -> bool {
        match self {
            Self::Highest => value > than,
            Self::Lowest => value < than,
        }
    }
}

/// The search for other timelines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Explore")]
pub struct ExploreSpec {
    /// What is changed.
    pub mode: ExploreMode,
    /// How many rounds.
    pub rounds: u64,
    /// How many branches per round.
    pub branches: u64,
    /// How many forks deep.
    pub depth: u64,
    /// What counts as new ground, besides what guests show of their state.
    #[serde(deserialize_with = "compat::coverage")]
    pub coverage: CoverageSource,
    /// The set of nodes whose coverage counts, if not that of all does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage_on: Option<String>,
    /// Values that are to be as high or as low as possible.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub goals: Vec<SearchGoal>,
    /// Patterns of consoles whose last matches count as published values, by the names of these.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub logs: BTreeMap<String, ConsolePattern>,
    /// Stops after so many rounds in a row without anything new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plateau: Option<u64>,
    /// The seed of the search.
    pub seed: u64,
    /// How far apart checkpoints are.
    pub checkpoint_every_ns: u64,
    /// Stops after so many findings; 0 never.
    pub stop_after: u64,
    /// Whether findings are reduced.
    pub minimize: bool,
    /// How long it may take on the host's clock.
    pub wall_limit_ns: u64,
}

/// How the work is parted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Shard")]
pub struct ShardSpec {
    /// How many parts.
    pub count: u64,
    /// What is parted.
    pub by: ShardBy,
}

/// What is parted among CI jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ShardBy {
    /// The seeds.
    Seed,
    /// The variants of the matrix.
    Variant,
}
