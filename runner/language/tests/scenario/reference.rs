//! The generator of `docs/SCENARIOS.md`, and tests of its examples. The page is built from
//! `tests/reference/parts/introduction.md`, the vocabulary, and the examples in `tests/reference`.
//! After changing any of them, regenerate it with `CHAOSRUN_WRITE_DOCS=1 cargo test --release
//! --test scenario reference`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use chaosrun_language::scenario::block::{FieldValue, ScenarioBlock};
use chaosrun_language::scenario::print::print;
use chaosrun_language::scenario::source::ScenarioSyntax;
use chaosrun_language::scenario::vocab::{KeyDef, ROOT, SectionDef, ValueType};
use chaosrun_language::scenario::{describe, kdl, load, load_text};

use super::{json, plan, root};

pub fn examples_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/reference")
}

/// Returns the name and text of each example of the reference.
pub fn examples() -> Vec<(String, String)> {
    let files = std::fs::read_dir(examples_dir())
        .unwrap()
        .map(|e| e.unwrap().path())
        .filter(|p| p.is_file());
    let mut all: Vec<_> = files
        .map(|p| {
            (
                p.file_stem().unwrap().to_str().unwrap().to_owned(),
                std::fs::read_to_string(p).unwrap(),
            )
        })
        .collect();
    all.sort();
    all
}

/// Returns every reachable section once, in vocabulary order.
pub fn sections() -> Vec<&'static SectionDef> {
    fn walk(section: &'static SectionDef, out: &mut Vec<&'static SectionDef>) {
        if out.iter().any(|s| std::ptr::eq(*s, section)) {
            return;
        }
        out.push(section);
        for key in section.keys() {
            if let ValueType::Block(inner) | ValueType::Named(inner) = key.kind {
                walk(inner, out);
            }
        }
    }
    let mut out = Vec::new();
    walk(&ROOT, &mut out);
    out
}

#[test]
fn every_reference_example_is_valid_in_both_syntaxes() {
    for (name, text) in examples() {
        assert_eq!(kdl::format(&text), text, "{name} is not formatted");
        let mut loaded = load(&examples_dir().join(format!("{name}.kdl")));
        let document = loaded.root.clone();
        let (plans, messages) = plan(&mut loaded);
        assert_eq!(messages, "", "{name}");
        // Includes are already merged, so only the other examples can make the round trip.
        let toml = print(&document.unwrap(), ScenarioSyntax::Toml);
        if !name.starts_with("include") && name != "compose" {
            let (again, messages) = plan(&mut load_text(
                &toml,
                ScenarioSyntax::Toml,
                "x.toml",
                &examples_dir(),
            ));
            assert_eq!(messages, "", "{name}\n{toml}");
            assert_eq!(json(&again), json(&plans), "{name}\n{toml}");
        }
    }
}

#[test]
fn every_key_has_an_example() {
    fn walk(block: &ScenarioBlock, used: &mut BTreeSet<(&'static str, &'static str)>) {
        if block.name.is_some() {
            used.insert((block.section.name, "name"));
        }
        for field in &block.fields {
            used.insert((block.section.name, field.key.name));
            if let FieldValue::Block(inner) = &field.value.value {
                walk(inner, used);
            }
        }
    }
    let mut used = BTreeSet::new();
    for (name, _) in examples() {
        walk(
            load(&examples_dir().join(format!("{name}.kdl")))
                .root
                .as_ref()
                .unwrap(),
            &mut used,
        );
    }
    let mut missing = Vec::new();
    for section in sections() {
        // These share the keys of `node`, `scenario` and `restart`, which are checked there.
        let shared = matches!(section.name, "template" | "variant" | "preload");
        for key in section.keys().filter(|k| !shared || k.name == "name") {
            let by_kind = section.name == "after"
                || section.name == "before"
                || section.name == "every"
                || section.name == "between"
                || section.name == "at";
            let is_fault = matches!(key.kind, ValueType::Block(_)) && by_kind;
            if is_fault {
                if !used.contains(&("at", key.name)) {
                    missing.push(("at", key.name));
                }
            } else if !used.contains(&(section.name, key.name)) {
                missing.push((section.name, key.name));
            }
        }
    }
    assert!(missing.is_empty(), "without an example: {missing:?}");
}

#[test]
fn the_reference_is_up_to_date() {
    let path = root().join("docs/SCENARIOS.md");
    let wanted = reference();
    if std::env::var_os("CHAOSRUN_WRITE_DOCS").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, &wanted).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == wanted,
        "docs/SCENARIOS.md is stale: run CHAOSRUN_WRITE_DOCS=1 cargo test --release \
         --test scenario reference"
    );
}

#[test]
fn every_code_block_in_the_reference_is_a_valid_scenario() {
    let text = std::fs::read_to_string(root().join("docs/SCENARIOS.md")).unwrap();
    let mut count = 0;
    for (fence, language, name) in [
        ("```kdl\n", ScenarioSyntax::Kdl, "doc.kdl"),
        ("```toml\n", ScenarioSyntax::Toml, "doc.toml"),
    ] {
        for block in text.split(fence).skip(1) {
            let code = block.split("```").next().unwrap();
            let (plans, messages) = plan(&mut load_text(code, language, name, &examples_dir()));
            assert_eq!(messages, "", "{code}");
            assert!(!plans.is_empty());
            count += 1;
        }
    }
    assert!(count > 40, "{count}");
}

const INTRODUCTION: &str = include_str!("../reference/parts/introduction.md");

fn reference() -> String {
    let mut out = INTRODUCTION.to_owned();
    let all = examples();
    let mut used_examples = BTreeSet::new();
    for section in sections() {
        // Triggers share the list of faults, and each fault kind has its own section.
        let _ = writeln!(out, "\n## `{}`\n\n{}\n", section.name, wrapped(section.doc));
        arguments(&mut out, section);
        let has_since = section.keys().any(|key| !since(key).is_empty());
        out += match has_since {
            true => "| key | value | default | meaning | since model |\n|---|---|---|---|---|\n",
            false => "| key | value | default | meaning |\n|---|---|---|---|\n",
        };
        for key in section.keys() {
            row(&mut out, key);
            if has_since {
                let _ = write!(out, " {} |", since(key));
            }
            out.push('\n');
        }
        for (name, text) in &all {
            let stem = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
            if stem == section.name && used_examples.insert(name.clone()) {
                example(&mut out, name, text);
            }
        }
        if section.name == "faults" {
            for (name, text) in all.iter().filter(|(n, _)| n.starts_with("faults-")) {
                used_examples.insert(name.clone());
                example(&mut out, name, text);
            }
        }
    }
    let left: Vec<_> = all
        .iter()
        .filter(|(n, _)| !used_examples.contains(n))
        .map(|(n, _)| n)
        .collect();
    assert!(
        left.is_empty(),
        "examples that belong to no section: {left:?}"
    );
    out
}

fn arguments(out: &mut String, section: &SectionDef) {
    if section.args.is_empty() {
        return;
    }
    let names: Vec<String> = section.args.iter().map(|a| format!("`{a}`")).collect();
    let many = if section.variadic {
        " The last one takes any number of values."
    } else {
        ""
    };
    let _ = writeln!(
        out,
        "Positional arguments in KDL: {}.{many}\n",
        names.join(", ")
    );
}

/// The machine models that a key and its values need.
fn since(key: &KeyDef) -> String {
    let own = (key.since > 1).then(|| key.since.to_string());
    let values = (key.values_since.iter()).map(|(value, model)| format!("`{value}`: {model}"));
    Vec::from_iter(own.into_iter().chain(values)).join(", ")
}

fn row(out: &mut String, key: &KeyDef) {
    let value = match key.kind {
        ValueType::Choice(words) | ValueType::Choices(words) => words
            .iter()
            .map(|w| format!("`{w}`"))
            .collect::<Vec<_>>()
            .join(" "),
        ValueType::Int(low, high) if high == i64::MAX => format!("an integer from {low}"),
        ValueType::Int(low, high) => format!("{low} to {high}"),
        ValueType::Block(inner) | ValueType::Named(inner) => {
            format!("[block](#{})", anchor(inner.name))
        }
        kind => describe(kind).to_owned(),
    };
    let many = if key.many && matches!(key.kind, ValueType::Block(_) | ValueType::Named(_)) {
        ", repeatable"
    } else {
        ""
    };
    let default = match (key.required, key.default) {
        (true, _) => "**required**".to_owned(),
        (_, "") => String::new(),
        (_, text) => format!("`{text}`"),
    };
    let _ = write!(
        out,
        "| `{}` | {value}{many} | {default} | {} |",
        key.name,
        key.doc.replace('|', "\\|")
    );
}

/// Wraps a paragraph at the documentation's limit of 110 columns.
fn wrapped(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= 110 => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

fn anchor(name: &str) -> String {
    name.replace('.', "")
}

fn example(out: &mut String, name: &str, text: &str) {
    let _ = writeln!(out, "\n```kdl\n{}```", text);
    if name.starts_with("include") {
        return;
    }
    let document = load(&examples_dir().join(format!("{name}.kdl")))
        .root
        .unwrap();
    let _ = writeln!(
        out,
        "\n<details><summary>The same example in TOML</summary>\n\n```toml\n{}```\n\n</details>",
        print(&document, ScenarioSyntax::Toml)
    );
}
