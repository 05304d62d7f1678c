//! The vocabulary of the top-level `scenario` block, and of the blocks that control includes,
//! readiness, runs, shards and the matrix.

use super::cluster::{GUEST, KERNEL, NODE, TEMPLATE};
use super::explore::EXPLORE;
use super::fault::FAULTS;
use super::network::NETWORK;
use super::property::PROPERTIES;
use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// The keys of a scenario that a variant can override.
const BODY: &[KeyDef] = &[
    key(
        "description",
        ValueType::Text,
        "A one-sentence description, shown in reports.",
    ),
    key(
        "tag",
        ValueType::Names(NameKind::Tag),
        "Labels for selecting scenarios, as in `chaosrun list -E 'tag(=slow)'`.",
    )
    .many(),
    key(
        "kernel",
        ValueType::Block(&KERNEL),
        "The kernel of every node that does not set its own.",
    )
    .default("debian"),
    key(
        "suite",
        ValueType::Text,
        "The Debian suite that packages and kernels come from, such as `trixie`. The default \
         is `bookworm` on every host. A date, as in `bookworm@2026-12-23`, selects the suite of \
         that day. `chaosrun lock` keeps the versions. See [packages](PACKAGES.md).",
    ),
    key(
        "model",
        ValueType::Int(1, super::NEWEST_MODEL as i64),
        "Pins the [machine model](COMPATIBILITY.md#machine-models): the hardware and init of the nodes. \
         Models 1 to 4 also fix how the scenario is compiled and how its faults are drawn. The default is \
         the newest model.",
    ),
    key(
        "engine",
        ValueType::Choice(&["auto", "exact", "kvm"]),
        "The engine that executes guest instructions: the software CPU (`exact`), the host's \
         KVM (`kvm`), or a choice that suits the host (`auto`).",
    )
    .default("auto"),
    key(
        "date",
        ValueType::Date,
        "The time on the nodes' clocks at power-on: a date (midnight UTC) or an RFC 3339 \
         time such as `2026-12-26T12:00:00Z`, from 1970 to 2199. The host's date is never \
         used, so set this if certificates or tokens are not yet valid on the default date.",
    )
    .default("2024-01-01"),
    key("guest", ValueType::Named(&GUEST), "A program that nodes run.").many(),
    key(
        "network",
        ValueType::Named(&NETWORK),
        "A network that nodes can connect to.",
    )
    .many(),
    key(
        "template",
        ValueType::Named(&TEMPLATE),
        "Settings that several nodes share.",
    )
    .many(),
    key(
        "node",
        ValueType::Named(&NODE),
        "One or more identical machines of the cluster.",
    )
    .many(),
    key(
        "workload",
        ValueType::Named(&super::workload::WORKLOAD),
        "Operations to send to the servers and check.",
    ).since(2)
    .many(),
    key("load", ValueType::Block(&super::suite::LOAD), "A command to repeat during faults.").since(3).many(),
    key("check", ValueType::Block(&super::suite::CHECK), "A test to run after the faults.").since(3).many(),
    key("action", ValueType::Named(&super::kinds::ACTION), "A command that the system must tolerate.")
        .since(3)
        .many(),
    key("setting", ValueType::Named(&super::setting::SETTING), "A value that each seed draws.")
        .since(3)
        .many(),
    key("preload", ValueType::Block(&super::kinds::PRELOAD), "A guest that nodes can be upgraded to.")
        .since(2)
        .many(),
    key(
        "leave-out",
        ValueType::Texts,
        "Nodes to remove from the cluster, even though an included file or `replicas` defines them.",
    )
    .many(),
    key(
        "ready",
        ValueType::Block(&READY),
        "When a node counts as ready. Scenario time starts when all nodes are ready.",
    ),
    SCENARIO_START,
    key("tolerates", ValueType::Block(&super::TOLERATES), "The faults that the system promises to survive.")
        .since(4),
    key("role", ValueType::Named(&super::tolerance::ROLE), "A role that moves between nodes.")
        .since(4)
        .many(),
    key("faults", ValueType::Block(&FAULTS), "The faults to inject, and when."),
    key("properties", ValueType::Block(&PROPERTIES), "The conditions that a run must satisfy."),
    key(
        "run",
        ValueType::Block(&RUN),
        "The duration and seeds of the runs.",
    ),
    key(
        "explore",
        ValueType::Block(&EXPLORE),
        "The settings of a search, which goes beyond one run per seed.",
    ),
    key(
        "shard",
        ValueType::Block(&SHARD),
        "How `--partition` divides this scenario among CI jobs.",
    ),
];

/// The top-level `scenario` block.
pub static ROOT: SectionDef = SectionDef {
    name: "scenario",
    doc: "One test: a cluster, the faults to inject, and the properties to check. In KDL it is \
     the `scenario` node; in TOML it is the whole file.",
    args: &["name"],
    variadic: false,
    groups: &[
        &[
            key(
                "name",
                ValueType::Name(NameKind::Definition),
                "The scenario's name, which is used for reports and output directories.",
            )
            .required(),
            key(
                "schema",
                ValueType::Int(1, i64::MAX),
                "The version of the scenario language. The only version is 1.",
            )
            .required(),
            key(
                "include",
                ValueType::Block(&INCLUDE),
                "Another file to inherit settings from. This file's own settings take precedence.",
            )
            .many(),
            key(
                "compose",
                ValueType::Block(&super::container::COMPOSE),
                "A Compose file whose services become nodes.",
            ),
            key(
                "matrix",
                ValueType::Block(&MATRIX),
                "Expands the file into several scenarios.",
            ),
        ],
        BODY,
    ],
};

/// The `include` block.
pub static INCLUDE: SectionDef = SectionDef {
    name: "include",
    doc: "Inherits the settings of another KDL or TOML file. Nodes, networks, guests and disks \
     are merged by name, faults and properties are added, and any other key in this file \
     replaces the included one. A guest's source here (such as `binary`) replaces its source \
     there (such as `crate`).",
    args: &["path"],
    variadic: false,
    groups: &[&[
        key(
            "path",
            ValueType::Path,
            "The file to include, relative to this one.",
        )
        .required(),
        key(
            "variant",
            ValueType::Text,
            "The variant of the included file's matrix to inherit, named as in `chaosrun \
             list`. Without it, the whole matrix is inherited.",
        ),
        key(
            "without",
            ValueType::Choices(&[
                "explore",
                "faults",
                "matrix",
                "properties",
                "ready",
                "run",
                "shard",
                "tag",
                "tolerates",
                "workload",
            ]),
            "Blocks of the included file to ignore.",
        ),
    ]],
};

/// The `ready` block of a scenario.
pub static READY: SectionDef = SectionDef {
    name: "ready",
    doc: "When a node counts as ready. By default, that is when its guests call `setup_complete`. \
     Scenario time starts at zero when all nodes are ready.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "within",
            ValueType::Duration,
            "The startup timeout in virtual time, after which the run ends with an error. \
             The run ends immediately if a node can no longer become ready.",
        )
        .default("60s"),
        key(
            "console",
            ValueType::Pattern,
            "Ready when the console matches this plain text or `/regular expression/`, for \
             guests without the SDK. Prompts without a line ending match too, as with `after \
             console=`.",
        ),
        key(
            "event",
            ValueType::Text,
            "Ready when a guest sends the SDK event with this name.",
        ),
        key(
            "after",
            ValueType::Duration,
            "Ready this long after power-on, for guests that give no signal.",
        ),
        key(
            "on",
            ValueType::Choice(&["all-nodes", "first-setup", "auto"]),
            "Whether the cluster is ready when all nodes are, or at the first \
             `setup_complete` of any program. `auto` is the latter if an image was made for \
             [Antithesis](SDK.md#antithesis), and then also adds the `assertions` property.",
        ).values_since(&[("first-setup", 2)])
        .default("all-nodes"),
        key(
            "wait-for-jobs",
            ValueType::Duration,
            "How long ready nodes wait for programs that may be [one-shot jobs](COMPOSE.md) to end. \
             Without it, `on=\"auto\"` waits a minute for those that are named like jobs.",
        ).since(3),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "A fixed seed to use until all nodes are ready, after which the run's own seed \
             takes over. Runs with many seeds then share one startup, which helps with slow \
             servers. Guest kernels reseed their random generator at that point, but a \
             generator that a program seeded earlier keeps its state.",
        ),
    ]],
};

/// The `start` key of a scenario.
pub const SCENARIO_START: KeyDef = key(
    "start",
    ValueType::Block(&START),
    "Changes to the first start, before all nodes are ready.",
)
.since(3);

static START: SectionDef = SectionDef {
    name: "start",
    doc: "Changes to the first start of the cluster. A search writes this block into the findings of its \
     [first starts](design/search.md#first-start) and [environments](design/search.md#environment).",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "vcpus",
            ValueType::Int(2, 8),
            "Gives this many vCPUs and `interleave \"races\"` to each node that has the defaults for both, \
             except the workload's node and those with the role `client`.",
        ),
        key(
            "crash",
            ValueType::Block(&START_CRASH),
            "A crash of one node.",
        ),
    ]],
};

static START_CRASH: SectionDef = SectionDef {
    name: "start.crash",
    doc: "Kills a node before the cluster is ready, and boots it again. The run fails if the cluster then \
     does not become ready, and is inconclusive if it is ready before the crash.",
    args: &["node"],
    variadic: false,
    groups: &[&[
        key("node", ValueType::Names(NameKind::Selector), "The node.").required(),
        key(
            "after-sync",
            ValueType::Int(1, 1_000_000),
            "The number of calls such as `fsync` that its programs complete first.",
        )
        .default("1"),
    ]],
};

/// The `run` block.
pub static RUN: SectionDef = SectionDef {
    name: "run",
    doc: "The duration, seeds and limits of the runs.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "duration",
            ValueType::Duration,
            "The length of the run in virtual time, counted from when all nodes are ready.",
        )
        .default("30s"),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed that determines every random choice.",
        )
        .default("1"),
        key(
            "seeds",
            ValueType::SeedRange,
            "An inclusive range of seeds, with one run for each, e.g. \"1..20\".",
        ),
        key(
            "hash-every",
            ValueType::Duration,
            "The interval at which the state of the whole cluster is hashed, to verify determinism.",
        )
        .default("100ms"),
        key(
            "stop-on-failure",
            ValueType::Bool,
            "Whether the run ends as soon as a property fails.",
        )
        .default("true"),
        key(
            "wall-limit",
            ValueType::Duration,
            "The limit on the run's wall-clock time on the host, after which it ends as \
             inconclusive.",
        )
        .default("10m"),
        key(
            "fork",
            ValueType::Block(&FORK),
            "Switches to other seeds at a given time. `chaosrun explore` writes forks to \
             reproduce its findings.",
        )
        .many(),
        key(
            "decide",
            ValueType::Block(&DECIDE),
            "Fixes the value of one random choice. `chaosrun causes` lists the choices that \
             a failure depends on.",
        )
        .many(),
        key(
            "redraw",
            ValueType::Block(&REDRAW),
            "Takes a few consecutive random choices from another seed. `chaosrun explore` \
             writes these too.",
        )
        .many(),
    ]],
};

/// The `redraw` block of a run.
pub static REDRAW: SectionDef = SectionDef {
    name: "redraw",
    doc: "Draws a range of random choices again from another seed, and leaves all others unchanged. The \
     choices belong to one stream, such as the delays of a network link. \
     See [storms, ambushes and redraws](#storms-ambushes-and-redraws).",
    args: &["stream"],
    variadic: false,
    groups: &[&[
        key(
            "stream",
            ValueType::Text,
            "The [stream](DETERMINISM.md#streams) to take from another seed, e.g. `n1/sdk/moves`.",
        )
        .required(),
        key(
            "number",
            ValueType::Int(0, i64::MAX),
            "The 0-based index of the first choice in the stream.",
        )
        .required(),
        key(
            "count",
            ValueType::Int(1, i64::MAX),
            "The number of choices.",
        )
        .default("1"),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed that the choices come from.",
        )
        .required(),
    ]],
};

/// The `decide` block of a run.
pub static DECIDE: SectionDef = SectionDef {
    name: "decide",
    doc: "Fixes the value of one random choice regardless of the seed, such as whether a frame is \
     dropped, the length of a time slice, or a program's random number. All other choices \
     stay unchanged. See the list of [streams](DETERMINISM.md#streams).",
    args: &["stream"],
    variadic: false,
    groups: &[&[
        key(
            "stream",
            ValueType::Text,
            "The stream that the choice belongs to, e.g. `net/lan/n1->n2/drop`.",
        )
        .required(),
        key(
            "number",
            ValueType::Int(0, i64::MAX),
            "The 0-based index of the choice in the stream.",
        )
        .required(),
        key(
            "value",
            ValueType::Int(0, i64::MAX),
            "The value of the choice. One that is out of range is clamped.",
        )
        .required(),
    ]],
};

/// The `calm` key of a fork.
pub const FORK_CALM: KeyDef = key(
    "calm",
    ValueType::Bool,
    "Whether the run is [calm](design/search.md#calm-runs). Requires this fork's `faults` key.",
)
.since(3);

/// The `dense` key of a fork.
pub const FORK_DENSE: KeyDef = key(
    "dense",
    ValueType::Bool,
    "Whether this is a [dense timeline](design/search.md#dense-timelines).",
)
.since(4);

/// The `probe` key of a fork.
pub const FORK_PROBE: KeyDef = key(
    "probe",
    ValueType::Ints(0, u32::MAX as i64),
    "A fault at a call site, as a search chose it: the numbers of the node, site, phase and \
     attempt. Minimizing turns it into `before` or `after`. Requires this fork's `faults` key.",
)
.since(2);

/// The `trial` key of a fork.
pub const FORK_TRIAL: KeyDef = key(
    "trial",
    ValueType::Ints(0, u32::MAX as i64),
    "The steps of a [trial](design/search.md#trials), as a search chose them: the numbers of each one's \
     class, node, aim and moment. Minimizing turns them into explicit faults. Requires this fork's \
     `faults` key.",
)
.since(5);

/// The `quiet-after` key of a fork.
pub const FORK_QUIET_AFTER: KeyDef = key(
    "quiet-after",
    ValueType::Duration,
    "Makes this a [short timeline](design/search.md#short-timelines), whose quiet period begins this \
     long after the fork. With `dense`, that may make the run longer. Requires this fork's \
     `faults` key.",
).since(3);

/// The `fork` block of a run.
pub static FORK: SectionDef = SectionDef {
    name: "fork",
    doc: "Takes random choices from other seeds, starting at a given time. Keys that are absent \
     keep their previous setting.",
    args: &["time"],
    variadic: false,
    groups: &[&[
        key(
            "time",
            ValueType::Duration,
            "The time of the fork, counted from when all nodes are ready.",
        )
        .required(),
        key(
            "faults",
            ValueType::Int(0, i64::MAX),
            "The new seed for faults and for random network and disk behavior.",
        ),
        key(
            "inputs",
            ValueType::Int(0, i64::MAX),
            "The new seed for the guests' random numbers.",
        ),
        key(
            "schedule",
            ValueType::Int(0, i64::MAX),
            "The new seed for vCPU scheduling.",
        ),
        key(
            "steps",
            ValueType::Int(0, 4096),
            "Schedules vCPUs by random priorities (PCT) for the first 4,096 atomic instructions and \
             futex calls after the fork. The priorities change at a few random points among the first \
             `steps` of those. `steps=0` switches vCPUs at every one instead. Requires this fork's \
             `schedule` key, and nodes with `interleave \"races\"` or `\"pct\"`.",
        ),
        key(
            "storms",
            ValueType::Bool,
            "Whether random faults come in [storms](#storms-ambushes-and-redraws).",
        ),
        key(
            "ambushes",
            ValueType::Bool,
            "Whether randomly timed crashes become [ambushes](#storms-ambushes-and-redraws).",
        ),
        key(
            "vary",
            ValueType::Bool,
            "Whether an [environment](design/search.md#environment) is drawn.",
        ).since(2),
        key(
            "sequences",
            ValueType::Bool,
            "Whether faults come in [sequences](design/search.md#sequences).",
        ).since(2),
        FORK_CALM,
        FORK_DENSE,
        key(
            "bursts",
            ValueType::Bool,
            "Whether workloads send their load in [bursts](design/search.md#load-in-bursts) around each \
             fault.",
        ).since(4),
        key(
            "lag",
            ValueType::Bool,
            "Whether one server is cut off under full load, so that it [falls \
             behind](design/search.md#lagging-members).",
        ).since(4),
        FORK_PROBE,
        FORK_TRIAL,
        FORK_QUIET_AFTER,
    ]],
};

/// The `shard` block.
pub static SHARD: SectionDef = SectionDef {
    name: "shard",
    doc: "Divides this scenario into `count` shards for `--partition`, which otherwise assigns \
     each whole scenario to one job. Job m of n runs shards m, m+n, and so on. Without \
     `--partition`, all shards run.",
    args: &["count"],
    variadic: false,
    groups: &[&[
        key("count", ValueType::Int(1, 4096), "The number of shards.").default("1"),
        key(
            "by",
            ValueType::Choice(&["seed", "variant"]),
            "What to divide: the seeds (by seed modulo `count`), or the variants of the matrix.",
        )
        .default("seed"),
    ]],
};

/// The `matrix` block.
pub static MATRIX: SectionDef = SectionDef {
    name: "matrix",
    doc: "Expands the file into several scenarios: one for each combination of the axes, and one \
     for each variant.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "axis",
            ValueType::Block(&AXIS),
            "A setting and the values to try for it.",
        )
        .many(),
        key(
            "exclude",
            ValueType::Map,
            "A combination to skip, given as axis names with values.",
        )
        .many(),
        key(
            "variant",
            ValueType::Named(&VARIANT),
            "An additional scenario that overrides some of the file's settings.",
        )
        .many(),
    ]],
};

/// The `axis` block of a matrix.
pub static AXIS: SectionDef = SectionDef {
    name: "axis",
    doc: "A setting and the values to try for it. The path lists the keys from the scenario down, \
     e.g. `kernel.name`, `network.lan.loss` or `node.n1.memory`.",
    args: &["path", "values"],
    variadic: true,
    groups: &[&[
        key(
            "path",
            ValueType::Text,
            "The setting, as keys and names separated by dots.",
        )
        .required(),
        key("values", ValueType::Any, "The values to try.").required(),
        key(
            "name",
            ValueType::Text,
            "The axis's label in variant names. The default is the last part of the path.",
        ),
    ]],
};

/// The `variant` block of a matrix.
pub static VARIANT: SectionDef = SectionDef {
    name: "variant",
    doc: "An additional scenario: the file's settings, overridden by those in this block. They \
     are merged as for `include`.",
    args: &["name"],
    variadic: false,
    groups: &[
        &[key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The variant's name.",
        )],
        BODY,
    ],
};
