//! Text fragments for diagnostics: names and examples of value types, and hints for keys that users
//! know from other tools.

use super::source::ScenarioSyntax;
use super::vocab::{KINDS, SectionDef, ValueType};

/// The name of a value type in messages.
#[must_use]
pub fn describe(kind: ValueType) -> &'static str {
    match kind {
        ValueType::Bool => "true or false",
        ValueType::Int(..) => "an integer",
        ValueType::Ints(..) => "a list of integers",
        ValueType::Text => "a string",
        ValueType::Texts => "a list of strings",
        ValueType::Pattern => "a pattern",
        ValueType::Path => "a path",
        ValueType::Name(_) => "a name",
        ValueType::Names(_) => "a list of names",
        ValueType::Choice(_) => "a keyword",
        ValueType::Choices(_) => "a list of keywords",
        ValueType::Duration => "a duration with a unit",
        ValueType::SignedDuration => "a signed duration with a unit",
        ValueType::DurationRange => "a duration or a range of durations",
        ValueType::Size => "a size with a unit",
        ValueType::Bandwidth => "a bandwidth with a unit",
        ValueType::Ratio => "a probability",
        ValueType::Rate => "a rate",
        ValueType::Drift => "a drift with a unit",
        ValueType::Date => "a date or an RFC 3339 time",
        ValueType::SeedRange => "a range of seeds",
        ValueType::Count => "a number of nodes or `minority`",
        ValueType::Map => "a map of strings",
        ValueType::Any => "a list of values",
        ValueType::Block(_) | ValueType::Named(_) => "a block",
    }
}

/// Truncates `text` to `chars` characters, and appends an ellipsis if it was longer.
#[must_use]
pub fn clipped(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Whether `c` is a quotation mark other than `"`.
pub(super) fn is_other_quote(c: char) -> bool {
    "'`´‘’‚‛“”„‟′″«»‹›「」＂＇".contains(c)
}

/// An example value of the type, valid in both KDL and TOML.
#[must_use]
pub fn example_value(kind: ValueType) -> Option<&'static str> {
    Some(match kind {
        ValueType::Int(..) | ValueType::Ints(..) | ValueType::Count => "3",
        ValueType::Text | ValueType::Texts | ValueType::Pattern => "\"text\"",
        ValueType::Path => "\"path/to/it\"",
        ValueType::Name(_) | ValueType::Names(_) => "\"name\"",
        ValueType::Choice(words) | ValueType::Choices(words) => return words.first().copied(),
        ValueType::Duration => "\"5s\"",
        ValueType::SignedDuration => "\"-200ms\"",
        ValueType::DurationRange => "\"100ms..2s\"",
        ValueType::Size => "\"64MiB\"",
        ValueType::Bandwidth => "\"100Mbit\"",
        ValueType::Ratio => "\"1%\"",
        ValueType::Rate => "\"1/s\"",
        ValueType::Drift => "\"50ppm\"",
        ValueType::Date => "\"2026-12-26\"",
        ValueType::SeedRange => "\"1..20\"",
        ValueType::Bool
        | ValueType::Map
        | ValueType::Any
        | ValueType::Block(_)
        | ValueType::Named(_) => return None,
    })
}

/// Returns a hint for an unknown key that other tools use, or that belongs in a different block.
pub(super) fn unknown_key_hint(
    section: &SectionDef,
    key: &str,
    language: ScenarioSyntax,
) -> Option<String> {
    let known = match (section.name, key) {
        (_, "image") if section.name == "node" => {
            "a node boots a `kernel` and runs a `guest`; disk images belong in `disk`"
        }
        (_, "ram" | "mem" | "mem_limit" | "memorySize") => "use `memory` instead",
        (_, "cpus" | "cores" | "cpu") => "use `vcpus` instead",
        (_, "time-limit" | "timeout" | "length") if section.name == "run" => {
            "use `duration` instead"
        }
        ("scenario", "duration" | "seeds" | "seed") => "move it into the `run` block",
        ("scenario", "quiet" | "budget" | "at" | "every" | "random") => {
            "move it into the `faults` block"
        }
        ("scenario", "invariants") => "use `properties` instead",
        ("scenario", "services" | "machines") => "use `node` instead",
        ("scenario", "scenario") => {
            "a TOML file is the scenario itself: write its keys at the top, and its name as `name = \"...\"`"
        }
        ("properties", "invariant") => {
            "use the kind of property as the key: `always`, `never`, `eventually`, `unique`, ..."
        }
        ("faults", fault) if KINDS.iter().any(|k| k.name == fault) => {
            return Some(match language {
                ScenarioSyntax::Kdl => format!(
                    "a fault needs a trigger: `at \"2s\" {{ {fault} ... }}`, `every`, \
                     `between` or `after`"
                ),
                ScenarioSyntax::Toml => format!(
                    "a fault needs a trigger: `[[faults.at]]` with `time = \"2s\"` and \
                     `{fault} = {{ ... }}`"
                ),
            });
        }
        (_, "kind") => "use the kind of fault as the key: `kill`, `partition`, ...",
        (_, "delay") => "use `by` instead",
        (_, "probability" | "percent" | "toxicity") => "use `chance` instead",
        (_, "duration") => "use `for` instead",
        _ => return None,
    };
    Some(known.to_owned())
}
