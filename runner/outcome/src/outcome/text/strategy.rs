//! Proptest strategies that generate hostile text for testing the output formats.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Fragments with a special meaning in some output format. Random characters would almost never
/// produce them.
const MARKUP: &[&str] = &[
    "\n",
    "\r",
    "\r\n",
    "\t",
    " ",
    "\0",
    "\u{7}",
    "\u{85}",
    "\u{2028}",
    "\u{202e}",
    "\u{61c}",
    "\u{ffff}",
    "\u{1b}",
    "\u{1b}[31m",
    "\u{1b}]0;title\u{7}",
    "\u{9b}2J",
    "::error::",
    "##[error]",
    "#",
    ":",
    "[",
    "]]",
    "[[ATTACHMENT|/secret]]",
    "[[PROPERTY|a=b]]",
    "]]>",
    "</script>",
    "<img src=x>",
    "<!--",
    "&lt;",
    "\"",
    "'",
    "\\",
    "`",
    "```",
    "~~~",
    "|",
    "![a](b)",
    "https://a.example",
    "www.a.example",
    "@team",
    "- ",
    "1. ",
    "    ",
    "$(echo x)",
    "$x$",
    "; echo x ",
    "%0A",
    "{{title}}",
];

/// Arbitrary Unicode mixed with [`MARKUP`].
pub(crate) fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        any::<char>().prop_map(String::from),
        prop::sample::select(MARKUP).prop_map(String::from),
    ];
    prop::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

/// A configuration that runs the same `cases` every time.
pub(crate) fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Panics if a terminal or GitHub's runner would act on anything in `output`.
#[track_caller]
pub(crate) fn assert_inert(output: &str) {
    for line in output.split('\n') {
        let is_active = |c: char| {
            (c.is_control() && c != '\t') || matches!(c, '\u{61c}' | '\u{2028}'..='\u{202e}')
        };
        assert!(!line.contains(is_active), "{line:?}");
        assert!(!line.trim_start().starts_with("::"), "{line:?}");
        assert!(!line.contains("##["), "{line:?}");
    }
}
