//! Relative links and their anchors, on a forge and in the book, and the book's table of contents.

use std::collections::BTreeSet;

use crate::docs::assert_no_problems;
use crate::docs::page::Page;
use crate::docs::repository::{REPOSITORY, Repository};

const BOOK: &str = "docs/";
const SUMMARY: &str = "docs/SUMMARY.md";

/// The path that `link` names from `page`, or `None` if it leaves the repository.
fn resolve(page: &Page, link: &str) -> Option<String> {
    let mut parts: Vec<&str> = page.path.split('/').collect();
    if !link.is_empty() {
        parts.pop();
    }
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

fn problem(repository: &Repository, page: &Page, link: &str) -> Option<&'static str> {
    if link.contains("://") {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let Some(path) = resolve(page, file).filter(|path| repository.paths.contains(path)) else {
        return Some("no such file");
    };
    if page.path.starts_with(BOOK) && !path.starts_with(BOOK) {
        return Some("the book lacks this file; name it in a code span");
    }
    let has_anchor = |target: &Page| target.anchors.contains(anchor);
    (!anchor.is_empty() && !repository.page(&path).is_some_and(has_anchor))
        .then_some("no such heading")
}

fn broken_links(repository: &Repository) -> Vec<String> {
    let mut problems = Vec::new();
    for page in &repository.pages {
        for link in &page.links {
            let problem = problem(repository, page, &link.text);
            problems
                .extend(problem.map(|problem| format!("{}: {}: {problem}", link.at, link.text)));
        }
    }
    problems
}

#[test]
fn all_links_and_anchors_resolve() {
    assert_no_problems(&broken_links(&REPOSITORY));
}

#[test]
fn the_summary_lists_every_page() {
    let summary = REPOSITORY.page(SUMMARY).unwrap();
    let links = summary.links.iter();
    let listed: BTreeSet<String> = links
        .filter_map(|link| resolve(summary, &link.text))
        .collect();
    let pages = REPOSITORY.pages.iter().map(|page| &page.path);
    let missing =
        pages.filter(|path| path.starts_with(BOOK) && *path != SUMMARY && !listed.contains(*path));
    assert_no_problems(&Vec::from_iter(
        missing.map(|path| format!("{SUMMARY} lacks {path}")),
    ));
}

#[test]
fn each_kind_of_broken_link_is_reported() {
    let repository = Repository::sample(&[
        (
            "a.md",
            "# A\n[1](docs/b.md#b) [2](#a) [3](docs/) [4](https://example.com/x) [5](c.md)",
        ),
        (
            "docs/b.md",
            "# B\n[1](b.md#a)\n[2](../a.md)\n[3](../../a.md)",
        ),
    ]);
    let expected = [
        "a.md:2: c.md: no such file",
        "docs/b.md:2: b.md#a: no such heading",
        "docs/b.md:3: ../a.md: the book lacks this file; name it in a code span",
        "docs/b.md:4: ../../a.md: no such file",
    ];
    assert_eq!(broken_links(&repository), expected);
}
