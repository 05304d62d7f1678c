//! Rule: the maximum line length in Rust files, including lines that rustfmt cannot break.

use crate::Finding;
use crate::sources::{File, Sources};
use crate::tokens::{Tree, levels};

/// The maximum number of characters per line.
const LIMIT: usize = 110;

/// Reports overlong lines of Rust. Multi-line raw strings, URLs and table rows in doc comments are
/// exempt, because they cannot be broken.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    sources.rust().flat_map(in_file).collect()
}

fn in_file(file: &File) -> Vec<Finding> {
    let long = |(number, line): (usize, &str)| {
        let columns = line.chars().count();
        let row = line
            .trim_start()
            .trim_start_matches(['/', '!', ' '])
            .starts_with('|');
        let counts = columns > LIMIT && !line.contains("://") && !row;
        counts.then_some((number + 1, columns))
    };
    let mut long: Vec<_> = file.text.lines().enumerate().filter_map(long).collect();
    if !long.is_empty() {
        let quoted = quoted(&file.code);
        long.retain(|(line, _)| {
            !quoted
                .iter()
                .any(|(first, last)| first <= line && line <= last)
        });
    }
    let finding = |(line, columns)| Finding {
        rule: "columns",
        path: file.path.clone(),
        line,
        what: "line".to_owned(),
        advice: format!("it has {columns} columns; break it by hand (limit {LIMIT})"),
    };
    long.into_iter().map(finding).collect()
}

/// Returns the first and last line of each multi-line raw string.
fn quoted(code: &[Tree]) -> Vec<(usize, usize)> {
    let mut found = Vec::new();
    levels(code, &mut |level| {
        found.extend(level.iter().filter_map(|tree| match tree {
            Tree::Literal { text, first, last } if first < last => {
                let raw = ["r\"", "r#", "br\"", "br#"]
                    .iter()
                    .any(|start| text.starts_with(start));
                raw.then_some((*first, *last))
            }
            _ => None,
        }));
    });
    found
}

#[test]
fn a_line_may_have_110_characters_and_no_more() {
    let fits = format!("// {}\n", "ü".repeat(LIMIT - 3));
    let found = |text: &str| findings(&Sources::sample(&[("a.rs", text)])).len();
    assert_eq!(found(&fits), 0);
    assert_eq!(found(&format!("x();\n/{fits}")), 1);
}

#[test]
fn raw_strings_urls_and_table_rows_may_be_longer() {
    let found = |text: &str| findings(&Sources::sample(&[("a.rs", text)])).len();
    let long = "x".repeat(LIMIT);
    assert_eq!(found(&format!("// https://example.com/{long}")), 0);
    assert_eq!(found(&format!("//! | a | {long} |")), 0);
    assert_eq!(found(&format!("const A: &str = r#\"\n{long}x\n\"#;")), 0);
    assert_eq!(found(&format!("const A: &str = \"\\\n{long}x\";")), 1);
    assert_eq!(found(&format!("const A: &str = r\"{long}\";")), 1);
}
