//! The vocabulary of the `setting` block.

use super::{NameKind, SectionDef, ValueType, key};

pub(super) static SETTING: SectionDef = SectionDef {
    name: "setting",
    doc: "Alternatives for a flag or variable, of which a seed [draws](WORKLOADS.md#settings) one. The value \
     replaces `{setting:NAME}` in any text of the scenario.",
    args: &["name", "values"],
    variadic: true,
    groups: &[&[
        key(
            "name",
            ValueType::Name(NameKind::Definition),
            "The setting's name.",
        ),
        key("values", ValueType::Texts, "Up to eight alternatives.").required(),
    ]],
};
