//! Printing of a validated scenario as KDL or TOML. Parsing the output gives an equivalent
//! scenario. The tests rely on this, and the reference uses it to show each example in both
//! syntaxes.

use std::fmt::Write as _;

use super::block::{BlockField, FieldValue, ScenarioBlock};
use super::source::ScenarioSyntax;
use super::tree::RawValue;
use super::units::{bandwidth, date, duration, signed, size};
use super::vocab::ValueType;

/// Prints a scenario in the given syntax.
#[must_use]
pub fn print(root: &ScenarioBlock, language: ScenarioSyntax) -> String {
    let mut text = String::new();
    match language {
        ScenarioSyntax::Kdl => kdl(&mut text, "scenario", root, 0),
        ScenarioSyntax::Toml => text = toml(root),
    }
    // Such characters occur only in quoted strings, where each syntax has its own escape for them.
    let mut out = String::new();
    for c in text.chars() {
        let _ = match language {
            _ if c == '\n' || !is_hidden(c) => write!(out, "{c}"),
            ScenarioSyntax::Kdl => write!(out, "{}", c.escape_unicode()),
            ScenarioSyntax::Toml => write!(out, "\\u{:04X}", u32::from(c)),
        };
    }
    out
}

/// Whether a character is invisible or changes how text is displayed.
pub fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character,
            '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}'
            | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Quotes a string, using only escapes that KDL and TOML share.
fn quote(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => out.push(c),
        }
    }
    out.push('"');
    out
}

fn range(a: u64, b: u64, text: impl Fn(u64) -> String) -> String {
    if a == b {
        text(a)
    } else {
        format!("{}..{}", text(a), text(b))
    }
}

/// Formats each plain value of a field as a literal.
fn values(field: &BlockField, language: ScenarioSyntax) -> Vec<String> {
    let truth = |b: bool| {
        if language == ScenarioSyntax::Kdl {
            format!("#{b}")
        } else {
            b.to_string()
        }
    };
    let one = match &field.value.value {
        FieldValue::Bool(b) => truth(*b),
        FieldValue::Int(n) => match field.key.kind {
            ValueType::SignedDuration => quote(&signed(*n)),
            ValueType::Drift => quote(&format!("{n}ppb")),
            ValueType::Date => quote(&date(*n)),
            _ => n.to_string(),
        },
        FieldValue::Ints(list) => return list.iter().map(|n| n.value.to_string()).collect(),
        FieldValue::Text(text) => quote(text),
        FieldValue::Texts(list) => return list.iter().map(|t| quote(&t.value)).collect(),
        FieldValue::Amount(n) => quote(&match field.key.kind {
            ValueType::Size => size(*n),
            ValueType::Bandwidth => bandwidth(*n),
            _ => duration(*n),
        }),
        FieldValue::Range(a, b) => quote(&match field.key.kind {
            ValueType::SeedRange => format!("{a}..{b}"),
            _ => range(*a, *b, duration),
        }),
        FieldValue::Ratio(r) => quote(&format!("{}/{}", r.num(), r.den())),
        FieldValue::Rate(r) => quote(&format!("{}/{}", r.count, duration(r.per_ns))),
        FieldValue::Count(Some(n)) => n.to_string(),
        FieldValue::Count(None) => quote("minority"),
        FieldValue::Any(list) => {
            let value = |raw: &RawValue| match raw {
                RawValue::Int(n) => n.to_string(),
                RawValue::Bool(b) => truth(*b),
                RawValue::Str(s) => quote(s),
                _ => quote(""),
            };
            return list.iter().map(|v| value(&v.raw)).collect();
        }
        FieldValue::Map(_) | FieldValue::Block(_) | FieldValue::Bad => return Vec::new(),
    };
    vec![one]
}

fn is_list(field: &BlockField) -> bool {
    matches!(
        field.value.value,
        FieldValue::Ints(_) | FieldValue::Texts(_) | FieldValue::Any(_)
    )
}

/// The fields that are printed as positional arguments of a KDL node.
fn argument_fields(block: &ScenarioBlock) -> Vec<&BlockField> {
    let mut out = Vec::new();
    for arg in block.section.args {
        if block.name.is_some() && *arg == "name" {
            continue;
        }
        match block
            .fields
            .iter()
            .find(|f| f.key.name == *arg && !matches!(f.value.value, FieldValue::Block(_)))
        {
            Some(field) => out.push(field),
            None => break,
        }
    }
    out
}

fn kdl(out: &mut String, key: &str, block: &ScenarioBlock, depth: usize) {
    let indent = "    ".repeat(depth);
    let _ = write!(out, "{indent}{key}");
    if let Some(name) = &block.name {
        let _ = write!(out, " {}", quote(&name.value));
    }
    let arguments = argument_fields(block);
    for field in &arguments {
        for value in values(field, ScenarioSyntax::Kdl) {
            let _ = write!(out, " {value}");
        }
    }
    let rest: Vec<&BlockField> = block
        .fields
        .iter()
        .filter(|f| !arguments.iter().any(|a| std::ptr::eq(*a, *f)))
        .collect();
    // The plain values of small blocks become properties on the same line.
    let is_property = |f: &BlockField| {
        !is_list(f)
            && !f.key.many
            && !matches!(f.value.value, FieldValue::Block(_) | FieldValue::Map(_))
    };
    let inline = !matches!(key, "node" | "template" | "run" | "explore" | "network") || depth > 1;
    let (properties, children): (Vec<&BlockField>, Vec<&BlockField>) = rest
        .into_iter()
        .partition(|f| (inline && depth > 0 || f.key.name == "schema") && is_property(f));
    for field in properties {
        let _ = write!(
            out,
            " {}={}",
            field.key.name,
            values(field, ScenarioSyntax::Kdl).concat()
        );
    }
    if children.is_empty() {
        out.push('\n');
        return;
    }
    out.push_str(" {\n");
    for field in children {
        match &field.value.value {
            FieldValue::Block(inner) => kdl(out, field.key.name, inner, depth + 1),
            FieldValue::Map(entries) => {
                let pairs: Vec<String> = entries
                    .iter()
                    .map(|(k, v)| format!("{}={}", quote(&k.value), quote(v)))
                    .collect();
                let _ = writeln!(out, "{indent}    {} {}", field.key.name, pairs.join(" "));
            }
            _ => {
                let _ = writeln!(
                    out,
                    "{indent}    {} {}",
                    field.key.name,
                    values(field, ScenarioSyntax::Kdl).join(" ")
                );
            }
        }
    }
    let _ = writeln!(out, "{indent}}}");
}

fn bare(name: &str) -> String {
    let good = !name.is_empty()
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    if good { name.to_owned() } else { quote(name) }
}

/// Formats a field's plain value as TOML.
fn toml_value(field: &BlockField) -> String {
    match &field.value.value {
        FieldValue::Map(entries) => {
            let pairs: Vec<String> = entries
                .iter()
                .map(|(k, v)| format!("{} = {}", bare(&k.value), quote(v)))
                .collect();
            format!("{{ {} }}", pairs.join(", "))
        }
        _ if is_list(field) => format!("[{}]", values(field, ScenarioSyntax::Toml).join(", ")),
        _ => values(field, ScenarioSyntax::Toml).concat(),
    }
}

/// Formats a block as an inline table, or as a bare value if it has only its first argument.
fn toml_inline(block: &ScenarioBlock) -> String {
    if let ([only], [first, ..]) = (block.fields.as_slice(), block.section.args)
        && only.key.name == *first
        && !is_list(only)
        && block.name.is_none()
        && !matches!(only.value.value, FieldValue::Block(_))
    {
        return toml_value(only);
    }
    let pairs: Vec<String> = toml_pairs(&block.fields.iter().collect::<Vec<_>>());
    if pairs.is_empty() {
        "{}".into()
    } else {
        format!("{{ {} }}", pairs.join(", "))
    }
}

/// Formats each key as `key = value`, combining repeated keys.
fn toml_pairs(fields: &[&BlockField]) -> Vec<String> {
    let mut out: Vec<(&'static str, String)> = Vec::new();
    let mut done: Vec<(&str, bool)> = Vec::new();
    for field in fields {
        let is_block = matches!(field.value.value, FieldValue::Block(_));
        if done.contains(&(field.key.name, is_block)) {
            continue;
        }
        done.push((field.key.name, is_block));
        let same: Vec<&&BlockField> = fields
            .iter()
            .filter(|f| {
                f.key.name == field.key.name
                    && matches!(f.value.value, FieldValue::Block(_)) == is_block
            })
            .collect();
        let blocks: Vec<&ScenarioBlock> = same
            .iter()
            .filter_map(|f| match &f.value.value {
                FieldValue::Block(b) => Some(&**b),
                _ => None,
            })
            .collect();
        let value = if matches!(field.key.kind, ValueType::Named(_)) {
            let pairs: Vec<String> = blocks
                .iter()
                .map(|b| {
                    format!(
                        "{} = {}",
                        bare(b.name.as_ref().map_or("", |n| &n.value)),
                        toml_inline(b)
                    )
                })
                .collect();
            format!("{{ {} }}", pairs.join(", "))
        } else if is_block && field.key.many {
            format!(
                "[{}]",
                blocks
                    .iter()
                    .map(|b| toml_inline(b))
                    .collect::<Vec<_>>()
                    .join(", ")
            )
        } else if is_block {
            toml_inline(blocks[0])
        } else if same.len() > 1 {
            toml_joined(&same)
        } else {
            toml_value(field)
        };
        out.push((field.key.name, value));
    }
    join_meanings(out)
        .into_iter()
        .map(|(key, value)| format!("{key} = {value}"))
        .collect()
}

/// Combines the values of a key with two meanings (`jitter` of a trigger, `jitter` the fault) into
/// one list.
fn join_meanings(pairs: Vec<(&'static str, String)>) -> Vec<(&'static str, String)> {
    let mut out: Vec<(&'static str, String)> = Vec::new();
    for (key, value) in pairs {
        match out.iter_mut().find(|(k, _)| *k == key) {
            Some((_, earlier)) => {
                let items = |v: &str| {
                    v.strip_prefix('[')
                        .and_then(|v| v.strip_suffix(']'))
                        .unwrap_or(v)
                        .to_owned()
                };
                *earlier = format!("[{}, {}]", items(earlier), items(&value));
            }
            None => out.push((key, value)),
        }
    }
    out
}

/// Combines the values of a repeated key into one list.
fn toml_joined(same: &[&&BlockField]) -> String {
    let maps: Vec<String> = same
        .iter()
        .filter(|f| matches!(f.value.value, FieldValue::Map(_)))
        .map(|f| toml_value(f))
        .collect();
    if maps.is_empty() {
        return format!(
            "[{}]",
            same.iter()
                .flat_map(|f| values(f, ScenarioSyntax::Toml))
                .collect::<Vec<_>>()
                .join(", ")
        );
    }
    format!("[{}]", maps.join(", "))
}

fn toml(root: &ScenarioBlock) -> String {
    let mut out = String::new();
    let is_header = |f: &&BlockField| match &f.value.value {
        // `kernel = "debian"` is shorter than a table.
        FieldValue::Block(b) => {
            matches!(f.key.kind, ValueType::Named(_)) || b.section.args.is_empty()
        }
        _ => false,
    };
    let (tables, plain): (Vec<&BlockField>, Vec<&BlockField>) =
        root.fields.iter().partition(is_header);
    for pair in toml_pairs(&plain) {
        let _ = writeln!(out, "{pair}");
    }
    for field in tables {
        let FieldValue::Block(block) = &field.value.value else {
            continue;
        };
        match &block.name {
            Some(name) => toml_table(
                &mut out,
                &format!("{}.{}", field.key.name, bare(&name.value)),
                block,
            ),
            None => toml_table(&mut out, field.key.name, block),
        }
    }
    out
}

/// Prints a table with a header. Its triggers, properties and matrix entries get their own headers.
fn toml_table(out: &mut String, header: &str, block: &ScenarioBlock) {
    let own = matches!(block.section.name, "faults" | "properties" | "matrix");
    let (items, plain): (Vec<&BlockField>, Vec<&BlockField>) = block
        .fields
        .iter()
        .partition(|f| own && f.key.many && matches!(f.value.value, FieldValue::Block(_)));
    let _ = writeln!(out, "\n[{header}]");
    for pair in toml_pairs(&plain) {
        let _ = writeln!(out, "{pair}");
    }
    for field in items {
        let FieldValue::Block(inner) = &field.value.value else {
            continue;
        };
        match &inner.name {
            Some(name) => {
                let _ = writeln!(out, "\n[{header}.{}.{}]", field.key.name, bare(&name.value));
            }
            None => {
                let _ = writeln!(out, "\n[[{header}.{}]]", field.key.name);
            }
        }
        for pair in toml_pairs(&inner.fields.iter().collect::<Vec<_>>()) {
            let _ = writeln!(out, "{pair}");
        }
    }
}
