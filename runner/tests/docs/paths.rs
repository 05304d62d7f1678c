//! Repository paths in code spans.
//!
//! A span is a path if its first word starts with a top-level directory or names a Rust file. The design
//! notes use paths relative to a crate, so such a word only has to be the end of an existing path.

use crate::docs::assert_no_problems;
use crate::docs::repository::{REPOSITORY, Repository};

/// Paths in a user's project or in another project.
const FOREIGN: [&str; 2] = [".github/workflows/chaosrun.yml", "tests/tcg"];

fn is_path(repository: &Repository, page: &str, word: &str) -> bool {
    // Capitals without an extension are placeholders, as in `findings/NNN`.
    let is_literal = word
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c))
        && (word.contains('.') || !word.contains(char::is_uppercase));
    let first = word.split_once('/').map(|(first, _)| first);
    let is_rooted = first.is_some_and(|first| repository.paths.contains(first));
    let is_in_crate = page.starts_with("docs/design/") && matches!(first, Some("src" | "tests"));
    let is_rust = word.ends_with(".rs") && word != ".rs";
    is_literal && !word.starts_with(['/', '-']) && (is_rooted || is_in_crate || is_rust)
}

fn missing_paths(repository: &Repository) -> Vec<String> {
    let mut problems = Vec::new();
    for page in &repository.pages {
        for span in &page.spans {
            let word = span.text.split(' ').next().unwrap_or_default();
            if !is_path(repository, &page.path, word) || FOREIGN.contains(&word) {
                continue;
            }
            let path = word.trim_end_matches('/');
            let suffix = format!("/{path}");
            if !repository
                .paths
                .iter()
                .any(|known| known == path || known.ends_with(&suffix))
            {
                problems.push(format!("{}: `{word}` does not exist", span.at));
            }
        }
    }
    problems
}

#[test]
fn all_paths_in_code_spans_exist() {
    assert_no_problems(&missing_paths(&REPOSITORY));
}

#[test]
fn missing_paths_are_reported_and_other_spans_are_ignored() {
    let page = "`vmm/src/` `src/a.rs` `vmm/NAME` `net/lan` `/vmm/b`\n`vmm/b --help`\n`b.rs`";
    let repository = Repository::sample(&[("a.md", page), ("vmm/src/a.rs", "")]);
    let expected = [
        "a.md:2: `vmm/b` does not exist",
        "a.md:3: `b.rs` does not exist",
    ];
    assert_eq!(missing_paths(&repository), expected);
}
