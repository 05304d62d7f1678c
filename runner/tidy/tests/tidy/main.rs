//! Source checks for the rules in CONTRIBUTING.md: sizes, wording, unused code and dependencies,
//! and layering.
//!
//! The checks read only the sources, so the same files give the same findings on every machine.
//! Each rule is a module with a function from sources to findings, and with tests for a violating
//! and a conforming sample. Allowed violations are listed with their reasons in `exceptions`
//! (permanent) and `known` (temporary).

mod allowed;
mod columns;
mod crates;
mod dependencies;
mod deprecated;
mod evidence;
mod exceptions;
mod fixtures;
mod functions;
mod items;
mod known;
mod layers;
mod lengths;
mod machine_models;
mod manifest;
mod modules;
mod order;
mod plan_fields;
mod sources;
mod tokens;
mod tree;
mod type_names;
mod words;

use std::fmt;

use sources::Sources;

/// A violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    rule: &'static str,
    /// The file, relative to the repository root.
    path: String,
    /// The 1-based line, or 0 for the whole file.
    line: usize,
    /// The offending function, word or dependency. Allowlist entries match on this and the path.
    what: String,
    /// How to fix the violation.
    advice: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            rule,
            path,
            line,
            what,
            advice,
        } = self;
        write!(f, "{path}:{line}: {rule}: {what}: {advice}")
    }
}

/// Runs all rules.
fn findings(sources: &Sources) -> Vec<Finding> {
    let rules = [
        lengths::findings,
        columns::findings,
        functions::findings,
        items::findings,
        deprecated::findings,
        fixtures::findings,
        dependencies::findings,
        words::findings,
        crates::findings,
        order::findings,
        plan_fields::findings,
        type_names::findings,
        machine_models::findings,
        evidence::findings,
        tree::findings,
    ];
    let mut found: Vec<_> = rules.iter().flat_map(|rule| rule(sources)).collect();
    found.sort();
    found
}

#[test]
fn the_sources_are_tidy() {
    let sources = Sources::of_repository();
    assert!(
        sources.get("runner/tidy/tests/tidy/main.rs").is_some(),
        "the repository's files were not found"
    );
    let lists = [exceptions::EXCEPTIONS, known::KNOWN];
    let left = allowed::apply(findings(&sources), &lists.concat());
    let lines: Vec<_> = left.iter().map(Finding::to_string).collect();
    assert!(
        lines.is_empty(),
        "{} findings:\n{}\n",
        lines.len(),
        lines.join("\n")
    );
}
