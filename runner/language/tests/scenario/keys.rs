//! Tests that every key of the language, and every allowed keyword of a key, affects the plan.
//!
//! The reference's examples use every key. Each of their values is removed or changed in turn,
//! until the result is a valid scenario with a different plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chaosrun_language::plan::{NameOnlyResolver, compile_all};
use chaosrun_language::scenario::block::{BlockField, FieldValue, ScenarioBlock};
use chaosrun_language::scenario::print::print;
use chaosrun_language::scenario::scalar::{self, RateValue};
use chaosrun_language::scenario::source::{ScenarioSyntax, Span, Spanned};
use chaosrun_language::scenario::vocab::{KeyDef, SectionDef, ValueType};
use chaosrun_language::scenario::{load, load_text};

use chaosrun_language::plan::artifacts::{
    ArtifactLookupError, ArtifactResolver, CargoPackage, ImageRequest, ResolvedImage,
};
use chaosrun_language::plan::model::Artifact;
use std::path::Path;

use super::json;
use super::reference::{examples, examples_dir, sections};

/// Extra uses of keys that the examples set only where no other value is valid or where they have
/// no effect.
const MORE: &str = r#"scenario more schema=1 {
    suite trixie
    network a subnet="10.7.0.0/16" topology=ring
    network b { link n1 n2 latency="9ms" }
    node n1 n2 n3 n4 { network a; network b }
    leave-out n4
    faults {
        at "1s" { partition a { side n1; side n2 } }
        at "2s" { heal a }
        at "3s" { latency a by="1ms"; jitter a by="1ms"; bandwidth a rate="1Mbit"; flap a }
        at "4s" { loss a chance="1%"; corrupt a chance="1%"; reorder a chance="1%"; duplicate a chance="1%" }
    }
}"#;

/// String values to try, in addition to the names that a scenario defines.
const TEXTS: [&str; 7] = ["all", "n1", "n2", "debian", "description", "kill", "pause"];

/// Gives each request its own image, which has a volume and a health check.
struct ImageResolver;

impl ArtifactResolver for ImageResolver {
    fn image(&self, request: &ImageRequest<'_>) -> Result<ResolvedImage, ArtifactLookupError> {
        let mut image = NameOnlyResolver.image(request)?;
        image.file = self.file(Path::new(&format!("{request:?}")))?;
        (image.facts.volumes, image.facts.health_command) =
            (vec!["/v".into()], vec!["true".into()]);
        Ok(image)
    }
    fn kernel(&self, it: &str) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.kernel(it)
    }
    fn file(&self, it: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.file(it)
    }
    fn tree(&self, it: &Path) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.tree(it)
    }
    fn packages(&self, it: &[String]) -> Result<Artifact, ArtifactLookupError> {
        NameOnlyResolver.packages(it)
    }
    fn package(&self, it: &Path) -> Result<CargoPackage, ArtifactLookupError> {
        NameOnlyResolver.package(it)
    }
}

/// Returns the JSON of a scenario's plans, or `None` if it is invalid.
fn plans_of(text: &str) -> Option<String> {
    let mut loaded = load_text(text, ScenarioSyntax::Kdl, "x.kdl", &examples_dir());
    let plans = compile_all(&mut loaded, &ImageResolver);
    (!plans.is_empty()).then(|| json(&plans))
}

fn plans(root: &ScenarioBlock) -> Option<String> {
    plans_of(&print(root, ScenarioSyntax::Kdl))
}

/// Loads the examples, except those with includes, which are already merged when printed.
fn documents() -> Vec<ScenarioBlock> {
    let own = examples()
        .into_iter()
        .filter(|(name, _)| !name.starts_with("include") && name != "compose");
    let own = own.map(|(name, _)| load(&examples_dir().join(format!("{name}.kdl"))));
    let more = load_text(MORE, ScenarioSyntax::Kdl, "more.kdl", &examples_dir());
    own.chain([more])
        .map(|loaded| loaded.root.unwrap())
        .collect()
}

/// A field and the indices that lead to it from the root.
struct FieldPath<'a> {
    path: Vec<usize>,
    section: &'static SectionDef,
    field: &'a BlockField,
}

fn sites<'a>(block: &'a ScenarioBlock, path: &[usize], out: &mut Vec<FieldPath<'a>>) {
    for (index, field) in block.fields.iter().enumerate() {
        let path = [path, &[index]].concat();
        if let FieldValue::Block(inner) = &field.value.value {
            sites(inner, &path, out);
        }
        out.push(FieldPath {
            path,
            section: block.section,
            field,
        });
    }
}

/// Returns a copy of `block` with one field replaced or removed.
fn with(block: &ScenarioBlock, path: &[usize], value: Option<FieldValue>) -> ScenarioBlock {
    let mut block = block.clone();
    let old = &mut block.fields[path[0]].value.value;
    match (&path[1..], value) {
        ([], None) => drop(block.fields.remove(path[0])),
        ([], Some(value)) => *old = value,
        (rest, value) => {
            let FieldValue::Block(inner) = old else {
                unreachable!()
            };
            *inner = Arc::new(with(inner, rest, value));
        }
    }
    block
}

fn spanned<T>(value: T) -> Spanned<T> {
    Spanned::new(value, Span::default())
}

fn texts(text: &str) -> FieldValue {
    FieldValue::Texts(vec![spanned(text.to_owned())])
}

/// Returns each allowed keyword of a key as a value.
fn words(key: &KeyDef) -> Vec<(&'static str, FieldValue)> {
    match key.kind {
        ValueType::Choice(words) => words
            .iter()
            .map(|w| (*w, FieldValue::Text((*w).into())))
            .collect(),
        ValueType::Choices(words) => words.iter().map(|w| (*w, texts(w))).collect(),
        _ => Vec::new(),
    }
}

/// Returns alternative values for a field. `names` are the names that the example defines.
fn other_values(field: &BlockField, names: &[&str]) -> Vec<FieldValue> {
    let mut out = match &field.value.value {
        FieldValue::Bool(b) => vec![FieldValue::Bool(!b)],
        FieldValue::Int(n) => vec![FieldValue::Int(n + 1), FieldValue::Int(n - 1)],
        FieldValue::Ints(_) => vec![FieldValue::Ints(vec![spanned(77)])],
        FieldValue::Text(text) => {
            let others = names.iter().map(|name| (*name).to_owned());
            [format!("{text}0")]
                .into_iter()
                .chain(others)
                .map(FieldValue::Text)
                .collect()
        }
        FieldValue::Texts(list) => {
            let with_first = |name: &&str| {
                let rest = list.iter().skip(1).cloned();
                FieldValue::Texts(
                    [spanned((*name).to_owned())]
                        .into_iter()
                        .chain(rest)
                        .collect(),
                )
            };
            names.iter().map(with_first).collect()
        }
        FieldValue::Amount(n) => vec![FieldValue::Amount(n * 2 + 4096), FieldValue::Amount(n / 2)],
        FieldValue::Range(first, last) => vec![FieldValue::Range(*first, last + 1)],
        FieldValue::Ratio(_) => vec![FieldValue::Ratio(scalar::ratio("1/77").unwrap())],
        FieldValue::Rate(rate) => vec![FieldValue::Rate(RateValue {
            per_ns: rate.per_ns * 2,
            ..*rate
        })],
        FieldValue::Count(_) => vec![FieldValue::Count(Some(1)), FieldValue::Count(Some(2))],
        FieldValue::Any(values) => vec![FieldValue::Any(values[1..].to_vec())],
        FieldValue::Map(_) | FieldValue::Block(_) | FieldValue::Bad => Vec::new(),
    };
    out.extend(words(field.key).into_iter().map(|(_, datum)| datum));
    out
}

/// Whether a key is exempt from having to change a plan in the examples.
fn is_exempt(section: &SectionDef, key: &KeyDef) -> bool {
    let names_a_block = sections().iter().flat_map(|parent| parent.keys()).any(
        |parent| matches!(parent.kind, ValueType::Named(named) if std::ptr::eq(named, section)),
    );
    let is_fault = matches!(key.kind, ValueType::Block(_));
    match (section.name, key.name) {
        // There is only one version.
        ("scenario", "schema") => true,
        // These have their own tests below.
        ("scenario", "include") | ("include", _) | ("guest.ready", "notify") => true,
        ("scenario", "compose") | ("compose", _) => true,
        // These are the selectors of `restart`.
        ("preload", name) => !["target", "guest"].contains(&name),
        // These share the keys of `node`, of `scenario` and of `at`.
        ("template" | "variant", _) => true,
        ("every" | "between" | "before" | "after", _) => is_fault,
        (_, name) => name == "name" && names_a_block,
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn every_key_changes_the_plan() {
    let mut effective = BTreeSet::new();
    for root in documents() {
        let original = plans(&root).unwrap();
        let mut all = Vec::new();
        sites(&root, &[], &mut all);
        let names = all.iter().filter_map(|site| match &site.field.value.value {
            FieldValue::Block(block) => Some(block.name.as_ref()?.value.as_str()),
            _ => None,
        });
        let names: BTreeSet<&str> = names.chain(TEXTS).collect();
        let names: Vec<&str> = names.into_iter().collect();
        for site in &all {
            let id = (site.section.name, site.field.key.name);
            let others = other_values(site.field, &names).into_iter().map(Some);
            let changes =
                |value| plans(&with(&root, &site.path, value)).is_some_and(|p| p != original);
            if !effective.contains(&id) && [None].into_iter().chain(others).any(changes) {
                effective.insert(id);
                // The enclosing blocks count as effective too, since they often can't be removed.
                let outer = all
                    .iter()
                    .filter(|outer| site.path.starts_with(&outer.path));
                effective.extend(outer.map(|outer| (outer.section.name, outer.field.key.name)));
            }
        }
    }
    let mut ignored = Vec::new();
    for section in sections() {
        let keys = section.keys().filter(|key| !is_exempt(section, key));
        ignored.extend(
            keys.map(|key| (section.name, key.name))
                .filter(|id| !effective.contains(id)),
        );
    }
    assert!(
        ignored.is_empty(),
        "these keys changed no plan: {ignored:?}"
    );
}

#[test]
#[ignore = "merge: takes seconds"]
fn every_word_of_a_key_gives_a_plan_of_its_own() {
    let mut valid = BTreeSet::new();
    for root in documents() {
        let mut all = Vec::new();
        sites(&root, &[], &mut all);
        for site in &all {
            let (section, key) = (site.section.name, site.field.key.name);
            let mut seen = BTreeMap::new();
            for (word, datum) in words(site.field.key) {
                let Some(plan) = plans(&with(&root, &site.path, Some(datum))) else {
                    continue;
                };
                valid.insert((section, key, word));
                // These stand for one of the other words, depending on the images.
                if word == "auto" && ["signal", "on"].contains(&key) {
                    continue;
                }
                let same = seen.insert(plan, word);
                assert_eq!(
                    same, None,
                    "`{key}` of `{section}` gives the same plan for `{word}` as for another keyword"
                );
            }
        }
    }
    let mut untested = Vec::new();
    for section in sections() {
        for key in section.keys().filter(|key| !is_exempt(section, key)) {
            let ids = words(key)
                .into_iter()
                .map(|(word, _)| (section.name, key.name, word));
            untested.extend(ids.filter(|id| !valid.contains(id)));
        }
    }
    // `sync-error` needs another fault beside it, and the other two are valid only in `before`.
    let invalid = [
        ("faults", "exhaustive", "sync-error"),
        ("after", "syscall", "store"),
        ("after", "syscall", "partial-write"),
    ];
    assert_eq!(untested, invalid, "no example is valid with these words");
}

#[test]
fn an_upgrade_cannot_add_test_commands_and_nodes_cannot_wait_in_a_cycle() {
    let is_valid = |guest, node| {
        let text = format!(
            r#"scenario s schema=1 {{
                guest v1 directory=a; guest v2 directory=b {{ {guest} }}
                node a {{ guest v1; depends-on b }}; node b {{ guest v1; {node} }}
                faults {{ at "1s" {{ restart a guest=v2 }} }}
            }}"#
        );
        plans_of(&text).is_some()
    };
    assert!(is_valid("", ""));
    assert!(!is_valid(r#"tests "/t""#, ""));
    assert!(!is_valid("", "depends-on a"));
}

#[test]
fn every_key_of_compose_changes_the_plan() {
    let plan = |path, key| {
        plans_of(&format!(
            r#"scenario s schema=1 {{ compose "parts/{path}" {{ {key} }} }}"#
        ))
    };
    let keys = [
        "",
        r#"override "parts/test.yaml""#,
        "profile load",
        r#"env-file "parts/test.env""#,
    ];
    assert_eq!(
        BTreeSet::from(keys.map(|key| plan("stack.yaml", key).unwrap())).len(),
        keys.len()
    );
    // Its service has no image.
    let invalid = load(&examples_dir().join("parts/test.yaml"));
    assert!(
        invalid
            .diags
            .any(|diag| diag.code.id.ends_with("::compose"))
    );
}

#[test]
fn every_key_of_include_changes_the_plan() {
    let dir = tempfile::tempdir().unwrap();
    let base = dir.path().join("base.kdl");
    let text = r#"scenario {
        tag "a"; ready after="1s"; run seed=2; explore seed=2; shard 2; properties { no-hang #false }
        faults { quiet "1s" }; tolerates; matrix { axis "description" "one" "two" }
        workload "set" client="redis" on="n1"
    }"#;
    std::fs::write(&base, text).unwrap();
    let include = sections()
        .into_iter()
        .find(|s| s.name == "include")
        .unwrap();
    let keys: Vec<&str> = include.keys().map(|key| key.name).collect();
    assert_eq!(keys, ["path", "variant", "without"]);
    let mut lines = vec![
        String::new(),
        format!("include {base:?}"),
        format!("include {base:?} variant=\"description=two\""),
    ];
    let without = words(include.key("without", false).unwrap());
    lines.extend(
        without
            .iter()
            .map(|(word, _)| format!("include {base:?} without={word}")),
    );
    let scenario = |line: &String| format!("scenario s schema=1 {{\n{line}\nnode n1\n}}");
    let plans: BTreeSet<String> = lines
        .iter()
        .map(|line| plans_of(&scenario(line)).unwrap())
        .collect();
    assert_eq!(plans.len(), lines.len());
}

#[test]
fn notify_changes_the_plan() {
    let plans = |ready: &str| {
        plans_of(&format!(
            "scenario s schema=1 {{ guest g binary=g {{ {ready} }}; node n {{ guest g }} }}"
        ))
    };
    assert_ne!(plans("ready notify=#true").unwrap(), plans("").unwrap());
    assert_eq!(plans("ready notify=#false"), None);
}
