//! The vocabulary of network faults, which drop, delay or damage frames.

use super::{COMMON, KeyDef, LAGGING, LASTING, NameKind, SectionDef, ValueType, key};

/// The keys that select the affected frames.
const FRAMES: &[KeyDef] = &[
    key(
        "network",
        ValueType::Name(NameKind::Network),
        "The affected network. The default is all networks.",
    ),
    key(
        "from",
        ValueType::Names(NameKind::Selector),
        "Affects only frames sent by these nodes.",
    )
    .default("all"),
    key(
        "to",
        ValueType::Names(NameKind::Selector),
        "Affects only frames sent to these nodes.",
    )
    .default("all"),
];

static SIDE: SectionDef = SectionDef {
    name: "side",
    doc: "One side of a partition. Nodes that are on no side keep all their links.",
    args: &["node"],
    variadic: true,
    groups: &[&[key(
        "node",
        ValueType::Names(NameKind::Selector),
        "The nodes on this side.",
    )
    .required()]],
};

const CHANCE: &[KeyDef] = &[key(
    "chance",
    ValueType::Ratio,
    "The probability that a frame is affected.",
)
.required()];

/// The `overtake` key of the `latency` and `jitter` faults.
const OVERTAKE: KeyDef = key(
    "overtake",
    ValueType::Bool,
    "Whether jitter may reorder frames, as with Linux's netem. Otherwise each frame waits \
     for the one before it, so under heavy traffic nearly every frame gets the maximum delay.",
)
.default("false");

fault!(
    PARTITION,
    "partition",
    &["network"],
    false,
    "Partitions a network: into explicit sides, into random `groups`, or by isolating nodes. \
     As with iptables rules, ARP and Neighbor Discovery still pass; see the network's \
     `layer`.",
    [
        &[
            key(
                "network",
                ValueType::Name(NameKind::Network),
                "The affected network. The default is all networks."
            ),
            key(
                "side",
                ValueType::Block(&SIDE),
                "One side of the partition."
            )
            .many(),
            key(
                "groups",
                ValueType::Int(2, 4096),
                "Splits the nodes into this many random groups."
            ),
            key(
                "isolate",
                ValueType::Names(NameKind::Selector),
                "The nodes to cut off, each from all others: names, `any` or `minority`."
            ),
            key(
                "shape",
                ValueType::Choice(&["link", "bridge", "ring", "inbound"]),
                "A partial partition of random nodes: one cut `link`, two sides that a `bridge` node still \
                 reaches, a `ring` in which each node reaches only two others, or one node that gets no \
                 `inbound` frames. A `ring` may also list its nodes in order, each as a `side`. At a call on \
                 a connection, `link` cuts the link to its peer, if the program has passed or asked for the \
                 peer's address."
            ).since(4),
            key(
                "among",
                ValueType::Names(NameKind::Selector),
                "The nodes that `groups`, `isolate` and `shape` apply to. All others, such as \
                 clients, still reach every node."
            )
            .default("all"),
            key(
                "one-way",
                ValueType::Bool,
                "Whether to drop only the frames from the first side (or the isolated nodes) \
                 to the others."
            )
            .default("false"),
        ],
        LASTING,
        LAGGING,
        COMMON
    ]
);

fault!(
    HEAL,
    "heal",
    &["network"],
    false,
    "Ends the active network faults early, or one fault of any kind.",
    [
        &[
            key(
                "network",
                ValueType::Name(NameKind::Network),
                "The network to heal. The default is all networks."
            ),
            key(
                "fault",
                ValueType::Text,
                "The `name` of the only fault to end."
            )
            .since(4),
        ],
        COMMON
    ]
);

fault!(
    LATENCY,
    "latency",
    &["network"],
    false,
    "Adds a fixed delay to frames.",
    [
        FRAMES,
        &[
            key("by", ValueType::Duration, "The added delay.").required(),
            key(
                "jitter",
                ValueType::Duration,
                "The maximum random delay added to each frame on top of `by`."
            )
            .default("0"),
            OVERTAKE,
        ],
        LASTING,
        COMMON
    ]
);

fault!(
    JITTER,
    "jitter",
    &["network"],
    false,
    "Adds a random delay to each frame.",
    [
        FRAMES,
        &[
            key("by", ValueType::Duration, "The maximum delay.").required(),
            OVERTAKE,
        ],
        LASTING,
        COMMON
    ]
);

fault!(
    BANDWIDTH,
    "bandwidth",
    &["network"],
    false,
    "Limits the bandwidth of a network.",
    [
        FRAMES,
        &[key("rate", ValueType::Bandwidth, "The remaining bandwidth.").required(),],
        LASTING,
        COMMON
    ]
);

fault!(
    LOSS,
    "loss",
    &["network"],
    false,
    "Drops frames.",
    [FRAMES, CHANCE, LASTING, COMMON]
);

fault!(
    CORRUPT,
    "corrupt",
    &["network"],
    false,
    "Flips one bit in frames.",
    [FRAMES, CHANCE, LASTING, COMMON]
);

fault!(
    REORDER,
    "reorder",
    &["network"],
    false,
    "Holds frames back so that later ones overtake them.",
    [
        FRAMES,
        CHANCE,
        &[key(
            "window",
            ValueType::Duration,
            "The maximum time for which a frame is held back."
        )
        .default("5ms"),],
        LASTING,
        COMMON
    ]
);

fault!(
    DUPLICATE,
    "duplicate",
    &["network"],
    false,
    "Delivers frames twice.",
    [FRAMES, CHANCE, LASTING, COMMON]
);

fault!(
    FLAP,
    "flap",
    &["network"],
    false,
    "Takes links down and up repeatedly.",
    [
        FRAMES,
        &[
            key(
                "down",
                ValueType::DurationRange,
                "How long the links are down in each cycle."
            )
            .default("200ms"),
            key(
                "up",
                ValueType::DurationRange,
                "How long the links are up in each cycle."
            )
            .default("500ms"),
        ],
        LASTING,
        COMMON
    ]
);

kinds! {
    /// The kinds of network fault.
    NetworkKind {
        Partition = PARTITION, Disruption, "Partitions a network.";
        Heal = HEAL, Recovery, "Ends network faults.";
        Latency = LATENCY, Disruption, "Delays frames.";
        Jitter = JITTER, Disruption, "Delays frames by a random amount.";
        Bandwidth = BANDWIDTH, Disruption, "Limits the bandwidth.";
        Loss = LOSS, Disruption, "Drops frames.";
        Corrupt = CORRUPT, Disruption, "Corrupts frames.";
        Reorder = REORDER, Disruption, "Reorders frames.";
        Duplicate = DUPLICATE, Disruption, "Duplicates frames.";
        Flap = FLAP, Disruption, "Takes links down and up repeatedly.";
    }
}
