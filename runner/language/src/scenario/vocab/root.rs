//! The scenario itself, how it is run, and how one file becomes several.

use super::cluster::{GUEST, KERNEL, NODE, TEMPLATE};
use super::fault::FAULTS;
use super::network::NETWORK;
use super::property::PROPERTIES;
use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// The keys that a scenario has, and a variant may change.
const BODY: &[KeyDef] = &[
    key(
        "description",
        ValueType::Text,
        "What the scenario is about, in a sentence; shown in reports.",
    ),
    key(
        "tag",
        ValueType::Names(NameKind::Tag),
        "Labels of the scenario, for `chaosrun list -E 'tag(=slow)'`.",
    )
    .many(),
    key(
        "kernel",
        ValueType::Block(&KERNEL),
        "The kernel that every node boots, unless it names its own.",
    )
    .default("debian"),
    key(
        "suite",
        ValueType::Text,
        "The Debian suite that packages and kernels come from, such as `trixie`; `bookworm` on every host \
         if none is named. With a day, as in `bookworm@2026-12-23`, it is the suite as it was then, so that \
         a run next year is the same. [More](PACKAGES.md).",
    ),
    key(
        "model",
        ValueType::Int(1, super::NEWEST_MODEL as i64),
        "Pins the machine model, so that an upgrade of chaosrun does not change what a seed does. The \
         default is the newest. [More](COMPATIBILITY.md#machine-models).",
    ),
    key(
        "engine",
        ValueType::Choice(&["auto", "exact", "kvm"]),
        "What executes the nodes' instructions: the exact engine, this host's KVM, or what fits.",
    )
    .default("auto"),
    key(
        "date",
        ValueType::Date,
        "What the nodes' clocks show at power-on: a date (midnight UTC) or an RFC 3339 time such as \
         `2026-12-26T12:00:00Z`, from 1970 to 2199. The host's date is never used, so set this if \
         certificates or tokens are not yet valid on the default date.",
    )
    .default("2024-01-01"),
    key("guest", ValueType::Named(&GUEST), "A program that nodes run.").many(),
    key(
        "network",
        ValueType::Named(&NETWORK),
        "A network that nodes are on.",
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
        "A machine of the cluster, or several alike.",
    )
    .many(),
    key(
        "leave-out",
        ValueType::Texts,
        "Names of nodes that are not there after all, although an included file or `replicas` has them.",
    )
    .many(),
    key(
        "ready",
        ValueType::Block(&READY),
        "When a node counts as started. The times of the scenario begin when all are.",
    ),
    key("faults", ValueType::Block(&FAULTS), "What goes wrong, and when."),
    key("properties", ValueType::Block(&PROPERTIES), "What must hold."),
    key(
        "run",
        ValueType::Block(&RUN),
        "How long a run is, and with which seeds.",
    ),
    key(
        "explore",
        ValueType::Block(&EXPLORE),
        "How to search for other timelines, beyond one run per seed.",
    ),
    key(
        "shard",
        ValueType::Block(&SHARD),
        "How to divide the work among several CI jobs.",
    ),
];

/// A whole scenario.
pub static ROOT: SectionDef = SectionDef {
    name: "scenario",
    doc: "One test: a cluster, what goes wrong in it, and what must hold. In KDL it is \
        the node `scenario`; in TOML it is the file.",
    args: &["name"],
    variadic: false,
    groups: &[
        &[
            key(
                "name",
                ValueType::Name(NameKind::Definition),
                "The scenario's name; reports and output folders are named after it.",
            )
            .required(),
            key(
                "schema",
                ValueType::Int(1, i64::MAX),
                "The version of this language that the file is written in; there is one so far.",
            )
            .required(),
            key(
                "include",
                ValueType::Block(&INCLUDE),
                "Another file whose settings are taken over; what this file says itself wins.",
            )
            .many(),
            key(
                "matrix",
                ValueType::Block(&MATRIX),
                "Several scenarios from one file.",
            ),
        ],
        BODY,
    ],
};

/// Another file.
pub static INCLUDE: SectionDef = SectionDef {
    name: "include",
    doc: "Takes over the settings of another file, in either language. Nodes, networks, \
        guests and disks are joined by their names, faults and properties are added, \
        and any other key of this file replaces the included one. A guest that is made of \
        something here (`binary`) is not made of what that file says (`crate`).",
    args: &["path"],
    variadic: false,
    groups: &[&[
        key("path", ValueType::Path, "The file, relative to this one.").required(),
        key(
            "variant",
            ValueType::Text,
            "Which variant of that file's matrix is taken over, as `chaosrun list` shows it; without \
             this, the matrix is.",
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
            ]),
            "Blocks of that file that are not taken over.",
        ),
    ]],
};

/// When a node counts as started.
pub static READY: SectionDef = SectionDef {
    name: "ready",
    doc: "When a node counts as started: when its guest calls `setup_complete`, unless \
        something else is given here. The clock of the scenario is at zero when all \
        nodes are ready.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "within",
            ValueType::Duration,
            "How long starting may take, in virtual time, before the run ends as an \
             error. It ends at once when a node can't become ready any more.",
        )
        .default("60s"),
        key(
            "console",
            ValueType::Pattern,
            "Ready when the console shows this, for guests without the SDK: a piece \
             of text, or `/a regular expression/`, in a line or in a prompt whose \
             line does not end, as with `after console=`.",
        ),
        key(
            "event",
            ValueType::Text,
            "Ready when the guest sends the SDK event of this name.",
        ),
        key(
            "after",
            ValueType::Duration,
            "Ready this long after power-on, for guests that tell nothing.",
        ),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed by which all nodes get ready. The run's own decides from then on, so that runs \
             with many seeds of servers that start slowly have that done once. Guest kernels reseed \
             their random generator at that point; a generator that a program seeded earlier keeps its \
             state.",
        ),
    ]],
};

/// A run.
pub static RUN: SectionDef = SectionDef {
    name: "run",
    doc: "How long a run is, and with which seeds.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "duration",
            ValueType::Duration,
            "How long the run is, in virtual time, from the moment when all nodes are ready.",
        )
        .default("30s"),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed that every random choice is drawn from.",
        )
        .default("1"),
        key(
            "seeds",
            ValueType::SeedRange,
            "Several runs, one per seed, both ends included: \"1..20\".",
        ),
        key(
            "hash-every",
            ValueType::Duration,
            "How often the state of the whole cluster is hashed, to prove that runs are identical.",
        )
        .default("100ms"),
        key(
            "stop-on-failure",
            ValueType::Bool,
            "Whether the run ends at the first property that fails.",
        )
        .default("true"),
        key(
            "wall-limit",
            ValueType::Duration,
            "How long the run may take on the host's clock before it ends as inconclusive.",
        )
        .default("10m"),
        key(
            "fork",
            ValueType::Block(&FORK),
            "From a moment on, other random choices. `chaosrun explore` writes this to say how \
             it came to what it found.",
        )
        .many(),
        key(
            "decide",
            ValueType::Block(&DECIDE),
            "A single random choice that is made in advance. `chaosrun causes` names those that a \
             failure needs.",
        )
        .many(),
        key(
            "redraw",
            ValueType::Block(&REDRAW),
            "A few random choices that another seed makes. `chaosrun explore` writes this, too.",
        )
        .many(),
    ]],
};

/// Decisions of another seed.
pub static REDRAW: SectionDef = SectionDef {
    name: "redraw",
    doc: "Random choices in a row that another seed makes. All others stay as they are.",
    args: &["stream"],
    variadic: false,
    groups: &[&[
        key(
            "stream",
            ValueType::Text,
            "Their [stream](DETERMINISM.md#streams), e.g. `n1/sdk/moves`.",
        )
        .required(),
        key(
            "number",
            ValueType::Int(0, i64::MAX),
            "Which choice of that stream is the first, from 0.",
        )
        .required(),
        key("count", ValueType::Int(1, i64::MAX), "How many they are.").default("1"),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed that makes them.",
        )
        .required(),
    ]],
};

/// State that is read from consoles.
pub static LOG: SectionDef = SectionDef {
    name: "log",
    doc: "State that a program shows in its log, for programs that know nothing of the SDK. To the search \
        the last match on each node is a published value: what the first group matched, or else the \
        whole pattern. Whole numbers can be driven by `highest` and `lowest`.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key("name", ValueType::Text, "The name of the value.").required(),
        key(
            "console",
            ValueType::Pattern,
            "What a line shows, e.g. `/became (leader|follower)/`.",
        )
        .required(),
    ]],
};

/// One decision.
pub static DECIDE: SectionDef = SectionDef {
    name: "decide",
    doc: "One random choice, whatever the seed: a frame that is lost, a turn of a vCPU, a number of a \
        program. All others stay as they are. [Which there are](DETERMINISM.md#streams).",
    args: &["stream"],
    variadic: false,
    groups: &[&[
        key(
            "stream",
            ValueType::Text,
            "The stream that it is drawn from, e.g. `net/lan/n1->n2/drop`.",
        )
        .required(),
        key(
            "number",
            ValueType::Int(0, i64::MAX),
            "Which choice of that stream it is, from 0.",
        )
        .required(),
        key(
            "value",
            ValueType::Int(0, i64::MAX),
            "What comes of it. A value that is not possible counts as the nearest one that is.",
        )
        .required(),
    ]],
};

/// Other decisions from a moment on.
pub static FORK: SectionDef = SectionDef {
    name: "fork",
    doc: "From a moment on, random choices are drawn from other seeds. Those about which nothing is \
        said go on as before.",
    args: &["time"],
    variadic: false,
    groups: &[&[
        key(
            "time",
            ValueType::Duration,
            "The moment, counted from when all nodes are ready.",
        )
        .required(),
        key(
            "faults",
            ValueType::Int(0, i64::MAX),
            "The seed of faults, and of what networks and disks do.",
        ),
        key(
            "inputs",
            ValueType::Int(0, i64::MAX),
            "The seed of the guests' random numbers.",
        ),
        key(
            "schedule",
            ValueType::Int(0, i64::MAX),
            "The seed of the turns of vCPUs.",
        ),
        key(
            "steps",
            ValueType::Int(0, 4096),
            "With `schedule`, on nodes with `interleave \"races\"` or `\"pct\"`: for the next 4,096 \
            atomic instructions and futex calls vCPUs run by priorities, which change at a few of the first \
            so many (PCT). With 0 they take turns at each.",
        ),
        key(
            "storms",
            ValueType::Bool,
            "Whether faults that are drawn come in storms: close behind each other, and mostly on one \
            node. Kinds, targets, windows and the budget hold; `random` draws more than its rate says.",
        ),
        key(
            "ambushes",
            ValueType::Bool,
            "Whether crashes whose moments are drawn wait for a node that has unflushed writes, or has just \
            told something rare. The same holds as in storms.",
        ),
    ]],
};

/// The search for other timelines.
pub static EXPLORE: SectionDef = SectionDef {
    name: "explore",
    doc: "Searches for other timelines: forks the cluster at checkpoints and changes \
        faults, inputs or the interleaving of instructions.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "mode",
            ValueType::Choice(&["hybrid", "faults", "inputs", "schedule", "random"]),
            "What is changed: fault schedules, the guests' random choices, the \
             interleaving of vcpus, all three in turn (`hybrid`), or the seed alone \
             (`random`).",
        )
        .default("hybrid"),
        key(
            "rounds",
            ValueType::Int(1, 1_000_000_000),
            "How many rounds of forking and judging.",
        )
        .default("100"),
        key(
            "branches",
            ValueType::Int(1, 65_536),
            "How many branches each round forks.",
        )
        .default("8"),
        key(
            "depth",
            ValueType::Int(1, 65_536),
            "How many forks deep a branch may be.",
        )
        .default("64"),
        key(
            "coverage",
            ValueType::Choices(&["cpu", "kernel", "sancov", "kcov", "none"]),
            "What counts as new ground, besides what guests show of their state: `cpu` for branches of \
             programs that go another way than ever before, which the processor itself sees in all \
             programs, whatever they are written in; `kernel` for those of kernels as well; `sancov` and \
             `kcov` for what instrumented programs and kernels tell. Several kinds mean the narrowest \
             one that includes them all. [More](EXPLORING.md#coverage).",
        )
        .default("cpu"),
        key(
            "coverage-on",
            ValueType::Names(NameKind::Selector),
            "The nodes whose coverage counts; without it, all.",
        ),
        key("log", ValueType::Block(&LOG), "State that is read from consoles.").many(),
        key(
            "plateau",
            ValueType::Int(1, 1_000_000_000),
            "Stops after so many rounds in a row that brought nothing new.",
        ),
        key(
            "highest",
            ValueType::Texts,
            "Names of published numbers that the search drives up, such as a lag or the length of a queue: \
             it also goes on from the moments at which any node had the most.",
        )
        .many(),
        key(
            "lowest",
            ValueType::Texts,
            "Names of published numbers that the search drives down, such as free space.",
        )
        .many(),
        key("seed", ValueType::Int(0, i64::MAX), "The seed of the search.").default("1"),
        key(
            "checkpoint-every",
            ValueType::Duration,
            "How far apart the moments are that can be forked.",
        )
        .default("500ms"),
        key(
            "stop-after",
            ValueType::Int(0, 1_000_000),
            "Stops after so many distinct findings; 0 goes on to the last round.",
        )
        .default("1"),
        key(
            "minimize",
            ValueType::Bool,
            "Whether each finding is reduced to the fewest faults that still show it.",
        )
        .default("true"),
        key(
            "wall-limit",
            ValueType::Duration,
            "How long the search may take on the host's clock.",
        )
        .default("1h"),
    ]],
};

/// Dividing the work.
pub static SHARD: SectionDef = SectionDef {
    name: "shard",
    doc: "Divides this scenario into `count` parts for `--partition`, which otherwise gives each scenario to \
        one job. Job m of n runs the parts m, m+n, and so on; without `--partition` all parts run.",
    args: &["count"],
    variadic: false,
    groups: &[&[
        key("count", ValueType::Int(1, 4096), "How many parts there are.").default("1"),
        key(
            "by",
            ValueType::Choice(&["seed", "variant"]),
            "What is divided: the seeds (part = seed modulo `count`), or the variants of the matrix.",
        )
        .default("seed"),
    ]],
};

/// Several scenarios from one file.
pub static MATRIX: SectionDef = SectionDef {
    name: "matrix",
    doc: "Several scenarios from one file: one per combination of the axes, and one per variant.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "axis",
            ValueType::Block(&AXIS),
            "A setting and the values that it takes in turn.",
        )
        .many(),
        key(
            "exclude",
            ValueType::Map,
            "A combination that is left out: the axes' names with the values.",
        )
        .many(),
        key(
            "variant",
            ValueType::Named(&VARIANT),
            "A scenario of its own, with settings that replace those of the file.",
        )
        .many(),
    ]],
};

/// A setting that takes several values in turn.
pub static AXIS: SectionDef = SectionDef {
    name: "axis",
    doc: "A setting and the values that it takes in turn. The path names the keys from \
        the scenario inwards, e.g. `kernel.name`, `network.lan.loss`, `node.n1.memory`.",
    args: &["path", "values"],
    variadic: true,
    groups: &[&[
        key(
            "path",
            ValueType::Text,
            "The setting, as keys and names parted by dots.",
        )
        .required(),
        key("values", ValueType::Any, "The values.").required(),
        key(
            "name",
            ValueType::Text,
            "What the axis is called in names of variants; by default the last part of the path.",
        ),
    ]],
};

/// A scenario of its own.
pub static VARIANT: SectionDef = SectionDef {
    name: "variant",
    doc: "A scenario of its own, made of the file's settings and those in this block, \
        which win. Joined as by `include`.",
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
