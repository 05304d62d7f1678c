//! A property test: random scenarios compile to the same plan whether they are printed as KDL or as
//! TOML.

use std::path::Path;
use std::sync::Arc;

use chaosrun_language::scenario::block::{BlockField, FieldValue, ScenarioBlock};
use chaosrun_language::scenario::load_text;
use chaosrun_language::scenario::print::print;
use chaosrun_language::scenario::scalar::{self, RateValue};
use chaosrun_language::scenario::source::{ScenarioSyntax, Span, Spanned};
use chaosrun_language::scenario::vocab::{Family, KeyDef, NameKind, ROOT, SectionDef, ValueType};
use proptest::prelude::*;

use super::json;

/// A small linear congruential generator.
struct ScenarioRng(u64);

impl ScenarioRng {
    fn next(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n.max(1)
    }

    fn pick<T: Copy>(&mut self, list: &[T]) -> T {
        list[usize::try_from(self.next(list.len() as u64)).unwrap()]
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.next(100) < percent
    }
}

/// Mutually exclusive keys by section. The flag says whether one of them is required.
const EXCLUSIVE: &[(&str, &[&str], bool)] = &[
    ("kernel", &["name", "path"], true),
    ("file", &["from", "content"], true),
    // A node can have only one guest that is a root file system, so favor the other sources.
    (
        "guest",
        &[
            "crate",
            "binary",
            "crate",
            "binary",
            "crate",
            "binary",
            "initrd",
            "directory",
            "image",
        ],
        true,
    ),
    ("disk", &["size", "image", "base"], true),
    ("ready", &["console", "event", "after"], false),
    ("run", &["seed", "seeds"], false),
    ("tolerates", &["clock-drift", "clock-skew"], false),
    ("partition", &["groups", "isolate"], true),
    ("after", &["event", "console"], true),
    ("link", &["from"], true),
];

/// Keys that are not generated, because their values have a special format or other tests cover
/// them.
const LEFT_OUT: &[&str] = &[
    "package",
    "version",
    "modules",
    "needs",
    "fault",
    "suite",
    "include",
    "compose",
    "preload",
    "build-image",
    "image-tag",
    "pull",
    "groups",
    "init",
    "stop-signal",
    "stop-grace",
    "image-volumes",
    "post-start",
    "hostname",
    "alias",
    "depends-on",
    "volume",
    "tmpfs",
    "bind",
    "host",
    "sysctl",
    "spared-from",
    "read-only",
    "ulimit",
    "load",
    "check",
    "matrix",
    "subnet",
    "address",
    "mac",
    "topology",
    "hub",
    "between",
    "side",
    "bin",
    "packages",
    "without",
    "root",
    "tests",
    "user",
    "command",
    "mount",
    "filesystem",
    "options",
    "sector-size",
    "write-back",
    "action",
    "features",
    "sancov",
    "leave-out",
    "mode",
    "interleave",
    "tag",
    "role",
    "template",
    "after",
    "until",
    "start",
    "end",
    "minority",
    "majority",
    "versions",
    "rollback",
    "outage",
];

fn spanned<T>(value: T) -> Spanned<T> {
    Spanned::new(value, Span::default())
}

fn field(key: &'static KeyDef, datum: FieldValue) -> BlockField {
    BlockField {
        key,
        key_span: Span::default(),
        value: spanned(datum),
    }
}

fn block(c: &mut ScenarioRng, section: &'static SectionDef, depth: usize) -> ScenarioBlock {
    let mut out = ScenarioBlock::empty(section, Span::default());
    let groups: Vec<_> = EXCLUSIVE
        .iter()
        .filter(|(s, _, _)| *s == section.name)
        .collect();
    let mut chosen: Vec<&str> = Vec::new();
    for (_, keys, must) in &groups {
        if *must || c.chance(50) {
            chosen.push(c.pick(keys));
        }
    }
    let forbidden = |name: &str| {
        groups.iter().any(|(_, keys, _)| keys.contains(&name)) && !chosen.contains(&name)
    };
    for key in section.keys() {
        let trigger_after = key.name == "after"
            && matches!(key.kind, ValueType::Block(_))
            && section.name == "faults";
        let needed = key.required
            || chosen.contains(&key.name)
            || (section.name == "between" && matches!(key.name, "start" | "end"));
        if forbidden(key.name)
            || (section.name == "guest" && key.name == "ready")
            || (LEFT_OUT.contains(&key.name) && !trigger_after && !needed)
            || (key.name == "name"
                && matches!(
                    section.name,
                    "network"
                        | "disk"
                        | "guest"
                        | "node"
                        | "template"
                        | "node.network"
                        | "scenario"
                ))
        {
            continue;
        }
        let is_block = matches!(key.kind, ValueType::Block(_) | ValueType::Named(_));
        let percent = if depth > 3 {
            10
        } else if is_block && section.name != "scenario" && section.keys().count() > 30 {
            6
        } else {
            30
        };
        if !needed && !c.chance(percent) {
            continue;
        }
        match key.kind {
            ValueType::Block(inner) => {
                let times = if key.many { 1 + c.next(2) } else { 1 };
                for _ in 0..times {
                    out.fields.push(field(
                        key,
                        FieldValue::Block(Arc::new(block(c, inner, depth + 1))),
                    ));
                }
            }
            ValueType::Named(_) => {}
            _ => out.fields.push(field(key, datum(c, section, key))),
        }
    }
    out
}

fn named(
    c: &mut ScenarioRng,
    section: &'static SectionDef,
    key: &'static KeyDef,
    name: &str,
    mut fields: Vec<BlockField>,
) -> BlockField {
    let mut inner = block(c, section, 1);
    inner.name = Some(spanned(name.to_owned()));
    inner
        .fields
        .retain(|f| !fields.iter().any(|g| g.key.name == f.key.name));
    inner.fields.append(&mut fields);
    field(key, FieldValue::Block(Arc::new(inner)))
}

fn ns(c: &mut ScenarioRng) -> u64 {
    let unit = c.pick(&[1, 1_000, 1_000_000, 1_000_000_000]);
    1 + c.next(5) * unit + if c.chance(50) { 0 } else { c.next(999) }
}

fn names(c: &mut ScenarioRng, of: NameKind) -> Vec<&'static str> {
    match of {
        NameKind::Selector => c
            .pick(&[
                &["n1"][..],
                &["n1", "n2"],
                &["all"],
                &["tag:db"],
                &["n3", "tag:db"],
                &["any"],
            ])
            .to_vec(),
        NameKind::Network => vec![c.pick(&["lan", "wan"])],
        NameKind::Guest | NameKind::Process => vec![c.pick(&["app", "aux"])],
        NameKind::Disk => vec!["data"],
        NameKind::Tag => vec!["db"],
        NameKind::Role => vec!["client"],
        NameKind::FaultKind => vec![c.pick(&Family::ALL[..Family::Action as usize]).name()],
        NameKind::Template => vec!["base"],
        NameKind::Definition | NameKind::Free => vec!["x"],
    }
}

/// Generates a string that is valid for the key.
fn string(c: &mut ScenarioRng, section: &SectionDef, key: &KeyDef) -> String {
    match (section.name, key.name) {
        ("kernel", _) => c.pick(&["tiny", "debian"]).to_owned(),
        ("file", "path") => c.pick(&["/etc/a", "/b"]).to_owned(),
        ("guest", _) => c.pick(&["/", "/data"]).to_owned(),
        _ => {
            let prefix = c.pick(&[
                "simple",
                "with \"quotes\" and \\",
                "zeile\nzwei",
                "é ü 日本",
                "#true",
                "1",
                "a, b",
            ]);
            format!("{prefix}{}", c.next(1000))
        }
    }
}

fn datum(c: &mut ScenarioRng, section: &SectionDef, key: &KeyDef) -> FieldValue {
    let texts = |words: Vec<&str>| {
        FieldValue::Texts(words.into_iter().map(|w| spanned(w.to_owned())).collect())
    };
    match key.kind {
        ValueType::Bool => FieldValue::Bool(c.chance(50)),
        ValueType::Int(low, high) => {
            let room = u64::try_from(high.saturating_sub(low)).unwrap_or(0).min(2);
            FieldValue::Int(low + i64::try_from(c.next(room + 1)).unwrap())
        }
        ValueType::Ints(low, _) => FieldValue::Ints(vec![spanned(low + 1), spanned(low)]),
        ValueType::Text => FieldValue::Text(string(c, section, key)),
        ValueType::Texts if key.name == "collect" => texts(vec!["/var/log", "/*.log"]),
        ValueType::Texts => texts(vec![c.pick(&["--flag", "a b", "\"q\""]), "last"]),
        ValueType::Pattern => FieldValue::Text(
            c.pick(&["panicked at", "/[0-9]+ errors?/", "\"", "\\"])
                .to_owned(),
        ),
        ValueType::Path => FieldValue::Text(c.pick(&["a", "b/c.img"]).to_owned()),
        ValueType::Name(of) => FieldValue::Text(names(c, of)[0].to_owned()),
        ValueType::Names(of) => texts(names(c, of)),
        ValueType::Choice(words) => FieldValue::Text(c.pick(words).to_owned()),
        ValueType::Choices(words) => texts(vec![c.pick(words)]),
        ValueType::Duration => {
            // An interval must end after it starts.
            let late = if key.name == "end" || key.name == "within" {
                6_000_000_000
            } else {
                0
            };
            FieldValue::Amount(late + ns(c))
        }
        ValueType::SignedDuration => {
            FieldValue::Int(i64::try_from(ns(c)).unwrap() * if c.chance(50) { -1 } else { 1 })
        }
        ValueType::DurationRange => {
            let (a, b) = (ns(c), ns(c));
            FieldValue::Range(a.min(b), a.max(b))
        }
        ValueType::Size => FieldValue::Amount((16 << 20) + 4096 * c.next(5000)),
        ValueType::Bandwidth => FieldValue::Amount(1 + c.next(10) * c.pick(&[1, 1000, 1_000_000])),
        ValueType::Ratio => {
            let text = format!("{}/{}", 1 + c.next(9), 10 + c.next(100));
            FieldValue::Ratio(scalar::ratio(&text).unwrap())
        }
        ValueType::Rate => FieldValue::Rate(RateValue {
            count: 1,
            per_ns: 1 + ns(c),
        }),
        ValueType::Drift => FieldValue::Int(i64::try_from(c.next(100_000)).unwrap() - 50_000),
        ValueType::Date => {
            FieldValue::Int(i64::try_from(c.next(100_000)).unwrap() * 21_600_000_000_000)
        }
        ValueType::SeedRange => FieldValue::Range(c.next(10), 10 + c.next(10)),
        ValueType::Count => FieldValue::Count(c.chance(50).then_some(3)),
        ValueType::Map => FieldValue::Map(vec![
            (spanned("A".into()), "1".into()),
            (spanned("B_2".into()), "x \"y\"".into()),
        ]),
        ValueType::Any | ValueType::Block(_) | ValueType::Named(_) => FieldValue::Any(Vec::new()),
    }
}

fn key(section: &'static SectionDef, name: &str, block: bool) -> &'static KeyDef {
    section.key(name, block).unwrap()
}

fn inner(section: &'static SectionDef, name: &str) -> &'static SectionDef {
    match key(section, name, true).kind {
        ValueType::Named(s) | ValueType::Block(s) => s,
        _ => unreachable!(),
    }
}

/// Generates a named block in `section` with the given fields and other random ones.
fn framed(
    c: &mut ScenarioRng,
    section: &'static SectionDef,
    kind: &str,
    name: &str,
    fields: Vec<BlockField>,
) -> BlockField {
    named(
        c,
        inner(section, kind),
        key(section, kind, true),
        name,
        fields,
    )
}

/// Generates a scenario with fixed node, guest and network names, and everything else random.
fn scenario(seed: u64) -> ScenarioBlock {
    let mut c = ScenarioRng(seed);
    for _ in 0..4 {
        c.next(2);
    }
    let mut root = block(&mut c, &ROOT, 0);
    root.fields.retain(|f| !matches!(f.key.name, "schema"));
    let mut frame = vec![
        field(key(&ROOT, "name", false), FieldValue::Text("random".into())),
        field(key(&ROOT, "schema", false), FieldValue::Int(1)),
    ];
    for name in ["app", "aux"] {
        frame.push(framed(&mut c, &ROOT, "guest", name, vec![]));
    }
    for name in ["lan", "wan"] {
        frame.push(framed(&mut c, &ROOT, "network", name, vec![]));
    }
    for name in ["n1", "n2", "n3", "n4", "n5"] {
        frame.push(node(&mut c, name));
    }
    root.fields.retain(|f| f.key.name != "name");
    frame.append(&mut root.fields);
    root.fields = frame;
    root
}

/// Generates a node that has every tag, role, disk, network and guest that a random scenario refers
/// to.
fn node(c: &mut ScenarioRng, name: &str) -> BlockField {
    let section = inner(&ROOT, "node");
    let texts = |text: &str| FieldValue::Texts(vec![spanned(text.into())]);
    let mut fields = vec![
        field(key(section, "tag", false), texts("db")),
        field(key(section, "role", false), texts("client")),
        framed(c, section, "disk", "data", vec![]),
    ];
    for network in ["lan", "wan"] {
        fields.push(framed(c, section, "network", network, vec![]));
    }
    for guest in ["app", "aux"] {
        let mut block = ScenarioBlock::empty(inner(section, "guest"), Span::default());
        let name = key(block.section, "name", false);
        block
            .fields
            .push(field(name, FieldValue::Text(guest.into())));
        let datum = FieldValue::Block(Arc::new(block));
        fields.push(field(key(section, "guest", true), datum));
    }
    let mut node = framed(c, &ROOT, "node", name, fields);
    if let FieldValue::Block(block) = &mut node.value.value {
        Arc::make_mut(block)
            .fields
            .retain(|f| f.key.name != "replicas");
    }
    node
}

/// Returns the JSON of the plans and the codes of the diagnostics.
fn meaning(text: &str, language: ScenarioSyntax) -> (String, Vec<&'static str>) {
    let name = if language == ScenarioSyntax::Kdl {
        "x.kdl"
    } else {
        "x.toml"
    };
    let mut loaded = load_text(text, language, name, Path::new("/folder"));
    let plans: Vec<_> = loaded
        .scenarios
        .iter()
        .map(|s| {
            chaosrun_language::plan::compile(
                s,
                &loaded.sources,
                &chaosrun_language::plan::NameOnlyResolver,
                &mut loaded.diags,
            )
        })
        .collect();
    let good = !loaded.diags.has_errors();
    let mut codes: Vec<_> = std::mem::take(&mut loaded.diags)
        .into_sorted()
        .into_iter()
        .map(|d| d.code.id)
        .collect();
    codes.sort_unstable();
    codes.dedup();
    (if good { json(&plans) } else { String::new() }, codes)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn both_languages_mean_the_same(seed in any::<u64>()) {
        let document = scenario(seed);
        let (kdl, toml) = (print(&document, ScenarioSyntax::Kdl), print(&document, ScenarioSyntax::Toml));
        let (of_kdl, of_toml) = (meaning(&kdl, ScenarioSyntax::Kdl), meaning(&toml, ScenarioSyntax::Toml));
        prop_assert_eq!(&of_kdl.1, &of_toml.1, "{}\n{}", kdl, toml);
        prop_assert_eq!(&of_kdl.0, &of_toml.0, "{}\n{}", kdl, toml);
        let mistakes = ["syntax", "unknown_key", "wrong_type"];
        let syntax = of_kdl.1.iter().any(|c| mistakes.iter().any(|mistake| c.contains(mistake)));
        prop_assert!(!syntax, "{:?}\n{}", of_kdl.1, kdl);
        // Printing is stable across a round trip.
        let again = load_text(&kdl, ScenarioSyntax::Kdl, "x.kdl", Path::new("/folder")).root.unwrap();
        prop_assert_eq!(print(&again, ScenarioSyntax::Kdl), kdl);
    }
}

#[test]
fn enough_random_scenarios_are_valid() {
    let good = (0..200)
        .filter(|seed| {
            !meaning(
                &print(&scenario(*seed), ScenarioSyntax::Kdl),
                ScenarioSyntax::Kdl,
            )
            .0
            .is_empty()
        })
        .count();
    assert!(good >= 40, "only {good} of 200 have a plan");
}
