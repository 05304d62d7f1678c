//! `chaosrun explain CODE`: the cause of each diagnostic code, and what to do about it.
//!
//! The language crate explains the codes of scenarios. The tables in the submodules explain all others.

use chaosrun_language::scenario::codes::{self, DiagCode};
use chaosrun_language::scenario::suggest::nearest;
use miette::Diagnostic;
use thiserror::Error;

use super::diagnostics::write;
use super::{Exit, Failure};

/// Defines a table from entries of the form `"id", "title", "cause", "what to do";`.
macro_rules! codes {
    ($($id:literal, $title:literal, $cause:literal, $remedy:literal;)*) => {
        pub(super) const CODES: &[super::DiagCode] = &[$(super::DiagCode {
            id: concat!("chaosrun::", $id),
            title: $title,
            explain: concat!($cause, "\n\n", $remedy),
        }),*];
    };
}

mod artifacts;
mod commands;
mod distributed;
mod recordings;
mod runs;

/// The codes that do not belong to the scenario language.
const TABLES: [&[DiagCode]; 5] = [
    runs::CODES,
    recordings::CODES,
    artifacts::CODES,
    commands::CODES,
    distributed::CODES,
];

/// Explain a diagnostic code, or list all codes.
#[derive(Debug, clap::Args)]
pub(super) struct ExplainArgs {
    /// A code such as `chaosrun::scenario::unknown_key`. Its last segments are enough.
    code: Option<String>,
}

/// No diagnostic has the requested code.
#[derive(Debug, Error, Diagnostic)]
#[error("unknown diagnostic code `{code}`")]
#[diagnostic(code(chaosrun::cli::unknown_code))]
struct UnknownCode {
    code: String,
    #[help]
    help: String,
}

impl ExplainArgs {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let text = match self.code {
            None => all()
                .map(|code| format!("{:<44} {}\n", code.id, code.title))
                .collect(),
            Some(code) => explain(&code).ok_or_else(|| Failure::new(Exit::Usage, unknown(code)))?,
        };
        match write(std::io::stdout(), &text) {
            Ok(()) => Ok(Exit::Passed),
            Err(_) => Ok(Exit::Internal),
        }
    }
}

fn all() -> impl Iterator<Item = &'static DiagCode> {
    codes::ALL
        .iter()
        .copied()
        .chain(TABLES.into_iter().flatten())
}

/// Explains every code that is `name` or ends with its segments. Returns `None` if there is none.
fn explain(name: &str) -> Option<String> {
    let suffix = format!("::{name}");
    let texts: Vec<String> = all()
        .filter(|code| code.id == name || code.id.ends_with(&suffix))
        .map(|code| format!("# {}: {}\n\n{}\n", code.id, code.title, code.explain.trim()))
        .collect();
    (!texts.is_empty()).then(|| texts.join("\n"))
}

fn unknown(code: String) -> UnknownCode {
    let last = |id: &'static str| id.rsplit("::").next().unwrap_or(id);
    let wanted = code.rsplit("::").next().unwrap_or(&code).to_owned();
    let help = match nearest(&wanted, all().map(|code| last(code.id))) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "`chaosrun explain` lists all codes".to_owned(),
    };
    UnknownCode { code, help }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use regex::Regex;

    use super::*;

    /// Adds the codes in the Rust sources below `path`, except for tests and sample reports.
    fn scan(path: &Path, pattern: &Regex, found: &mut BTreeSet<String>) {
        let name = path.file_stem().unwrap().to_string_lossy();
        if name.starts_with('.') || ["target", "tests", "sample"].contains(&&*name) {
            return;
        }
        if fs::symlink_metadata(path).unwrap().is_dir() {
            for entry in fs::read_dir(path).unwrap() {
                scan(&entry.unwrap().path(), pattern, found);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            found.extend(pattern.captures_iter(code).map(|found| found[1].to_owned()));
        }
    }

    /// The codes that the workspace spells out, as `code(…)` attributes or as string literals.
    fn codes_in_sources() -> BTreeSet<String> {
        let pattern =
            Regex::new(r#"(?:code\(\s*|")(chaosrun(?:::[a-z_0-9]+){2,})\s*[")]"#).unwrap();
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let mut found = BTreeSet::new();
        for entry in fs::read_dir(workspace).unwrap() {
            scan(&entry.unwrap().path(), &pattern, &mut found);
        }
        found
    }

    #[test]
    fn the_tables_have_exactly_the_codes_in_the_sources() {
        let used = codes_in_sources();
        let missing: Vec<_> = used.iter().filter(|id| explain(id).is_none()).collect();
        assert!(missing.is_empty(), "add these to cli/explain: {missing:?}");
        let ids = TABLES.into_iter().flatten().map(|code| code.id);
        let unused: Vec<_> = ids.filter(|id| !used.contains(*id)).collect();
        assert!(unused.is_empty(), "nothing prints these: {unused:?}");
    }

    #[test]
    fn every_code_is_explained_once() {
        let mut seen = BTreeSet::new();
        for code in all() {
            assert!(seen.insert(code.id), "{} is explained twice", code.id);
        }
    }

    #[test]
    fn a_shared_last_segment_explains_every_match() {
        let headings = |name| {
            explain(name)
                .unwrap_or_default()
                .matches("# chaosrun::")
                .count()
        };
        assert_eq!(headings("chaosrun::run::pin"), 1);
        assert_eq!(headings("run::pin"), 1);
        assert!(headings("unwritable") > 1);
        assert_eq!(headings("writable"), 0);
    }
}
