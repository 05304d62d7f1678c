//! The vocabulary of the `properties` block: the checks that decide whether a run passes.

use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// The values of `history model=`.
pub const HISTORY_MODELS: &[&str] = &[
    "list-append",
    "rw-register",
    "register",
    "cas-register",
    "kv",
    "mutex",
    "set",
    "counter",
    "bank",
    "queue",
    "stream",
    "long-fork",
    "unique-ids",
    "fencing-tokens",
];

/// The values of `history level=`.
pub const ISOLATION_LEVELS: &[&str] = &[
    "read-uncommitted",
    "read-committed",
    "snapshot-isolation",
    "repeatable-read",
    "serializable",
    "strong-session-read-committed",
    "strong-session-snapshot-isolation",
    "strong-session-serializable",
    "strong-read-committed",
    "strong-snapshot-isolation",
    "strict-serializable",
];

/// The values of `history allow=`.
pub const TOLERATED_ANOMALIES: &[&str] = &["stale-reads", "duplicates", "negative-balances"];

const NAMED: &[KeyDef] = &[key(
    "name",
    ValueType::Text,
    "The message of the SDK assertion. With `console`, the name of the property.",
)];

const WHERE: &[KeyDef] = &[
    key(
        "console",
        ValueType::Pattern,
        "Plain text or a `/regular expression/` to match on the nodes' consoles. Incomplete \
         lines are matched too, as with `after console=`.",
    ),
    key(
        "on",
        ValueType::Names(NameKind::Selector),
        "The nodes whose consoles are checked.",
    )
    .default("all"),
];

const WHEN: &[KeyDef] = &[
    key(
        "within",
        ValueType::Duration,
        "The deadline, counted from `after`.",
    )
    .default("10s"),
    key(
        "after",
        ValueType::Choice(&["start", "quiet", "last-fault"]),
        "The point from which the deadline counts: the start of the run, the start of the \
         quiet period, or the end of the last fault.",
    )
    .default("quiet"),
];

const VALUE: &[KeyDef] = &[
    key(
        "name",
        ValueType::Text,
        "The name under which the guests publish the value.",
    )
    .required(),
    key(
        "on",
        ValueType::Names(NameKind::Selector),
        "The nodes whose values are checked.",
    )
    .default("all"),
];

macro_rules! section {
    ($id:ident, $name:literal, $args:expr, $variadic:literal, $doc:literal, [$($group:expr),+ $(,)?]) => {
        static $id: SectionDef = SectionDef {
            name: $name,
            doc: $doc,
            args: $args,
            variadic: $variadic,
            groups: &[$($group),+],
        };
    };
}

section!(
    ASSERTIONS,
    "assertions",
    &[],
    false,
    "Checks the guests' SDK assertions, each as a property of its own.",
    [&[
        key(
            "only",
            ValueType::Texts,
            "Checks only the assertions with these messages."
        ),
        key(
            "except",
            ValueType::Texts,
            "Skips the assertions with these messages."
        ),
    ]]
);
section!(
    ALWAYS,
    "always",
    &["name"],
    false,
    "The named SDK assertion must hold whenever it is reached. With `console`, every line of \
     the selected consoles must match the pattern.",
    [NAMED, WHERE]
);
section!(
    NEVER,
    "never",
    &["name"],
    false,
    "The named SDK assertion must never be reached. With `console`, no line of the selected \
     consoles may match the pattern.",
    [NAMED, WHERE]
);
section!(
    SOMETIMES,
    "sometimes",
    &["name"],
    false,
    "The named SDK assertion must hold at least once across all runs. With `console`, the \
     pattern must match at least once.",
    [NAMED, WHERE]
);
section!(
    EVENTUALLY,
    "eventually",
    &["name"],
    false,
    "A liveness check: before the deadline, the named SDK assertion must hold, or the \
     pattern must match on every selected console. With `after=\"quiet\"`, only the quiet \
     period counts. For an event that needs to happen only once, such as an election, use \
     `sometimes` or `after=\"start\"`.",
    [NAMED, WHERE, WHEN]
);
section!(
    REACHABLE,
    "reachable",
    &["name"],
    false,
    "The named SDK reachability assertion must be reached at least once across all runs. With \
     `console`, this is the same as `sometimes`.",
    [NAMED, WHERE]
);
section!(
    EXIT,
    "exit",
    &["on"],
    true,
    "The guests' programs must exit with an allowed code.",
    [&[
        key(
            "on",
            ValueType::Names(NameKind::Selector),
            "The nodes to check."
        )
        .default("all"),
        key(
            "process",
            ValueType::Name(NameKind::Process),
            "The guest to check. The default is all guests of those nodes."
        ),
        key("code", ValueType::Ints(0, 255), "The allowed exit codes.").default("0"),
        key(
            "required",
            ValueType::Bool,
            "Whether the program must have exited by the end of the run."
        )
        .default("false"),
    ]]
);
section!(
    SERVICE_CHECKS,
    "service-checks",
    &["enabled"],
    false,
    "Adds the properties `services-recover` and `no-crash`, and notes about new error messages. \
     Enabled by default in a scenario with a `workload`. See \
     [service checks](WORKLOADS.md#service-checks).",
    [&[key(
        "enabled",
        ValueType::Bool,
        "Set to `#false` to disable the checks."
    )
    .default("true")]]
);
section!(
    NO_PANIC,
    "no-panic",
    &["enabled"],
    false,
    "No kernel may panic, and no program may die from a signal that a fault did not send. \
     Enabled by default.",
    [&[
        key(
            "enabled",
            ValueType::Bool,
            "Set to `#false` to disable the check."
        )
        .default("true"),
        key(
            "on",
            ValueType::Names(NameKind::Selector),
            "The nodes to check."
        )
        .default("all"),
    ]]
);
section!(
    NO_HANG,
    "no-hang",
    &["enabled"],
    false,
    "No node may spin with interrupts disabled or halt forever, unless a fault is affecting \
     it. Enabled by default.",
    [&[
        key(
            "enabled",
            ValueType::Bool,
            "Set to `#false` to disable the check."
        )
        .default("true"),
        key(
            "within",
            ValueType::Duration,
            "How long a node may be stuck before the check fails."
        )
        .default("10s"),
        key(
            "on",
            ValueType::Names(NameKind::Selector),
            "The nodes to check."
        )
        .default("all"),
    ]]
);
section!(
    PROGRESS,
    "progress",
    &["name"],
    false,
    "A published value must increase before the deadline, once the faults are over. The \
     first value published does not count as an increase.",
    [VALUE, WHEN]
);
section!(
    CONVERGE,
    "converge",
    &["name"],
    false,
    "A published value must become equal on all selected nodes before the deadline.",
    [VALUE, WHEN]
);
section!(
    UNIQUE,
    "unique",
    &["name"],
    false,
    "At most one node may publish the value for each value of `per`, e.g. one leader per term.",
    [
        VALUE,
        &[key(
            "per",
            ValueType::Text,
            "The published value that defines the scope of uniqueness, e.g. `term`."
        ),]
    ]
);
section!(
    MONOTONIC,
    "monotonic",
    &["name"],
    false,
    "A published value must never decrease on any node.",
    [
        VALUE,
        &[
            key(
                "strict",
                ValueType::Bool,
                "Whether the value must strictly increase."
            )
            .default("false"),
            key(
                "across-restarts",
                ValueType::Bool,
                "Whether the check also applies across restarts."
            )
            .default("true"),
        ]
    ]
);
section!(
    LINEARIZABLE,
    "linearizable",
    &["name"],
    false,
    "The named history must be linearizable: some order of its operations that respects real \
     time must explain every result. Numbers of any size are compared by value, so `1` equals \
     `1.0`. A violation shows the smallest part of the history that no order explains. For a \
     `set`, clients record `add`, `remove` and `contains` of an element, and `read`, which \
     returns all elements. A history in which no completed operation read anything is \
     inconclusive. See the [history formats](HISTORIES.md).",
    [&[
        key(
            "name",
            ValueType::Text,
            "The name under which clients record their operations."
        )
        .required(),
        key(
            "model",
            ValueType::Choice(&["register", "cas-register", "set", "queue", "kv", "mutex"]),
            "The data type that the operations act on."
        )
        .required(),
    ]]
);
section!(
    APPEND_LIST,
    "append-list",
    &["name"],
    false,
    "The named history of transactions, which append to lists and read them, must satisfy an \
     isolation level. `read-committed` forbids G0 and G1; `snapshot-isolation` also G-single, \
     G-nonadjacent and lost updates; `serializable` also G2-item; `strict-serializable` also \
     cycles through real time. A history in which no committed transaction read a list is \
     inconclusive. See the [history formats](HISTORIES.md).",
    [&[
        key(
            "name",
            ValueType::Text,
            "The name under which clients record their transactions."
        )
        .required(),
        key(
            "level",
            ValueType::Choice(ISOLATION_LEVELS),
            "The isolation level to check."
        )
        .default("strict-serializable"),
    ]]
);
section!(
    HISTORY,
    "history",
    &["name"],
    false,
    "The named history of client operations must satisfy a model. A history that does not test the \
     model, such as one without reads, is inconclusive. See the [history formats](HISTORIES.md).",
    [&[
        key(
            "name",
            ValueType::Text,
            "The name under which clients record their operations."
        )
        .required(),
        key(
            "model",
            ValueType::Choice(HISTORY_MODELS),
            "The data type or guarantee to check."
        )
        .required(),
        key(
            "level",
            ValueType::Choice(ISOLATION_LEVELS),
            "The isolation level of `list-append` and `rw-register`. The default is \
             `strict-serializable`."
        ),
        key(
            "total",
            ValueType::Int(0, 1 << 53),
            "The sum of a `bank`'s accounts. The default is that of the first read."
        ),
        key(
            "allow",
            ValueType::Choices(TOLERATED_ANOMALIES),
            "Behaviors that do not count as violations."
        ),
    ]]
);
section!(
    CUSTOM,
    "custom",
    &["name"],
    false,
    "A checker that a Rust program has [registered](CI.md#custom-checkers) must pass. Under any \
     other program, such as the `chaosrun` command, the property is inconclusive.",
    [&[key("name", ValueType::Text, "The checker's registered name.").required()]]
);

/// The `properties` block.
pub static PROPERTIES: SectionDef = SectionDef {
    name: "properties",
    doc: "The conditions that a run must satisfy. Each becomes a test case in the report. \
     `no-panic` and `no-hang` are checked unless you disable them. A violated SDK assertion \
     fails the run even without `assertions`.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "assertions",
            ValueType::Block(&ASSERTIONS),
            "The guests' SDK assertions hold.",
        ),
        key(
            "always",
            ValueType::Block(&ALWAYS),
            "An assertion or pattern holds every time.",
        )
        .many(),
        key(
            "never",
            ValueType::Block(&NEVER),
            "An assertion is never reached, or a pattern never matches.",
        )
        .many(),
        key(
            "sometimes",
            ValueType::Block(&SOMETIMES),
            "An assertion or pattern holds at least once.",
        )
        .many(),
        key(
            "eventually",
            ValueType::Block(&EVENTUALLY),
            "An assertion or pattern holds before a deadline.",
        )
        .many(),
        key(
            "reachable",
            ValueType::Block(&REACHABLE),
            "An assertion is reached at least once.",
        )
        .many(),
        key(
            "exit",
            ValueType::Block(&EXIT),
            "Programs exit with an allowed code.",
        )
        .many(),
        key(
            "no-panic",
            ValueType::Block(&NO_PANIC),
            "No kernel or program panics or crashes.",
        ),
        key("no-hang", ValueType::Block(&NO_HANG), "No node hangs."),
        key(
            "service-checks",
            ValueType::Block(&SERVICE_CHECKS),
            "Services recover from faults and do not crash.",
        ),
        key(
            "progress",
            ValueType::Block(&PROGRESS),
            "A published value increases after the faults.",
        )
        .many(),
        key(
            "converge",
            ValueType::Block(&CONVERGE),
            "All nodes agree on a published value before a deadline.",
        )
        .many(),
        key(
            "unique",
            ValueType::Block(&UNIQUE),
            "At most one node publishes a value.",
        )
        .many(),
        key(
            "monotonic",
            ValueType::Block(&MONOTONIC),
            "A published value never decreases.",
        )
        .many(),
        key(
            "linearizable",
            ValueType::Block(&LINEARIZABLE),
            "A history is linearizable.",
        )
        .many(),
        key(
            "append-list",
            ValueType::Block(&APPEND_LIST),
            "A history of transactions satisfies an isolation level.",
        )
        .many(),
        key(
            "history",
            ValueType::Block(&HISTORY),
            "A history satisfies a model, such as a set, a bank or a stream.",
        )
        .many(),
        key(
            "custom",
            ValueType::Block(&CUSTOM),
            "A checker of your own passes.",
        )
        .many(),
    ]],
};
