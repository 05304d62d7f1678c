//! The vocabulary of actions: commands and requests that a correct system must tolerate.

use super::{COMMON, NameKind, SectionDef, TARGET, ValueType, key};

pub(in crate::scenario::vocab) static DECLARATION: SectionDef = SectionDef {
    name: "scenario.action",
    doc: "Declares a command as an [action](WORKLOADS.md#actions), which runs at random times and may fail.",
    args: &["name"],
    variadic: false,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The action's name.",
        ),
        key(
            "command",
            ValueType::Texts,
            "The program and its arguments. [Placeholders](#names-and-addresses) are expanded.",
        )
        .required(),
        key(
            "on",
            ValueType::Names(NameKind::Selector),
            "The nodes on which it can run.",
        )
        .default("all"),
        key(
            "guest",
            ValueType::Name(NameKind::Process),
            "The guest whose user, environment and working directory the command gets. The default is the \
             node's first guest.",
        ),
        key(
            "rare",
            ValueType::Bool,
            "Starts it a quarter as often, because it interrupts the service.",
        )
        .default("false"),
        super::super::fault::OPTIONAL,
    ]],
};

fault!(
    ACTION,
    "action",
    &["id", "target"],
    true,
    "Starts an [action](WORKLOADS.md#actions) of the scenario or of a workload. Without a target, it \
     picks one node.",
    [
        &[
            key("id", ValueType::Text, "The action's name.").required(),
            key(
                "choice",
                ValueType::Int(0, u32::MAX as i64),
                "A number from which a workload's action takes its details. It is drawn by default."
            ),
        ],
        TARGET,
        COMMON
    ]
);

kinds! {
    /// The only kind in the family of actions.
    ActionKind {
        Action = ACTION, Disruption, "Starts an action.", since 3;
    }
}
