//! Parsing of console patterns, with lints for patterns that probably match no line or every line.

use std::sync::LazyLock;

use regex::{Regex, RegexBuilder};

use super::{Lowerer, clip};
use crate::plan::ModelRule;
use crate::plan::model::ConsolePattern;
use crate::scenario::block::ScenarioBlock;
use crate::scenario::codes;
use crate::scenario::diag::Diag;

/// Matches plain text that was probably meant as a regular expression. Each form is rare in real
/// log lines.
static REGEX_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let forms =
        r"^\^(\w\w|[\[(\\])|[\w)]\$$|\.[*+]|\w\|\w|\\[bdswBDSW.\[(]|\(\?[a-z:]|\[\^?(0-9|a-z|A-Z)";
    Regex::new(forms).expect("the expression is valid")
});

/// Matches `/text/i`, the flag syntax of JavaScript and Perl. Other letters may be the end of a path.
static TRAILING_FLAGS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^/(.+)/(g?i[gms]?|g)$").expect("the expression is valid"));

/// Matches `*text*`, `text*` and `*text`, but not `*** text ***`.
static WILDCARDS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^\*\w|\w\*$").expect("the expression is valid"));

/// The reason why a pattern is misleading, and the help text.
type PatternWarning = (String, String);

impl Lowerer<'_> {
    /// Parses a pattern: plain text, or a regular expression between slashes.
    pub(super) fn pattern(&mut self, block: &ScenarioBlock, key: &str) -> Option<ConsolePattern> {
        let text = block.spanned_text(key)?;
        let flagged = if self.has(ModelRule::PatternFlags) {
            expand_flags(text.value)
        } else {
            None
        };
        let (pattern, warning) = match flagged.as_deref().or(between_slashes(text.value)) {
            None if text.value.is_empty() => {
                self.push(
                    Diag::error(
                        codes::BAD_PATTERN,
                        format!("the pattern of `{key}` is empty"),
                    )
                    .label(text.span, "empty")
                    .help("write the text to look for on the console"),
                );
                return None;
            }
            None => (
                ConsolePattern::Text(text.value.to_owned()),
                lint_text(text.value),
            ),
            // The limit keeps a short pattern from becoming a huge automaton.
            Some(inner) => match RegexBuilder::new(inner).size_limit(1 << 20).build() {
                Ok(regex) => (ConsolePattern::Regex(inner.to_owned()), lint_regex(&regex)),
                Err(e) => {
                    let title = format!("`{key}` is not a valid regular expression: {}", cause(&e));
                    self.push(
                        Diag::error(codes::BAD_PATTERN, title)
                            .label(text.span, "invalid pattern")
                            .help("to match this text literally, remove the slashes around it"),
                    );
                    return None;
                }
            },
        };
        if let Some((why, help)) = lint_characters(text.value).or(warning) {
            let diag = Diag::warning(codes::MISLEADING_PATTERN, format!("the pattern {why}"));
            self.push(diag.label(text.span, "this pattern").help(help));
        }
        Some(pattern)
    }
}

/// How a pattern that draws a warning probably differs from what was meant. Each variant has the warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PatternDoubt {
    /// It misses the lines that were meant.
    MatchesTooLittle(String),
    /// It matches every line.
    MatchesTooMuch(String),
}

/// The doubt about a pattern, if it draws a warning.
pub fn pattern_doubt(pattern: &ConsolePattern) -> Option<PatternDoubt> {
    let (warning, matches_all) = match pattern {
        ConsolePattern::Text(text) => (lint_characters(text).or_else(|| lint_text(text)), false),
        ConsolePattern::Regex(source) => {
            let regex = Regex::new(source).ok()?;
            let warning = lint_characters(&format!("/{source}/")).or_else(|| lint_regex(&regex));
            (warning, matches_every_line(&regex))
        }
    };
    let (why, help) = warning?;
    let text = format!("the pattern {why}; {help}");
    Some(match matches_all {
        true => PatternDoubt::MatchesTooMuch(text),
        false => PatternDoubt::MatchesTooLittle(text),
    })
}

/// The expression of `/text/i`, with its flag inside. Only `i` matters for a single line.
fn expand_flags(text: &str) -> Option<String> {
    let parts = TRAILING_FLAGS.captures(text)?;
    let flag = if parts[2].contains('i') { "(?i)" } else { "" };
    Some(format!("{flag}{}", &parts[1]))
}

fn matches_every_line(regex: &Regex) -> bool {
    ["", "\u{1} a0"].iter().all(|line| regex.is_match(line)) && !regex.as_str().starts_with('^')
}

fn between_slashes(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('/')?.strip_suffix('/')?;
    (!inner.is_empty()).then_some(inner)
}

fn cause(error: &regex::Error) -> &str {
    let regex::Error::Syntax(text) = error else {
        return "it is too large";
    };
    let cause = text
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("error: "));
    cause.unwrap_or("syntax error")
}

fn line_break() -> PatternWarning {
    let why = "contains a line break, but each line is matched separately";
    let help =
        "match text within one line; in a regular expression, `$` matches the end of the line";
    (why.into(), help.into())
}

/// Lints characters that no console line contains or that are invisible in the scenario.
fn lint_characters(text: &str) -> Option<PatternWarning> {
    // The `x` flag makes a regular expression ignore its own line breaks.
    let is_verbose = text.starts_with("/(?x");
    text.chars().find_map(|c| match c {
        '\n' | '\r' if !is_verbose => Some(line_break()),
        '\u{8}' => Some((
            r"contains a backspace, which is what `\b` means in double quotes".into(),
            r"for a word boundary write `\\b` in a regular expression".into(),
        )),
        '\u{a0}' | '\u{ad}' | '\u{2000}'..='\u{200f}' | '\u{202f}' | '\u{2060}' | '\u{feff}' => {
            let code = u32::from(c);
            Some((
                format!("contains the invisible character U+{code:04X}"),
                format!(
                    r"retype the pattern, or write `\\x{{{code:X}}}` in a regular expression to match it"
                ),
            ))
        }
        _ => None,
    })
}

fn lint_text(text: &str) -> Option<PatternWarning> {
    let (why, help) = if let Some(expression) = expand_flags(text) {
        (
            "is plain text, because of the letters after its last slash",
            format!("write \"/{}/\"", clip(&expression)),
        )
    } else if between_slashes(text.trim()).is_some() {
        (
            "is plain text, because of the space outside its slashes",
            format!("write \"{}\"", clip(text.trim())),
        )
    } else if let Some(found) = REGEX_SYNTAX.find(text) {
        let why = format!(
            "is plain text, so `{}` has no special meaning",
            found.as_str()
        );
        let help = format!(
            "a regular expression goes between slashes: \"/{}/\"",
            clip(text)
        );
        return Some((why, help));
    } else if ["{node}", "{ip}", "{ip:", "{index}"]
        .iter()
        .any(|name| text.contains(name))
    {
        (
            "contains a placeholder, but patterns do not expand placeholders",
            "write the name or address itself, or a regular expression that matches it".to_owned(),
        )
    } else if WILDCARDS.is_match(text) {
        (
            "is plain text, so `*` is not a wildcard",
            format!(
                "plain text matches anywhere in a line: write \"{}\"",
                clip(text.trim_matches('*'))
            ),
        )
    } else {
        return None;
    };
    Some((why.to_owned(), help))
}

fn lint_regex(regex: &Regex) -> Option<PatternWarning> {
    if matches_every_line(regex) {
        let help = "check for an empty alternative (`a|`), or a `*` or `?` that makes the whole \
             pattern optional";
        return Some(("matches every line".into(), help.into()));
    }
    // A line break is optional inside a class or an alternative, or before `?` or `*`.
    let source = regex.as_str().replace(r"\\", "");
    let is_needed = |rest: &str| !rest.starts_with(['?', '*']);
    let needs_break =
        !source.contains(['[', '|', '(']) && source.split(r"\n").skip(1).any(is_needed);
    needs_break.then(line_break)
}
