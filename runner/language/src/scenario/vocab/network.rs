//! The vocabulary of `network` and `link` blocks.

use super::{KeyDef, NameKind, SectionDef, ValueType, key};

/// The link settings that a `link` can override. They default to those of the network.
const SHAPE: &[KeyDef] = &[
    key(
        "latency",
        ValueType::Duration,
        "The one-way delay of a frame. The smallest latency of all links limits how far \
         nodes can run ahead of each other, so larger latencies make runs faster.",
    ),
    key(
        "jitter",
        ValueType::Duration,
        "The maximum random delay added to each frame.",
    ),
    key(
        "overtake",
        ValueType::Bool,
        "Whether jitter may reorder frames.",
    ),
    key(
        "bandwidth",
        ValueType::Bandwidth,
        "The link's bandwidth. Excess traffic waits in a queue.",
    ),
    key(
        "queue",
        ValueType::Size,
        "The size of the link's queue. Frames that do not fit are dropped.",
    ),
    key(
        "loss",
        ValueType::Ratio,
        "The probability that a frame is dropped.",
    ),
    key(
        "duplicate",
        ValueType::Ratio,
        "The probability that a frame is delivered twice.",
    ),
    key(
        "corrupt",
        ValueType::Ratio,
        "The probability that a frame has one bit flipped.",
    ),
    key(
        "reorder",
        ValueType::Ratio,
        "The probability that a frame is held back, so that later ones overtake it.",
    ),
    key(
        "reorder-window",
        ValueType::Duration,
        "The maximum time for which a reordered frame is held back.",
    ),
];

/// The `network` block of a scenario.
pub static NETWORK: SectionDef = SectionDef {
    name: "network",
    doc: "A simulated Ethernet network and the default settings of its links.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The network's name. Its traffic is captured in NAME.pcapng.",
        ),
        key(
            "latency",
            ValueType::Duration,
            "The one-way delay of a frame. The smallest latency of all links limits how far \
             nodes can run ahead of each other, so larger latencies make runs faster.",
        )
        .default("1ms"),
        key(
            "jitter",
            ValueType::Duration,
            "The maximum random delay added to each frame.",
        )
        .default("0"),
        key(
            "overtake",
            ValueType::Bool,
            "Whether jitter may reorder frames, as with Linux's netem. Otherwise each frame \
             waits for the one before it, so under heavy traffic nearly every frame gets the \
             maximum delay.",
        )
        .default("false"),
        key(
            "bandwidth",
            ValueType::Bandwidth,
            "The bandwidth of each link. Excess traffic waits in a queue.",
        )
        .default("10Gbit"),
        key(
            "queue",
            ValueType::Size,
            "The size of each link's queue. Frames that do not fit are dropped.",
        )
        .default("1MiB"),
        key(
            "loss",
            ValueType::Ratio,
            "The probability that a frame is dropped.",
        )
        .default("0%"),
        key(
            "duplicate",
            ValueType::Ratio,
            "The probability that a frame is delivered twice.",
        )
        .default("0%"),
        key(
            "corrupt",
            ValueType::Ratio,
            "The probability that a frame has one bit flipped.",
        )
        .default("0%"),
        key(
            "reorder",
            ValueType::Ratio,
            "The probability that a frame is held back, so that later ones overtake it.",
        )
        .default("0%"),
        key(
            "reorder-window",
            ValueType::Duration,
            "The maximum time for which a reordered frame is held back.",
        )
        .default("5ms"),
        key(
            "subnet",
            ValueType::Text,
            "The IPv4 subnet, e.g. \"10.1.0.0/16\". The default is 10.N.0.0/16 for the N-th \
             network in name order.",
        ),
        key(
            "mtu",
            ValueType::Int(68, 9000),
            "The maximum packet size, in bytes.",
        )
        .default("1500"),
        key(
            "topology",
            ValueType::Choice(&["mesh", "star", "ring", "line", "links"]),
            "Which nodes have direct links: all pairs (`mesh`), each node and the hub \
             (`star`), neighbors in file order (`ring`, `line`), or the pairs that have a \
             `link` (`links`).",
        )
        .default("mesh"),
        key(
            "hub",
            ValueType::Name(NameKind::Selector),
            "The central node of a `star`.",
        ),
        key(
            "layer",
            ValueType::Choice(&["ip", "ethernet"]),
            "The layer at which losses, downed links and faults apply. `ip` acts like \
             iptables rules on the nodes, so ARP and IPv6 Neighbor Discovery always pass. \
             `ethernet` acts like a cable and affects all frames, so cutting one direction \
             also cuts the other once addresses must be resolved.",
        )
        .default("ip"),
        key(
            "pcap",
            ValueType::Bool,
            "Whether to capture the traffic in a pcapng file.",
        )
        .default("true"),
        key(
            "link",
            ValueType::Block(&LINK),
            "Overrides the settings between specific nodes.",
        )
        .many(),
    ]],
};

/// The `link` block of a network.
pub static LINK: SectionDef = SectionDef {
    name: "link",
    doc: "Overrides the network's settings between specific nodes: in both directions with `link \
     \"n1\" \"n2\"`, or in one direction with `from` and `to`. Later links take precedence.",
    args: &["between"],
    variadic: true,
    groups: &[
        &[
            key(
                "between",
                ValueType::Names(NameKind::Selector),
                "The two endpoints of a bidirectional link.",
            ),
            key(
                "from",
                ValueType::Names(NameKind::Selector),
                "The sending nodes of a one-way link.",
            ),
            key(
                "to",
                ValueType::Names(NameKind::Selector),
                "The receiving nodes of a one-way link.",
            ),
            key(
                "down",
                ValueType::Bool,
                "Whether the link drops everything.",
            )
            .default("false"),
        ],
        SHAPE,
    ],
};
