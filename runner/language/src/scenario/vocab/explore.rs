//! The vocabulary of searches.

use super::fault::CALL;
use super::{NameKind, SectionDef, ValueType, key};

/// The `log` block of `explore`.
pub static LOG: SectionDef = SectionDef {
    name: "log",
    doc: "Extracts state from a program's log, for programs that do not use the SDK. The search \
     treats the latest match on each node as a published value: the first capture group, or \
     else the whole match. `highest` and `lowest` can optimize integer values.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key("name", ValueType::Text, "The name of the value.").required(),
        key(
            "console",
            ValueType::Pattern,
            "The pattern to match on console lines, e.g. `/became (leader|follower)/`.",
        )
        .required(),
    ]],
};

static SITES: SectionDef = SectionDef {
    name: "sites",
    doc: "Restricts the faults that a search aims at [call sites](design/search.md#call-sites) and flushes. \
     A call must match all keys of one `sites` block.",
    args: &[],
    variadic: false,
    groups: &[CALL],
};

/// The `explore` block.
pub static EXPLORE: SectionDef = SectionDef {
    name: "explore",
    doc: "The settings of a search, which forks the cluster from snapshots and varies faults, \
     inputs or vCPU scheduling in each branch.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "mode",
            ValueType::Choice(&["hybrid", "faults", "inputs", "schedule", "random"]),
            "What the search varies: `faults`, the guests' random choices (`inputs`), vCPU \
             scheduling (`schedule`), or only the seed (`random`). `hybrid` varies the first three.",
        )
        .default("hybrid"),
        key(
            "techniques",
            ValueType::Choices(&[
                "corpus",
                "environment",
                "sequences",
                "call-sites",
                "crash-states",
                "transitions",
                "edges",
                "first-start",
                "calm",
                "dense",
                "lag",
                "trials",
            ]),
            "The [techniques](EXPLORING.md#techniques) to use. The default depends on the scenario.",
        ),
        key(
            "sites",
            ValueType::Block(&SITES),
            "The call sites at which faults may be aimed. The default is all.",
        )
        .many(),
        key(
            "rounds",
            ValueType::Int(1, 1_000_000_000),
            "The number of rounds.",
        )
        .default("100"),
        key(
            "branches",
            ValueType::Int(1, 65_536),
            "The number of branches per round.",
        )
        .default("8"),
        key(
            "islands",
            ValueType::Int(1, 16_384),
            "The number of [islands](DISTRIBUTED.md#islands), which search in parallel. With more than \
             one, a round is one epoch of every island.",
        )
        .default("1"),
        key(
            "epoch-instructions",
            ValueType::Int(1, i64::MAX),
            "The guest instructions that an island executes in one epoch.",
        )
        .default("4000000000"),
        key(
            "exchange",
            ValueType::Bool,
            "Whether islands adopt snapshots that other islands have found.",
        )
        .default("true"),
        key(
            "depth",
            ValueType::Int(1, 65_536),
            "The maximum number of forks on the path to a branch.",
        )
        .default("64"),
        key(
            "coverage",
            ValueType::Choices(&["cpu", "kernel", "sancov", "kcov", "none"]),
            "The [code coverage](EXPLORING.md#coverage) that guides the search, in addition \
             to the state that guests publish. `cpu` uses the branch edges that the emulated \
             CPU records in user programs of any language, and `kernel` adds those of the \
             kernel. `sancov` and `kcov` use the edges that instrumented programs and kernels \
             report. A list selects the narrowest source that includes all of its items.",
        )
        .default("cpu"),
        key(
            "coverage-on",
            ValueType::Names(NameKind::Selector),
            "The nodes whose coverage counts. The default is all but the clients.",
        ),
        key(
            "log",
            ValueType::Block(&LOG),
            "State to extract from console output.",
        )
        .many(),
        key(
            "plateau",
            ValueType::Int(1, 1_000_000_000),
            "Stops after this many consecutive rounds that find nothing new.",
        ),
        key(
            "highest",
            ValueType::Texts,
            "Published numbers to maximize, such as a replication lag or a queue length. The \
             search also branches from the snapshots in which any node had the highest value.",
        )
        .many(),
        key(
            "lowest",
            ValueType::Texts,
            "Published numbers to minimize, such as free space.",
        )
        .many(),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed of the search.",
        )
        .default("1"),
        key(
            "checkpoint-every",
            ValueType::Duration,
            "The interval between the snapshots that branches can start from.",
        )
        .default("500ms"),
        key(
            "stop-after",
            ValueType::Int(0, 1_000_000),
            "Stops after this many distinct findings. With 0, the search runs all its rounds.",
        )
        .default("1"),
        key(
            "minimize",
            ValueType::Bool,
            "Whether to reduce each finding to the fewest faults that still reproduce it.",
        )
        .default("true"),
        key(
            "wall-limit",
            ValueType::Duration,
            "The limit on the search's wall-clock time on the host.",
        )
        .default("1h"),
    ]],
};
