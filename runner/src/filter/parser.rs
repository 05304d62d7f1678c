//! The recursive descent parser of filtersets, the `-E` expressions that select scenarios.

use std::ops::Range;

use chaosrun_language::scenario::suggest;
use chaosrun_language::scenario::wording::clipped;

use super::error::{FilterError, FilterErrorDetails};
use super::expression::{FilterExpr, FilterPredicate, Filterset};
use super::lexer::{FilterLexer, FilterToken};
use super::matcher::NameMatcher;

/// The maximum length of a filterset, in bytes.
const MAX_BYTES: usize = 64 * 1024;
/// The maximum nesting depth of parentheses and `not`.
const MAX_DEPTH: usize = 64;

const PREDICATES: &str = "the predicates are `scenario()`, `tag()`, `property()`, `fault()`, `node()`, \
    `all()` and `none()`";

impl Filterset {
    /// Parses a filterset.
    ///
    /// # Errors
    /// The first syntax error, with its position and a suggestion.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        parse(text).map(|root| Self { root })
    }
}

fn parse(text: &str) -> Result<FilterExpr, FilterError> {
    if text.len() > MAX_BYTES {
        // Show only the start of the oversized text.
        return Err(FilterError(Box::new(FilterErrorDetails {
            code: "chaosrun::filter::too_long",
            message: format!(
                "the filterset is {} bytes long; the limit is {MAX_BYTES}",
                text.len()
            ),
            label: "starts here".to_owned(),
            span: 0..1,
            help: Some("give the scenarios a common tag and select that".to_owned()),
            filterset: clipped(text, 40),
        })));
    }
    let mut parser = FilterParser {
        text,
        lexer: FilterLexer::new(text),
    };
    let root = parser.parse_or(0)?;
    match parser.lexer.next() {
        (FilterToken::End, _) => Ok(root),
        (FilterToken::Close, span) => Err(parser.error(
            "chaosrun::filter::unbalanced",
            "unmatched closing parenthesis",
            "no matching `(`",
            span,
            None,
        )),
        (_, span) => Err(parser.expected("`and`, `or`, `-` or the end", span)),
    }
}

struct FilterParser<'a> {
    text: &'a str,
    lexer: FilterLexer<'a>,
}

impl FilterParser<'_> {
    /// Parses terms joined by `or`.
    fn parse_or(&mut self, depth: usize) -> Result<FilterExpr, FilterError> {
        let mut parts = vec![self.parse_and(depth)?];
        while self.lexer.peek().0 == FilterToken::Or {
            self.lexer.next();
            parts.push(self.parse_and(depth)?);
        }
        Ok(single_or(parts, FilterExpr::Any))
    }

    /// Parses factors joined by `and` or by `-` (set difference).
    fn parse_and(&mut self, depth: usize) -> Result<FilterExpr, FilterError> {
        let mut parts = vec![self.unary(depth)?];
        loop {
            match self.lexer.peek().0 {
                FilterToken::And => {
                    self.lexer.next();
                    parts.push(self.unary(depth)?);
                }
                FilterToken::Minus => {
                    self.lexer.next();
                    parts.push(FilterExpr::Not(Box::new(self.unary(depth)?)));
                }
                _ => return Ok(single_or(parts, FilterExpr::Every)),
            }
        }
    }

    fn unary(&mut self, depth: usize) -> Result<FilterExpr, FilterError> {
        let (token, span) = self.lexer.next();
        if depth > MAX_DEPTH {
            return Err(self.error(
                "chaosrun::filter::too_deep",
                &format!("parentheses and `not` can nest at most {MAX_DEPTH} levels deep"),
                "nested too deeply",
                span,
                None,
            ));
        }
        match token {
            FilterToken::Not => Ok(FilterExpr::Not(Box::new(self.unary(depth + 1)?))),
            FilterToken::Open => {
                let inner = self.parse_or(depth + 1)?;
                match self.lexer.next() {
                    (FilterToken::Close, _) => Ok(inner),
                    (FilterToken::End, _) => Err(self.unclosed(span)),
                    (_, other) => Err(self.expected("`and`, `or`, `-` or `)`", other)),
                }
            }
            FilterToken::Word(word) => self.predicate(word, span),
            FilterToken::End if self.text.trim().is_empty() => Err(self.error(
                "chaosrun::filter::empty",
                "the filterset is empty",
                "expected a predicate",
                span,
                Some(format!("write `all()` to select everything; {PREDICATES}")),
            )),
            _ => Err(self.expected("a predicate, `not` or `(`", span)),
        }
    }

    fn predicate(&mut self, word: &str, span: Range<usize>) -> Result<FilterExpr, FilterError> {
        let known = FilterPredicate::ALL
            .into_iter()
            .find(|predicate| predicate.word() == word);
        if known.is_none() && word != "all" && word != "none" {
            return Err(self.unknown_predicate(word, span));
        }
        let (FilterToken::Open, open) = self.lexer.peek() else {
            let help = format!("write `{word}(…)`");
            let (code, message) = (
                "chaosrun::filter::no_argument",
                format!("`{word}` needs parentheses"),
            );
            return Err(self.error(code, &message, "expected `(` after this", span, Some(help)));
        };
        self.lexer.next();
        let Some((argument, argument_span)) = self.lexer.argument() else {
            let mut error = self.unclosed(open.clone());
            if self.text[open.end..].trim_start().starts_with('/') {
                error.0.help =
                    Some("close the regular expression with `/` before the parenthesis".to_owned());
            }
            return Err(error);
        };
        let Some(predicate) = known else {
            if argument.trim().is_empty() {
                return Ok(if word == "all" {
                    FilterExpr::All
                } else {
                    FilterExpr::None
                });
            }
            let message = format!("`{word}()` takes no argument");
            let code = "chaosrun::filter::unexpected_argument";
            return Err(self.error(code, &message, "remove this", argument_span, None));
        };
        match NameMatcher::parse(argument, predicate.default_operator()) {
            Ok(matcher) => Ok(FilterExpr::Test(predicate, matcher)),
            Err(error) => {
                let span =
                    argument_span.start + error.span.start..argument_span.start + error.span.end;
                let help = Some(error.help.to_owned());
                Err(self.error(error.code, &error.message, &error.label, span, help))
            }
        }
    }

    fn unknown_predicate(&self, word: &str, span: Range<usize>) -> FilterError {
        let words = FilterPredicate::ALL.map(FilterPredicate::word);
        let known = words.into_iter().chain(["all", "none", "and", "or", "not"]);
        // Users of nextest tend to try `test()` and `package()` first.
        let alias_hint = match word {
            "test" | "package" | "binary" | "name" => Some("did you mean `scenario`?".to_owned()),
            "machine" | "host" | "kind" => Some("did you mean `node`?".to_owned()),
            _ => suggest::did_you_mean(word, known),
        };
        let help = alias_hint.unwrap_or_else(|| PREDICATES.to_owned());
        let shown = clipped(word, 40);
        let message = format!("unknown predicate `{shown}`");
        self.error(
            "chaosrun::filter::unknown_predicate",
            &message,
            "unknown",
            span,
            Some(help),
        )
    }

    fn unclosed(&self, open: Range<usize>) -> FilterError {
        let help = Some("escape a literal parenthesis as `\\)`".to_owned());
        let code = "chaosrun::filter::unbalanced";
        self.error(code, "unclosed parenthesis", "opened here", open, help)
    }

    fn expected(&self, what: &str, span: Range<usize>) -> FilterError {
        let label = if span.is_empty() {
            "the filterset ends here"
        } else {
            "unexpected token"
        };
        let message = format!("expected {what}");
        self.error(
            "chaosrun::filter::syntax",
            &message,
            label,
            span,
            Some(PREDICATES.to_owned()),
        )
    }

    fn error(
        &self,
        code: &'static str,
        message: &str,
        label: &str,
        span: Range<usize>,
        help: Option<String>,
    ) -> FilterError {
        FilterError(Box::new(FilterErrorDetails {
            code,
            message: message.to_owned(),
            label: label.to_owned(),
            span,
            help,
            filterset: self.text.to_owned(),
        }))
    }
}

fn single_or(mut parts: Vec<FilterExpr>, join: fn(Vec<FilterExpr>) -> FilterExpr) -> FilterExpr {
    match parts.len() {
        1 => parts.swap_remove(0),
        _ => join(parts),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use miette::{GraphicalReportHandler, GraphicalTheme};
    use proptest::prelude::*;

    fn rendered(text: &str) -> String {
        let error = parse(text).expect_err(text);
        let mut out = String::new();
        GraphicalReportHandler::new_themed(GraphicalTheme::unicode_nocolor())
            .with_width(80)
            .render_report(&mut out, &error)
            .expect("writing to a string cannot fail");
        out
    }

    #[test]
    fn mistakes_are_explained_with_their_place() {
        let mistakes = [
            "",
            "senario(raft)",
            "test(raft)",
            "tag",
            "tag(slow",
            "tag(slow))",
            "tag(slow) tag(fast)",
            "tag(slow) and",
            "tag()",
            "tag(/a(/)",
            "tag(/abc)",
            "node(#n[1-)",
            "node(#{a,{b})",
            "all(x)",
            "tag(a) xor tag(b)",
            "(tag(a) or tag(b)",
            "%",
        ];
        let all: String = mistakes
            .iter()
            .map(|text| format!("── {text}\n{}\n", rendered(text)))
            .collect();
        insta::with_settings!({ snapshot_path => "../../tests/snapshots" }, {
            insta::assert_snapshot!(all);
        });
    }

    #[test]
    fn depth_is_bounded_by_an_error_and_not_by_the_stack() {
        for opening in ["(", "!", "not "] {
            let error = parse(&opening.repeat(5_000)).expect_err("the nesting is too deep");
            assert_eq!(error.0.code, "chaosrun::filter::too_deep");
        }
        let fine = format!("{}all(){}", "(".repeat(MAX_DEPTH), ")".repeat(MAX_DEPTH));
        assert!(parse(&fine).is_ok());
    }

    #[test]
    fn long_chains_are_fine_and_too_long_texts_are_refused() {
        let chain = vec!["tag(a)"; 5_000].join(" or ");
        assert!(parse(&chain).is_ok());
        let error = parse(&"x".repeat(MAX_BYTES + 1)).expect_err("the filterset is too long");
        assert_eq!(error.0.code, "chaosrun::filter::too_long");
    }

    #[test]
    fn a_pattern_that_needs_too_much_memory_is_refused() {
        let error = parse("tag(/(a{1000}){1000}/)").expect_err("the pattern is too large");
        assert_eq!(error.0.code, "chaosrun::filter::bad_regex");
    }

    proptest! {
        #[test]
        fn no_text_makes_the_parser_panic(text in "[a-z()!&|+\\-~=#/\\\\{}\\[\\]*? äß]{0,60}") {
            if let Err(error) = parse(&text) {
                prop_assert!(error.0.span.end <= text.len().max(1));
                prop_assert!(text.get(error.0.span.clone()).is_some() || text.is_empty());
            }
        }
    }
}
