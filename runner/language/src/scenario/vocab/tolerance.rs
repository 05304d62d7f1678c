//! The vocabulary of what a system promises: the faults that it tolerates, and the roles of its nodes.

use super::{NameKind, SectionDef, ValueType, key};

pub(crate) static TOLERATES: SectionDef = SectionDef {
    name: "tolerates",
    doc: "States what the system [promises](PROMISES.md). chaosrun derives the faults, their sizes, the \
          budget and the checks from it. Every system gets partitions, delays, lost packets, pauses, slow \
          disks, and kills and restarts of its programs.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "down",
            ValueType::Count,
            "How many nodes may be down, paused or cut off at once without losing data: a number, or \
             `minority`. The default is all of them.",
        ),
        key(
            "power-loss",
            ValueType::Bool,
            "Whether nodes may lose their power, and with it all that they have not synced.",
        )
        .default("true"),
        key("clock-drift", ValueType::Drift, "How much a clock may run fast or slow."),
        key("clock-skew", ValueType::Duration, "How far the dates of two nodes may be apart."),
        key(
            "disks",
            ValueType::Choices(&["failing", "damaged", "lost"]),
            "What may happen to disks: they return errors or are full (`failing`), those of one node lose \
             or change data (`damaged`), or those of one node are replaced with new ones (`lost`).",
        ),
        key(
            "versions",
            ValueType::Names(NameKind::Guest),
            "Two guests, the old one first. Nodes that run the old one are upgraded one at a time.",
        ),
        key("rollback", ValueType::Bool, "Whether upgraded nodes may return to the old version.")
            .default("false"),
        key(
            "new-addresses",
            ValueType::Bool,
            "Whether a node may have another IP address after a restart. Its names follow it.",
        )
        .default("false"),
        key(
            "outage",
            ValueType::Duration,
            "The longest time without a successful write while a majority is healthy and connected. With \
             it, throughput must also return after the faults. It needs a `workload`.",
        ),
        key(
            "downtime",
            ValueType::Duration,
            "How long the search of a [stack](COMPOSE.md#faults) may keep one service down or paused, up to \
             an hour. With `deployment` in `faults`, the default is six minutes.",
        )
        .since(5),
        key(
            "error-replies",
            ValueType::Bool,
            "Whether that search may answer the HTTP, gRPC and SQL requests between services with errors. \
             With `deployment`, it may by default.",
        )
        .since(5),
        key(
            "standard-faults",
            ValueType::Bool,
            "Whether these faults are injected. Otherwise the block only adds its checks, which is what \
             `include without=\"faults\"` leaves of it.",
        )
        .default("true"),
    ]],
};

pub(super) static ROLE: SectionDef = SectionDef {
    name: "role",
    doc: "A [role](PROMISES.md#roles) that moves between nodes. Faults and triggers select its holder with \
          `role:NAME`. Without `console` or `value`, that is the node that sends the most to the others.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The role's name.",
        ),
        key(
            "console",
            ValueType::Pattern,
            "The role belongs to the last node that has printed this text or `/regular expression/`.",
        ),
        key(
            "value",
            ValueType::Text,
            "The role belongs to the last node that has set this published value to `is`.",
        ),
        key("is", ValueType::Text, "What `value` must be.").default("1"),
        key(
            "on",
            ValueType::Names(NameKind::Selector),
            "The nodes that can have the role.",
        )
        .default("all"),
    ]],
};
