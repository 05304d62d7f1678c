//! Words for messages: what a kind of value is called, an example of it, and what people call keys
//! elsewhere.

use super::source::ScenarioSyntax;
use super::vocab::{KINDS, SectionDef, ValueType};

/// What a kind of value is called in messages.
#[must_use]
pub fn describe(kind: ValueType) -> &'static str {
    match kind {
        ValueType::Bool => "true or false",
        ValueType::Int(..) => "a whole number",
        ValueType::Ints(..) => "whole numbers",
        ValueType::Text => "a text",
        ValueType::Texts => "texts",
        ValueType::Pattern => "a pattern",
        ValueType::Path => "a path",
        ValueType::Name(_) => "a name",
        ValueType::Names(_) => "names",
        ValueType::Choice(_) => "a word",
        ValueType::Choices(_) => "words",
        ValueType::Duration => "a duration with a unit",
        ValueType::SignedDuration => "a duration with a unit, perhaps negative",
        ValueType::DurationRange => "a duration or a range of durations",
        ValueType::Size => "a size with a unit",
        ValueType::Bandwidth => "a bandwidth with a unit",
        ValueType::Ratio => "a probability",
        ValueType::Rate => "a rate",
        ValueType::Drift => "a drift with a unit",
        ValueType::Date => "a date or an RFC 3339 time",
        ValueType::SeedRange => "a range of seeds",
        ValueType::Count => "a number of nodes or `minority`",
        ValueType::Map => "keys with texts",
        ValueType::Any => "values",
        ValueType::Block(_) | ValueType::Named(_) => "a block of keys",
    }
}

/// The beginning of a text that may be long: so many characters, and a sign that there are more.
#[must_use]
pub fn clipped(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Whether people use a character to quote text, other than the `"` that both languages have.
pub(super) fn is_other_quote(c: char) -> bool {
    "'`´‘’‚‛“”„‟′″«»‹›「」＂＇".contains(c)
}

/// A value of a kind, as it is written in both languages.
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

/// Words that people bring from elsewhere, or that belong into another block.
pub(super) fn unknown_key_hint(
    section: &SectionDef,
    key: &str,
    language: ScenarioSyntax,
) -> Option<String> {
    let known = match (section.name, key) {
        (_, "image") if section.name == "node" => {
            "a node boots a `kernel` and runs a `guest`; disk images belong to `disk`"
        }
        (_, "ram" | "mem" | "mem_limit" | "memorySize") => "it is called `memory`",
        (_, "cpus" | "cores" | "cpu") => "it is called `vcpus`",
        (_, "time-limit" | "timeout" | "length") if section.name == "run" => {
            "it is called `duration`"
        }
        ("scenario", "duration" | "seeds" | "seed") => "it belongs into `run`",
        ("scenario", "quiet" | "budget" | "at" | "every" | "random") => "it belongs into `faults`",
        ("scenario", "invariants") => "it is called `properties`",
        ("scenario", "services" | "machines") => "it is called `node`",
        ("scenario", "scenario") => {
            "a TOML file is the scenario itself: write its keys at the top, and its name as `name = \"...\"`"
        }
        ("properties", "invariant") => {
            "say what kind: `always`, `never`, `eventually`, `unique`, ..."
        }
        ("faults", fault) if KINDS.iter().any(|k| k.name == fault) => {
            return Some(match language {
                ScenarioSyntax::Kdl => format!(
                    "a fault needs a moment: `at \"2s\" {{ {fault} ... }}`, `every`, `between` or `after`"
                ),
                ScenarioSyntax::Toml => format!(
                    "a fault needs a moment: `[[faults.at]]` with `time = \"2s\"` and `{fault} = {{ ... }}`"
                ),
            });
        }
        (_, "kind") => "the kind of fault is itself a key: `kill`, `partition`, ...",
        (_, "delay") => "it is called `by`",
        (_, "probability" | "percent" | "toxicity") => "it is called `chance`",
        (_, "duration") => "it is called `for`",
        _ => return None,
    };
    Some(known.to_owned())
}
