//! The vocabulary of node faults, which affect a whole machine.

use super::{COMMON, LAGGING, LASTING, TARGET, ValueType, key};
use crate::scenario::vocab::{KeyDef, NameKind, SectionDef};

const NEW_ADDRESS: KeyDef = key(
    "new-address",
    ValueType::Bool,
    "Whether they come back with other IP addresses. It needs `new-addresses` in `tolerates`.",
)
.since(4)
.default("false");

fault!(
    KILL,
    "kill",
    &["target"],
    true,
    "Stops nodes immediately. Their RAM and their unflushed disk writes are lost.",
    [
        TARGET,
        &[
            key(
                "restart-after",
                ValueType::DurationRange,
                "The delay before the nodes restart, or a range for a random one. Without it, \
                 they stay down until a `restart` or the quiet period."
            ),
            key(
                "new-disks",
                ValueType::Bool,
                "Whether their disks are replaced with ones as at the first start."
            )
            .since(4)
            .default("false"),
            NEW_ADDRESS,
        ],
        COMMON
    ]
);

fault!(
    RESTART,
    "restart",
    &["target"],
    true,
    "Starts nodes that are down, and resets nodes that are running.",
    [
        TARGET,
        &[
            key(
                "guest",
                ValueType::Name(NameKind::Guest),
                "A guest that replaces the nodes' first guest from now on: an [upgrade](COMPOSE.md#upgrades) \
                 or a downgrade."
            ).since(2),
            key(
                "grace",
                ValueType::Duration,
                "Makes it a clean reboot: the programs get their stop signal and this long to exit, and the \
                 disks are synced."
            ).since(4),
            NEW_ADDRESS,
        ],
        COMMON
    ]
);

pub(crate) static PRELOAD: SectionDef = SectionDef {
    name: "preload",
    doc: "Puts a guest on nodes for a `restart` that names it. Such a fault implies this block; write it to \
     keep the nodes' images the same with and without the fault.",
    args: &["target"],
    variadic: true,
    groups: &[
        TARGET,
        &[key("guest", ValueType::Name(NameKind::Guest), "The guest.").required()],
    ],
};

fault!(
    PAUSE,
    "pause",
    &["target"],
    true,
    "Freezes nodes. When they resume, they notice only that time has passed.",
    [TARGET, LASTING, LAGGING, COMMON]
);

fault!(
    RESUME,
    "resume",
    &["target"],
    true,
    "Ends a `pause` early.",
    [TARGET, COMMON]
);

fault!(
    POWER_LOSS,
    "power-loss",
    &["target"],
    true,
    "Cuts the power of nodes simultaneously. Like `kill`, but writes in flight are torn.",
    [
        TARGET,
        &[
            key(
                "restart-after",
                ValueType::DurationRange,
                "The delay before the nodes restart, or a range for a random one. Without \
                 it, they stay down until a `restart` or the quiet period."
            ),
            key(
                "torn",
                ValueType::Ratio,
                "The fraction of unflushed writes that are partly persisted."
            )
            .default("50%"),
            key(
                "keep",
                ValueType::Text,
                "The unflushed pages that survive: `none`, `all`, `first N`, `all but N`, `pattern BITS` \
                 or `holes`. See [crash states](CALLS.md#crash-states). With it, `torn` defaults to 0%."
            ).since(2).values_since(&[("holes", 3)]),
            key(
                "write-back",
                ValueType::Text,
                "The pages of files that the guest [writes back](CALLS.md#write-back) first, in the form of \
                 `keep`. It also commits its journals."
            ).since(3),
        ],
        COMMON
    ]
);

fault!(
    THROTTLE,
    "throttle",
    &["target"],
    true,
    "Slows down the CPUs of nodes.",
    [
        TARGET,
        &[key(
            "to",
            ValueType::Ratio,
            "The remaining fraction of their speed."
        )
        .required(),],
        LASTING,
        LAGGING,
        COMMON
    ]
);

kinds! {
    /// The kinds of node fault.
    NodeKind {
        Kill = KILL, Disruption, "Stops nodes immediately.";
        Restart = RESTART, Disruption, "Starts or resets nodes.";
        Pause = PAUSE, Disruption, "Freezes nodes.";
        Resume = RESUME, Recovery, "Resumes paused nodes.";
        PowerLoss = POWER_LOSS, Disruption, "Cuts the power of nodes.";
        Throttle = THROTTLE, Disruption, "Slows down nodes.";
    }
}
