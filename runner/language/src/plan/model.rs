//! The data model of a plan: a scenario with every name resolved, every default explicit, and every
//! file identified by its content hash. It has no floats and no unordered maps, so its canonical
//! JSON and its hash are the same on every host and for both KDL and TOML.
//!
//! Field names carry units: `_ns` is virtual nanoseconds, `_bytes` is bytes, and `_bps` is bits per
//! second. Times count from the point at which all nodes are ready.

use std::collections::BTreeMap;

use chaosrun_model::ModelRule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::compat;
use super::container::{
    BindAccess, BindMount, ExtraHost, NodeDependency, SharedMount, VOLUME_NODE,
};
use super::fault::FaultPlan;
use super::kernel::{DebianKernel, KernelName};
use super::property::{PropertyCheck, PropertySpec};
use super::suite::SuiteCommand;
use crate::scenario::vocab::KeyDef;

pub use super::disk::{DiskSource, DiskSpec, Filesystem};
pub use super::explore::{
    CoverageSource, ExploreMode, ExploreSpec, GoalDirection, IslandSpec, SearchGoal,
    SearchTechnique, SiteFilter,
};
pub use super::guest::{GuestSource, GuestSpec, ReadinessProbe, RestartPolicy, RootStorage};
pub use super::network::{FaultLayer, LinkOverride, LinkSpec, NetworkSpec, NicSpec, TopologySpec};
pub use super::settings::DrawnSettings;
pub use super::timeline::{ForkSpec, MAX_TRIAL_STEPS, StartCrash, StartSpec};

/// The version of the plan format. Readers reject other versions.
pub const FORMAT: u32 = 1;

/// The date of a scenario that sets none, 2024-01-01T00:00:00Z, in nanoseconds since 1970.
pub const DEFAULT_DATE_NS: i64 = 1_704_067_200_000_000_000;

/// The complete input of a run, apart from the seed and the tape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The version of the plan format, [`FORMAT`].
    pub format: u32,
    /// The machine model: the version of all behavior that the plan does not describe. 1 if absent.
    #[serde(
        default = "compat::first_model",
        skip_serializing_if = "compat::is_first_model"
    )]
    #[schemars(range(min = 1))]
    pub model: u32,
    /// The scenario's name.
    pub name: String,
    /// The name of the matrix variant and the drawn settings, or empty.
    pub variant: String,
    /// The scenario's description.
    pub description: String,
    /// The scenario's tags, sorted.
    pub tags: Vec<String>,
    /// The node sets that faults, links and properties refer to, keyed by selector. Members are in
    /// the order of [`Plan::nodes`].
    pub node_sets: BTreeMap<String, Vec<String>>,
    /// The programs that nodes run, by name.
    pub guests: BTreeMap<String, GuestSpec>,
    /// The networks, sorted by name.
    pub networks: Vec<NetworkSpec>,
    /// The nodes, in scenario order. Their effects are merged in this order.
    pub nodes: Vec<NodeSpec>,
    /// The condition on which a node counts as ready.
    pub ready: ReadySpec,
    /// The faults to inject.
    pub faults: FaultPlan,
    /// The properties to check, sorted by name.
    pub properties: Vec<PropertySpec>,
    /// The duration and seeds of a run.
    pub run: RunSpec,
    /// The search settings, if the scenario has an `explore` block.
    pub explore: Option<ExploreSpec>,
    /// How the runs are divided among CI jobs.
    pub shard: ShardSpec,
    /// The triggers, generators and workloads that may stay without effect, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub optional: Vec<String>,
    /// The values of the settings that seeds draw.
    #[serde(default, skip_serializing_if = "compat::is_default")]
    pub settings: DrawnSettings,
    /// The `load` and `check` commands.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suite: Vec<SuiteCommand>,
}

impl Plan {
    /// Whether the plan's machine model has a rule.
    #[inline]
    #[must_use]
    pub const fn has(&self, rule: ModelRule) -> bool {
        rule.applies_to(self.model)
    }

    /// Whether a scenario of the plan's machine model may use a key.
    #[must_use]
    pub const fn allows(&self, key: &KeyDef) -> bool {
        key.since <= self.model
    }

    /// The nodes, without those that run `load` and `check` commands or store shared volumes.
    #[must_use]
    pub fn selectable_nodes(&self) -> &[NodeSpec] {
        let nodes = &self.nodes[..self.nodes.len() - usize::from(self.volume_node().is_some())];
        let added = nodes
            .iter()
            .rev()
            .take_while(|node| node.runs_suite)
            .count();
        &nodes[..nodes.len() - added]
    }

    /// The files that guests and nodes add.
    pub fn added_files(&self) -> impl Iterator<Item = &AddedFile> {
        let of_guests = self.guests.values().flat_map(|guest| &guest.files);
        of_guests.chain(self.nodes.iter().flat_map(|node| &node.files))
    }

    /// The node that stores shared volumes.
    #[must_use]
    pub fn volume_node(&self) -> Option<&NodeSpec> {
        let last = self.nodes.last().filter(|node| node.name == VOLUME_NODE)?;
        let has_volumes = self.nodes.iter().any(|node| !node.volumes.is_empty());
        has_volumes.then_some(last)
    }

    /// Whether a node's programs wait for the host at each boot: for other nodes, a `join` or an
    /// address, or because they may have completed before.
    #[must_use]
    pub fn awaits_start(&self, node: &NodeSpec) -> bool {
        let mut guests = node
            .workloads
            .iter()
            .filter_map(|process| self.guests.get(&process.guest));
        node.is_spare
            || self.faults.moves_addresses
            || !node.depends_on.is_empty()
            || guests.any(GuestSpec::may_complete)
    }

    /// The programs of a node that may be jobs although nothing marks them. Faults wait for them, because a
    /// job often cannot run twice. Clients are meant to run during faults. Machine model 3 also goes by
    /// names.
    pub fn possible_jobs<'a>(&'a self, node: &'a NodeSpec) -> impl Iterator<Item = &'a str> {
        const JOB_WORDS: [&str; 8] = [
            "bootstrap",
            "create",
            "init",
            "job",
            "migrat",
            "provision",
            "seed",
            "setup",
        ];
        let is_exempt = node.runs_suite
            || node.is_spare
            || self.has(ModelRule::JobsOfAnyName) && node.is_client();
        let has_grace = self.ready.job_grace_ns.is_some() && !self.ready.first_setup && !is_exempt;
        let names = node.workloads.iter().map(|process| process.guest.as_str());
        names.filter(move |name| {
            let is_job_word = |word: &str| JOB_WORDS.iter().any(|start| word.starts_with(start));
            let is_likely = self.ready.jobs_have_any_name || name.split('-').any(is_job_word);
            has_grace && is_likely && self.guests.get(*name).is_some_and(GuestSpec::may_complete)
        })
    }

    /// The networks, without the one for shared volumes.
    #[must_use]
    pub fn selectable_networks(&self) -> &[NetworkSpec] {
        let added = usize::from(self.volume_node().is_some());
        &self.networks[..self.networks.len().saturating_sub(added)]
    }

    /// Whether the scenario's `service-checks` are enabled.
    #[must_use]
    pub fn has_service_checks(&self) -> bool {
        self.properties
            .iter()
            .any(|property| property.check == PropertyCheck::NoCrash)
    }
}

/// A file or directory tree, identified by hash. Its path on the host is not part of the plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "by", rename_all = "kebab-case")]
pub enum Artifact {
    /// An artifact identified by its content.
    Content {
        /// The BLAKE3 hash in hexadecimal. It covers a file's content, a tree's canonical listing,
        /// or a disk image's length and non-zero blocks.
        blake3: String,
        /// The size of the content.
        size_bytes: u64,
    },
    /// An artifact identified by its build inputs, because it has not been fetched or built yet.
    Recipe {
        /// A descriptive name, such as `debian` or a crate's package name.
        name: String,
        /// The BLAKE3 hash of all inputs that determine the result.
        blake3: String,
    },
}

impl Artifact {
    /// The hash that identifies the artifact.
    #[must_use]
    pub fn hash(&self) -> &str {
        match self {
            Self::Content { blake3, .. } | Self::Recipe { blake3, .. } => blake3,
        }
    }
}

/// The kernel that a node boots, with its initrd and modules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Kernel")]
pub struct KernelSpec {
    /// The kind of kernel.
    pub name: KernelName,
    /// The specific Debian kernel, if it is not the default one.
    #[serde(default, skip_serializing_if = "DebianKernel::is_empty")]
    pub choice: DebianKernel,
    /// The kernel image.
    pub image: Artifact,
    /// The kernel's own initial RAM disk.
    pub initrd: Option<Artifact>,
    /// Modules to load in addition to the drivers for the node's devices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub modules: Vec<String>,
}

impl KernelSpec {
    /// The kernel's name in the cache and on the command line. Not meaningful for a kernel file.
    #[must_use]
    pub fn artifact(&self) -> String {
        match self.choice.is_empty() {
            true => self.name.name().to_owned(),
            false => self.choice.name(),
        }
    }
}

/// A file or directory to add to a guest's file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddedFile {
    /// The absolute path in the guest.
    pub path: String,
    /// The source of the content.
    pub content: FileContent,
    /// The permission bits. Files inside a directory keep their own.
    pub mode: u32,
    /// Whether a directory replaces the one at its path, instead of being merged into it.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub replace: bool,
    /// Whether it is a bind mount of a container, and the access to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bind: Option<BindAccess>,
    /// Whether reports mask its content, wherever the file is.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub secret: bool,
}

impl AddedFile {
    /// Whether reports mask its content.
    #[must_use]
    pub fn is_secret(&self) -> bool {
        self.secret || self.path.starts_with("/run/secrets/")
    }
}

/// The source of an added file's content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FileContent {
    /// Text given inline in the scenario.
    Text(String),
    /// A host file.
    #[serde(alias = "artefact")]
    Artifact(Artifact),
    /// A host directory, copied recursively.
    Tree(Artifact),
    /// The file or directory that a `build` command produces.
    Made(BuildStep),
}

/// A host command that produces a file or directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Made")]
pub struct BuildStep {
    /// The shell command.
    pub command: String,
    /// The command's input file or directory.
    pub from: Option<Artifact>,
}

impl BuildStep {
    /// The hexadecimal hash of the command and its input, which identifies the output.
    #[must_use]
    pub fn recipe(&self) -> String {
        let from = self.from.as_ref().map_or("", Artifact::hash);
        let all = format!("made by a command 1\0{from}\0{}", self.command);
        blake3::hash(all.as_bytes()).to_hex().to_string()
    }
}

/// The engine that a scenario requests to execute guest instructions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Engine")]
pub enum EngineSetting {
    /// Chosen to suit the host.
    Auto,
    /// The software CPU (interpreter and JIT).
    Exact,
    /// The host's KVM.
    Kvm,
}

/// The x86-64 microarchitecture level of a vCPU.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CpuLevel {
    /// x86-64-v2: up to SSE4.2.
    #[default]
    V2,
    /// x86-64-v3: adds AVX2, FMA, BMI2 and related extensions.
    V3,
}

impl CpuLevel {
    /// Whether this is the level of a plan that omits the field.
    #[must_use]
    pub fn is_implied(&self) -> bool {
        *self == Self::V2
    }
}

/// A process on a node: an instance of a guest, with its final arguments and environment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Workload")]
pub struct ProcessSpec {
    /// The guest's name, which is also the process name.
    pub guest: String,
    /// The guest's arguments, followed by those that the node adds.
    pub args: Vec<String>,
    /// The merged environment. The node overrides the guest, and the node's `guest` block overrides
    /// both.
    pub env: BTreeMap<String, String>,
}

/// The policy that schedules a node's vCPUs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "mode", rename_all = "kebab-case")]
#[schemars(rename = "Interleave")]
pub enum InterleaveSpec {
    /// Round robin with fixed time slices.
    RoundRobin {
        /// The time slice, in instructions.
        quantum: u64,
    },
    /// Time slices of random length.
    Random {
        /// The shortest time slice, in instructions.
        min: u64,
        /// The longest time slice, in instructions.
        max: u64,
    },
    /// Time slices that provoke data races: short ones, and longer ones that usually end just
    /// before an atomic instruction, a futex call or a store to shared memory.
    Races {
        /// The longest time slice, in instructions.
        max: u64,
    },
    /// Probabilistic concurrency testing: vCPUs get random priorities for each epoch, which change
    /// at a few random points.
    Pct {
        /// The bug depth. An epoch has fewer priority change points than this.
        depth: u8,
        /// The longest epoch, in instructions.
        max: u64,
    },
}

/// The initial state of a node's real-time clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Clock")]
pub struct ClockSpec {
    /// The true date at the first power-on, in nanoseconds since 1970 UTC. 2024-01-01 if absent.
    #[serde(
        default = "compat::date",
        skip_serializing_if = "compat::is_default_date"
    )]
    pub date_ns: i64,
    /// The offset from true time; negative if the clock is behind.
    pub skew_ns: i64,
    /// The rate error in parts per billion; positive if the clock is fast.
    pub drift_ppb: i64,
}

/// The capture settings of a node's serial console.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Console")]
pub struct ConsoleSpec {
    /// Whether the console is written to a file.
    pub capture: bool,
    /// The maximum amount of output that is stored.
    pub limit_bytes: u64,
    /// The kernel's `loglevel=`.
    pub loglevel: u8,
}

/// A member of the cluster: one virtual machine and its configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Node")]
pub struct NodeSpec {
    /// The node name, which is also its host name.
    pub name: String,
    /// The RAM size, a multiple of 4096.
    pub memory_bytes: u64,
    /// The number of vCPUs.
    pub vcpus: u32,
    /// The x86-64 level of the vCPUs.
    #[serde(default, skip_serializing_if = "CpuLevel::is_implied")]
    pub cpu: CpuLevel,
    /// The vCPU scheduling policy.
    pub interleave: InterleaveSpec,
    /// Instructions per microsecond of virtual time.
    pub instructions_per_us: u64,
    /// The engine that executes the node's instructions.
    pub engine: EngineSetting,
    /// The host cores to pin the node to. This does not affect results.
    pub pin: Vec<u32>,
    /// The kernel to boot.
    pub kernel: KernelSpec,
    /// Additional kernel command-line parameters.
    pub cmdline: Vec<String>,
    /// The processes, in start order.
    pub workloads: Vec<ProcessSpec>,
    /// Files to add to the node's file system.
    pub files: Vec<AddedFile>,
    /// Disks, in the order of /dev/vda, /dev/vdb, ...
    pub disks: Vec<DiskSpec>,
    /// Network interfaces, in the order of eth0, eth1, ...
    pub nics: Vec<NicSpec>,
    /// The initial clock settings.
    pub clock: ClockSpec,
    /// Tags, sorted.
    pub tags: Vec<String>,
    /// Roles, sorted.
    pub roles: Vec<String>,
    /// The console settings.
    pub console: ConsoleSpec,
    /// The host name, if it is not the node's name.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub hostname: Option<String>,
    /// Further names that resolve to the node.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub aliases: Vec<String>,
    /// What the programs wait for before their first start.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub depends_on: Vec<NodeDependency>,
    /// The shared volumes to mount.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub volumes: Vec<SharedMount>,
    /// The mount options of each tmpfs, by mount point.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub tmpfs: BTreeMap<String, String>,
    /// The processes that a restart may put in place of the first one, whose name they keep.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub upgrades: Vec<ProcessSpec>,
    /// The directories that appear at a second path.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub binds: Vec<BindMount>,
    /// The names that resolve only on this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<ExtraHost>,
    /// Kernel parameters, by their names in sysctl(8).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Whether it runs `load` and `check` commands. It is then in no node set, and off until the others
    /// are ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_suite: bool,
    /// Whether its programs wait for a `join`, or else for the quiet period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_spare: bool,
}

/// A rate: `count` events per `per_ns` nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rate")]
pub struct EventRate {
    /// The number of events.
    pub count: u64,
    /// The length of the interval.
    pub per_ns: u64,
}

/// An inclusive range from which a duration is chosen at random. A fixed duration has equal bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Range")]
pub struct DurationRange {
    /// The shortest duration.
    pub min_ns: u64,
    /// The longest duration, inclusive.
    pub max_ns: u64,
}

impl From<(u64, u64)> for DurationRange {
    fn from((min_ns, max_ns): (u64, u64)) -> Self {
        Self { min_ns, max_ns }
    }
}

/// A pattern that is matched against console lines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "Pattern")]
pub enum ConsolePattern {
    /// A literal substring.
    Text(String),
    /// A regular expression.
    Regex(String),
}

/// The condition on which a node counts as ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ReadySignal {
    /// The node's guests call `setup_complete`. A node without guests is ready at power-on.
    SetupComplete,
    /// A console line matches a pattern.
    Console {
        /// The pattern to match.
        pattern: ConsolePattern,
    },
    /// A guest sends an SDK event.
    Event {
        /// The event name.
        name: String,
    },
    /// A fixed time has passed since power-on.
    After {
        /// The delay.
        after_ns: u64,
    },
}

/// How the startup of nodes is detected and bounded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Ready")]
pub struct ReadySpec {
    /// The startup timeout, from power-on.
    pub within_ns: u64,
    /// The readiness condition.
    pub signal: ReadySignal,
    /// The boot seed, used until all nodes are ready. If absent, the run's seed is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Whether the cluster is ready at the first `setup_complete` of any program, and not before.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub first_setup: bool,
    /// How long nodes that are all ready wait for that call before they go on without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup_grace_ns: Option<u64>,
    /// How long nodes that are all ready wait for programs that may be one-shot jobs to end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_grace_ns: Option<u64>,
    /// Whether they wait for all programs that may end, and not only for those named like jobs.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub jobs_have_any_name: bool,
    /// Changes to the first start.
    #[serde(default, skip_serializing_if = "super::compat::is_default")]
    pub start: StartSpec,
}

/// The duration, seeds and limits of a run, and any overrides of its random choices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Run")]
pub struct RunSpec {
    /// The duration, counted from when all nodes are ready.
    pub duration_ns: u64,
    /// The first seed.
    pub seed_first: u64,
    /// The last seed, inclusive.
    pub seed_last: u64,
    /// The interval between state hashes.
    pub hash_every_ns: u64,
    /// Whether the first failure ends the run.
    pub stop_on_failure: bool,
    /// The limit on the run's wall-clock time on the host.
    pub wall_limit_ns: u64,
    /// The points at which the run switches to other seeds, in time order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<ForkSpec>,
    /// Individual random choices with fixed values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<DecisionSpec>,
    /// Ranges of random choices that come from other seeds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redraws: Vec<RedrawSpec>,
}

/// A range of consecutive choices in one random stream that come from another seed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Redraw")]
pub struct RedrawSpec {
    /// The stream name, as listed in docs/DETERMINISM.md.
    pub stream: String,
    /// The 0-based index of the first choice in the stream.
    pub number: u64,
    /// The number of choices.
    pub count: u64,
    /// The seed that they come from.
    pub seed: u64,
}

/// A fixed value for a single random choice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Decision")]
pub struct DecisionSpec {
    /// The stream name, as listed in docs/DETERMINISM.md.
    pub stream: String,
    /// The 0-based index of the choice in the stream.
    pub number: u64,
    /// The value. One that is out of range is clamped.
    pub value: u64,
}

/// How a scenario's runs are divided among CI jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Shard")]
pub struct ShardSpec {
    /// The number of shards.
    pub count: u64,
    /// The unit that is divided.
    pub by: ShardBy,
}

/// The unit that is divided among CI jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ShardBy {
    /// The seeds.
    Seed,
    /// The variants of the matrix.
    Variant,
}
