//! Rule: `src` holds only code, and test data belongs in `tests`.
//!
//! Only files are checked, not data that is inlined in test code.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use crate::Finding;
use crate::modules;
use crate::sources::Sources;
use crate::tokens::{Tree, levels, without_tests};

/// Reports non-Rust files in a package's `src` that no production code includes.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    let others: Vec<_> = sources
        .all()
        .filter(|file| !file.is_rust() && source_dir(&file.path).is_some())
        .collect();
    let dirs: BTreeSet<_> = sources
        .rust()
        .filter_map(|file| source_dir(&file.path))
        .collect();
    let mut included = BTreeSet::new();
    for dir in dirs {
        for module in modules::of_crate(sources, dir)
            .iter()
            .filter(|module| !module.test)
        {
            let beside = Path::new(&module.file.path)
                .parent()
                .expect("the file is in `src`");
            let names = includes(&without_tests(&module.file.code));
            included.extend(names.iter().map(|name| normalize(&beside.join(name))));
        }
    }
    let fixtures = others
        .into_iter()
        .filter(|file| !included.contains(Path::new(&file.path)));
    let finding = |file: &crate::sources::File| Finding {
        rule: "fixtures",
        path: file.path.clone(),
        line: 0,
        what: "file".to_owned(),
        advice: "only tests read this file; move it to the package's `tests`".to_owned(),
    };
    fixtures.map(finding).collect()
}

/// Returns the `src` directory that contains a file.
fn source_dir(path: &str) -> Option<&str> {
    path.find("/src/").map(|at| &path[..at + "/src".len()])
}

/// Returns the arguments of all `include_str!` and `include_bytes!` calls.
fn includes(code: &[Tree]) -> Vec<String> {
    let mut found = Vec::new();
    levels(code, &mut |level| {
        found.extend(level.windows(3).filter_map(|trees| {
            let [
                Tree::Word(name, _),
                Tree::Punct('!'),
                Tree::Group { inner, .. },
            ] = trees
            else {
                return None;
            };
            match &inner[..] {
                [Tree::Literal { text, .. }]
                    if ["include_str", "include_bytes"].contains(&name.as_str()) =>
                {
                    Some(text.trim_matches('"').to_owned())
                }
                _ => None,
            }
        }));
    });
    found
}

/// Resolves `..` lexically.
fn normalize(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
}

#[test]
fn files_that_only_tests_read_are_not_in_src() {
    let sources = Sources::sample(&[
        (
            "a/src/lib.rs",
            "mod b; mod tests; #[cfg(test)] const A: &str = include_str!(\"a.txt\");",
        ),
        ("a/src/a.txt", ""),
        (
            "a/src/b/mod.rs",
            "const B: &str = include_str!(\"../b.txt\");",
        ),
        ("a/src/b.txt", ""),
        (
            "a/src/tests.rs",
            "const C: &[u8] = include_bytes!(\"c.txt\");",
        ),
        ("a/src/c.txt", ""),
        ("a/src/snapshots/d.snap", ""),
        ("a/tests/e.txt", ""),
        ("docs/f.md", ""),
    ]);
    let found: Vec<_> = findings(&sources)
        .into_iter()
        .map(|finding| finding.path)
        .collect();
    assert_eq!(
        found,
        ["a/src/a.txt", "a/src/c.txt", "a/src/snapshots/d.snap"]
    );
}
