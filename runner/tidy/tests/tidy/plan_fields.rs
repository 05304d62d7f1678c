//! Rule: every field of the plan is read outside the crate that writes and prints plans. An unread
//! field is a scenario key without effect.
//!
//! The check is by name. A field counts as read if a pattern of its type or variant binds it, or if
//! `.field` appears in a file that also names its type or a field of that type. The rule can miss
//! an unread field with a common name, but a reported field is really unread.

use std::collections::BTreeSet;

use crate::Finding;
use crate::sources::Sources;
use crate::tokens::{Tree, levels, without_tests};

const PLAN: &str = "runner/language/src/plan";
const READERS: &[&str] = &[
    "runner/src",
    "runner/simulator/src",
    "runner/artifact/src",
    "runner/checkers/src",
    "runner/faults/src",
    "runner/judge/src",
    "runner/policies/src",
    "runner/outcome/src",
];

/// A named field of a type that is part of the plan's schema.
struct Field<'a> {
    path: &'a str,
    line: usize,
    /// The struct or the enum variant.
    owner: &'a str,
    in_struct: bool,
    name: &'a str,
    /// The identifiers in its type.
    types: BTreeSet<&'a str>,
}

/// The names that one file reads.
#[derive(Default)]
struct Reads {
    words: BTreeSet<String>,
    /// The names in `value.name`.
    accessed: BTreeSet<String>,
    /// The names in `value.name(..)`.
    called: BTreeSet<String>,
    /// The owners and names in patterns.
    bound: BTreeSet<(String, String)>,
}

pub fn findings(sources: &Sources) -> Vec<Finding> {
    let mut fields = Vec::new();
    for file in sources.rust_in(PLAN) {
        declared(&file.path, &file.code, &mut fields);
    }
    let readers = READERS.iter().flat_map(|dir| sources.rust_in(dir));
    let mut reads: Vec<Reads> = (readers.filter(|file| !file.is_test()))
        .map(|file| {
            let mut reads = Reads::default();
            reads.add(&without_tests(&file.code), false);
            reads
        })
        .collect();
    // A public method of the plan counts as a reader if a reader calls it.
    let mut accessors = Reads::default();
    for file in sources
        .rust_in(PLAN)
        .filter(|file| !file.path.ends_with("/human.rs"))
    {
        levels(&file.code, &mut |level| {
            for (name, body) in public_functions(level) {
                if reads.iter().any(|reads| reads.called.contains(name)) {
                    accessors.add(body, false);
                }
            }
        });
    }
    reads.push(accessors);
    // The workload program reads its part of the plan into types of its own.
    let mut guest = Reads::default();
    for file in sources.rust_in("guests/workload/src") {
        guest.add(&without_tests(&file.code), false);
    }
    let is_read = |field: &Field| {
        field.path.ends_with("/workload.rs") && guest.accessed.contains(field.name)
            || reads.iter().any(|reads| reads.has(field, &fields))
    };
    let finding = |field: &Field| Finding {
        rule: "plan_fields",
        path: field.path.to_owned(),
        line: field.line,
        what: format!("{}.{}", field.owner, field.name),
        advice: "nothing reads this field of the plan; implement it".to_owned(),
    };
    fields
        .iter()
        .filter(|field| !is_read(field))
        .map(finding)
        .collect()
}

/// The names and bodies of the functions that other crates can call.
fn public_functions(level: &[Tree]) -> impl Iterator<Item = (&str, &[Tree])> {
    (0..level.len()).filter_map(|at| {
        let rest = level[at].is_word("pub").then(|| &level[at + 1..])?;
        let rest = &rest[usize::from(rest.first()?.is_word("const"))..];
        let [keyword, Tree::Word(name, _), rest @ ..] = rest else {
            return None;
        };
        let body = rest.iter().find_map(|tree| tree.group('{'));
        Some((name.as_str(), body.filter(|_| keyword.is_word("fn"))?))
    })
}

/// Collects the fields of the types in a file that derive `JsonSchema`.
fn declared<'a>(path: &'a str, code: &'a [Tree], out: &mut Vec<Field<'a>>) {
    let mut in_schema = false;
    for (at, tree) in code.iter().enumerate() {
        if let Some(attribute) = tree.group('[') {
            in_schema |= words(attribute).contains("JsonSchema");
        }
        let (Tree::Word(keyword, _), [Tree::Word(name, _), body, ..]) = (tree, &code[at + 1..])
        else {
            continue;
        };
        if !["struct", "enum"].contains(&keyword.as_str()) || !std::mem::take(&mut in_schema) {
            continue;
        }
        let body = body.group('{').unwrap_or_default();
        if keyword == "struct" {
            out.extend(fields(path, name, true, body));
        }
        for pair in body.windows(2) {
            if let (Tree::Word(variant, _), Some(body)) = (&pair[0], pair[1].group('{')) {
                out.extend(fields(path, variant, false, body));
            }
        }
    }
}

fn fields<'a>(
    path: &'a str,
    owner: &'a str,
    in_struct: bool,
    body: &'a [Tree],
) -> impl Iterator<Item = Field<'a>> {
    let starts = (0..body.len()).filter(|at| is_key(&body[*at..]));
    let starts: Vec<usize> = starts.chain([body.len()]).collect();
    (1..starts.len()).filter_map(move |index| {
        let (Tree::Word(name, line), rest) =
            body[starts[index - 1]..starts[index]].split_first()?
        else {
            return None;
        };
        let (line, types) = (*line, words(rest));
        Some(Field {
            path,
            line,
            owner,
            in_struct,
            name,
            types,
        })
    })
}

/// Whether `trees` begin with `name:`, and not with `name::`.
fn is_key(trees: &[Tree]) -> bool {
    matches!(trees, [Tree::Word(..), Tree::Punct(':'), next, ..] if *next != Tree::Punct(':'))
}

fn words(trees: &[Tree]) -> BTreeSet<&str> {
    let mut found = BTreeSet::new();
    levels(trees, &mut |level| {
        found.extend(level.iter().filter_map(|tree| match tree {
            Tree::Word(word, _) => Some(word.as_str()),
            _ => None,
        }));
    });
    found
}

impl Reads {
    fn add(&mut self, level: &[Tree], in_pattern: bool) {
        for (at, tree) in level.iter().enumerate() {
            let (before, after) = (&level[..at], &level[at + 1..]);
            match tree {
                Tree::Word(word, _) => {
                    self.words.insert(word.clone());
                    let is_call = after.first().is_some_and(|next| next.group('(').is_some());
                    let is_assigned = matches!(after, [Tree::Punct('='), next, ..]
                        if !matches!(next, Tree::Punct('=' | '>')));
                    if before.last() == Some(&Tree::Punct('.')) && !is_assigned {
                        let names = if is_call {
                            &mut self.called
                        } else {
                            &mut self.accessed
                        };
                        names.insert(word.clone());
                    }
                }
                Tree::Group { open, inner, .. } => {
                    let is_pattern = in_pattern
                        || inner.ends_with(&[Tree::Punct('.'), Tree::Punct('.')])
                        || matches!(after, [Tree::Punct('=' | '|'), ..])
                        || after
                            .first()
                            .is_some_and(|next| next.is_word("if") || next.is_word("in"));
                    if let (true, '{', Some(Tree::Word(owner, _))) =
                        (is_pattern, open, before.last())
                    {
                        self.bind(owner, inner);
                    }
                    self.add(inner, is_pattern);
                }
                Tree::Punct(_) | Tree::Literal { .. } => {}
            }
        }
    }

    fn bind(&mut self, owner: &str, pattern: &[Tree]) {
        for part in pattern.split(|tree| *tree == Tree::Punct(',')) {
            let is_ignored = matches!(part, [_, Tree::Punct(':'), last] if last.is_word("_"));
            let name = part
                .iter()
                .find(|tree| !tree.is_word("ref") && !tree.is_word("mut"));
            if let (Some(Tree::Word(name, _)), false) = (name, is_ignored) {
                self.bound.insert((owner.to_owned(), name.clone()));
            }
        }
    }

    fn has(&self, field: &Field, all: &[Field]) -> bool {
        if self
            .bound
            .contains(&(field.owner.to_owned(), field.name.to_owned()))
        {
            return true;
        }
        let holders = all
            .iter()
            .filter(|holder| holder.types.contains(field.owner));
        let variable = field.owner.to_lowercase();
        let mut clues = holders
            .map(|holder| holder.name)
            .chain([field.owner, &variable]);
        field.in_struct
            && self.accessed.contains(field.name)
            && clues.any(|clue| self.words.contains(clue))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unread(reader: &str) -> Vec<String> {
        let plan = "#[derive(JsonSchema)] pub struct Plan { pub parts: a::Shard }
            #[derive(JsonSchema)] pub struct Shard { pub count: u64 }
            #[derive(JsonSchema)] pub enum Check { Exit { code: u8 }, None }
            impl Check { pub fn status(&self) { match self { Self::Exit { code } => code } } }
            pub struct Helper { pub other: u8 }";
        let sources = Sources::sample(&[
            ("runner/language/src/plan/model.rs", plan),
            (
                "runner/language/src/plan/summary.rs",
                "fn a() { plan.parts.count }",
            ),
            ("runner/src/a.rs", reader),
        ]);
        findings(&sources)
            .into_iter()
            .map(|finding| finding.what)
            .collect()
    }

    #[test]
    fn writing_ignoring_printing_and_testing_a_field_is_not_reading_it() {
        for reader in [
            "fn a() { list.count }",
            "fn a() { let Plan { parts: _ } = plan; }",
            "fn a() { plan.parts = Shard { count: 1 }; b(Check::Exit { code }); c.count() }",
            "#[cfg(test)] fn a() { plan.parts.count }",
        ] {
            assert_eq!(
                unread(reader),
                ["Plan.parts", "Shard.count", "Exit.code"],
                "{reader}"
            );
        }
    }

    #[test]
    fn accesses_patterns_and_methods_read_a_field() {
        let reader = "fn a() { if let Some(Check::Exit { code }) = b { plan.parts.count == 1 } }";
        assert_eq!(unread(reader), [""; 0]);
        assert_eq!(
            unread("fn a() { b.status() }"),
            ["Plan.parts", "Shard.count"]
        );
    }
}
