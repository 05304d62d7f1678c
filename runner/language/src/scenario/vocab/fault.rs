//! When things go wrong, and how much at once.

use super::kinds::KINDS;
use super::{NameKind, SectionDef, ValueType, key};

/// At a moment.
pub static AT: SectionDef = SectionDef {
    name: "at",
    doc: "Faults at a moment: all in the block together. Kinds happen in the order of \
        this table, several of one kind in the order of the file.",
    args: &["time"],
    variadic: false,
    groups: &[
        &[key(
            "time",
            ValueType::Duration,
            "The moment, counted from when all nodes are ready.",
        )
        .required()],
        KINDS,
    ],
};

/// Over and over.
pub static EVERY: SectionDef = SectionDef {
    name: "every",
    doc: "Faults over and over.",
    args: &["period"],
    variadic: false,
    groups: &[
        &[
            key("period", ValueType::Duration, "How far apart.").required(),
            key(
                "jitter",
                ValueType::Duration,
                "How much later each time may be, drawn anew.",
            )
            .default("0"),
            key(
                "start",
                ValueType::Duration,
                "The first time; by default after one period.",
            ),
            key(
                "until",
                ValueType::Duration,
                "No more from this moment on; by default the quiet period.",
            ),
            key("times", ValueType::Int(1, 1_000_000), "How often at most."),
        ],
        KINDS,
    ],
};

/// At moments that are drawn.
pub static BETWEEN: SectionDef = SectionDef {
    name: "between",
    doc: "Faults at moments that are drawn from a span.",
    args: &["start", "end"],
    variadic: false,
    groups: &[
        &[
            key(
                "start",
                ValueType::Duration,
                "The first moment that can be drawn.",
            )
            .required(),
            key("end", ValueType::Duration, "The end of the span.").required(),
            key(
                "times",
                ValueType::Int(1, 1_000_000),
                "How many moments are drawn.",
            )
            .default("1"),
        ],
        KINDS,
    ],
};

/// When a guest does something.
pub static AFTER: SectionDef = SectionDef {
    name: "after",
    doc: "Faults when something happens in a guest: it sends an SDK event, or its console shows a pattern; \
        or when another fault has ended.",
    args: &["event"],
    variadic: false,
    groups: &[
        &[
            key("event", ValueType::Text, "The name of the SDK event."),
            key(
                "console",
                ValueType::Pattern,
                "What the console shows: a piece of text, or `/a regular \
                 expression/`. It is seen as soon as it is there, also in a prompt \
                 whose line does not end, and once in a line; an expression about an \
                 end (`$`) waits until the line has ended or nothing has followed \
                 for 100 ms.",
            ),
            key(
                "fault",
                ValueType::Names(NameKind::FaultKind),
                "The end of a fault of these kinds or families, or the moment of one that does not last: \
                 `after fault=\"partition\" { exec \"n1\" { command \"check\" } }`.",
            ),
            key(
                "on",
                ValueType::Names(NameKind::Selector),
                "The nodes where it must happen.",
            )
            .default("all"),
            key(
                "delay",
                ValueType::DurationRange,
                "How long after that, or a range to draw from.",
            )
            .default("0"),
            key("times", ValueType::Int(1, 1_000_000), "How often at most.").default("1"),
        ],
        KINDS,
    ],
};

/// Faults that are drawn.
pub static RANDOM: SectionDef = SectionDef {
    name: "random",
    doc: "Faults whose kinds, targets and moments are all drawn.",
    args: &["rate"],
    variadic: false,
    groups: &[&[
        key("rate", ValueType::Rate, "How often, on average.").required(),
        key(
            "from",
            ValueType::Names(NameKind::FaultKind),
            "Which kinds: names of faults, or of families (network, disk, node, process, \
             clock, memory, interrupt).",
        )
        .default("network,disk,node,clock"),
        key(
            "except",
            ValueType::Names(NameKind::FaultKind),
            "Which of those not.",
        ),
        key(
            "target",
            ValueType::Names(NameKind::Selector),
            "Whom they hit.",
        )
        .default("all"),
        key("start", ValueType::Duration, "From when on.").default("0"),
        key(
            "until",
            ValueType::Duration,
            "Up to when; by default the quiet period.",
        ),
        key("for", ValueType::DurationRange, "How long each lasts.").default("100ms..3s"),
        key(
            "name",
            ValueType::Text,
            "What the generator is called in reports, so that its random choices stay \
             the same when others are added.",
        ),
    ]],
};

/// How much may go wrong at once.
pub static BUDGET: SectionDef = SectionDef {
    name: "budget",
    doc: "How much may go wrong at once. A fault that would exceed it waits for the next \
        occasion, so that a system is never pushed past what it claims to survive and \
        every failure is a bug.",
    args: &[],
    variadic: false,
    groups: &[&[
        key(
            "nodes",
            ValueType::Count,
            "How many nodes may be down, paused or cut off at once: a number, or `minority`.",
        ),
        key(
            "disks",
            ValueType::Count,
            "On how many nodes disks may be damaged, over the whole run: a number, or `minority`.",
        ),
        key(
            "faults",
            ValueType::Int(1, 10_000),
            "How many faults may be active at once.",
        ),
        key(
            "gap",
            ValueType::Duration,
            "How long it stays calm after each fault before the next one.",
        )
        .default("0"),
    ]],
};

/// What goes wrong.
pub static FAULTS: SectionDef = SectionDef {
    name: "faults",
    doc: "What goes wrong, and when. All times are virtual and count from when all nodes are ready.",
    args: &[],
    variadic: false,
    groups: &[&[
        key("at", ValueType::Block(&AT), "Faults at a moment.").many(),
        key("every", ValueType::Block(&EVERY), "Faults over and over.").many(),
        key(
            "between",
            ValueType::Block(&BETWEEN),
            "Faults at drawn moments.",
        )
        .many(),
        key(
            "after",
            ValueType::Block(&AFTER),
            "Faults when a guest does something.",
        )
        .many(),
        key(
            "random",
            ValueType::Block(&RANDOM),
            "Faults that are drawn altogether.",
        )
        .many(),
        key(
            "budget",
            ValueType::Block(&BUDGET),
            "How much may go wrong at once.",
        ),
        key(
            "quiet",
            ValueType::Duration,
            "The end of the run in which nothing goes wrong: all faults are healed, \
             nodes that are down start, and liveness is judged.",
        )
        .default("0"),
    ]],
};
