//! Matching of console lines against literal text or regular expressions.

use std::borrow::Cow;

use regex::Regex;
use regex_syntax::Parser;
use regex_syntax::hir::Look;

use super::checker::ConsoleLine;
use crate::outcome::text::without_escapes;
use chaosrun_language::plan::model::ConsolePattern;

/// Maximum size of a compiled regular expression, in bytes.
const REGEX_LIMIT_BYTES: usize = 4 << 20;

/// A compiled console pattern.
#[derive(Debug, Clone)]
pub enum ConsoleMatcher {
    /// A literal substring.
    Text(String),
    /// A regular expression.
    Regex {
        /// The compiled expression.
        regex: Regex,
        /// Whether the expression has an end anchor or a word boundary, so that a match depends on
        /// the text that follows.
        looks_ahead: bool,
    },
}

impl ConsoleMatcher {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Fails if the regular expression is invalid or too large.
    pub fn new(pattern: &ConsolePattern) -> Result<Self, regex::Error> {
        Ok(match pattern {
            ConsolePattern::Text(text) => Self::Text(text.clone()),
            ConsolePattern::Regex(text) => Self::Regex {
                regex: regex::RegexBuilder::new(text)
                    .size_limit(REGEX_LIMIT_BYTES)
                    .build()?,
                looks_ahead: looks_ahead(text),
            },
        })
    }

    /// Returns the first capture group that matched in `text`, or the whole match if none did.
    #[must_use]
    pub fn find<'a>(&'a self, text: &'a str) -> Option<&'a str> {
        match self {
            Self::Text(own) => text.contains(own.as_str()).then_some(own.as_str()),
            Self::Regex { regex, .. } => {
                let groups = regex.captures(text)?;
                let first = groups.iter().skip(1).flatten().next();
                Some(first.or(groups.get(0))?.as_str())
            }
        }
    }

    /// Whether a possibly unfinished line matches.
    ///
    /// Most patterns match as soon as the text appears, as in a prompt without a newline. An
    /// expression with an end anchor or a word boundary waits until the line is complete or idle,
    /// because more text could invalidate the match.
    #[must_use]
    pub fn matches(&self, line: &ConsoleLine<'_>) -> bool {
        match self {
            Self::Text(text) => line.text.contains(text.as_str()),
            Self::Regex { regex, looks_ahead } => {
                (line.rests || !looks_ahead) && regex.is_match(line.text)
            }
        }
    }
}

/// The text without the escape sequences that set its colors.
pub(super) fn without_colors(text: &str) -> Cow<'_, str> {
    match text.contains('\x1b') {
        true => Cow::Owned(without_escapes(text, usize::MAX)),
        false => Cow::Borrowed(text),
    }
}

/// Whether `expression` has an end anchor or a word boundary. The result for an invalid expression
/// does not matter, since compiling it fails.
fn looks_ahead(expression: &str) -> bool {
    Parser::new().parse(expression).is_ok_and(|hir| {
        let looks = hir.properties().look_set();
        let ends = [Look::End, Look::EndLF, Look::EndCRLF];
        ends.into_iter().any(|end| looks.contains(end)) || looks.contains_word()
    })
}

impl std::fmt::Display for ConsoleMatcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => write!(f, "`{text}`"),
            Self::Regex { regex, .. } => write!(f, "`/{regex}/`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str, rests: bool) -> ConsoleLine<'_> {
        ConsoleLine {
            seq: 0,
            time_ns: 0,
            node: "n1",
            number: 0,
            text,
            continued: false,
            ended: false,
            rests,
        }
    }

    #[test]
    fn an_end_anchor_waits_until_the_line_is_idle() {
        for expression in ["^ok$", r"^ok\b", r"(?m)^ok$", r"ok\z", r"^(o|ok(x|$))"] {
            let matcher = ConsoleMatcher::new(&ConsolePattern::Regex(expression.into())).unwrap();
            assert!(!matcher.matches(&line("ok", false)), "{expression}");
            assert!(matcher.matches(&line("ok", true)), "{expression}");
        }
        let matcher = ConsoleMatcher::new(&ConsolePattern::Regex("^ok$".into())).unwrap();
        assert!(!matcher.matches(&line("okay", true)));
    }

    #[test]
    fn other_expressions_match_partial_lines() {
        for expression in ["login: ", "^[a-z]+: ", "o+g", "(?i)LOGIN"] {
            let matcher = ConsoleMatcher::new(&ConsolePattern::Regex(expression.into())).unwrap();
            assert!(!matcher.matches(&line("lo", true)), "{expression}");
            assert!(matcher.matches(&line("login: ", false)), "{expression}");
        }
    }

    #[test]
    fn literal_text_is_not_a_regex() {
        let matcher = ConsoleMatcher::new(&ConsolePattern::Text("a.c".into())).unwrap();
        assert!(matcher.matches(&line("xa.cx", false)));
        assert!(!matcher.matches(&line("abc", true)));
    }

    #[test]
    fn invalid_or_oversized_expressions_are_rejected() {
        assert!(ConsoleMatcher::new(&ConsolePattern::Regex("(".into())).is_err());
        assert!(ConsoleMatcher::new(&ConsolePattern::Regex("a{1000}{1000}{1000}".into())).is_err());
    }
}
