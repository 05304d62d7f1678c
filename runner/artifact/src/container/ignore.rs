//! The rules of a `.dockerignore` file, which keep paths out of a build context.

use std::fs;
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

const WHOLE_NAMES: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// A path that counts as ignored by mistake would leave an image stale, so doubtful rules ignore nothing.
#[derive(Default)]
pub(super) struct IgnoreRules {
    /// Each pattern, and whether it is an exception. The last match decides.
    rules: Vec<(Pattern, bool)>,
}

impl IgnoreRules {
    /// Reads the file that the builders would: one beside the Dockerfile, or else the context's.
    pub fn of_build(context: &Path, dockerfile: Option<&Path>) -> Self {
        let dockerfile = dockerfile.map_or_else(|| context.join("Dockerfile"), Path::to_owned);
        let own = PathBuf::from(format!("{}.dockerignore", dockerfile.display()));
        // Docker does not read it, and the other builders prefer it.
        if context.join(".containerignore").exists() {
            return Self::default();
        }
        let file = [own, context.join(".dockerignore")]
            .into_iter()
            .find(|path| path.is_file());
        file.and_then(|path| Self::parse(&fs::read_to_string(path).ok()?))
            .unwrap_or_default()
    }

    /// Returns `None` if an exception has a syntax that the patterns here lack.
    fn parse(text: &str) -> Option<Self> {
        let mut rules = Vec::new();
        let lines = text
            .trim_start_matches('\u{feff}')
            .lines()
            .filter(|line| !line.starts_with('#'));
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            let (line, is_exception) = line
                .strip_prefix('!')
                .map_or((line, false), |rest| (rest.trim(), true));
            let parts = Vec::from_iter(line.split('/').filter(|part| !["", "."].contains(part)));
            let is_plain = !line.contains(['\\', '[']) && !parts.contains(&"..");
            match Pattern::new(&parts.join("/")).ok().filter(|_| is_plain) {
                Some(pattern) => rules.push((pattern, is_exception)),
                None if is_exception => return None,
                None => {}
            }
        }
        Some(Self { rules })
    }

    /// Whether nothing at or below `path`, which is relative to the context, is part of it.
    pub fn excludes(&self, path: &Path, is_directory: bool) -> bool {
        let matches = |pattern: &Pattern| {
            let mut paths = path.ancestors().filter(|it| !it.as_os_str().is_empty());
            paths.any(|it| pattern.matches_path_with(it, WHOLE_NAMES))
        };
        let Some(last) = self.rules.iter().rposition(|(pattern, _)| matches(pattern)) else {
            return false;
        };
        let may_match_below = |pattern: &Pattern| {
            let mut pairs = pattern.as_str().split('/').zip(path);
            pattern.as_str().contains("**")
                || pairs.all(|(part, name)| part.contains(['*', '?']) || name == part)
        };
        let mut exceptions = self.rules[last..]
            .iter()
            .filter(|(_, is_exception)| *is_exception);
        !(self.rules[last].1
            || is_directory && exceptions.any(|(pattern, _)| may_match_below(pattern)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_matching_rule_decides_and_exceptions_keep_their_directories() {
        let text = "\u{feff}# all\r\n/data/ \r\n*.md\n!README.md\n**/*.log\ntarget\n! \
             target/release/app\nx[0-9]\n";
        let rules = IgnoreRules::parse(text).unwrap();
        for path in [
            "data/",
            "data/db.sock",
            "a.md",
            "a.log",
            "src/deep/a.log",
            "target/debug/",
            "target/release/lib",
        ] {
            assert!(
                rules.excludes(Path::new(path.trim_end_matches('/')), path.ends_with('/')),
                "{path}"
            );
        }
        for path in [
            "src/data/",
            "docs/a.md",
            "README.md",
            "target/",
            "target/release/",
            "target/release/app",
            "x1",
        ] {
            assert!(
                !rules.excludes(Path::new(path.trim_end_matches('/')), path.ends_with('/')),
                "{path}"
            );
        }
        assert!(IgnoreRules::parse("*\n![a-z]*").is_none());
    }
}
