//! Name matchers in scenario filters (`-E`): exact, substring, glob and regular expression.

use std::ops::Range;

use globset::GlobBuilder;
use regex::bytes::{Regex, RegexBuilder};

/// The memory limit of a compiled regular expression, in bytes.
const MAX_PATTERN_BYTES: usize = 1 << 20;

/// The kind of comparison, selected by the argument's prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MatchOperator {
    /// `~text`
    Contains,
    /// `=text`
    Equals,
    /// `#glob`
    Glob,
}

/// A parsed predicate argument. Globs are compiled to regular expressions.
#[derive(Debug, Clone)]
pub(super) enum NameMatcher {
    Contains(String),
    Equals(String),
    Pattern(Box<Regex>),
}

/// An invalid predicate argument, with a byte range relative to the argument.
#[derive(Debug)]
pub(super) struct MatcherError {
    pub(super) code: &'static str,
    pub(super) message: String,
    pub(super) label: String,
    pub(super) help: &'static str,
    pub(super) span: Range<usize>,
}

impl NameMatcher {
    /// Parses an argument. Its first character selects the operator.
    pub(super) fn parse(argument: &str, default: MatchOperator) -> Result<Self, MatcherError> {
        let start = argument.len() - argument.trim_start().len();
        let body = argument.trim();
        let span = start..start + body.len();
        if body.is_empty() {
            return Err(MatcherError {
                code: "chaosrun::filter::empty_matcher",
                message: "the predicate needs an argument".to_owned(),
                label: "empty argument".to_owned(),
                help: "write a name, `=exact`, `~part`, `#glob*` or `/regex/`",
                span: 0..argument.len(),
            });
        }
        if let Some(rest) = body.strip_prefix('/') {
            let Some(pattern) = rest.strip_suffix('/') else {
                return Err(MatcherError {
                    code: "chaosrun::filter::unclosed_regex",
                    message: "unterminated regular expression".to_owned(),
                    label: "the closing `/` is missing".to_owned(),
                    help: "write `/regex/`, and escape a slash inside it as `\\/`",
                    span,
                });
            };
            return Self::regex(&pattern.replace("\\/", "/"), span);
        }
        let (operator, text) = match body.split_at_checked(1) {
            Some(("=", text)) => (MatchOperator::Equals, text),
            Some(("~", text)) => (MatchOperator::Contains, text),
            Some(("#", text)) => (MatchOperator::Glob, text),
            _ => (default, body),
        };
        match operator {
            MatchOperator::Equals => Ok(Self::Equals(unescaped(text))),
            MatchOperator::Contains => Ok(Self::Contains(unescaped(text))),
            MatchOperator::Glob => GlobBuilder::new(text)
                .empty_alternates(true)
                .build()
                .map_err(|error| MatcherError {
                    code: "chaosrun::filter::bad_glob",
                    message: error.kind().to_string(),
                    label: "in this glob".to_owned(),
                    help: "a glob supports `*`, `?`, `[a-z]`, `[!a-z]` and `{one,other}`; a \
                     backslash escapes them",
                    span: span.clone(),
                })
                .and_then(|glob| Self::regex(&format!("(?s){}", glob.regex()), span)),
        }
    }

    fn regex(pattern: &str, span: Range<usize>) -> Result<Self, MatcherError> {
        let built = RegexBuilder::new(pattern)
            .size_limit(MAX_PATTERN_BYTES)
            .build();
        match built {
            Ok(regex) => Ok(Self::Pattern(Box::new(regex))),
            Err(error) => {
                // The regex crate prints the pattern above its last line; our label already shows
                // the position.
                let text = error.to_string();
                let reason = text.lines().last().unwrap_or_default();
                let reason = reason.strip_prefix("error: ").unwrap_or(reason).to_owned();
                Err(MatcherError {
                    code: "chaosrun::filter::bad_regex",
                    message: "invalid regular expression".to_owned(),
                    label: reason,
                    help: "the syntax is that of Rust's regex crate; escape special characters \
                     with a backslash",
                    span,
                })
            }
        }
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        match self {
            Self::Contains(part) => text.contains(part.as_str()),
            Self::Equals(whole) => text == whole,
            Self::Pattern(regex) => regex.is_match(text.as_bytes()),
        }
    }
}

/// Removes backslash escapes.
fn unescaped(text: &str) -> String {
    let mut plain = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => plain.extend(characters.next()),
            _ => plain.push(character),
        }
    }
    plain
}
