//! Tests of the KDL front end: it accepts what the `kdl` crate accepts, recovers from errors, and
//! behaves the same for every file size.

use chaosrun_language::scenario::codes;
use chaosrun_language::scenario::diag::Diags;
use chaosrun_language::scenario::fuzz::fuzz_kdl;
use chaosrun_language::scenario::kdl::parse;
use chaosrun_language::scenario::source::Span;
use chaosrun_language::scenario::tree::{RawValue, TreeEntry, TreeValue};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Valid KDL 2 texts, each with its expected tree.
const GOOD: &[(&str, &str)] = &[
    ("", ""),
    ("// only a comment", ""),
    ("a;b;c", "a b c"),
    ("a 1 2 b=\"c\" { d; e 1; }", "a 1 2 b=\"c\" {d e 1}"),
    ("a {}", "a"),
    ("a{b}", "a {b}"),
    ("/-a {b 1}\nc", "c"),
    ("/- // why\n a\nb", "b"),
    ("a /-1 2", "a 2"),
    ("a /-b=1 c=2", "a c=2"),
    ("a /-{x} {y}", "a {y}"),
    ("a {x} /-{y} /-{z}", "a {x}"),
    ("a /-{ b /-{ c /-{ d /-{ e } } } }", "a"),
    // KDL needs no space before `/-`. The `kdl` crate does, so one is inserted for it.
    ("node \"s\"/-1", "node \"s\""),
    ("node \"s\"/-k=1 2", "node \"s\" 2"),
    ("node \"s\"/-{}\nb {}/-{ c }", "node \"s\" b"),
    ("a \\\n  1", "a 1"),
    ("a \\ // c\n 1", "a 1"),
    ("a \\", "a"),
    ("a #true #false #null", "a true false null"),
    ("a 0x1F 0o17 0b101 1_000 -5 +5", "a 31 15 5 1000 -5 5"),
    (
        "a 99999999999999999999 1.5 1e3 #inf #-inf #nan",
        "a big float float float float float",
    ),
    ("a #\"raw \\n\"#", "a \"raw \\\\n\""),
    ("a ##\"b\"#c\"##", "a \"b\\\"#c\""),
    ("a \"\"\"\n  x\n    y\n\n  \"\"\"", "a \"x\\n  y\\n\""),
    ("a \"\"\"\n\"\"\"", "a \"\""),
    ("a \"\\u{e9}\\s\\t\\\"\"", "a \"é \\t\\\"\""),
    ("a \"x\\   \n   y\"", "a \"xy\""),
    ("\"quoted name\" 1", "quoted name 1"),
    ("a b = 1", "a b=1"),
    ("a \"k\"=1", "a k=1"),
    ("/* nested /* comment */ */ a", "a"),
    ("/** // * / */ a", "a"),
    ("\u{feff}a 1", "a 1"),
    ("a\u{a0}1\u{2028}b", "a 1 b"),
    ("a.b-c_d 1", "a.b-c_d 1"),
    ("-a\n- -\n.b +", "-a - \"-\" .b \"+\""),
    ("é 日本", "é \"日本\""),
];

/// Invalid KDL 2 texts.
const BAD: &[&str] = &[
    "a true",
    "a b=nan",
    "a 5s",
    "a 0x",
    "a .5",
    "a 1._5",
    "a #yes",
    "a {",
    "}",
    "a {}}",
    "a \"x",
    "a = 1",
    "a b=",
    "= 1",
    "a [1]",
    "a 1 {b} c=2",
    "a {b}{c}",
    "a \"\\q\"",
    "a \"\\u{110000}\"",
    "a\"b\"",
    "a 1\"b\"",
    "a \"b\"c",
    ";",
    "a;;b",
    "1",
    "{ a }",
    "(",
    "(t)",
    "a (t)",
    "a (t 1",
    "a /-",
    "kill \"n1\" /-;",
    "a { /- }",
    "/-",
    "/- /-a",
    "a /-/-1",
    "/* a",
    "/* /* a */",
    "a \"\"\"x\n\"\"\"",
    "a \"\"\"\nx\"\"\"",
    "a \"\"\"\n  x\n y\n  \"\"\"",
    "a \"\"\"\nx\n",
    "a #\"x",
    "a #\"\"\"#",
    // The `kdl` crate reads this as a single-line string that contains quotes.
    "a #\"\"\"x\"\"\"#",
    "a \\ b",
    "a / b",
    // The `kdl` crate does not know that these characters are disallowed everywhere.
    "a \u{7f}",
    "a \"\u{7f}\"",
    "// \u{7f}",
    "/* \u{7f} */",
    "// \u{200e}",
    "/* \u{0} */ a",
    "a \u{feff}",
    "a \"\u{202a}\"",
];

fn read(text: &str) -> (Vec<TreeEntry>, Vec<chaosrun_language::scenario::diag::Diag>) {
    let mut diags = Diags::default();
    let entries = parse(text, 0, &mut diags);
    (entries, diags.into_sorted())
}

/// Returns the text as it is and padded past 32 KiB, to check that file size does not affect
/// parsing.
fn sizes(text: &str) -> [String; 2] {
    let padding = "// There is nothing in this line.\n".repeat(1_000);
    [text.to_owned(), format!("{text}\n\n{padding}")]
}

fn shown(entries: &[TreeEntry]) -> String {
    let shown: Vec<String> = entries.iter().map(shown_entry).collect();
    shown.join(" ")
}

fn shown_entry(entry: &TreeEntry) -> String {
    let RawValue::Node(args, inner) = &entry.value.raw else {
        return format!("{}={}", entry.key, shown_value(&entry.value));
    };
    let is_node = |entry: &&TreeEntry| matches!(entry.value.raw, RawValue::Node(..));
    let mut parts = vec![entry.key.clone()];
    parts.extend(args.iter().map(shown_value));
    parts.extend(inner.iter().filter(|e| !is_node(e)).map(shown_entry));
    let nodes: Vec<String> = inner.iter().filter(is_node).map(shown_entry).collect();
    if !nodes.is_empty() {
        parts.push(format!("{{{}}}", nodes.join(" ")));
    }
    parts.join(" ")
}

fn shown_value(value: &TreeValue) -> String {
    match &value.raw {
        RawValue::Null => "null".into(),
        RawValue::Bool(b) => b.to_string(),
        RawValue::Int(n) => n.to_string(),
        RawValue::BigInt => "big".into(),
        RawValue::Float => "float".into(),
        RawValue::Str(s) => format!("{s:?}"),
        other => format!("<{}>", other.describe()),
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn valid_kdl_parses_the_same_at_every_size() {
    for (text, meaning) in GOOD {
        for text in sizes(text) {
            let (entries, diags) = read(&text);
            let about = &text[..text.floor_char_boundary(60)];
            assert!(diags.is_empty(), "{about:?}: {diags:?}");
            assert_eq!(shown(&entries), *meaning, "{about:?}");
        }
    }
}

#[test]
#[ignore = "merge: takes seconds"]
fn invalid_kdl_gets_the_same_errors_at_every_size() {
    for text in BAD {
        let errors = |text: &str| -> Vec<String> {
            let (_, diags) = read(text);
            diags.into_iter().map(|d| d.message).collect()
        };
        let alone = errors(text);
        assert!(!alone.is_empty(), "{text:?} is accepted");
        for text in sizes(text) {
            assert!(!errors(&text).is_empty(), "{text:?} is accepted");
        }
        let padded = format!("{}{text}", "// x\n".repeat(7_000));
        assert_eq!(alone, errors(&padded), "{text:?}");
    }
}

#[test]
fn spans_refer_to_the_original_text() {
    let text =
        "/* é */ \u{a0}\"a b\"/-0 (t)1 k = (u)\"vé\" \\\n  {\n  c #true/-2 { d } /-{}\n} // e\nf";
    let (entries, diags) = read(text);
    let at = |span: Span| &text[span.start as usize..span.end as usize];
    let node = &entries[0];
    assert_eq!(at(node.key_span), "\"a b\"");
    assert!(at(node.value.span).starts_with("\"a b\"") && at(node.value.span).ends_with("/-{}\n}"));
    let RawValue::Node(args, inner) = &node.value.raw else {
        panic!("a node")
    };
    assert_eq!(at(args[0].span), "1");
    assert_eq!(
        (at(inner[0].key_span), at(inner[0].value.span)),
        ("k", "\"vé\"")
    );
    assert_eq!(at(inner[1].value.span), "c #true/-2 { d }");
    let RawValue::Node(args, inner) = &inner[1].value.raw else {
        panic!("a node")
    };
    assert_eq!((at(args[0].span), at(inner[0].key_span)), ("#true", "d"));
    assert_eq!(at(entries[1].value.span), "f");
    let types: Vec<&str> = diags.iter().map(|d| at(d.span().unwrap())).collect();
    assert_eq!(types, ["(t)", "(u)"]);
}

#[test]
fn parsing_continues_after_an_error() {
    for (text, meaning) in [
        ("a 5s\nb 1", "a <something unreadable> b 1"),
        ("a [ 1 ]\nb", "a <something unreadable> b"),
        ("a { b true; c 1 }\nd", "a {b <something unreadable> c 1} d"),
        ("[a]\nb", "b"),
        ("a 1 {b} c=2\nd", "a 1 {b} d"),
        ("a {b}{c}\nd", "a {b} d"),
        ("a\"b\"\nc", "a \"b\" c"),
        ("a {\n b\n", "a {b}"),
        ("a\n}\nb", "a b"),
        ("a \"x\nb", "a <something unreadable> b"),
        ("a \"\u{7f}\" b\nc", "a \" \" \"b\" c"),
        ("a k=5s l=1\nb", "a <something unreadable> b"),
    ] {
        let (entries, diags) = read(text);
        assert_eq!(diags.len(), 1, "{text:?}: {diags:?}");
        assert_eq!(shown(&entries), meaning, "{text:?}");
    }
}

#[test]
fn every_error_has_a_span_and_a_message() {
    for text in BAD {
        let (_, diags) = read(text);
        for diag in diags {
            let span = diag.span().expect("a span");
            assert!(span.end as usize <= text.len(), "{text:?}: {diag:?}");
            assert!(!diag.message.is_empty() && !diag.message.starts_with(char::is_uppercase));
        }
    }
}

/// These inputs would cost the `kdl` crate a stack frame, or double its time, for each repetition.
#[test]
#[ignore = "merge: takes seconds"]
fn pathological_input_never_reaches_the_kdl_crate() {
    let deep = |n: usize, open: &str, close: &str| open.repeat(n) + "x" + &close.repeat(n);
    for (text, good) in [
        (format!("/* {} */ a", "* / ".repeat(200_000)), true),
        (
            format!("{}{} a", "/*".repeat(200_000), "*/".repeat(200_000)),
            true,
        ),
        ((deep(8, "a /-{ ", " }") + "\n").repeat(500), true),
        (deep(8, "a /-1 /-{ b\n", " }"), true),
        (deep(8, "/-a {\n x\n", "\n}"), true),
        (deep(60, "a /-{ ", " }"), false),
        (deep(60, "/-a {\n x\n", "\n}"), false),
        (deep(60, "a {\n x\n ", "\n}\n"), true),
        ("a {b} c=2\n".repeat(20_000), false),
        ("} ".repeat(200_000), false),
        ("a /-".to_owned() + &"/-".repeat(100_000) + "1", false),
        ("\n\"\"\"/*".repeat(20_000), false),
        ("\n##\"\"\"\n".repeat(20_000), false),
        ("a ]\n".repeat(50_000), false),
        ("{".repeat(1_000_000), false),
        (";".repeat(200_000), false),
    ] {
        let (_, diags) = read(&text);
        let about = &text[..text.floor_char_boundary(40)];
        assert_eq!(diags.is_empty(), good, "{about:?}");
    }
}

#[test]
fn an_oversized_integer_is_rejected() {
    let (_, diags) = read(&format!("a {}", "9".repeat(60)));
    assert_eq!(diags[0].code.id, codes::KDL_SYNTAX.id);
}

#[test]
fn recovery_after_a_slashdash_reports_one_error() {
    let errors = |text: &str| read(text).1.len();
    assert_eq!(errors("\"s\" /-"), 1);
    assert_eq!(errors("\"s\" /-\""), 1);
    assert_eq!(errors("\"s\" /-\"\nb"), 1);
}

/// Whether the front end accepts a text as KDL. Type annotations are valid KDL, although scenarios
/// reject them.
fn is_kdl(text: &str) -> bool {
    let mut diags = Diags::default();
    let _ = parse(text, 0, &mut diags);
    diags
        .into_sorted()
        .iter()
        .all(|d| d.message.starts_with("a type annotation has no meaning"))
}

/// Whether one `/-` comments out another. That is invalid KDL, but the `kdl` crate accepts it in
/// some positions.
fn comments_out_a_comment(text: &str) -> bool {
    let twice = regex::Regex::new(r"/-(?:\s|/\*[^*]*\*/|//[^\n]*\n|\\)*/-")
        .expect("the expression is valid");
    twice.is_match(text)
}

/// The fragments that random texts are built from.
#[rustfmt::skip]
const PIECES: [&str; 34] = [
    "a", "node", " ", "  ", "\n", ";", "{", "}", "\"s\"", "\"\\n\"", "1", "-2", "0x1f", "b=1", "c=\"x\"",
    "#true", "#null", "// c\n", "/* c */", "\\\n", "#\"r\"#", " x y ", "{ k 1 }\n", " /-", "(t)",
    "\"\"\"\n s\n \"\"\"", "=", "\"", "true", "1.5", "5s", "[", "\r\n", "é",
];

proptest! {
    #![proptest_config(ProptestConfig {
        cases: chaosrun_test_support::cases(5_000) as u32,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn random_texts_are_accepted_if_the_kdl_crate_accepts_them(
        pieces in proptest::collection::vec(proptest::sample::select(&PIECES[..]), 0..24),
    ) {
        let text = pieces.concat();
        // These texts can hit one known difference between the crate and the specification, the
        // space before `/-` (see `GOOD`). A `*/` followed by a minus is not such a case.
        let apart = text.replace("*/", "*\0").replace("/-", " /-").replace("*\0", "*/");
        let package = kdl::KdlDocument::parse_v2(&apart).is_ok() && !comments_out_a_comment(&text);
        prop_assert_eq!(is_kdl(&text), package, "{:?}", text);
        fuzz_kdl(text.as_bytes());
    }
}
