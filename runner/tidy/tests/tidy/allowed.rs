//! The allowlist mechanism: suppresses listed findings, and reports entries that no longer match
//! anything.

use crate::Finding;

/// An allowlist entry, with its reason.
#[derive(Clone, Copy)]
pub struct Allowed {
    pub rule: &'static str,
    /// The [`Finding::what`] to allow.
    pub what: &'static str,
    /// Files or directories. Leading directories may be omitted, so that moving a crate does not
    /// affect the entry.
    pub paths: &'static [&'static str],
    pub why: &'static str,
}

impl Allowed {
    fn covers(&self, path: &str, finding: &Finding) -> bool {
        self.rule == finding.rule
            && self.what == finding.what
            && format!("/{}/", finding.path).contains(&format!("/{path}/"))
    }
}

/// Returns the findings that no entry allows, plus one finding for each unused path.
pub fn apply(findings: Vec<Finding>, allowed: &[Allowed]) -> Vec<Finding> {
    let entries = || {
        allowed
            .iter()
            .flat_map(|entry| entry.paths.iter().map(move |path| (entry, *path)))
    };
    let unneeded =
        entries().filter(|(entry, path)| !findings.iter().any(|f| entry.covers(path, f)));
    let unneeded = unneeded.map(|(entry, path)| Finding {
        rule: "allowed",
        path: path.to_owned(),
        line: 0,
        what: format!("{}: {}", entry.rule, entry.what),
        advice: "this exception matches nothing; remove the path from its list".to_owned(),
    });
    let mut left: Vec<_> = unneeded.collect();
    left.extend(
        findings
            .into_iter()
            .filter(|f| !entries().any(|(entry, path)| entry.covers(path, f))),
    );
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exceptions::EXCEPTIONS;
    use crate::known::KNOWN;

    fn finding() -> Finding {
        Finding {
            rule: "functions",
            path: "a/src/b.rs".to_owned(),
            line: 3,
            what: "long".to_owned(),
            advice: "shorten it".to_owned(),
        }
    }

    fn entry(rule: &'static str, what: &'static str, paths: &'static [&'static str]) -> Allowed {
        Allowed {
            rule,
            what,
            paths,
            why: "a table",
        }
    }

    #[test]
    fn an_entry_allows_only_its_own_findings() {
        for paths in [
            &["a/src/b.rs"],
            &["a/src"],
            &["a"],
            &["src/b.rs"],
            &["b.rs"],
        ] {
            assert_eq!(
                apply(vec![finding()], &[entry("functions", "long", paths)]),
                []
            );
        }
        for other in [
            entry("columns", "long", &["a/src/b.rs"]),
            entry("functions", "long", &["a/src/b"]),
            entry("functions", "lon", &["a/src/b.rs"]),
        ] {
            let left = apply(vec![finding()], &[other]);
            assert_eq!(left.len(), 2, "{left:?}");
            assert_eq!(left[1], finding());
        }
    }

    #[test]
    fn an_unused_path_is_a_finding() {
        let left = apply(vec![finding()], &[entry("functions", "long", &["a", "b"])]);
        assert_eq!(left.len(), 1);
        assert_eq!((left[0].rule, left[0].path.as_str()), ("allowed", "b"));
    }

    #[test]
    fn every_entry_has_a_reason_and_known_violations_have_a_date() {
        assert!(EXCEPTIONS.iter().all(|entry| !entry.why.is_empty()));
        for entry in KNOWN {
            let (date, reason) = entry.why.split_once(": ").expect("a date and a reason");
            assert!(
                date.len() == "2026-11-30".len() && date.starts_with("20"),
                "{date}"
            );
            assert!(!reason.is_empty());
        }
    }
}
