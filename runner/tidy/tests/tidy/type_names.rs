//! Rule: type names are unique across the host crates, so that a search or an error message leads
//! to one definition.

use std::collections::BTreeMap;

use crate::Finding;
use crate::sources::Sources;
use crate::tokens::{Tree, without_tests};

/// Reports top-level structs, enums and traits whose name is already used in another file.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    let mut first = BTreeMap::new();
    let mut found = Vec::new();
    let host = sources.rust_in("runner").chain(sources.rust_in("vmm"));
    for file in host.filter(|file| !file.is_test()) {
        for pair in without_tests(&file.code).windows(2) {
            let [Tree::Word(keyword, _), Tree::Word(name, line)] = pair else {
                continue;
            };
            if !["struct", "enum", "trait"].contains(&keyword.as_str()) {
                continue;
            }
            let other = *first.entry(name.clone()).or_insert(&file.path);
            if *other != file.path {
                found.push(Finding {
                    rule: "type_names",
                    path: file.path.clone(),
                    line: *line,
                    what: name.clone(),
                    advice: format!("{other} has a type of this name; choose a more specific one"),
                });
            }
        }
    }
    found
}

#[test]
fn a_second_type_of_the_same_name_is_found() {
    let duplicates = |path: &str, text: &str| {
        let sources = Sources::sample(&[("runner/src/a.rs", "struct Cache;"), (path, text)]);
        findings(&sources).len()
    };
    assert_eq!(duplicates("vmm/src/b.rs", "pub enum Cache {}"), 1);
    assert_eq!(duplicates("vmm/src/b.rs", "pub enum PageCache {}"), 0);
    assert_eq!(duplicates("vmm/tests/b.rs", "struct Cache;"), 0);
    assert_eq!(duplicates("guests/a/src/b.rs", "struct Cache;"), 0);
}
