//! The vocabulary of the `faults` block: triggers, random generators and the budget.

use super::kinds::KINDS;
use super::{KeyDef, NameKind, SectionDef, ValueType, key};

pub(super) const OPTIONAL: KeyDef = key(
    "optional",
    ValueType::Bool,
    "Whether the scenario can pass although this block was not [exercised](VERDICTS.md).",
)
.default("false");

const FOLLOWS: KeyDef = key(
    "follows",
    ValueType::Text,
    "The `name` of a fault. The trigger waits for that fault to begin, and fires at most once each time.",
).since(4);

/// The `at` trigger.
pub static AT: SectionDef = SectionDef {
    name: "at",
    doc: "Injects all faults in the block at a fixed time. Different kinds are applied in the \
     order of this table, and faults of one kind in file order.",
    args: &["time"],
    variadic: false,
    groups: &[
        &[key(
            "time",
            ValueType::Duration,
            "The time, counted from when all nodes are ready.",
        )
        .required()],
        &[OPTIONAL],
        KINDS,
    ],
};

/// The `every` trigger.
pub static EVERY: SectionDef = SectionDef {
    name: "every",
    doc: "Injects faults periodically.",
    args: &["period"],
    variadic: false,
    groups: &[
        &[
            key(
                "period",
                ValueType::Duration,
                "The interval between occurrences.",
            )
            .required(),
            key(
                "jitter",
                ValueType::Duration,
                "The maximum random delay of each occurrence.",
            )
            .default("0"),
            key(
                "start",
                ValueType::Duration,
                "The time of the first occurrence. The default is one period.",
            ),
            key(
                "until",
                ValueType::Duration,
                "The time at which the trigger stops. The default is the start of the quiet period.",
            ),
            key(
                "times",
                ValueType::Int(1, 1_000_000),
                "The maximum number of occurrences.",
            ),
        ],
        &[OPTIONAL],
        KINDS,
    ],
};

/// The `between` trigger.
pub static BETWEEN: SectionDef = SectionDef {
    name: "between",
    doc: "Injects faults at random times within an interval.",
    args: &["start", "end"],
    variadic: false,
    groups: &[
        &[
            key(
                "start",
                ValueType::Duration,
                "The inclusive start of the interval.",
            )
            .required(),
            key(
                "end",
                ValueType::Duration,
                "The exclusive end of the interval.",
            )
            .required(),
            key(
                "times",
                ValueType::Int(1, 1_000_000),
                "The number of occurrences.",
            )
            .default("1"),
        ],
        &[OPTIONAL],
        KINDS,
    ],
};

const SYSCALL: KeyDef = key(
    "syscall",
    ValueType::Choices(&[
        "sync",
        "fsync",
        "fdatasync",
        "write",
        "rename",
        "unlink",
        "truncate",
        "create",
        "open",
        "metadata",
        "store",
        "partial-write",
        "read",
        "lock",
        "send",
        "receive",
        "connect",
        "accept",
    ]),
    "The [kinds of system call](CALLS.md#calls) to wait for.",
)
.since(2)
.values_since(&[
    ("create", 3),
    ("read", 3),
    ("open", 4),
    ("metadata", 4),
    ("store", 4),
    ("partial-write", 4),
]);

/// The keys that select calls by their program and object.
pub(super) const CALL: &[KeyDef] = &[
    key(
        "program",
        ValueType::Text,
        "A glob pattern for the file name of the calling program.",
    ),
    key(
        "file",
        ValueType::Text,
        "A glob pattern for the absolute path of the call's file. `*` also matches `/`.",
    ),
    key(
        "port",
        ValueType::Int(1, 65_535),
        "The server's port, for a call on either end of a connection.",
    ),
];

/// The other keys that narrow `syscall`.
const OCCURRENCE: &[KeyDef] = &[
    key(
        "site",
        ValueType::Int(0, u32::MAX as i64),
        "The ID of a call site, from a search's report.",
    ),
    key(
        "nth",
        ValueType::Int(1, i64::MAX),
        "Fires at every nth matching call of a node.",
    )
    .default("1"),
    key(
        "start",
        ValueType::Duration,
        "The time from which calls count.",
    )
    .default("0"),
];

/// The `before` trigger.
static BEFORE: SectionDef = SectionDef {
    name: "before",
    doc: "Injects faults when a program makes a [system call](CALLS.md), before the kernel executes it. \
     A fault with `any=1` hits the calling node.",
    args: &[],
    variadic: false,
    groups: &[
        &[SYSCALL.required()],
        CALL,
        OCCURRENCE,
        &[
            key(
                "flush",
                ValueType::Int(1, 4),
                "Lets the call run until the disk is about to complete its flush with this number.",
            ),
            key(
                "on",
                ValueType::Names(NameKind::Selector),
                "The nodes to watch.",
            )
            .default("all"),
            key(
                "times",
                ValueType::Int(1, 1_000_000),
                "The maximum number of occurrences.",
            )
            .default("1"),
        ],
        &[FOLLOWS, OPTIONAL],
        KINDS,
    ],
};

/// The `edge` key of an `after` trigger.
pub const AFTER_EDGE: KeyDef = key(
    "edge",
    ValueType::Int(1 << 18, u32::MAX as i64),
    "The ID of a [coverage edge](design/search.md#edges) to wait for, from a finding.",
)
.since(3);

/// The `after` trigger.
pub static AFTER: SectionDef = SectionDef {
    name: "after",
    doc: "Injects faults after a guest sends an SDK event, a console matches a pattern, \
     another fault ends, or a [system call](CALLS.md) succeeds.",
    args: &["event"],
    variadic: false,
    groups: &[
        &[
            key("event", ValueType::Text, "The name of the SDK event."),
            key(
                "console",
                ValueType::Pattern,
                "Plain text or a `/regular expression/` to match on the console. It matches \
                 at most once per line and as soon as the text appears, even in a prompt \
                 without a line ending. An expression with `$` waits until the line ends or \
                 has been idle for 100 ms.",
            ),
            key(
                "role",
                ValueType::Text,
                "A [role](PROMISES.md#roles). The trigger fires when a node takes it, and at the start \
                 if one has it.",
            ).since(4),
            key(
                "fault",
                ValueType::Names(NameKind::FaultKind),
                "Fault kinds or families to wait for. The trigger fires when such a fault \
                 ends, or when an instantaneous one occurs: `after fault=\"partition\" { exec \
                 \"n1\" { command \"check\" } }`.",
            ),
            key(
                "on",
                ValueType::Names(NameKind::Selector),
                "The nodes to watch.",
            )
            .default("all"),
            key(
                "delay",
                ValueType::DurationRange,
                "The delay before the faults, or a range for a random delay.",
            )
            .default("0"),
            key(
                "times",
                ValueType::Int(1, 1_000_000),
                "The maximum number of occurrences.",
            )
            .default("1"),
            SYSCALL,
            AFTER_EDGE,
        ],
        CALL,
        OCCURRENCE,
        &[FOLLOWS, OPTIONAL],
        KINDS,
    ],
};

/// The `random` block.
pub static RANDOM: SectionDef = SectionDef {
    name: "random",
    doc: "Injects faults with random kinds, targets and times.",
    args: &["rate"],
    variadic: false,
    groups: &[&[
        key("rate", ValueType::Rate, "The average fault rate.").required(),
        key(
            "from",
            ValueType::Names(NameKind::FaultKind),
            "The fault kinds or families to choose from. The families are network, disk, \
             node, process, clock, memory, interrupt, operation and action.",
        )
        .default("network,disk,node,clock"),
        key(
            "except",
            ValueType::Names(NameKind::FaultKind),
            "Fault kinds or families to exclude.",
        ),
        key(
            "target",
            ValueType::Names(NameKind::Selector),
            "The nodes that may be affected.",
        )
        .default("all"),
        key(
            "spare-tests",
            ValueType::Bool,
            "Whether to leave out the nodes that have test commands, unless all targets do.",
        )
        .default("false"),
        key(
            "start",
            ValueType::Duration,
            "The time at which the generator starts.",
        )
        .default("0"),
        key(
            "until",
            ValueType::Duration,
            "The time at which the generator stops. The default is the start of the quiet period.",
        ),
        key(
            "for",
            ValueType::DurationRange,
            "The duration of each fault. Without this key, a search may also keep a node away until the \
             others have reacted, or until it is far behind.",
        )
        .default("100ms..3s"),
        key(
            "name",
            ValueType::Text,
            "The generator's name in reports. A fixed name keeps its random choices stable \
             when other generators are added.",
        ),
        OPTIONAL,
    ]],
};

/// The `budget` block.
pub static BUDGET: SectionDef = SectionDef {
    name: "budget",
    doc: "Limits on concurrent faults. A fault that would exceed them is postponed. Set them to \
     what the system claims to tolerate, so that every failure is a bug.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "nodes",
            ValueType::Count,
            "The maximum number of nodes that are down, paused or isolated at once: a \
             number, or `minority`.",
        ),
        key(
            "disks",
            ValueType::Count,
            "The maximum number of nodes whose disks are damaged over the whole run: a \
             number, or `minority`.",
        ),
        key(
            "faults",
            ValueType::Int(1, 10_000),
            "The maximum number of faults that are active at once.",
        ),
        key(
            "gap",
            ValueType::Duration,
            "The minimum pause between one fault and the next.",
        )
        .default("0"),
    ]],
};

/// The `variations` block.
static VARIATIONS: SectionDef = SectionDef {
    name: "variations",
    doc: "Makes the scenario a [regression test](DEBUGGING.md#checking-a-fix), as `minimize --keep` does. \
     Each seed injects the faults on other replicas, and at nearby times and calls.",
    args: &["property"],
    variadic: false,
    groups: &[&[
        key(
            "property",
            ValueType::Text,
            "The property that failed. The test is inconclusive without it.",
        )
        .required(),
        key(
            "seed",
            ValueType::Int(0, i64::MAX),
            "The seed that injects the faults as they are written.",
        )
        .required(),
        key(
            "failures",
            ValueType::Int(0, i64::MAX),
            "How many of the other seeds failed before the fix. With fewer than 10, a pass is inconclusive.",
        )
        .required(),
        key(
            "after-writes",
            ValueType::Bool,
            "Whether the bug needs a fault after a write or, without clients, after a server has begun to \
             listen. The test is inconclusive if few runs have one.",
        ),
        key(
            "canary",
            ValueType::Text,
            "The [canary](VERDICTS.md#canaries) that the test caught before the fix, and must still catch.",
        ),
        key(
            "aimed-from",
            ValueType::Int(0, i64::MAX),
            "From this seed on, the faults wait for nearby system calls of the programs, such as a sync.",
        )
        .since(5),
    ]],
};

/// The `faults` block.
pub static FAULTS: SectionDef = SectionDef {
    name: "faults",
    doc: "The faults to inject, and when. All times are virtual and count from when all nodes are ready.",
    args: &[],
    variadic: false,
    groups: &[&[
        key("at", ValueType::Block(&AT), "Faults at a fixed time.").many(),
        key("every", ValueType::Block(&EVERY), "Periodic faults.").many(),
        key(
            "between",
            ValueType::Block(&BETWEEN),
            "Faults at random times within an interval.",
        )
        .many(),
        key(
            "after",
            ValueType::Block(&AFTER),
            "Faults after an event, a console line, another fault or a system call.",
        )
        .many(),
        key(
            "before",
            ValueType::Block(&BEFORE),
            "Faults before a system call.",
        )
        .many(),
        key(
            "vary",
            ValueType::Bool,
            "Whether each seed draws its own [environment](design/search.md#environment).",
        ).since(2)
        .default("false"),
        key(
            "deployment",
            ValueType::Bool,
            "Whether the search of a stack with a check has [the faults of a deployment](COMPOSE.md#faults), \
             as far as `tolerates` does not limit them.",
        ).since(5)
        .default("false"),
        key(
            "dense",
            ValueType::Bool,
            "Whether each seed is a [dense timeline](design/search.md#dense-timelines), with load in \
             bursts.",
        ).since(4)
        .default("false"),
        key(
            "random",
            ValueType::Block(&RANDOM),
            "Faults with random kinds, targets and times.",
        )
        .many(),
        key(
            "random-actions",
            ValueType::Bool,
            "Whether [actions](WORKLOADS.md#actions) start four times a second if no `random` block \
             draws them.",
        ).since(3)
        .default("true"),
        key(
            "exhaustive",
            ValueType::Choices(&["process-kill", "power-loss", "call-error", "sync-error"]),
            "Makes a search try these faults at every call on a mounted disk, and then stop. Plain runs get \
             none of them. `sync-error` is `call-error` at syncs alone. See \
             [crash tests](CRASH-TEST-REFERENCE.md#faults).",
        ).since(3).values_since(&[("sync-error", 4)]),
        key(
            "variations",
            ValueType::Block(&VARIATIONS),
            "Variations of the faults, one for each seed.",
        ),
        key(
            "budget",
            ValueType::Block(&BUDGET),
            "Limits on concurrent faults.",
        ),
        key(
            "quiet",
            ValueType::Duration,
            "The length of the fault-free period at the end of the run. When it begins, all \
             faults are healed, stopped nodes restart, and liveness checks start. With a \
             `workload` or `service-checks`, the default is 10 seconds. They replace up to a third of a \
             workload's run, and the rest is added to the run's `duration`.",
        )
        .default("0"),
    ]],
};
