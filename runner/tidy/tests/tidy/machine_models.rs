//! Rule: code asks for a named rule of `vmm/model`, and never compares a machine model with a number. Every
//! rule of that table is asked for somewhere, and from model 5 on only by the machine and the host's side of
//! init.

use crate::Finding;
use crate::sources::{File, Sources};
use crate::tokens::{Tree, levels, without_tests};

const TABLE: &str = "vmm/model/src/rules.rs";

/// The last model with rules for compiling scenarios, for choosing faults and for checking runs.
const LAST_MODEL_OF_ALL_CODE: u32 = 4;

/// The code that may ask for the rules of later models.
const MACHINE_AND_INIT: &[&str] = &[
    "vmm/",
    "runner/artifact/src/",
    "runner/faults/src/",
    "runner/simulator/src/",
    "runner/src/boot/",
];

pub fn findings(sources: &Sources) -> Vec<Finding> {
    let mut found = Vec::new();
    let code = || sources.rust().filter(|file| !file.is_test());
    for file in code() {
        levels(&without_tests(&file.code), &mut |level| {
            let tests = (0..level.len())
                .filter_map(|at| comparison(level, at).or_else(|| pattern(&level[at..])));
            found.extend(tests.map(|(word, line)| Finding {
                rule: "machine_models",
                path: file.path.clone(),
                line,
                what: word.to_owned(),
                advice: format!("add a rule to {TABLE}, and ask for it with `has`"),
            }));
        });
    }
    let lines = sources
        .get(TABLE)
        .into_iter()
        .flat_map(|file| file.text.lines().zip(1..));
    let mut model = 0;
    for (text, line) in lines {
        if let ["model", number, ..] = Vec::from_iter(text.split_whitespace())[..] {
            model = number.parse().unwrap_or(u32::MAX);
        }
        let rule = text.trim().strip_suffix(',').unwrap_or_default();
        if !rule.starts_with(char::is_uppercase) || !rule.chars().all(char::is_alphanumeric) {
            continue;
        }
        let mut report = |advice: String| {
            found.push(Finding {
                rule: "machine_models",
                path: TABLE.to_owned(),
                line,
                what: rule.to_owned(),
                advice,
            });
        };
        let name = format!("ModelRule::{rule}");
        let users = Vec::from_iter(code().filter(|file| file.text.contains(&name)));
        if users.is_empty() {
            report(
                "no code asks for this rule; list a change of guest programs as such".to_owned(),
            );
        }
        for File { path, .. } in users {
            if model > LAST_MODEL_OF_ALL_CODE
                && !MACHINE_AND_INIT.iter().any(|it| path.starts_with(it))
            {
                report(format!(
                    "{path} is neither machine nor init, so change it without a rule"
                ));
            }
        }
    }
    found
}

/// The name and line of a variable, field or method such as `model` or `machine_model`.
fn model_name(tree: &Tree) -> Option<(&str, usize)> {
    match tree {
        Tree::Word(word, line) if word == "model" || word.ends_with("_model") => {
            Some((word, *line))
        }
        _ => None,
    }
}

/// Whether the tokens have an integer, or a variant such as `V2`, at any depth.
fn has_number(trees: &[Tree]) -> bool {
    let is_number = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    trees.iter().any(|tree| match tree {
        Tree::Literal { text, .. } => is_number(text),
        Tree::Word(word, _) => word.strip_prefix('V').is_some_and(is_number),
        Tree::Group { inner, .. } => has_number(inner),
        Tree::Punct(_) => false,
    })
}

/// The model that an expression such as `plan.model`, `tape.model()` or `model.number()` stands for.
fn model_in(expression: &[Tree]) -> Option<(&str, usize)> {
    let is_suffix = |tree: &&Tree| {
        matches!(tree, Tree::Punct('.'))
            || tree.is_word("number")
            || tree.group('(').is_some_and(<[_]>::is_empty)
    };
    match expression.iter().rev().find(|tree| !is_suffix(tree))? {
        // A tuple, or a reference in the arguments of `contains`.
        Tree::Group {
            open: '(', inner, ..
        } if expression.len() == 1 => inner
            .split(|tree| *tree == Tree::Punct(','))
            .find_map(model_in),
        last => model_name(last),
    }
}

/// Whether a token can be part of a path such as `self.plan.model()` or `MachineModel::V2`.
fn is_in_path(tree: &Tree) -> bool {
    match tree {
        Tree::Word(word, _) => !["if", "while", "return", "match", "else"].contains(&word.as_str()),
        Tree::Punct(mark) => ".:".contains(*mark),
        Tree::Literal { .. } => true,
        Tree::Group { open, .. } => *open == '(',
    }
}

/// The model that the comparison operator or `contains` call at `at` tests against a number.
fn comparison(level: &[Tree], at: usize) -> Option<(&str, usize)> {
    let (before, rest) = level.split_at(at);
    let after = match rest {
        [
            Tree::Punct('<' | '>' | '=' | '!'),
            Tree::Punct('='),
            after @ ..,
        ] => after,
        [Tree::Punct('<' | '>'), after @ ..]
            if !matches!(before.last(), Some(Tree::Punct('=' | '-'))) =>
        {
            after
        }
        [Tree::Punct('.'), method, arguments, ..] if method.is_word("contains") => {
            let is_numbers = has_number(std::slice::from_ref(before.last()?));
            return model_in(arguments.group('(')?).filter(|_| is_numbers);
        }
        _ => return None,
    };
    let left = before.rsplit(|tree| !is_in_path(tree)).next()?;
    let right = after.split(|tree| !is_in_path(tree)).next()?;
    let against = |one, other| model_in(one).filter(|_| has_number(other));
    against(left, right).or_else(|| against(right, left))
}

/// The model that a `match`, `matches!` or `let` at the start of `trees` tests with a numeric pattern.
fn pattern(trees: &[Tree]) -> Option<(&str, usize)> {
    let is_block = |tree: &Tree| tree.group('{').is_some();
    let (value, is_numeric) = match trees {
        [keyword, rest @ ..] if keyword.is_word("match") => {
            let end = rest.iter().position(is_block)?;
            let arms = rest[end].group('{')?;
            let is_numeric = arms
                .split(|tree| *tree == Tree::Punct(',') || is_block(tree))
                .any(|arm| {
                    let arrow = arm
                        .windows(2)
                        .position(|pair| pair == [Tree::Punct('='), Tree::Punct('>')]);
                    arrow.is_some_and(|arrow| has_number(&arm[..arrow]))
                });
            (&rest[..end], is_numeric)
        }
        [name, Tree::Punct('!'), arguments, ..] if name.is_word("matches") => {
            let mut parts = arguments
                .group('(')?
                .splitn(2, |tree| *tree == Tree::Punct(','));
            (parts.next()?, has_number(parts.next()?))
        }
        [keyword, rest @ ..] if keyword.is_word("let") => {
            let is_assignment =
                |pair: &[Tree]| pair[1] == Tree::Punct('=') && pair[0] != Tree::Punct('.');
            let (pattern, rest) = rest.split_at(rest.windows(2).position(is_assignment)? + 2);
            (
                rest.split(|tree| !is_in_path(tree)).next()?,
                has_number(pattern),
            )
        }
        _ => return None,
    };
    model_in(value).filter(|_| is_numeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(body: &str) -> usize {
        findings(&Sources::sample(&[(
            "a/src/b.rs",
            &format!("fn a() {{ {body} }}"),
        )]))
        .len()
    }

    #[test]
    fn every_way_to_test_a_model_against_a_number_is_found() {
        for body in [
            "if self.plan.model >= 3 { b() }",
            "a && model < 3",
            "1 == plan.model",
            "tape.model().number() != 2",
            "self.machine_model > MachineModel::V1",
            "matches!(plan.model, 1 | 2)",
            "matches!(tape.model(), MachineModel::V2)",
            "match self.model { 1 => a, _ => b }",
            "match (kind, model) { (A, _) => { a } (B, 2..) => b }",
            "if let (Some(a), 3..) = (b, self.plan.model) { c() }",
            "if let 1..=2 = model { c() }",
            "(1..3).contains(&plan.model)",
        ] {
            assert_eq!(count(body), 1, "{body}");
        }
    }

    #[test]
    fn rules_and_other_kinds_of_models_are_accepted() {
        for body in [
            "plan.has(ModelRule::Workloads) && nodes.len() > 2",
            "self.model == HistoryModel::Set",
            "model.cpus > 1",
            "match check.model { Bank => 1, Set => 2 }",
            "let model = 3;",
            "#[cfg(test)] fn b() { model == 1 }",
        ] {
            assert_eq!(count(body), 0, "{body}");
        }
    }

    #[test]
    fn a_rule_that_no_code_asks_for_is_found() {
        let table = "rules! { model 2 {\n/// One,\nUsed,\n/// Two.\nUnused,\n} }";
        let code = "fn a() { b.has(ModelRule::Used) }";
        let found = findings(&Sources::sample(&[(TABLE, table), ("a.rs", code)]));
        assert_eq!(
            Vec::from_iter(found.iter().map(|finding| &*finding.what)),
            ["Unused"]
        );
    }

    #[test]
    fn only_the_machine_and_init_ask_for_the_rules_of_new_models() {
        let table = "rules! {
model 4 {
Old,
}
model 5 {
New,
} }";
        let code = "fn a() { b.has(ModelRule::Old) && b.has(ModelRule::New) }";
        let refused = |path| {
            let found = findings(&Sources::sample(&[(TABLE, table), (path, code)]));
            Vec::from_iter(found.into_iter().map(|finding| finding.what))
        };
        assert!(refused("vmm/src/a.rs").is_empty());
        for path in ["runner/language/src/a.rs", "runner/src/explore/a.rs"] {
            assert_eq!(refused(path), ["New"], "{path}");
        }
    }
}
