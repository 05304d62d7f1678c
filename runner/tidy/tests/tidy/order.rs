//! Rule: the modules of a crate, or of one of its directories, depend only on lower layers.
//!
//! A dependency is a path that starts with `crate`, `super` or `self`, outside test code. An item
//! that the crate root re-exports counts as part of the module that defines it.

use std::collections::{BTreeMap, BTreeSet};

use crate::Finding;
use crate::layers::MODULES;
use crate::modules::{self, Module};
use crate::sources::Sources;
use crate::tokens::{Tree, without_tests};

/// Reports dependencies on higher layers, and directories that have no layer.
pub fn findings(sources: &Sources) -> Vec<Finding> {
    MODULES
        .iter()
        .flat_map(|(dir, order)| in_crate(sources, dir, order))
        .collect()
}

fn in_crate(sources: &Sources, dir: &str, order: &str) -> Vec<Finding> {
    let modules = modules::of_crate(sources, dir);
    let scope = Vec::from_iter(dir.split('/').skip_while(|name| *name != "src").skip(1));
    let root = modules.iter().filter(|module| module.path.is_empty());
    let exported: BTreeMap<_, _> = root
        .flat_map(|module| reexports(&module.file.code))
        .collect();
    let layer_of = |name: &str| {
        order
            .split(' ')
            .position(|level| level.split('+').any(|listed| listed == name))
    };
    let mut found = Vec::new();
    let mut reported = BTreeSet::new();
    for module in modules.iter().filter(|module| !module.test) {
        let Some(own) = module.path.first() else {
            continue;
        };
        let finding = |line, what, advice: &str| Finding {
            rule: "order",
            path: module.file.path.clone(),
            line,
            what,
            advice: advice.to_owned(),
        };
        let Some(height) = layer_of(own) else {
            if module.path.len() > 1 && reported.insert(*own) {
                let advice = "assign this directory a layer in layers.rs";
                found.push(finding(0, own.to_string(), advice));
            }
            continue;
        };
        for (target, line) in dependencies(module, &scope) {
            let target = exported
                .get(&target)
                .filter(|_| layer_of(&target).is_none())
                .unwrap_or(&target);
            if layer_of(target).is_some_and(|other| other > height) {
                let what = format!("{own} -> {target}");
                found.push(finding(
                    line,
                    what,
                    "this dependency is on a higher layer; move the shared code to a lower one",
                ));
            }
        }
    }
    found
}

/// Returns the names that the crate root imports, each with its source module.
fn reexports(code: &[Tree]) -> Vec<(String, String)> {
    let uses = code
        .iter()
        .enumerate()
        .filter(|(_, tree)| tree.is_word("use"));
    let modules = uses.filter_map(|(at, _)| match &code[at + 1..] {
        [Tree::Word(first, _), rest @ ..] => {
            let end = rest.iter().position(|tree| *tree == Tree::Punct(';'))?;
            Some((first, &rest[..end]))
        }
        _ => None,
    });
    let mut found = Vec::new();
    for (module, rest) in modules {
        crate::tokens::levels(rest, &mut |level| {
            let words = level.iter().filter_map(|tree| match tree {
                Tree::Word(word, _) => Some((word.clone(), module.clone())),
                _ => None,
            });
            found.extend(words);
        });
    }
    found
}

/// Returns the child of `scope` and the line of every crate-relative path in `module` that leads into one.
fn dependencies(module: &Module, scope: &[&str]) -> Vec<(String, usize)> {
    let mut found = Vec::new();
    let path: Vec<_> = scope
        .iter()
        .chain(&module.path)
        .map(|name| name.to_string())
        .collect();
    in_level(&without_tests(&module.file.code), &path, &mut found);
    found.retain(|(path, _)| path.len() > scope.len() && path[..scope.len()] == *scope);
    let mut children = Vec::from_iter(
        found
            .into_iter()
            .map(|(mut path, line)| (path.swap_remove(scope.len()), line)),
    );
    children.dedup();
    children
}

fn in_level(level: &[Tree], path: &[String], found: &mut Vec<(Vec<String>, usize)>) {
    let mut rest = level;
    while let Some((tree, after)) = rest.split_first() {
        if ["crate", "super", "self"]
            .iter()
            .any(|word| tree.is_word(word))
        {
            resolve(rest, path.to_vec(), found);
        }
        rest = after;
        match (tree, rest) {
            (
                Tree::Word(word, _),
                [
                    Tree::Word(name, _),
                    Tree::Group {
                        open: '{', inner, ..
                    },
                    after @ ..,
                ],
            ) if word == "mod" => {
                in_level(inner, &[path, std::slice::from_ref(name)].concat(), found);
                rest = after;
            }
            (Tree::Group { inner, .. }, _) => in_level(inner, path, found),
            _ => {}
        }
    }
}

/// Resolves a path relative to the module `at`, and records every prefix of each branch.
fn resolve(trees: &[Tree], mut at: Vec<String>, found: &mut Vec<(Vec<String>, usize)>) {
    match trees {
        [Tree::Word(word, line), rest @ ..] => {
            let after = match rest {
                [Tree::Punct(':'), Tree::Punct(':'), after @ ..] => Some(after),
                _ => None,
            };
            match (word.as_str(), after) {
                ("crate", Some(after)) => resolve(after, Vec::new(), found),
                ("self", Some(after)) => resolve(after, at, found),
                ("super", Some(after)) => {
                    at.pop();
                    resolve(after, at, found);
                }
                ("crate" | "self" | "super", None) => {}
                _ => {
                    at.push(word.clone());
                    found.push((at.clone(), *line));
                    resolve(after.unwrap_or_default(), at, found);
                }
            }
        }
        [
            Tree::Group {
                open: '{', inner, ..
            },
            ..,
        ] => {
            for branch in inner.split(|tree| *tree == Tree::Punct(',')) {
                resolve(branch, at.clone(), found);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(path: &str, text: &str) -> Vec<String> {
        let root = "pub use high::{Peak, top as summit}; pub use low::Valley; mod low;";
        let sources = Sources::sample(&[("a/src/lib.rs", root), (path, text)]);
        let found = in_crate(&sources, "a/src", "low middle+beside high absent");
        found
            .into_iter()
            .map(|finding| format!("{}:{}", finding.line, finding.what))
            .collect()
    }

    #[test]
    fn an_upward_dependency_is_found_in_every_path_syntax() {
        for text in [
            "use crate::high;",
            "use crate::{low::x, high::{self, y}};",
            "fn x() { crate::high::y() }",
            "use super::high::x;",
            "mod inner { use super::super::high; }",
            "use crate::Peak;",
            "fn x() { let _ = [crate::summit()]; }",
            "macro_rules! x { () => { $crate::high::y } }",
        ] {
            let found = up("a/src/middle.rs", text);
            let target = "1:middle -> high";
            assert_eq!(found, [target], "{text}");
        }
        assert_eq!(
            up("a/src/middle/x/y.rs", "use super::super::super::high;"),
            ["1:middle -> high"]
        );
        assert_eq!(
            up("a/src/middle/mod.rs", "\nuse super::{low, high};"),
            ["2:middle -> high"]
        );
    }

    #[test]
    fn downward_same_layer_and_test_dependencies_are_allowed() {
        for text in [
            "use crate::low; use crate::Valley; use super::low::*;",
            "use crate::beside;",
            "use self::high::x; mod high {}",
            "mod inner { use super::high; }",
            "use crate::middle::high; pub(crate) fn x() {} use other::high;",
            "#[cfg(test)] mod tests { use crate::high; }",
            "/// crate::high\nfn x() {}",
        ] {
            assert_eq!(up("a/src/middle.rs", text), [""; 0], "{text}");
        }
        assert_eq!(up("a/src/middle/x.rs", "use super::high;"), [""; 0]);
        assert_eq!(up("a/src/middle/tests.rs", "use crate::high;"), [""; 0]);
    }

    #[test]
    fn a_directory_can_have_layers_of_its_own() {
        for (text, count) in [
            ("use super::high;", 1),
            ("use crate::b::{high::x};", 1),
            ("use crate::high;", 0),
        ] {
            let sources = Sources::sample(&[("a/src/b/low.rs", text)]);
            assert_eq!(
                in_crate(&sources, "a/src/b", "low high").len(),
                count,
                "{text}"
            );
        }
    }

    #[test]
    fn a_directory_needs_a_layer_and_a_single_file_does_not() {
        assert_eq!(up("a/src/new/mod.rs", ""), [""; 0]);
        assert_eq!(up("a/src/new/x.rs", ""), ["0:new"]);
        assert_eq!(up("a/src/new.rs", "use crate::high;"), [""; 0]);
    }
}
